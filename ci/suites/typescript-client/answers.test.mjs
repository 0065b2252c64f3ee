// Every question gets one answer: ownership, stops, attempts, the errors of providers, and the table of values.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { json } from "node:stream/consumers";
import { describe, it } from "node:test";

import { FailResponse, Holdfast, Park } from "@holdfast/client";
import { createResumableStreamContext } from "@holdfast/client/resumable-stream";
import { streamText } from "ai";
import { MockLanguageModelV3 } from "ai/test";

import {
  collect, create, during, ending, gate, status, subscribe, subscription, TOGETHER, until, urls, values,
} from "./cluster.mjs";
import { patient } from "./patience.mjs";
import { never, page, serve } from "./servers.mjs";

const holdfast = new Holdfast({ urls });
const hasText = (stream, text) => until(async () => (await (await fetch(holdfast.url(stream))).text()) === text);
const valuesOf = async (updates) => (await Array.fromAsync(updates)).flatMap(({ messages }) => values(messages));

/** Asks a question, and starts a pool that answers it in the stream `answers/ID`. */
async function ask(test, id, source, { settings, respond, work, client = holdfast } = {}) {
  await subscribe(id, settings);
  await create(`${id}/1`, ["question"]);
  const [answer, errors, endings] = [`answers/${id}`, [], []];
  const handler = async (_, job) => {
    endings.push((await client.respond(answer, (signal) => source(job, signal), { job, ...respond })).closeReason);
  };
  const done = client.work(id, handler, { signal: during(test), onError: (error) => errors.push(error), ...work });
  const acknowledged = () => until(async () => endings.length > 0 && (await status(id)).pending_streams === 0);
  return { answer, errors, endings, acknowledged, done };
}

describe("answers", TOGETHER, patient(() => {
  describe("ownership", () => {
    it("rejects a duplicate before its model is called, although the first has no output yet", async () => {
      const [started, finish] = [gate(), gate()];
      const first = holdfast.respond("owned/1", () => (started.open(), finish.opened));
      await started.opened;
      for (const signal of [undefined, AbortSignal.abort()]) {
        await assert.rejects(holdfast.respond("owned/1", assert.fail, { signal }), { code: "stream_exists" });
      }
      finish.open(["answer"]);
      await first;
      assert.deepEqual(await ending("owned/1"), ["answer", "complete"]);
    });

    it("recognises its own claim after a lost response", async () => {
      const client = new Holdfast({ urls, fetch: (...request) => fetch(...request).then(() => fetch(...request)) });
      await client.respond("owned/resent", ["answer"]);
      assert.deepEqual(await ending("owned/resent"), ["answer", "complete"]);
    });

    it("never begins a response that was stopped while it was queued", async (test) => {
      await assert.rejects(holdfast.cancel("answers/queued"), { code: "stream_not_found" });
      await Promise.all([1, 2].map(() => holdfast.cancel("answers/queued", { create: true })));
      const { closeReason } = await holdfast.respond("answers/queued", assert.fail, { contentType: "application/json" });
      const { endings, errors, acknowledged } = await ask(test, "queued", assert.fail);
      await acknowledged();
      assert.deepEqual([closeReason, endings, errors], ["cancelled", ["cancelled"], []]);
    });

    it("closes as abandoned after a deadline or a lost lease", async (test) => {
      assert.equal((await holdfast.respond("owned/deadline", never, { signal: AbortSignal.timeout(1) })).closeReason, "abandoned");
      await subscribe("plain", { lease_ttl_ms: 3000 });
      await create("plain/1", [1]);
      const handler = (_, { signal, generation }) => {
        const source = () => subscription("DELETE", `plain/wakes/${generation}`).then(never, never);
        return holdfast.respond("owned/lease", source, { signal: AbortSignal.any([signal]) });
      };
      void holdfast.work("plain", handler, { signal: during(test), onError() {} });
      assert.deepEqual(await ending("owned/lease"), ["", "abandoned"]);
    });
  });

  describe("attempts", () => {
    it("replaces the partial output after a model error", async (test) => {
      const reader = collect(holdfast.history("answers/retried"));
      const { answer, acknowledged } = await ask(test, "retried", async function* ({ attempt }) {
        if (attempt > 1) return yield "whole";
        yield "part";
        await reader.sees(answer, ["part"]);
        throw new Error("429");
      });
      await reader.sees(answer, ["part", "deleted", "whole", "closed"]);
      await acknowledged();
    });

    for (const [id, source, options, calls] of [
      ["exhausted", () => Promise.reject(new Error("429")), { respond: { maxAttempts: 2 } }, 2],
      ["unannounced", assert.fail, { respond: { maxAttempts: 2, onCreated: () => assert.fail() } }, 2],
      ["uncreated", assert.fail, { respond: { maxAttempts: 2, headers: { "Stream-Forked-From": "/v1/stream/no/source" } } }, 2],
      ["limited", () => holdfast.read("no/such-stream"), { settings: { max_attempts: 1 } }, 1],
      ["timed-out", never, { settings: { max_attempts: 1 }, work: { timeoutMs: 1000 } }, 1],
    ]) {
      it(`closes as failed in the last attempt, and acknowledges the job (${id})`, async (test) => {
        const { answer, errors, endings, acknowledged } = await ask(test, id, source, options);
        await acknowledged();
        assert.deepEqual([await ending(answer), endings, errors.length], [["", "failed"], ["failed"], calls]);
      });
    }

    const tool = { type: "tool-result", toolCallId: "1", output: "ordered" };
    const overloaded = new Error("429");
    for (const [id, parts, failure, respond, calls] of [
      ["tool", [tool], overloaded, {}, 1],
      ["tool-error", [{ type: "tool-error", toolCallId: "1" }], overloaded, {}, 1],
      ["tool-preliminary", [{ ...tool, preliminary: true }], overloaded, {}, 2],
      ["tool-idempotent", [tool], overloaded, { retryAfterTools: true }, 2],
      ["status-400", [], Object.assign(new Error("invalid"), { status: 400 }), {}, 1],
      ["status-429", [], Object.assign(new Error("limited"), { status: 429 }), {}, 2],
    ]) {
      it(`makes ${calls} attempts after an error (${id})`, async (test) => {
        let called = 0;
        const fullStream = [{ type: "text-delta", text: "part" }, ...parts, { type: "error", error: failure }];
        const source = () => (++called === 1 ? { fullStream } : ["whole"]);
        const { answer, errors, acknowledged } = await ask(test, id, source, { respond });
        await acknowledged();
        assert.deepEqual([await ending(answer), called, errors], [calls === 1 ? ["part", "failed"] : ["whole", "complete"], calls, [failure]]);
      });
    }

    it("makes no attempt after a tool whose attempt has lost its lease", async (test) => {
      let called = 0;
      async function* fullStream({ generation }) {
        yield* [{ type: "text-delta", text: "part" }, tool];
        await subscription("DELETE", `tool-lease/wakes/${generation}`);
        await never();
      }
      const source = (job) => (called++, { fullStream: fullStream(job) });
      const { answer } = await ask(test, "tool-lease", source, { work: { concurrency: 2 } });
      assert.deepEqual([await ending(answer), called], [["part", "failed"], 1]);
    });

    it("closes as failed and parks after Park", async (test) => {
      const { answer } = await ask(test, "parked", () => Promise.reject(new Park()));
      await until(async () => (await status("parked")).parked_streams === 1);
      assert.deepEqual(await ending(answer), ["", "failed"]);
    });

    it("fails for good if the partial output has a fork", async (test) => {
      const { answer, errors, acknowledged } = await ask(test, "forked", async function* () {
        yield "part";
        await hasText(answer, "part");
        await holdfast.fork(answer, `${answer}-fork`);
        throw new Error("429");
      });
      await acknowledged();
      assert.deepEqual([await ending(answer), errors.at(-1).code], [["part", "failed"], "stream_has_forks"]);
    });

    for (const [before, after] of [["", ""], ["", "late"], ["early", ""], ["early", "late"]]) {
      it(`fences an attempt that has written "${before}", and then ends with "${after}"`, async (test) => {
        const [id, superseded, rejected] = [`fenced-${before}-${after}`, gate(), gate()];
        const client = new Holdfast({ urls, onRetry: ({ code }) => ["stream_exists", "incarnation_mismatch", "stream_not_found"].includes(code) && rejected.open() });
        const { answer, endings } = await ask(test, id, async function* ({ stream }) {
          if (stream.endsWith("duplicate")) return yield (superseded.open(), rejected.opened.then(() => "whole"));
          yield before;
          await hasText(answer, before);
          await create(`${id}/duplicate`, ["question"]);
          yield superseded.opened.then(() => after);
          // Only this closes a response without output.
          if (!before && !after) throw new FailResponse();
        }, { client, settings: { concurrency: 2 }, work: { concurrency: 2 } });
        await until(() => endings.length === 2);
        assert.deepEqual([await ending(answer), endings], [["whole", "complete"], ["complete", "complete"]]);
      });
    }

    it("does not wait for its own wake if a proxy repeats a webhook", async (test) => {
      const errors = [];
      const url = await serve(test, async (request, response) => {
        const webhook = await json(request);
        const source = () => (errors.length === 0 ? Promise.reject(new Error("429")) : ["whole"]);
        const handler = (_, job) => holdfast.respond("answers/repeated", source, { job });
        const deliver = () => holdfast.handleWebhook(webhook, handler, { onError: (error) => errors.push(error) });
        await deliver();
        response.end(JSON.stringify(await deliver()));
      });
      await holdfast.subscription("repeated").create({ start: "now", pattern: "repeated/*", webhook: { url } });
      await create("repeated/1", ["question"]);
      assert.deepEqual(await ending("answers/repeated"), ["whole", "complete"]);
      assert.match(errors[1].message, /^stream_exists: .* same wake/);
    });

    it("calls the model although the job has spent its attempts before respond()", async (test) => {
      await subscribe("late");
      await create("late/1", ["question"]);
      const handler = (_, job) => (assert.ok(job.attempt > 1), holdfast.respond("answers/late", ["whole"], { job, maxAttempts: 1 }));
      void holdfast.work("late", handler, { signal: during(test), onError() {} });
      assert.deepEqual(await ending("answers/late"), ["whole", "complete"]);
    });

    it("does not discard data that no attempt has written", async (test) => {
      await create("answers/foreign", ["kept"]);
      const { answer, errors } = await ask(test, "foreign", assert.fail);
      await until(() => errors.length > 0);
      assert.deepEqual([errors[0].code, values(await holdfast.read(answer))], ["stream_exists", ["kept"]]);
    });

    it("leaves the stream open at a shutdown, which costs no attempt", async (test) => {
      const shutdown = new AbortController();
      const { signal } = shutdown;
      const options = { settings: { max_attempts: 1 }, respond: { signal: AbortSignal.any([signal]) }, work: { signal } };
      const { answer, done } = await ask(test, "deployed", () => (shutdown.abort("SIGTERM"), never()), options);
      await done;
      void holdfast.work("deployed", (_, job) => holdfast.respond(answer, ["whole"], { job, ttlSeconds: 600 }), { signal: during(test) });
      assert.deepEqual(await ending(answer), ["whole", "complete"]);
    });

    it("answers after a lease is lost in an outage", async (test) => {
      let [isDown, calls] = [false, 0];
      const client = new Holdfast({ urls, fetch: async (...request) => (isDown ? page(502) : fetch(...request)) });
      const { answer } = await ask(test, "outlasted", (_, signal) => {
        if (calls++ > 0) return ["whole"];
        isDown = true;
        signal.addEventListener("abort", () => (isDown = false));
        return never();
      }, { client, settings: { lease_ttl_ms: 2000 }, respond: { maxAttempts: 100 } });
      assert.deepEqual(await ending(answer), ["whole", "complete"]);
    });

    for (const id of ["cancel", "signal"]) {
      it(`makes no further attempt after a stop by ${id}`, async (test) => {
        const [stop, signals] = [new AbortController(), []];
        const source = (_, signal) => (signals.push(signal), never());
        const { answer, endings, acknowledged } = await ask(test, id, source, { respond: { signal: stop.signal } });
        await until(() => signals.length > 0);
        await (id === "cancel" ? holdfast.cancel(answer) : stop.abort());
        await acknowledged();
        assert.deepEqual([endings, signals.map(({ aborted }) => aborted)], [["cancelled"], [true]]);
      });
    }
  });

  describe("AI SDK", () => {
    const finish = (unified) => ({ type: "finish", finishReason: { unified }, usage: { inputTokens: {}, outputTokens: {} } });
    const failure = { type: "error", error: new Error("busy") };
    function generate(last) {
      const parts = [{ type: "text-start", id: "t" }, { type: "text-delta", id: "t", delta: "word" }, last];
      const model = new MockLanguageModelV3({ doStream: async () => ({ stream: ReadableStream.from(parts) }) });
      return streamText({ model, prompt: "why?", onError() {} });
    }
    const events = (result) => result.toUIMessageStreamResponse().body;

    for (const [name, contentType, sourceOf, hasRawReason] of [
      ["result", "text/plain", (result) => result, true],
      ["parts", "application/json", (result) => result.fullStream, true],
      ["UI chunks", "application/json", (result) => result.toUIMessageStream()],
      ["events", "text/plain", events],
    ]) {
      it(`ends its ${name} as complete only if the provider has succeeded`, async () => {
        const respond = (stream, last) => holdfast.respond(stream, () => sourceOf(generate(last)), { contentType });
        assert.equal((await respond(`sdk/${name}`, finish("stop"))).closeReason, "complete");
        await assert.rejects(respond(`sdk/truncated ${name}`, finish("other")), hasRawReason ? { code: "response_incomplete" } : /pass uiMessagesOf/);
        await assert.rejects(respond(`sdk/interrupted ${name}`, finish("interrupted")), { code: "response_incomplete" });
        await assert.rejects(respond(`sdk/failed ${name}`, failure));
        const [text, closeReason] = await ending(`sdk/failed ${name}`);
        assert.deepEqual([text.includes("word"), closeReason], [true, "failed"]);
      });
    }

    it("tells the error events of SDKs from an application's own", async () => {
      const own = [{ type: "start" }, { type: "tool" }, { type: "error", error: "a tool has failed" }];
      await holdfast.respond("sdk/own", own, { contentType: "application/json" });
      await holdfast.respond("sdk/own-first", [own[0], own[2]], { contentType: "application/json" });
      const failed = holdfast.respond("sdk/openai", [{ type: "response.failed", response: {} }], { contentType: "application/json" });
      await assert.rejects(failed, { code: "response_incomplete" });
    });

    it("passes errors and cancellations through a resumable stream", async () => {
      const context = createResumableStreamContext({ holdfast, keyPrefix: "sdk", onError() {} });
      const failed = await context.createNewResumableStream("1", () => events(generate(failure)).pipeThrough(new TextDecoderStream()));
      await assert.rejects(Array.fromAsync(failed), { code: "response_incomplete" });
      let signal;
      await context.createNewResumableStream("2", (given) => ((signal = given), new ReadableStream()));
      await holdfast.cancel("sdk/2");
      await until(() => signal.aborted);
    });
  });

  describe("values.json", () => {
    const revive = (_, value) => (value?.$bytes ? Uint8Array.from(value.$bytes) : value);
    const table = JSON.parse(readFileSync(new URL("values.json", import.meta.url)), revive);

    for (const { name, contentType, chunks, stored, closeReason } of table.chunks) {
      it(`writes ${name}, in single and in shared requests`, async () => {
        for (const [stream, client] of [[`shared-chunks/${name}`, holdfast], [`single-chunks/${name}`, new Holdfast({ urls })]]) {
          await client.respond(stream, [...chunks, undefined], { contentType }).catch((error) => assert(error instanceof TypeError || /without any output/.test(error), error));
          const expected = Array.isArray(stored) ? stored : [stored].filter(({ length }) => length > 0);
          const read = await client.read(stream).then(values, ({ code }) => code);
          assert.deepEqual([await valuesOf(client.history(stream)), read], [expected, closeReason === "failed" ? "response_incomplete" : expected]);
          assert.equal((await ending(stream))[1], closeReason);
        }
      });
    }

    for (const { name, json } of table.values) {
      it(`reads ${name}`, async () => {
        const stream = `values/${name}`;
        await holdfast.stream(stream).create({ body: `[${json}]`, closed: true });
        const reads = [valuesOf(holdfast.history(stream)), valuesOf(holdfast.history(stream)), holdfast.read(stream).then(values)];
        for (const read of reads) assert.deepEqual(await read, [JSON.parse(json)]);
      });
    }
  });

  describe("helpers", () => {
    it("stores an append once per key", async () => {
      const room = await holdfast.stream("helpers/keys").create();
      const other = new Holdfast({ urls }).stream("helpers/keys");
      await Promise.all([room, other, room].flatMap((handle) => ["a", "ü b"].map((key) => handle.append(`"${key}"`, { key }))));
      assert.deepEqual(values(await holdfast.read("helpers/keys")).sort(), ["a", "ü b"]);
      await assert.rejects(room.append("1", { key: "" }), TypeError);
      await assert.rejects(room.append("1", { key: "x".repeat(253) }), RangeError);
    });

    for (const contentType of ["application/json", "text/plain"]) {
      it(`rejects an append that is neither text nor bytes, and stores those beside it (${contentType})`, async () => {
        const name = `helpers/bodies/${contentType}`;
        const room = await holdfast.stream(name, { contentType }).create();
        const valid = [room.append("1"), room.append("2")];
        const invalid = [{ text: "hello" }, [1], 3, undefined, null, Promise.resolve({})].map((body) => room.append(body));
        valid.push(room.append(new TextEncoder().encode("4")), room.append(Promise.resolve("5")));
        await Promise.all([...valid, ...invalid.map((append) => assert.rejects(append, /TypeError: .*JSON\.stringify/))]);
        assert.equal(values(await holdfast.read(name)).join(""), "1245");
      });
    }

    it("reads ranges, forks and snapshots", async () => {
      const stream = "helpers/a ü/b";
      const read = async (name, options) => values(await holdfast.read(name, options));
      await assert.rejects(read(stream), { code: "stream_not_found" });
      await create(stream, [1, 2, 3]);
      const [, { next }] = await holdfast.read(stream);
      const starts = [{ last: 2 }, { last: 0 }, { since: new Date(Date.now() + 1e9) }, { snapshot: true }];
      assert.deepEqual(await Promise.all(starts.map((start) => read(stream, start))), [[2, 3], [], [], [1, 2, 3]]);
      await holdfast.fork(stream, "helpers/part", { offset: next });
      await assert.rejects(holdfast.fork(stream, "helpers/whole", next), TypeError);
      await holdfast.fork(stream, "helpers/whole");
      assert.deepEqual([await read("helpers/part"), await read("helpers/whole")], [[1, 2], [1, 2, 3]]);
      await holdfast.snapshot(stream, next, { sum: 3 });
      await holdfast.fetch(`/v1/retention/${stream}?offset=${next}`, { method: "PUT" });
      assert.deepEqual(await read(stream, { snapshot: true }), [{ sum: 3 }, 3]);
      await assert.rejects(read(stream), { code: "offset_trimmed" });
    });

    it("does not repeat the jobs that a fork inherits", async (test) => {
      await create("helpers/jobs", ["inherited"]);
      await holdfast.subscription("branches").create({ pattern: "branches/*", wake_stream: "wake/branches", start: "now" });
      await holdfast.fork("helpers/jobs", "branches/1");
      await holdfast.stream("branches/1").append('"own"');
      const handled = gate();
      void holdfast.work("branches", ({ value }) => handled.open(value), { signal: during(test) });
      assert.equal(await handled.opened, "own");
    });
  });
}));
