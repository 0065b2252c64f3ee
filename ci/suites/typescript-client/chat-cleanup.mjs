// Nothing outlasts its answer or its chat, whatever dies or races.
import assert from "node:assert/strict";
import { it } from "node:test";

import { serveChat } from "@holdfast/client/ai-sdk";

import {
  answersOf, atFirst, bufferOf, chatWith, echo, ended, holdfast, isEndOf, leftovers, namesBelow, recordsOf, served, shows, stalling, summary, take, watched, work,
  workUntilDeath,
} from "./chats.mjs";
import { close, create, during, gate, remove, until } from "./cluster.mjs";

const head = (stream) => holdfast.fetch(holdfast.url(stream), { method: "HEAD" });

export function cleanup() {
  for (const [step, pattern, calls, isClosed] of [
    ["claim", /"stream-seq":"f/, 1],
    ["output", /Whole/, 2],
    ["close", /"stream-closed":"true"/, 1],
    ["read", /\/v1\/follow.*\w":null,"[^"]*(?<=\.[0-9a-f]{24}\.ending)":null(?<!\.stop.*)/, 1],
    ["record", /"answer":"a"/, 1],
    ["removal", /DELETE/, 1],
    ["substitute", /stream-forked-from/, 1, true],
    ["removal-after-substitute", /DELETE/, 1, true],
  ]) {
    it(`finishes an answer whose worker dies after this step: ${step}`, async (test) => {
      const chat = await chatWith(`died-${step}/1`, "a");
      if (isClosed) await close(chat.name);
      const following = take(chat.follow(), isEndOf("a"));
      let called = 0;
      async function* generate(_, __, { once }) {
        called++;
        await once("step", () => 1);
        yield "Whole.";
        // The close must be a step of its own.
        await shows(chat, "Whole.");
      }
      await workUntilDeath(test, chat, generate, pattern);
      work(test, chat, generate);
      assert.deepEqual(await ended(chat), [["a", "Whole.", "complete"]]);
      const expected = isClosed ? [[`${await bufferOf(chat, "a")}.ending`], 0] : [[], 1];
      assert.deepEqual([await leftovers(chat), (await recordsOf(chat)).length, called], [...expected, calls]);
      assert.equal((await following).reduce((text, { answer }) => (answer?.discard ? "" : text) + (answer?.text ?? ""), ""), "Whole.");
    });
  }

  it("deletes a chat with its answers and steps, aborts its model, and answers a reused id anew", async (test) => {
    const chat = holdfast.chat("erased/1");
    const nested = await chatWith("erased/1/nested", "kept");
    await nested.stop("early");
    await create(chat.name, [{ id: "old", prompt: "old" }]);
    await chatWith(chat.name, "a", "queued");
    await chat.stop("b");
    const aborted = gate();
    const calls = [];
    async function generate(messages, signal, { prompt, once }) {
      calls.push(prompt);
      if (prompt !== "a") return echo(messages);
      signal.addEventListener("abort", aborted.open);
      return stalling(await once("step", () => "Private"));
    }
    const errors = work(test, chat, generate);
    await shows(chat, "Private");
    await ended(nested);
    await chat.delete();
    assert.deepEqual((await namesBelow(answersOf(chat))).filter((name) => !name.includes("/nested/kept")), [`${answersOf(nested)}early.stop`]);
    await aborted.opened;
    await chat.delete();
    for (const id of ["a", "b"]) await chat.ask(id, `new ${id}`, { parent: null });
    assert.deepEqual(await ended(chat), [["a", "u:new a", "complete"], ["b", "u:new b", "complete"]]);
    assert.deepEqual([calls.filter((prompt) => prompt !== "kept"), errors], [["old", "a", "new a", "new b"], []]);
  });

  it("deletes a buffer that is created during the deletion", async () => {
    const chat = await chatWith("raced/1", "a");
    const buffer = await bufferOf(chat, "a");
    await watched(atFirst(/^DELETE/, () => create(buffer, ["Private"]))).chat(chat.name).delete();
    assert.deepEqual(await namesBelow(answersOf(chat)), []);
  });

  it("spares the buffer of a chat that is created during the deletion", async () => {
    const chat = await chatWith("succeeded/1", "a");
    await create(await bufferOf(chat, "a"), ["Old"]);
    const client = watched(atFirst(/\/streams\?/, async () => {
      await chat.ask("a", "again");
      await create(await bufferOf(chat, "a"), ["New"]);
    }));
    await client.chat(chat.name).delete();
    assert.deepEqual([await namesBelow(answersOf(chat)), summary(await chat.read())], [[await bufferOf(chat, "a")], [["a", "New", undefined]]]);
  });

  it("does not stop the successor of a chat that is deleted during a stop", async () => {
    const chat = await chatWith("misdirected/1", "a");
    const client = watched(atFirst(/stream-keep-alive/, () => chat.delete().then(() => chat.ask("a", "again"))));
    assert.equal((await client.chat(chat.name).stop("a")).closeReason, "cancelled");
    assert.deepEqual([await namesBelow(answersOf(chat)), summary(await chat.read())], [[], [["a", "", undefined]]]);
  });

  it("neither answers the queued questions of a deleted chat, nor records an answer in its successor", async (test) => {
    const chat = await chatWith("withdrawn/1", "a", "b", "c");
    const called = [];
    async function generate(_, __, { prompt }) {
      called.push(prompt);
      if (prompt === "a") await remove(chat.name).then(() => chat.ask("a", "again"));
      return [prompt];
    }
    work(test, chat, generate, { concurrency: 1 });
    await shows(chat, "again");
    assert.deepEqual([await leftovers(chat), called, (await recordsOf(chat)).map(({ values }) => values)], [[], ["a", "again"], [["again"]]]);
  });

  it("gives a buffer the lifetime of its chat, but at most a week", async (test) => {
    const inAnHour = new Date(Date.now() + 3_600_000).toISOString();
    work(test, { name: "mortal/" }, () => stalling("So far"));
    await Promise.all([[{}, "604800"], [{ "stream-ttl": "600" }, "600"], [{ "stream-expires-at": inAnHour }, null]].map(async ([headers, ttl], index) => {
      await holdfast.stream(`mortal/${index}`, { headers }).create();
      const chat = await chatWith(`mortal/${index}`, "a");
      await shows(chat, "So far");
      const [own, buffer] = await Promise.all([chat.name, await bufferOf(chat, "a")].map(head));
      assert.deepEqual([buffer.headers.get("stream-ttl"), buffer.headers.get("stream-expires-at")], [ttl, own.headers.get("stream-expires-at")]);
      await chat.stop("a");
    }));
  });

  it("leaves no stream of a chat that expires after its worker has died", async (test) => {
    const chat = holdfast.chat("expired/1");
    // A reader renews the chat's TTL, however long the worker takes.
    const reader = new AbortController();
    const connected = gate();
    const client = watched(undefined, atFirst(/\/v1\/follow/, connected.open));
    const reading = take(client.follow({ streams: [chat.name], signal: reader.signal }), () => false);
    await connected.opened;
    await holdfast.stream(chat.name, { headers: { "stream-ttl": "3" } }).create();
    await chat.ask("a", "a");
    await workUntilDeath(test, chat, () => stalling("Private"), /Private/);
    reader.abort();
    await reading;
    await until(async () => (await head(chat.name)).status === 404 && (await namesBelow(answersOf(chat))).length === 0);
  });

  it("deletes all chats of an account, and no others", async () => {
    const names = ["ann", "ann/1", "ann/folder/2", "anna/1"].map((name) => `accounts/${name}`);
    for (const name of names) await (await chatWith(name, "a")).stop("a");
    await holdfast.chats("accounts/ann").delete();
    const remaining = [await namesBelow("accounts"), await namesBelow("accounts-answers")];
    assert.deepEqual(remaining, [["accounts/anna/1"], [await bufferOf({ name: "accounts/anna/1" }, "a")]]);
  });

  for (const state of ["queued", "running", "ended"]) {
    it(`reports the deletion of a chat whose answer is ${state}, and follows its successor`, async (test) => {
      const chat = await chatWith(`cleared/${state}`, "a");
      if (state !== "queued") await create(await bufferOf(chat, "a"), ["old"]);
      if (state === "ended") await chat.stop("a");
      const [{ next: after }] = await chat.read();
      const events = chat.follow({ signal: during(test) });
      await events.next();
      const page = await served(test, chat, { answer: "a" });
      if (state !== "queued") await page("values");
      await chat.delete();
      await chat.ask("b", "b");
      await chat.stop("b");

      for (const reader of [events, chat.follow({ after })]) {
        const taken = await take(reader, isEndOf("b"));
        assert.deepEqual(taken.filter(({ answer }) => !answer), [{ deleted: true }, { question: { id: "b", prompt: "b" } }]);
      }
      for (const next of [...(state === "ended" ? [] : [page]), await served(test, chat, { answer: "a" })]) {
        const { values, closeReason } = await next("closeReason");
        assert.deepEqual([values[0].errorText, closeReason], ["The chat was deleted.", "failed"]);
      }
    });
  }

  it("reports the deletion of a closed chat whose answer is open", async (test) => {
    const chat = await chatWith("cleared/closed", "a");
    await close(chat.name);
    const polled = gate();
    let reads = 0;
    const client = watched(undefined, (request) => /^GET.*offset=/.test(request) && ++reads === 3 && polled.open());
    const following = take(client.chat(chat.name).follow({ signal: during(test) }), ({ deleted }) => deleted);
    await polled.opened;
    await chat.delete();
    assert.deepEqual((await following).at(-1), { deleted: true });
  });

  it("reads a deleted chat with a fork as empty, and rejects questions to it and to a closed one", async (test) => {
    const [gone, closed] = await Promise.all([chatWith("retired/gone", "a"), chatWith("retired/closed", "a")]);
    await gone.fork("retired/fork");
    await gone.delete();
    await close(closed.name);
    assert.deepEqual(await gone.read(), []);
    assert.deepEqual((await (await serveChat(holdfast, gone.name, new Request("http://localhost/"))).json()).turns, []);
    const { values } = await (await served(test, gone, { answer: "a" }))("closeReason");
    assert.equal(values[0].errorText, "The chat was deleted.");
    for (const { name } of [gone, closed]) {
      const request = new Request("http://localhost/?ask=b", { method: "PUT", body: JSON.stringify({ input: "b" }) });
      assert.equal((await serveChat(holdfast, name, request)).status, 409);
    }
  });
}
