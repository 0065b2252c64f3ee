// `answer()` and `chat()`.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { buffer } from "node:stream/consumers";
import { describe, it } from "node:test";

import { FailResponse, Holdfast, Park, RetryLater } from "@holdfast/client";
import { serveChat, textOf } from "@holdfast/client/ai-sdk";

import { append, close, create, during, gate, range, remove, status, subscription, TOGETHER, trim, until, urls } from "./cluster.mjs";
import { patient } from "./patience.mjs";
import { cutInside, proxy, serve } from "./servers.mjs";

const holdfast = new Holdfast({ urls });

const echo = (messages) => [messages.map(({ role, content }) => `${role[0]}:${content}`).join(" ")];
const summary = (turns) => turns.map(({ id, text, closeReason }) => [id, text, closeReason]);
const ended = (chat) => until(async () => {
  const turns = await chat.read();
  return turns.every(({ closeReason }) => closeReason) && summary(turns);
});

async function take(events, isLast) {
  const taken = [];
  for await (const event of events) {
    taken.push(event);
    if (isLast(event)) break;
  }
  return taken;
}

/** A client that calls `before` with the URL of each request. */
function watched(before) {
  async function send(url, init) {
    await before(String(url));
    return fetch(url, init);
  }
  return new Holdfast({ urls, fetch: send });
}

/** Returns a function that waits for the next event of `serveChat()` with this field. */
async function served(test, chat, parameters) {
  const request = new Request(`http://localhost/?${new URLSearchParams(parameters)}`);
  const reader = (await serveChat(holdfast, chat.name, request)).body.pipeThrough(new TextDecoderStream()).getReader();
  test.after(() => reader.cancel());
  return async (field) => {
    for (;;) {
      const event = JSON.parse((await reader.read()).value.slice("data:".length));
      if (event[field]) return event;
    }
  };
}

/** Unlike `take`, this leaves the generator open. */
async function nextWhere(events, matches) {
  for (;;) {
    const { value } = await events.next();
    if (matches(value)) return value;
  }
}

describe("chats", TOGETHER, patient(() => {
  it("answers each question once and in order, with the usable turns before it", async (test) => {
    const chat = holdfast.chat("talk/ann ü/1");
    for (const id of ["a", "a", "unpaid", "stopped", "b"]) await chat.ask(id, id);
    await append(chat.name, [null, { id: "../x", prompt: "" }]);
    await chat.stop("stopped");
    const errors = [];
    function generate(messages, _, { id, chat: name }) {
      if (id === "unpaid") throw new FailResponse(`no credit in ${name}`);
      return echo(messages);
    }
    void holdfast.answer("talk/*/*", generate, { signal: during(test), turns: 4, onError: (error) => errors.push(error.message) });
    assert.deepEqual(await ended(chat), [
      ["a", "u:a", "complete"],
      ["unpaid", "no credit in talk/ann ü/1", "failed"],
      ["stopped", "", "cancelled"],
      ["b", "u:a a:u:a u:b", "complete"],
    ]);
    await chat.ask("c", "c");
    assert.deepEqual((await ended(chat)).at(-1), ["c", "u:b a:u:a a:u:a u:b u:c", "complete"]);
    assert.deepEqual(errors.map((message) => message.includes("not a question")), [true, true]);
    assert.equal((await chat.stop("c")).closeReason, "complete");
  });

  it("follows a turn through its attempts, and resumes after it", async (test) => {
    const chat = holdfast.chat("regenerated/1");
    const shown = gate();
    async function* generate(_, __, { job }) {
      yield `attempt ${job.attempt}`;
      await shown.opened;
      if (job.attempt === 1) throw new Error("overloaded");
    }
    void holdfast.answer("regenerated/*", generate, { signal: during(test), onError() {} });
    await chat.ask("a", "Why?");
    let [text, after] = ["", undefined];
    for await (const { answer } of chat.follow()) {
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

  it("loads 50 turns in a few requests", async () => {
    const ids = range(0, 52).map(String);
    await create("long/1", ids.map((id) => ({ id, prompt: id })));
    await Promise.all(ids.map((id) => holdfast.respond(`long-answers/1/${id}`, [`${id}\n\u2028`])));
    let requests = 0;
    const chat = watched(() => requests++).chat("long/1");
    const expected = ids.slice(2).map((id) => [id, `${id}\n\u2028`, "complete"]);
    assert.deepEqual(summary(await chat.read()), expected);
    const events = await take(chat.follow(), ({ answer }) => answer?.id === "51");
    assert.deepEqual(summary(events.flatMap(({ answer }) => answer ?? [])), expected);
    assert(requests <= 12, `${requests} requests`);
    assert.deepEqual(await holdfast.chat("long/missing").read(), []);
  });

  it("does not mix two attempts of an answer that takes several requests", async () => {
    const stream = "large-answers/1/a";
    await holdfast.chat("large/1").ask("a", "");
    await holdfast.respond(stream, ["1".repeat(3 << 20)]);
    let polls = 0;
    const client = watched(async (url) => {
      if (!url.includes("/v1/follow") || ++polls !== 2) return;
      await remove(stream);
      await holdfast.respond(stream, ["2".repeat(3 << 20)]);
    });
    const [{ text }] = await client.chat("large/1").read();
    assert(text === "2".repeat(3 << 20));
  });

  it("repeats a read of answers that is cut off", async (test) => {
    await holdfast.chat("severed/1").ask("a", "");
    await holdfast.respond("severed-answers/1/a", ["the whole answer"]);
    const cutter = cutInside(["the whole answer"]);
    const { url } = await proxy(test, urls[0], cutter.cut);
    const turns = await new Holdfast({ urls: [url], onRetry() {} }).chat("severed/1").read();
    assert.deepEqual([summary(turns), cutter.remaining.size], [[["a", "the whole answer", "complete"]], 0]);
  });

  it("passes the text of JSON answers to the model", async (test) => {
    const chat = holdfast.chat("structured/1");
    const partsOf = (delta) => [{ type: "data-note", data: 1 }, { type: "text-delta", id: "0", delta }];
    void holdfast.answer("structured/*", (messages) => partsOf(echo(messages)[0]), { signal: during(test), contentType: "application/json" });
    for (const id of ["a", "b"]) await chat.ask(id, id);
    await ended(chat);
    assert.deepEqual((await chat.read({ last: 1 })).map(({ parts }) => parts), [partsOf("u:a a:u:a u:b")]);
  });

  it("omits retracted steps from the text, and reads the deltas of fullStream", async (test) => {
    const chat = holdfast.chat("retracted/1");
    const shown = gate();
    async function* generate(messages, _, { id }) {
      if (id === "b") return yield* echo(messages);
      yield* [{ type: "start-step" }, { type: "text-delta", text: "one " }, { type: "start-step" }, { type: "text-delta", delta: "wrong" }];
      await shown.opened;
      yield* [{ type: "reset-step" }, "two", { type: "finish-step" }];
    }
    void holdfast.answer("retracted/*", generate, { signal: during(test), contentType: "application/json" });
    for (const id of ["a", "b"]) await chat.ask(id, id);
    let text = "";
    for await (const { answer } of chat.follow()) {
      if (answer) text = (answer.discard ? "" : text) + answer.text;
      if (text.endsWith("wrong")) shown.open();
      if (answer?.closeReason) break;
    }
    assert.equal(text, "one two");
    assert.deepEqual(await ended(chat), [["a", "one two", "complete"], ["b", "u:a a:one two u:b", "complete"]]);
  });

  it("rejects or skips a question whose answer's name would be too long", async (test) => {
    const chat = holdfast.chat(`lengthy/${"é".repeat(450)}`);
    const longest = "i".repeat(1017 - Buffer.byteLength(chat.answerStream("i")) + 1);
    await chat.ask(longest, "a");
    await assert.rejects(chat.ask(`${longest}i`, "b"), /would exceed 1017 bytes/);
    await append(chat.name, [{ id: `${longest}i`, prompt: "b" }]);
    await chat.ask("c", "c");
    void holdfast.answer("lengthy/*", echo, { signal: during(test), onError() {} });
    assert.deepEqual(await ended(chat), [[longest, "u:a", "complete"], ["c", "u:a a:u:a u:c", "complete"]]);
  });

  it("names the option that an answer of objects needs", async (test) => {
    const errors = [];
    void holdfast.answer("untyped/*", () => [{}], { signal: during(test), maxAttempts: 1, onError: (error) => errors.push(error) });
    await holdfast.chat("untyped/1").ask("a", "a");
    assert.match((await until(() => errors[0])).message, /set contentType to application\/json/);
  });

  it("ends a delay at a stop, also one that the response does not record", async (test) => {
    // The name does not fit into the claim.
    const chat = holdfast.chat(`postponed/${"x".repeat(200)}`);
    function generate(messages, _, { id }) {
      if (id === "a") throw new RetryLater(86_400_000);
      return echo(messages);
    }
    void holdfast.answer("postponed/*", generate, { signal: during(test), onError() {} });
    for (const id of ["a", "b"]) await chat.ask(id, id);
    await until(async () => (await holdfast.subscription("postponed").status().catch(() => null))?.deferred_streams.length);
    await chat.stop("a");
    assert.deepEqual(await ended(chat), [["a", "", "cancelled"], ["b", "u:b", "complete"]]);
  });

  it("serves a webhook, and rejects a request without a signature", async (test) => {
    const ready = gate();
    const url = await serve(test, async (request, response) => {
      const receive = await ready.opened;
      const result = await receive(new Request(url, { method: "POST", headers: request.headers, body: await buffer(request) }));
      response.writeHead(result.status, Object.fromEntries(result.headers)).end(await result.text());
    });
    ready.open(await holdfast.answer("hooked/*", echo, { webhook: url }));
    const chat = holdfast.chat("hooked/1");
    for (const id of ["a", "b"]) await chat.ask(id, id);
    assert.deepEqual(await ended(chat), [["a", "u:a", "complete"], ["b", "u:a a:u:a u:b", "complete"]]);
    assert.equal((await fetch(url, { method: "POST", body: "{}" })).status, 401);
    await assert.rejects(holdfast.answer("hooked/*", echo), /has webhook.url "http.*" instead of null/);
    await subscription("PATCH", "hooked", { concurrency: 2 });
    await holdfast.answer("hooked/*", echo, { webhook: url });
  });

  it("fails the turns whose answers have unusable names, and continues", async (test) => {
    const chat = holdfast.chat("unusable/1");
    const unusable = ["gone", "foreign", "claimed"];
    const send = (method, id, headers) => fetch(`${urls[0]}/v1/stream/${chat.answerStream(id)}`, { method, headers });
    for (const id of [...unusable, "stopped", "next"]) await chat.ask(id, id);
    for (const id of ["gone", "stopped"]) {
      await create(chat.answerStream(id), ["old"]);
      await holdfast.fork(chat.answerStream(id), `unusable-forks/${id}`);
      await remove(chat.answerStream(id));
    }
    await create(chat.answerStream("foreign"), ["kept"]);
    await send("PUT", "claimed", { "content-type": "text/plain" });
    assert((await send("POST", "claimed", { "stream-claim": "true", "stream-seq": "z" })).ok);
    assert.equal((await chat.stop("stopped")).closeReason, "cancelled");

    const events = chat.follow({ signal: during(test) });
    assert.equal((await events.next()).value.question.id, "gone");
    const following = take(events, ({ answer }) => answer?.id === "next" && answer.closeReason);
    const errors = [];
    void holdfast.answer("unusable/*", echo, { signal: during(test), maxAttempts: 2, onError: ({ code }) => errors.push(code) });
    const expected = [...unusable.map((id) => [id, "", "failed"]), ["stopped", "", "cancelled"], ["next", "u:next", "complete"]];
    assert.deepEqual(await ended(chat), expected);
    const endings = (await following).filter(({ answer }) => answer?.closeReason).map(({ answer }) => answer.closeReason);
    assert.deepEqual(endings, expected.map((turn) => turn[2]));
    assert.deepEqual(new Set(errors), new Set(["stream_gone", "stream_exists"]));
    assert.deepEqual((await holdfast.read(chat.answerStream("foreign"))).map(({ value }) => value), ["kept"]);

    // The endings outlast their causes.
    await remove("unusable-forks/gone");
    assert((await send("POST", "foreign", { "stream-closed": "true" })).ok);
    assert.deepEqual(await ended(chat), expected);
    for (const id of unusable) {
      const response = await serveChat(holdfast, chat.name, new Request(`http://localhost/?answer=${id}`));
      assert.match(await response.text(), /"discard":true,"closeReason":"failed"}\n\n$/);
    }
  });

  it("continues a fork that is made as the manual says", async (test) => {
    const manual = readFileSync(new URL("responses.md", import.meta.url), "utf8");
    const [, code] = /^### Fork a chat$.*?^```js\nexport (.*?)^```/ms.exec(manual);
    const forkChat = new Function("holdfast", `return ${code}`)(holdfast);
    const [source, target] = [holdfast.chat("branched/1"), holdfast.chat("branched/2")];
    await source.stop("stopped");
    for (const id of ["a", "stopped", "omitted"]) await source.ask(id, id);
    void holdfast.answer("branched/*", echo, { signal: during(test) });
    await ended(source);
    await forkChat(source, target, (await source.read()).slice(0, 2));
    await target.ask("b", "b");
    await take(target.follow(), ({ answer }) => answer?.id === "b" && answer.closeReason);
    assert.deepEqual(await ended(target), [["a", "u:a", "complete"], ["stopped", "", "cancelled"], ["b", "u:a a:u:a u:b", "complete"]]);
  });

  for (const cause of ["retention", "snapshot", "emptied"]) {
    it(`takes no trimmed answer for a whole one: ${cause}`, async (test) => {
      const chat = holdfast.chat(`trimmed-${cause}/1`);
      const headers = cause === "retention" ? { "stream-retention-bytes": "8" } : {};
      const answer = holdfast.stream(chat.answerStream("a"), { headers });
      await chat.ask("a", "a");
      await answer.create();
      const { offset } = await (await served(test, chat, { answer: "a" }))("offset");
      const early = chat.follow({ signal: during(test) });
      await nextWhere(early, (event) => event.answer);
      await answer.append('"Do not "');
      if (cause !== "retention") await trim(chat.answerStream("a"));
      if (cause !== "emptied") await answer.append('"delete it."');
      await until(async () => parseInt((await fetch(answer.url, { method: "HEAD" })).headers.get("stream-earliest-offset"), 10));
      assert.deepEqual(summary(await chat.read()), [["a", "", undefined]]);
      const late = chat.follow({ signal: during(test) });
      await late.next();
      await answer.close();

      for (const events of [early, late, chat.follow()]) {
        const taken = await take(events, (event) => event.answer?.closeReason);
        assert.deepEqual([taken.map((event) => event.answer?.text).join(""), taken.at(-1).answer.closeReason], ["", "failed"]);
      }
      for (const start of [{}, { offset: "-1" }, { offset }]) {
        const next = await served(test, chat, { answer: "a", ...start });
        assert.deepEqual(await next("closeReason"), { values: [], discard: true, closeReason: "failed" });
      }
      const loaded = await serveChat(holdfast, chat.name, new Request("http://localhost/"));
      assert.deepEqual(await loaded.json(), [{ id: "a", prompt: "a", values: [], closeReason: "failed" }]);
      await chat.ask("b", "b");
      void holdfast.answer(`trimmed-${cause}/*`, echo, { signal: during(test) });
      assert.deepEqual(await ended(chat), [["a", "", "failed"], ["b", "u:b", "complete"]]);
    });
  }

  for (const state of ["queued", "running", "ended"]) {
    it(`reports the deletion of a chat whose answer is ${state}, and follows its successor`, async (test) => {
      const chat = holdfast.chat(`cleared/${state}`);
      await chat.ask("a", "a");
      if (state !== "queued") await create(chat.answerStream("a"), ["old"]);
      if (state === "ended") await chat.stop("a");
      const [{ next: after }] = await chat.read();
      const events = chat.follow({ signal: during(test) });
      await events.next();
      const page = await served(test, chat, { answer: "a", stored: true });
      if (state !== "queued") await page("offset");
      await remove(chat.name);
      if (state !== "queued") await remove(chat.answerStream("a"));
      await chat.ask("b", "b");
      await holdfast.respond(chat.answerStream("b"), ["new"]);

      for (const reader of [events, chat.follow({ after })]) {
        const taken = await take(reader, ({ answer }) => answer?.id === "b" && answer.closeReason);
        assert.deepEqual(taken.filter(({ answer }) => !answer), [{ deleted: true }, { question: { id: "b", prompt: "b" } }]);
      }
      for (const next of [...(state === "ended" ? [] : [page]), await served(test, chat, { answer: "a", stored: true })]) {
        const { values, closeReason } = await next("closeReason");
        assert.deepEqual([values[0].errorText, closeReason], ["The chat was deleted.", "failed"]);
      }
    });
  }

  for (const cause of ["retention", "snapshot"]) {
    it(`fails a trimmed question that is queued, but not one that is running: ${cause}`, async (test) => {
      const chat = holdfast.chat(`outdated-${cause}/1`);
      const headers = cause === "retention" ? { "stream-retention-bytes": "150" } : {};
      const questions = holdfast.stream(chat.name, { headers });
      await questions.create();
      for (const id of ["running", "queued"]) await chat.ask(id, id);
      await create(chat.answerStream("running"), ["kept"]);
      const events = chat.follow({ signal: during(test) });
      await events.next();
      const early = await served(test, chat, { answer: "queued", stored: true });
      if (cause === "snapshot") await trim(chat.name);
      else await chat.ask("long", "x".repeat(150));
      await until(async () => (await chat.read()).every(({ id }) => id === "long"));

      const [running, late] = await Promise.all(["running", "queued"].map((answer) => served(test, chat, { answer, stored: true })));
      for (const next of [early, late]) assert.deepEqual(await next("closeReason"), { values: [], discard: true, closeReason: "failed" });
      await close(chat.answerStream("running"));
      assert.equal((await running("closeReason")).closeReason, "complete");
      const taken = await take(events, ({ answer }) => answer?.id === "queued");
      assert.deepEqual(taken.flatMap(({ answer }) => answer?.closeReason ?? []), ["complete", "failed"]);
    });
  }

  it("fails a question that is trimmed after the worker has read it, as its readers do", async (test) => {
    const chat = holdfast.chat("prefetched/1");
    await create(chat.name, ["a", "b"].map((id) => ({ id, prompt: id })));
    const events = chat.follow({ signal: during(test) });
    await events.next();
    const generate = () => trim(chat.name).then(() => ["whole"]);
    void holdfast.answer("prefetched/*", generate, { signal: during(test), onError() {} });
    const taken = await take(events, ({ answer }) => answer?.id === "b" && answer.closeReason);
    assert.deepEqual(taken.flatMap(({ answer }) => answer?.closeReason ?? []), ["complete", "failed"]);
  });

  it("serves an answer that is requested before its question is stored", async (test) => {
    const chat = holdfast.chat("awaited/1");
    const missing = gate();
    const client = new Holdfast({ urls });
    const history = client.history.bind(client);
    client.history = (stream, options) => {
      if (stream === chat.name) missing.open();
      return history(stream, options);
    };
    const response = await serveChat(client, chat.name, new Request("http://localhost/?answer=a", { signal: during(test) }));
    const text = response.text();
    await Promise.race([missing.opened, text]);
    await chat.ask("a", "a");
    await holdfast.respond(chat.answerStream("a"), ["late"]);
    assert.match(await text, /"late".*"closeReason":"complete"/s);
  });

  it("reads a deleted chat with a fork as empty, and rejects questions to it and to a closed one", async (test) => {
    const [gone, closed] = [holdfast.chat("retired/gone"), holdfast.chat("retired/closed")];
    for (const chat of [gone, closed]) await chat.ask("a", "a");
    await holdfast.fork(gone.name, "retired/fork");
    await remove(gone.name);
    await close(closed.name);
    assert.deepEqual(await gone.read(), []);
    assert.deepEqual(await (await serveChat(holdfast, gone.name, new Request("http://localhost/"))).json(), []);
    const { values } = await (await served(test, gone, { answer: "a", stored: true }))("closeReason");
    assert.equal(values[0].errorText, "The chat was deleted.");
    for (const { name } of [gone, closed]) {
      assert.equal((await serveChat(holdfast, name, new Request("http://localhost/?ask=b", { method: "PUT", body: "b" }))).status, 409);
    }
  });

  it("does not answer the queued questions of a deleted chat", async (test) => {
    const chat = holdfast.chat("withdrawn/1");
    const ids = ["a", "b", "c"];
    await create(chat.name, ids.map((id) => ({ id, prompt: id })));
    const called = [];
    async function generate(_, __, { id }) {
      called.push(id);
      if (id === "a") await remove(chat.name).then(() => chat.ask("d", "d"));
      return [id];
    }
    const shutdown = new AbortController();
    test.after(() => shutdown.abort());
    const worker = holdfast.answer("withdrawn/*", generate, { signal: shutdown.signal, turns: 0, concurrency: 1, onError() {} });
    await until(() => called.includes("d"));
    shutdown.abort();
    await worker;
    assert.deepEqual([...new Set(called)], ["a", "d"]);
    await assert.rejects(holdfast.read(chat.answerStream("b")), { code: "stream_not_found" });
  });

  it("fails a turn whose model throws Park, and continues", async (test) => {
    const chat = holdfast.chat("unparked/1");
    for (const id of ["a", "b"]) await chat.ask(id, id);
    function* generate(messages, _, { id }) {
      if (id === "a") throw new Park("no credit");
      yield* echo(messages);
    }
    const errors = [];
    void holdfast.answer("unparked/*", generate, { signal: during(test), onError: ({ message }) => errors.push(message) });
    assert.deepEqual(await ended(chat), [["a", "", "failed"], ["b", "u:b", "complete"]]);
    assert(errors.includes("no credit"));
  });

  it("takes the text of a model for text, although it looks like an event stream", async (test) => {
    const text = 'data: {"type":"start-step"}\n\ndata: {"type":"error","errorText":"x"}\n\n';
    const chat = holdfast.chat("prose/1");
    await chat.ask("a", "a");
    void holdfast.answer("prose/*", () => [text], { signal: during(test), maxAttempts: 1 });
    assert.deepEqual(await ended(chat), [["a", text, "complete"]]);
    const finish = { finishReason: "stop", rawFinishReason: "stop" };
    const result = {
      fullStream: [{ type: "start-step" }, { type: "text-delta", text }, { type: "finish-step", ...finish }, { type: "finish", ...finish }],
    };
    assert.equal((await holdfast.respond("prose-results/adapted", textOf(result))).closeReason, "complete");
    assert.equal((await holdfast.respond("prose-results/bare", () => result)).closeReason, "complete");
  });

  it("fails at once if FailResponse is inside an AggregateError", async (test) => {
    const chat = holdfast.chat("aggregated/1");
    await chat.ask("a", "a");
    const generate = () => Promise.any([Promise.reject(new Error("overloaded")), Promise.reject(new FailResponse("no credit"))]);
    void holdfast.answer("aggregated/*", generate, { signal: during(test), maxAttempts: 2 });
    assert.deepEqual(await ended(chat), [["a", "no credit", "failed"]]);
  });

  it("keeps the tuning of an existing subscription, and names a setting that does not fit", async (test) => {
    const config = { pattern: "tuned/*", wake_stream: "wake/own", start: "now", lease_ttl_ms: 60_000 };
    await holdfast.subscription("tuned").create(config);
    await holdfast.subscription("forking").create({ ...config, fork_start: "earliest" });
    const conflict = (message) => ({ code: "SUBSCRIPTION_ALREADY_EXISTS", message });
    await assert.rejects(holdfast.answer("tuned/*/*", echo), conflict(/has pattern "tuned\/\*" instead of "tuned\/\*\/\*"/));
    await assert.rejects(holdfast.answer("tuned/*", echo, { subscription: "forking" }), conflict(/has fork_start "earliest"/));
    void holdfast.answer("tuned/*", echo, { signal: during(test) });
    await holdfast.chat("tuned/1").ask("a", "a");
    assert.deepEqual(await ended(holdfast.chat("tuned/1")), [["a", "u:a", "complete"]]);
    assert.equal((await status("tuned")).lease_ttl_ms, 60_000);
  });

  it("rejects invalid arguments before any request", async () => {
    const client = watched(assert.fail);
    for (const id of ["", "a/b", "..", "a\n", undefined]) {
      await assert.rejects(client.chat("bad/1").ask(id, ""), /the id of a question/);
      await assert.rejects(client.chat("bad/1").stop(id), /the id of a question/);
    }
    await assert.rejects(client.chat("bad/1").ask("a", {}), /prompt must be a string/);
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
}));
