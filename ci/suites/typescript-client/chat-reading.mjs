// `read()`, `follow()` and `list()`, also of trimmed streams.
import assert from "node:assert/strict";
import { it } from "node:test";

import { Holdfast, HoldfastReader } from "@holdfast/client";
import { serveChat } from "@holdfast/client/ai-sdk";

import {
  answersOf, AS_JSON, atFirst, bufferOf, chatWith, echo, ended, endingsIn, holdfast, isEndOf, leftovers, nextWhere, served, summary, take, watched, work,
} from "./chats.mjs";
import { append, close, create, during, gate, range, read, remove, trim, until, urls } from "./cluster.mjs";
import { cutInside, proxy } from "./servers.mjs";

const idsOf = (turns) => turns.map(({ id }) => id);

/** Stores answered questions in two requests. The first provides the beginning of their tokens. */
async function answeredChat(name, ids) {
  const chat = await chatWith(name, ids[0]);
  const [{ token }] = await read(name);
  const messages = ids.flatMap((id) => [{ id, prompt: id, token }, { answer: id, token, closeReason: "complete", values: [`${id}\n\u2028`] }]);
  await append(name, messages.slice(1));
  return chat;
}

/** A chat with the question `a`, as 0.6.0 has written it. */
async function oldChat(name) {
  await create(name, [{ id: "a", prompt: "a" }]);
  return holdfast.chat(name);
}

export function reading() {
  it("follows a turn through its attempts, and resumes after it", async (test) => {
    const chat = await chatWith("regenerated/1", "a");
    const shown = gate();
    async function* generate(_, __, { job }) {
      yield `attempt ${job.attempt}`;
      await shown.opened;
      if (job.attempt === 1) throw new Error("overloaded");
    }
    work(test, chat, generate);
    let [text, after] = ["", undefined];
    for await (const { answer } of new HoldfastReader({ urls }).chat(chat.name).follow()) {
      if (!answer) continue;
      text = (answer.discard ? "" : text) + answer.text;
      if (text) shown.open();
      after = answer.next;
      if (answer.closeReason) break;
    }
    assert.equal(text, "attempt 2");
    const resumed = chat.follow({ after, heartbeatMs: 10 });
    assert.deepEqual((await resumed.next()).value, {});
    await chat.ask("b", "And?");
    assert.deepEqual((await take(resumed, ({ question }) => question)).at(-1), { question: { id: "b", prompt: "And?" } });
    // Leaving the loop during a silence must not wait for the next event.
    assert.deepEqual(await take(holdfast.chat("regenerated/2").follow({ heartbeatMs: 10 }), () => true), [{}]);
  });

  for (const [contentType, valueOf] of [["text/plain", String], ["application/json", (delta) => ({ type: "text-delta", id: "0", delta })]]) {
    it(`continues in the record when the buffer is removed in the middle of an answer: ${contentType}`, async (test) => {
      const chat = await chatWith(`overtook-${contentType.split("/")[1]}/1`, "a");
      const shown = gate();
      async function* generate() {
        yield valueOf("é😀 ");
        await shown.opened;
        yield valueOf("𝄞 rest");
      }
      work(test, chat, generate, { contentType });
      await until(async () => (await chat.read())[0].text);
      const events = chat.follow();
      assert.equal((await nextWhere(events, ({ answer }) => answer)).answer.text, "é😀 ");
      const { cursor } = await (await served(test, chat, { answer: "a" }))("cursor");
      shown.open();
      await ended(chat);
      assert.deepEqual(await leftovers(chat), []);
      const rest = (await take(events, isEndOf("a"))).map(({ answer }) => [answer.text, answer.discard, answer.closeReason]);
      assert.deepEqual(rest, [["𝄞 rest", false, "complete"]]);
      const resumed = await served(test, chat, { answer: "a", cursor });
      assert.deepEqual(await resumed("values"), { values: [valueOf("𝄞 rest")], discard: false, closeReason: "complete" });
    });
  }

  it("reads an answer that is folded between the reads of its chat and its buffer", async (test) => {
    const chat = await chatWith("slipped/1", "a");
    const client = watched(atFirst(/\/v1\/follow/, () => (work(test, chat, echo), ended(chat).then(() => leftovers(chat)))));
    assert.deepEqual(summary(await client.chat(chat.name).read()), [["a", "u:a", "complete"]]);
  });

  it("loads 50 turns in one request, and pages backwards", async () => {
    const ids = range(0, 120).map(String);
    const { name } = await answeredChat("long/1", ids);
    const requests = [];
    const chat = watched((request) => requests.push(request)).chat(name);
    const last = await chat.read();
    assert.deepEqual([summary(last), requests.length], [ids.slice(70).map((id) => [id, `${id}\n\u2028`, "complete"]), 1]);
    assert.deepEqual(summary((await take(chat.follow(), isEndOf("119"))).flatMap(({ answer }) => answer ?? [])), summary(last));
    const older = await chat.read({ before: last[0].offset });
    const oldest = await chat.read({ before: older[0].offset });
    assert.deepEqual([idsOf([...oldest, ...older]), await chat.read({ before: oldest[0].offset }), requests.length], [ids.slice(0, 70), [], 5]);
    assert.deepEqual([await chat.read({ last: 0 }), await holdfast.chat("long/missing").read()], [[], []]);
  });

  it("finds a record that follows its page", async () => {
    const chat = await chatWith("interleaved/1", "a", "b");
    await chat.stop("a");
    const [, { offset }] = await chat.read();
    assert.deepEqual(summary(await chat.read({ before: offset })), [["a", "", "cancelled"]]);
  });

  it("draws no conclusion from a local read", async (test) => {
    const reads = [];
    const client = watched((request) => /^(GET|HEAD) \S*\/exact[/-]|live=false/.test(request) && reads.push(request));
    const chat = await chatWith("exact/1", "a");
    work(test, chat, (_, __, { once }) => once("key", () => ["Done."]), { client });
    await ended(chat);
    await client.chat(chat.name).delete();
    // A wake names the offsets of its messages, for which a node waits.
    const local = reads.filter((request) => !/consistency=linearizable|max_bytes=/.test(request));
    assert.deepEqual([local, reads.length > 5], [[], true]);
  });

  it("loads 50 turns of 0.6.0 in a few requests", async () => {
    const ids = range(0, 52).map(String);
    await create("stored/1", ids.map((id) => ({ id, prompt: id })));
    await Promise.all(ids.map((id) => holdfast.respond(`stored-answers/1/${id}`, [`${id}\n\u2028`])));
    let requests = 0;
    const turns = await watched(() => requests++).chat("stored/1").read();
    assert.deepEqual(summary(turns), ids.slice(2).map((id) => [id, `${id}\n\u2028`, "complete"]));
    assert(requests <= 6, `${requests} requests`);
  });

  it("does not mix two attempts of an answer that takes several requests", async () => {
    const chat = await chatWith("large/1", "a");
    const stream = await bufferOf(chat, "a");
    await holdfast.respond(stream, ["1".repeat(3 << 20)]);
    let polls = 0;
    const client = watched(async (request) => {
      if (!request.includes("/v1/follow") || ++polls !== 2) return;
      await remove(stream);
      await holdfast.respond(stream, ["2".repeat(3 << 20)]);
    });
    const [{ text }] = await client.chat(chat.name).read();
    assert(text === "2".repeat(3 << 20));
  });

  it("repeats a read of answers that is cut off", async (test) => {
    await oldChat("severed/1");
    await holdfast.respond("severed-answers/1/a", ["the whole answer"]);
    const cutter = cutInside(["the whole answer"]);
    const { url } = await proxy(test, urls[0], cutter.cut);
    const turns = await new Holdfast({ urls: [url], onRetry() {} }).chat("severed/1").read();
    assert.deepEqual([summary(turns), cutter.remaining.size], [[["a", "the whole answer", "complete"]], 0]);
  });

  it("omits a retracted step from the text that a follower has", async (test) => {
    const chat = await chatWith("retracted/1", "a");
    const shown = gate();
    async function* generate() {
      yield* [{ type: "start-step" }, { type: "text-delta", text: "one" }, { type: "start-step" }, { type: "text-delta", delta: "wrong" }];
      await shown.opened;
      yield* [{ type: "reset-step" }, "two", { type: "finish-step" }];
    }
    work(test, chat, generate, AS_JSON);
    let text = "";
    for await (const { answer } of chat.follow()) {
      if (answer) text = (answer.discard ? "" : text) + answer.text;
      if (text.endsWith("wrong")) shown.open();
      if (answer?.closeReason) break;
    }
    assert.equal(text, "one\n\ntwo");
  });

  for (const cause of ["retention", "snapshot", "emptied"]) {
    it(`takes no trimmed answer for a whole one: ${cause}`, async (test) => {
      // A question with a token gets its ending from the worker, and one of 0.6.0 from each reader.
      const chat = await (cause === "snapshot" ? chatWith("trimmed-snapshot/1", "a") : oldChat(`trimmed-${cause}/1`));
      const headers = cause === "retention" ? { "stream-retention-bytes": "8" } : {};
      const buffer = await bufferOf(chat, "a");
      const answer = holdfast.stream(buffer, { headers });
      await answer.create();
      const early = chat.follow({ signal: during(test) });
      await early.next();
      await answer.append('"Do not "');
      if (cause !== "retention") await trim(buffer);
      if (cause !== "emptied") await answer.append('"delete it."');
      await until(async () => parseInt((await fetch(answer.url, { method: "HEAD" })).headers.get("stream-earliest-offset"), 10));
      assert.deepEqual(summary(await chat.read()), [["a", "", undefined]]);
      const late = chat.follow({ signal: during(test) });
      await late.next();
      await answer.close();
      await chat.ask("b", "b");
      work(test, chat, echo);

      for (const events of [early, late, chat.follow()]) {
        const taken = await take(events, isEndOf("a"));
        assert.deepEqual([taken.map((event) => event.answer?.text).join(""), taken.at(-1).answer.closeReason], ["", "failed"]);
      }
      const { values, closeReason } = await (await served(test, chat, { answer: "a" }))("closeReason");
      assert.deepEqual([values, closeReason], [[], "failed"]);
      assert.deepEqual(await ended(chat), [["a", "", "failed"], ["b", "u:a a:[There was no answer.] u:b", "complete"]]);
      const loaded = await serveChat(holdfast, chat.name, new Request("http://localhost/"));
      assert.deepEqual((await loaded.json()).turns[0], { id: "a", prompt: "a", values: [], closeReason: "failed" });
    });
  }

  for (const cause of ["retention", "snapshot"]) {
    it(`fails a trimmed question that is queued, but not one that is running: ${cause}`, async (test) => {
      const name = `outdated-${cause}/1`;
      await holdfast.stream(name, { headers: cause === "retention" ? { "stream-retention-bytes": "300" } : {} }).create();
      const chat = await chatWith(name, "running", "queued");
      const buffer = await bufferOf(chat, "running");
      await create(buffer, ["kept"]);
      const events = chat.follow({ signal: during(test) });
      await events.next();
      const running = await served(test, chat, { answer: "running" });
      await running("values");
      const early = await served(test, chat, { answer: "queued" });
      if (cause === "snapshot") await trim(chat.name);
      else await chat.ask("long", "x".repeat(300));
      await until(async () => (await chat.read()).every(({ id }) => id === "long"));

      for (const next of [early, await served(test, chat, { answer: "queued" })]) assert.equal((await next("closeReason")).closeReason, "failed");
      await close(buffer);
      assert.equal((await running("closeReason")).closeReason, "complete");
      assert.deepEqual(endingsIn(await take(events, isEndOf("queued"))), ["complete", "failed"]);
    });
  }

  it("fails a question that is trimmed after the worker has read it, as its readers do", async (test) => {
    const chat = await chatWith("prefetched/1", "a", "b");
    const events = chat.follow({ signal: during(test) });
    await events.next();
    work(test, chat, () => trim(chat.name).then(() => ["whole"]));
    assert.deepEqual([endingsIn(await take(events, isEndOf("b"))), await leftovers(chat)], [["complete", "failed"], []]);
  });

  it("lists over 1,000 chats by their latest activity, and deletes them in one call", async () => {
    const names = range(0, 1010).map((index) => `crowded/ann/${index}`);
    await Promise.all(names.map(async (name) => {
      const writer = holdfast.writer(name, { create: true });
      await writer.append({ id: "a", prompt: `About ${name}` });
    }));
    await create(`${answersOf({ name: names[0] })}a`, ["Private"]);
    const chats = holdfast.chats("crowded/ann");
    const { lastWriteAt } = (await chats.list({ limit: 1 }))[0];
    // The order of equal times is that of the names.
    await until(() => Date.now() > lastWriteAt.getTime() + 1);
    await holdfast.chat(names[999]).rename("Renamed");
    let requests = 0;
    const first = await watched(() => requests++).chats("crowded/ann").list({ limit: 5 });
    assert.deepEqual([first.map(({ title }) => title), requests], [["Renamed", ...first.slice(1).map(({ name }) => `About ${name}`)], 2 + 5]);
    const pages = [...first, ...(await chats.list({ limit: 20, after: first.at(-1).cursor }))];
    const all = await Array.fromAsync(holdfast.list("crowded/ann/"));
    const expected = all.toSorted((one, other) => other.lastWriteAt - one.lastWriteAt).slice(0, 25);
    assert.deepEqual(pages.map(({ name }) => name), expected.map(({ stream }) => stream));
    await chats.delete();
    assert.deepEqual([await chats.list(), await Array.fromAsync(holdfast.list("crowded-answers"))], [[], []]);
  });

  it("keeps a title that is changed while an answer is folded", async (test) => {
    const chat = await chatWith("retitled/ann/1", "a");
    work(test, chat, echo, { client: watched(atFirst(/"answer":"a"/, () => chat.rename("Books"))) });
    await ended(chat);
    assert.deepEqual((await holdfast.chats("retitled/ann").list()).map(({ title }) => title), ["Books"]);
  });
}
