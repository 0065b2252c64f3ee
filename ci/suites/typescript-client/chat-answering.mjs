// Questions, their workers and stops.
import assert from "node:assert/strict";
import { buffer } from "node:stream/consumers";
import { it } from "node:test";

import { FailResponse, Holdfast, Park, RetryLater } from "@holdfast/client";
import { serveChat, textOf } from "@holdfast/client/ai-sdk";

import {
  answersOf, AS_JSON, atFirst, chatWith, echo, ended, endingsIn, holdfast, isEndOf, leftovers, recordsOf, shows, stalling, summary, take, watched, work,
} from "./chats.mjs";
import { append, close, create, during, gate, remove, status, subscription, trim, until, values } from "./cluster.mjs";
import { JWT_ACCESS, sign, startNode } from "./nodes.mjs";
import { serve } from "./servers.mjs";

const NO_ANSWER = "a:[There was no answer.]";
const STOPPED = "a:[The user stopped this answer.]";

export function answering() {
  it("answers each question once and in order, with the turns before it", async (test) => {
    const chat = await chatWith("talk/ann ü/1", "a", "a", "unpaid", "stopped", "b");
    await append(chat.name, [null, { id: "../x", prompt: "" }]);
    await chat.stop("stopped");
    function generate(messages, _, { id, chat: name }) {
      if (id === "unpaid") throw new FailResponse(`no credit in ${name}`);
      return id === "b" ? ["B"] : echo(messages);
    }
    const errors = work(test, chat, generate, { turns: 3 });
    await chat.ask("c", "c");
    assert.deepEqual(await ended(chat), [
      ["a", "u:a", "complete"],
      ["unpaid", "no credit in talk/ann ü/1", "failed"],
      ["stopped", "", "cancelled"],
      ["b", "B", "complete"],
      ["c", `u:stopped ${STOPPED} u:b a:B u:c`, "complete"],
    ]);
    assert.equal((await chat.stop("c")).closeReason, "complete");
    assert.deepEqual(await leftovers(chat), []);
    assert.deepEqual(errors.map(({ message }) => message.includes("not a question")), [true, true]);
  });

  it("passes the question and its branch to the model", async (test) => {
    const chat = await chatWith("context/1", "a");
    const input = { text: "Why?", model: "large" };
    await chat.ask("b", input, { parent: "a" });
    const contexts = [];
    work(test, chat, (_, __, context) => (contexts.push(context), [{ count: 1 }]), AS_JSON);
    await ended(chat);
    const question = { id: "b", prompt: "Why?", input, parent: "a" };
    const turns = [{ id: "a", prompt: "a", values: [{ count: 1 }], closeReason: "complete" }, { ...question, values: [] }];
    const { once, job, ...context } = contexts[1];
    assert.deepEqual([context, typeof once, job.stream], [{ ...question, chat: chat.name, turns }, "function", chat.name]);
  });

  it("rejects an id with other content, unless its first question is trimmed", async () => {
    const chat = await chatWith("repeated-id/1", "a");
    await chat.ask("b", { one: 1, two: 2 }, { parent: "a" });
    await chat.ask("b", { two: 2, one: 1 }, { parent: "a" });
    for (const question of [["a", "other"], ["a", "a", { parent: null }], ["b", { one: 1 }, { parent: "a" }], ["b", { one: 1, two: 2 }]]) {
      await assert.rejects(chat.ask(...question), { code: "question_exists", status: 409 });
    }
    assert.deepEqual((await chat.read()).map(({ id }) => id), ["a", "b"]);
    await watched(atFirst(/^GET/, () => trim(chat.name))).chat(chat.name).ask("a", "a");
    assert.deepEqual(await chat.read(), []);
  });

  it("rejects or skips a question whose buffer's name would be too long", async (test) => {
    const chat = holdfast.chat(`lengthy/${"é".repeat(450)}`);
    const longest = "i".repeat(1017 - Buffer.byteLength(answersOf(chat)) - 25);
    await chat.ask(longest, "a");
    await assert.rejects(chat.ask(`${longest}i`, "b"), /would exceed 1017 bytes/);
    await append(chat.name, [{ id: longest + "i".repeat(26), prompt: "b" }]);
    await chat.ask("c", "c");
    work(test, chat, (messages, _, { once }) => once("key", () => echo(messages)));
    assert.deepEqual(await ended(chat), [[longest, "u:a", "complete"], ["c", "u:a a:u:a u:c", "complete"]]);
  });

  it("names the option that an answer of objects needs", async (test) => {
    const errors = work(test, await chatWith("untyped/1", "a"), () => [{}], { maxAttempts: 1 });
    assert.match((await until(() => errors[0])).message, /set contentType to application\/json/);
  });

  it("stops a running answer, and has its record when the stop returns", async (test) => {
    const chat = await chatWith("halted/1", "a");
    const signals = [];
    const errors = work(test, chat, (_, signal) => (signals.push(signal), stalling("So far")));
    await shows(chat, "So far");
    const endings = await Promise.all([chat.stop("a"), chat.stop("a")]);
    assert.deepEqual([endings.map(({ closeReason }) => closeReason), summary(await chat.read())], [["cancelled", "cancelled"], [["a", "So far", "cancelled"]]]);
    assert.deepEqual([await leftovers(chat), (await recordsOf(chat)).length, signals.map(({ aborted }) => aborted), errors], [[], 1, [true], []]);
  });

  it("calls no model for a question that was stopped before it was stored", async (test) => {
    const chat = holdfast.chat("preempted/1");
    assert.equal((await chat.stop("a")).closeReason, "cancelled");
    await chatWith(chat.name, "a", "b");
    work(test, chat, echo);
    assert.deepEqual([await ended(chat), await leftovers(chat)], [[["a", "", "cancelled"], ["b", `u:a ${STOPPED} u:b`, "complete"]], []]);
  });

  for (const [id, asked, pattern] of [["queued", ["a"], /stream-keep-alive/], ["missing", [], /a\.stop/]]) {
    it(`keeps an answer that overtakes the stop of a ${id} question, and leaves no stream`, async (test) => {
      const chat = await chatWith(`overtaken-${id}/1`, ...asked);
      const client = watched(atFirst(pattern, async () => {
        await chat.ask("a", "a");
        work(test, chat, echo);
        await ended(chat);
        await leftovers(chat);
      }));
      assert.equal((await client.chat(chat.name).stop("a")).closeReason, "complete");
      assert.deepEqual([await ended(chat), await leftovers(chat)], [[["a", "u:a", "complete"]], []]);
    });
  }

  it("ends a delay at a stop, also one that the response does not record", async (test) => {
    // The name does not fit into the claim.
    const chat = await chatWith(`postponed/${"x".repeat(200)}`, "a", "b");
    work(test, chat, (messages, _, { id }) => (id === "a" ? Promise.reject(new RetryLater(86_400_000)) : echo(messages)));
    await until(async () => (await holdfast.subscription("postponed").status().catch(() => null))?.deferred_streams.length);
    await chat.stop("a");
    assert.deepEqual(await ended(chat), [["a", "", "cancelled"], ["b", `u:a ${STOPPED} u:b`, "complete"]]);
  });

  it("serves a webhook, and rejects a request without a signature", async (test) => {
    const ready = gate();
    const url = await serve(test, async (request, response) => {
      const receive = await ready.opened;
      const result = await receive(new Request(url, { method: "POST", headers: request.headers, body: await buffer(request) }));
      response.writeHead(result.status, Object.fromEntries(result.headers)).end(await result.text());
    });
    ready.open(await holdfast.answer("hooked/*", echo, { webhook: url }));
    const chat = await chatWith("hooked/1", "a", "b");
    assert.deepEqual([await ended(chat), await leftovers(chat)], [[["a", "u:a", "complete"], ["b", "u:a a:u:a u:b", "complete"]], []]);
    assert.equal((await fetch(url, { method: "POST", body: "{}" })).status, 401);
    await assert.rejects(holdfast.answer("hooked/*", echo), /has webhook.url "http.*" instead of null/);
    await subscription("PATCH", "hooked", { concurrency: 2 });
    await holdfast.answer("hooked/*", echo, { webhook: url });
  });

  for (const state of ["open", "closed"]) {
    it(`fails the questions of 0.6.0 whose answers have unusable names, and continues: ${state}`, async (test) => {
      const chat = holdfast.chat(`unusable-${state}/1`);
      const unusable = ["gone", "foreign", "claimed"];
      const answerOf = (id) => answersOf(chat) + id;
      const send = (method, id, headers) => holdfast.fetch(holdfast.url(answerOf(id)), { method, headers });
      await create(chat.name, [...unusable, "stopped", "next"].map((id) => ({ id, prompt: id })));
      if (state === "closed") await close(chat.name);
      for (const id of ["gone", "stopped"]) {
        await create(answerOf(id), ["old"]);
        await holdfast.fork(answerOf(id), `unusable-forks/${state}/${id}`);
        await remove(answerOf(id));
      }
      await create(answerOf("foreign"), ["kept"]);
      await send("PUT", "claimed", { "content-type": "text/plain" });
      assert((await send("POST", "claimed", { "stream-claim": "true", "stream-seq": "z" })).ok);
      assert.equal((await chat.stop("stopped")).closeReason, "cancelled");

      const events = chat.follow({ signal: during(test) });
      assert.equal((await events.next()).value.question.id, "gone");
      const following = take(events, isEndOf("next"));
      const errors = work(test, chat, echo, { maxAttempts: 2, turns: 0 });
      const expected = [...unusable.map((id) => [id, "", "failed"]), ["stopped", "", "cancelled"], ["next", "u:next", "complete"]];
      assert.deepEqual(await ended(chat), expected);
      assert.deepEqual(endingsIn(await following), expected.map((turn) => turn[2]));
      assert.deepEqual(new Set(errors.map(({ code }) => code)), new Set(["stream_gone", "stream_exists"]));
      assert.deepEqual(values(await holdfast.read(answerOf("foreign"))), ["kept"]);

      // The endings outlast their causes.
      await remove(`unusable-forks/${state}/gone`);
      assert((await send("POST", "foreign", { "stream-closed": "true" })).ok);
      assert.deepEqual(await ended(chat), expected);
      for (const id of unusable) {
        const response = await serveChat(holdfast, chat.name, new Request(`http://localhost/?answer=${id}`));
        assert.match(await response.text(), /"values":\[\],.*"closeReason":"failed"}\n\n$/);
      }
    });
  }

  it("answers and stops the questions of a closed chat", async (test) => {
    const chat = await chatWith("sealed/1", "a", "stopped", "b");
    await close(chat.name);
    await chat.stop("stopped");
    const following = take(chat.follow({ signal: during(test) }), () => false);
    const errors = work(test, chat, echo);
    assert.deepEqual(await ended(chat), [["a", "u:a", "complete"], ["stopped", "", "cancelled"], ["b", `u:a a:u:a u:stopped ${STOPPED} u:b`, "complete"]]);
    assert.deepEqual([endingsIn(await following), errors], [["complete", "cancelled", "complete"], []]);
    assert.deepEqual((await leftovers(chat)).map((name) => name.split(".").at(-1)), ["ending", "ending", "ending"]);
    assert.equal((await chat.stop("a")).closeReason, "complete");
    await chat.delete();
    assert.deepEqual(await leftovers(chat), []);
  });

  it("answers without the permission to append to chats, and with a record that is too large", async (test) => {
    const { url } = await startNode(test, "chat-tokens", { access: JWT_ACCESS, "http.max_body": "64KiB" });
    const clientWith = (scope) => new Holdfast({ urls: url, token: sign("backend", scope) });
    const admin = clientWith("read create append delete subscribe");
    const long = Array(100).fill("x".repeat(1000));
    async function* slowly() {
      for (const [index, text] of long.entries()) {
        yield text;
        if (index % 25 === 24) await shows(admin.chat("oversized/1"), long.slice(0, index + 1).join(""));
      }
    }
    const asking = clientWith("create:restricted append:restricted").chat("restricted/1");
    for (const id of ["a", "a", "b"]) await asking.ask(id, id);
    await admin.chat("oversized/1").ask("a", "a");
    const restricted = clientWith("subscribe read create:wake append:wake create:restricted-answers append:restricted-answers delete:restricted-answers");
    const errors = [work(test, asking, echo, { client: restricted }), work(test, { name: "oversized/1" }, slowly, { client: admin })];
    assert.deepEqual(await ended(admin.chat(asking.name)), [["a", "u:a", "complete"], ["b", "u:a a:u:a u:b", "complete"]]);
    assert.deepEqual(await ended(admin.chat("oversized/1")), [["a", long.join(""), "complete"]]);
    assert.deepEqual(errors.map((reported) => reported.map(({ status }) => status)), [[403, 403], [413]]);
  });

  it("fails a turn whose model throws Park, and continues", async (test) => {
    const chat = await chatWith("unparked/1", "a", "b");
    const errors = work(test, chat, (messages, _, { id }) => (id === "a" ? Promise.reject(new Park("no credit")) : echo(messages)));
    assert.deepEqual(await ended(chat), [["a", "", "failed"], ["b", `u:a ${NO_ANSWER} u:b`, "complete"]]);
    assert.deepEqual(errors.map(({ message }) => message), ["no credit"]);
  });

  it("takes the text of a model for text, although it looks like an event stream", async (test) => {
    const text = 'data: {"type":"start-step"}\n\ndata: {"type":"error","errorText":"x"}\n\n';
    const chat = await chatWith("prose/1", "a");
    work(test, chat, () => [text], { maxAttempts: 1 });
    assert.deepEqual(await ended(chat), [["a", text, "complete"]]);
    const finish = { finishReason: "stop", rawFinishReason: "stop" };
    const result = {
      fullStream: [{ type: "start-step" }, { type: "text-delta", text }, { type: "finish-step", ...finish }, { type: "finish", ...finish }],
    };
    assert.equal((await holdfast.respond("prose-results/adapted", textOf(result))).closeReason, "complete");
    assert.equal((await holdfast.respond("prose-results/bare", () => result)).closeReason, "complete");
  });

  it("fails at once if FailResponse is inside an AggregateError", async (test) => {
    const chat = await chatWith("aggregated/1", "a");
    work(test, chat, () => Promise.any([Promise.reject(new Error("overloaded")), Promise.reject(new FailResponse("no credit"))]), { maxAttempts: 2 });
    assert.deepEqual(await ended(chat), [["a", "no credit", "failed"]]);
  });

  it("keeps the tuning of an existing subscription, names a setting that does not fit, and abandons skipped questions", async (test) => {
    const chat = await chatWith("tuned/1", "skipped");
    const config = { pattern: "tuned/**", wake_stream: "wake/own", start: "now", lease_ttl_ms: 60_000 };
    await holdfast.subscription("tuned").create(config);
    await holdfast.subscription("forking").create({ ...config, fork_start: "earliest" });
    const conflict = (message) => ({ code: "SUBSCRIPTION_ALREADY_EXISTS", message });
    await assert.rejects(holdfast.answer("tuned/*", echo), conflict(/has pattern "tuned\/\*\*" instead of "tuned\/\*"/));
    await assert.rejects(holdfast.answer("tuned/**", echo, { subscription: "forking" }), conflict(/has fork_start "earliest"/));
    work(test, chat, echo);
    await chat.ask("a", "a");
    assert.deepEqual(await ended(chat), [["skipped", "", "abandoned"], ["a", `u:skipped ${NO_ANSWER} u:a`, "complete"]]);
    assert.equal((await status("tuned")).lease_ttl_ms, 60_000);
  });

  it("rejects invalid arguments before any request", async () => {
    const client = watched(assert.fail);
    const chat = client.chat("bad/1");
    for (const id of ["", "a/b", "..", "a\n", undefined]) {
      for (const call of [chat.ask(id, ""), chat.stop(id), chat.decide(id, [])]) await assert.rejects(call, /the id of a question/);
    }
    for (const input of [undefined, () => {}]) await assert.rejects(chat.ask("a", input), /must be JSON/);
    await assert.rejects(chat.ask("a", "", { parent: "a/b" }), /parent must be/);
    await assert.rejects(chat.ask("a", "", { parentId: "b" }), /parentId/);
    const approval = { toolCallId: "c", approved: true };
    for (const decisions of [undefined, approval, [{ toolCallId: "c" }], [{ toolCallId: "c", output() {} }], [approval, approval]]) {
      await assert.rejects(chat.decide("a", decisions), /each decision needs/);
    }
    for (const title of [" ", 1, "x".repeat(1001)]) await assert.rejects(chat.rename(title), /title must be/);
    await assert.rejects(chat.read({ last: -1 }), /last must be/);
    await assert.rejects(client.chats("bad/ann").list({ limit: 0.5 }), /limit must be/);
    for (const name of ["bad", "bad/", "bad//"]) assert.throws(() => client.chats(name), TypeError);
    assert.throws(() => client.chat("bad/bob/../ann"), TypeError);
    for (const pattern of ["bad", "*/*", "**"]) await assert.rejects(client.answer(pattern, echo), /name of a bucket/);
    assert.throws(() => client.chat("_default/1"), /bucket _default/);
    await assert.rejects(client.answer("_default/*", echo), /bucket _default/);
    await assert.rejects(client.answer("bad/*", echo, { ttlSeconds: 5 }), /no option ttlSeconds/);
    await assert.rejects(client.answer("bad/*"), /generate must be/);
    for (const options of [{ turns: -1 }, { maxAttempts: 0 }, { timeoutMs: 0 }, { webhook: undefined }, { contentType: "image/png" }]) {
      await assert.rejects(client.answer("bad/*", echo, options), new RegExp(`${Object.keys(options)} must be`));
    }
  });
}
