// `writer()`, `respond()` and the interface of `resumable-stream`.
import assert from "node:assert/strict";
import { describe, it } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";

import { FailResponse, Holdfast } from "@holdfast/client";
import { createResumableStreamContext } from "@holdfast/client/resumable-stream";
import { DefaultChatTransport, readUIMessageStream, streamText, UI_MESSAGE_STREAM_HEADERS } from "ai";
import { MockLanguageModelV3 } from "ai/test";

import { close, create, ending, gate, range, read, remove, TOGETHER, until, urls, values } from "./cluster.mjs";
import { patient } from "./patience.mjs";
import { page, rejection } from "./servers.mjs";

const holdfast = new Holdfast({ urls });
const codes = (appends) =>
  Promise.all(
    appends.map((append) =>
      append.then(
        () => "stored",
        (error) => error.code ?? error.name,
      ),
    ),
  );

/** A client whose appends pass through `fault`, with a function that sends the request, its number, and the request. */
function faulty(fault) {
  let count = 0;
  return new Holdfast({
    urls,
    fetch: (url, init) => (init.body ? fault(() => fetch(url, init), count++, init) : fetch(url, init)),
  });
}

describe("writer", TOGETHER, () => {
  it("resolves each append with its own offset, despite lost responses, pages and reordering", async () => {
    const faults = [
      (send) => send().then(() => page(524)),
      () => page(200),
      (send) => sleep(50).then(send),
      () => page(404),
    ];
    const client = faulty((send, count) => (count % 2 ? send() : faults[(count / 2) % 4](send)));
    const writer = client.writer("writer/faults", { create: true, maxBatchBytes: 200 });
    const sent = range(0, 200).map((n) => [n, [n, []], { text: `é😀 \n\u0001"${n}` }, null, "\ud800"][n % 5]);
    const offsets = await Promise.all(sent.map((value) => writer.append(value)));
    assert.deepEqual(await writer.close(), { closeReason: "complete", offset: offsets.at(-1) });
    const messages = (await Array.fromAsync(holdfast.history("writer/faults"))).flatMap(({ messages }) => messages);
    assert.deepEqual([values(messages), messages.map(({ next }) => next)], [sent, offsets]);
    await assert.rejects(writer.append(1), TypeError);
  });

  it("stores a prefix of its appends when the buffer is full or a value is invalid", async () => {
    for (const [code, second, maxBufferBytes] of [
      ["buffer_full", 2, 1],
      ["TypeError", undefined, 1000],
    ]) {
      const writer = holdfast.writer(`writer/${code}`, { create: true, maxBufferBytes });
      assert.deepEqual(await codes([writer.append(1), writer.append(second)]), ["stored", code]);
      assert.deepEqual(await codes([writer.append(3), writer.flush(), writer.close()]), [code, code, code]);
      assert.deepEqual(await read(`writer/${code}`), [1]);
    }
  });

  it("applies backpressure, and splits batches that are too large", async () => {
    const client = faulty((send, _, { body }) => (body.length > 20 ? page(413) : send()));
    const writer = client.writer("writer/split", {
      contentType: "application/ld+json",
      json: true,
      create: true,
      maxBufferBytes: 1000,
    });
    for (const number of range(0, 100)) await writer.ready.then(() => void writer.append(number));
    await writer.release();
    assert.deepEqual(await read("writer/split"), range(0, 100));
  });

  it("continues under a new id when the stream has forgotten it", async () => {
    const client = faulty((send, count, { headers }) => {
      if (count === 1) headers.set("producer-id", "unknown");
      return send();
    });
    const writer = client.writer("writer/forgotten", { create: true, maxBatchBytes: 1 });
    await writer.append(0);
    await Promise.all([1, 2, 3].map((number) => writer.append(number)));
    assert.deepEqual(await read("writer/forgotten"), [0, 1, 2, 3]);
  });

  it("tells stored from rejected appends when a close follows a lost response", async () => {
    const client = faulty((send, count) =>
      count
        ? send()
        : send()
            .then(() => close("writer/closed"))
            .then(() => page(502)),
    );
    const writer = client.writer("writer/closed", { create: true, maxBatchBytes: 1, maxInFlight: 1 });
    assert.deepEqual(await codes([writer.append(1), writer.append(2), writer.flush()]), [
      "stored",
      "stream_closed",
      "stream_closed",
    ]);
  });

  for (const isRecreated of [false, true]) {
    it(`repeats a plain close only for its own incarnation (recreated: ${isRecreated})`, async () => {
      const stream = `writer/plain-close-${isRecreated}`;
      await create(stream, [1]);
      let closes = 0;
      const client = faulty(async (send, _, { headers }) => {
        const response = await send();
        if (!headers.has("stream-closed") || closes++) return response;
        if (isRecreated) await remove(stream).then(() => create(stream, [2]));
        throw new TypeError("the response is lost");
      });
      assert.deepEqual(await codes([client.stream(stream).close()]), [isRecreated ? "outcome_unknown" : "stored"]);
      assert.equal((await holdfast.stream(stream).head()).streamClosed, !isRecreated);
    });
  }

  it("does not continue into a recreated stream", async () => {
    const writer = holdfast.writer("writer/recreated", { create: true });
    await writer.append(1);
    await remove("writer/recreated");
    await create("writer/recreated");
    assert.deepEqual(await codes([writer.append(2), writer.close("failed")]), [
      "incarnation_mismatch",
      "incarnation_mismatch",
    ]);
  });

  it("reports the appends in flight as unknown when it is aborted", async () => {
    const controller = new AbortController();
    const writer = faulty(() => (controller.abort(), page(502))).writer("writer/aborted", {
      maxBatchBytes: 1,
      signal: controller.signal,
    });
    assert.deepEqual(await codes([writer.append(1), writer.append(2)]), ["outcome_unknown", DOMException.ABORT_ERR]);
  });

  it("does not take a proxy's page for the result of a plain append", async () => {
    for (const statuses of [[200], [502, 404]]) {
      await assert.rejects(
        faulty((_, count) => page(statuses[count]))
          .stream("writer/page")
          .append("1"),
        { code: "outcome_unknown" },
      );
    }
  });

  it("waits for a cluster that is starting, and appends once if the platform resends a request", async () => {
    let rejections = 2;
    const client = faulty((send) => (rejections-- > 0 ? rejection(503, "upgrade_unfinished") : send().then(send)));
    await create("writer/mixed");
    for (const text of ["1", "2"]) await client.stream("writer/mixed").append(text);
    await client.writer("writer/mixed").append(3);
    assert.deepEqual(await read("writer/mixed"), [1, 2, 3]);
  });
});

describe("respond", TOGETHER, () => {
  it("writes one of two concurrent responses, and no later one", async () => {
    const respond = () => holdfast.respond("respond/once", ["", ..."a😀b".split("")]);
    assert.deepEqual((await codes([respond(), respond()])).sort(), ["stored", "stream_exists"]);
    await assert.rejects(holdfast.respond("respond/once", assert.fail), { code: "stream_exists" });
    assert.deepEqual(await ending("respond/once"), ["a😀b", "complete"]);
  });

  for (const start of ["tail", "fork-offset", "start-offset"]) {
    for (const chunks of [["b"], []]) {
      it(`writes ${chunks.length} chunks to a stream that begins at a ${start}`, async () => {
        const stream = `respond/${start}-${chunks.length}`;
        const { offset } = await holdfast.respond(`${stream}-source`, ["a"]);
        const fork = { "Stream-Forked-From": `/v1/stream/${stream}-source` };
        const [headers, inherited, isResent] = {
          tail: [fork, "a", false],
          "fork-offset": [{ ...fork, "Stream-Fork-Offset": offset }, "a", true],
          "start-offset": [{ "Stream-Start-Offset": offset.split("~")[0] }, "", true],
        }[start];
        const client = new Holdfast({
          urls,
          async fetch(url, init) {
            if (isResent && init.method === "PUT") await fetch(url, init);
            return fetch(url, init);
          },
        });
        // Only this closes a response without output.
        const source = chunks.length > 0 ? chunks : () => Promise.reject(new FailResponse());
        assert.equal((await client.respond(stream, source, { headers })).closeReason, chunks.length > 0 ? "complete" : "failed");
        const response = await fetch(`${urls[0]}/v1/stream/${stream}`);
        assert.equal(await response.text(), inherited + chunks.join(""));
      });
    }
  }

  it("rejects a fork with data of its own", async () => {
    const { offset } = await holdfast.respond("respond/source", ["a"]);
    const headers = { "Stream-Forked-From": "/v1/stream/respond/source", "Stream-Fork-Offset": offset };
    const create = { idleTimeoutSeconds: 60, headers };
    const other = holdfast.writer("respond/fork", { contentType: "text/plain", create });
    await other.append("b");
    await assert.rejects(holdfast.respond("respond/fork", assert.fail, { headers }), { code: "stream_exists" });
    await other.close();
  });

  it("recognises its own first chunk if a keep-alive reports a cancel before the acknowledgement", async () => {
    const reported = gate();
    const client = new Holdfast({
      urls,
      async fetch(url, init) {
        const response = await fetch(url, init);
        if (response.status === 409) reported.open();
        if (init.body) await holdfast.cancel("respond/own").then(() => reported.opened).then(() => sleep(100));
        return response;
      },
    });
    const source = new ReadableStream({ start: (chunks) => chunks.enqueue("a") });
    assert.equal((await client.respond("respond/own", source)).closeReason, "cancelled");
  });

  it("closes as failed if the outcome of its first chunk is unknown", async () => {
    const denied = () => Response.json({ error: { code: "forbidden", message: "scripted" } }, { status: 403 });
    const client = faulty((send, count) => (count === 0 ? send().then(() => page(524)) : denied()));
    await assert.rejects(client.respond("respond/unknown", ["a"]), { code: "outcome_unknown" });
    assert.deepEqual(await ending("respond/unknown"), ["a", "failed"]);
  });

  it("closes as failed after the chunks of a source that throws", async () => {
    await assert.rejects(
      holdfast.respond("respond/failed", async function* () {
        yield "half";
        throw new Error("overloaded");
      }),
      /overloaded/,
    );
    assert.deepEqual(await ending("respond/failed"), ["half", "failed"]);
  });

  for (const [name, stop, seen] of [
    ["cancel", (stream) => holdfast.cancel(stream), "cancelled"],
    ["close", (stream) => close(stream), "complete"],
    ["signal", (_, controller) => controller.abort(), "cancelled"],
  ]) {
    it(`aborts a silent source after a ${name}`, patient(async () => {
      const [stream, controller, cancelled] = [`respond/${name}`, new AbortController(), gate()];
      const source = new ReadableStream({ start: (chunks) => chunks.enqueue("a"), cancel: cancelled.open });
      const responded = holdfast.respond(stream, source, { signal: controller.signal });
      await until(async () => (await (await fetch(holdfast.url(stream))).text()) === "a");
      await stop(stream, controller);
      await cancelled.opened;
      assert.deepEqual([(await responded).closeReason, await ending(stream)], ["cancelled", ["a", seen]]);
    }));
  }

  it("keeps a silent response open, while that of a vanished backend is abandoned", async () => {
    const [created, finish] = [gate(), gate()];
    const source = () => finish.opened.then(() => ["late"]);
    const alive = holdfast.respond("respond/alive", source, { idleTimeoutSeconds: 5, onCreated: created.open });
    await created.opened;
    let isCutOff = false;
    const client = new Holdfast({ urls, fetch: async (...request) => (isCutOff ? page(502) : fetch(...request)) });
    const vanished = client.respond("respond/vanished", source, {
      idleTimeoutSeconds: 6,
      onCreated: () => {
        isCutOff = true;
      },
    });
    assert.deepEqual(await ending("respond/vanished"), ["", "abandoned"]);
    isCutOff = false;
    finish.open();
    assert.deepEqual(await codes([alive, vanished]), ["stored", "stream_closed"]);
  });
});

describe("resumable-stream", TOGETHER, () => {
  const context = (options) =>
    createResumableStreamContext({ holdfast: new Holdfast({ urls }), waitUntil: null, ...options });

  it("resumes a response of the AI SDK on another server, after the first request has disconnected", async () => {
    const [finish, started, pending] = [gate(), gate(), []];
    async function* script() {
      yield* [
        { type: "text-start", id: "t" },
        { type: "text-delta", id: "t", delta: "Hello,\r\n" },
      ];
      await finish.opened;
      yield* [
        { type: "text-delta", id: "t", delta: "world 😀" },
        { type: "text-end", id: "t" },
      ];
      yield { type: "finish", finishReason: { unified: "stop" }, usage: { inputTokens: {}, outputTokens: {} } };
    }
    const model = new MockLanguageModelV3({ doStream: async () => ({ stream: ReadableStream.from(script()) }) });
    const first = context({ waitUntil: (promise) => pending.push(promise) });
    const response = streamText({ model, prompt: "Hi" }).toUIMessageStreamResponse({
      consumeSseStream: ({ stream }) => started.open(first.createNewResumableStream("chat", () => stream)),
    });
    await started.opened;
    void response.body.cancel();

    const route = async () => {
      const stream = await context().resumeExistingStream("chat");
      return new Response(stream?.pipeThrough(new TextEncoderStream()), {
        status: stream ? 200 : 204,
        headers: UI_MESSAGE_STREAM_HEADERS,
      });
    };
    const reconnect = () => new DefaultChatTransport({ fetch: route }).reconnectToStream({ chatId: "chat" });
    let text;
    for await (const { parts } of readUIMessageStream({ stream: await reconnect(), terminateOnError: true })) {
      text = parts.at(-1)?.text;
      if (text) finish.open();
    }
    assert.equal(text, "Hello,\r\nworld 😀");
    assert.equal((await Promise.all(pending)).length, 1);
    assert.deepEqual([await reconnect(), await first.hasExistingStream("chat")], [null, "DONE"]);
  });

  it("starts one source for concurrent calls, skips characters, and replaces a response on request", async () => {
    const finish = gate();
    let starts = 0;
    const make = () => (starts++, ReadableStream.from(["ab", "cd", finish.opened]));
    const text = async (stream) => (await Array.fromAsync(stream)).join("");
    assert.deepEqual(
      [await context().hasExistingStream("race"), await context().resumeExistingStream("race")],
      [null, undefined],
    );
    const streams = await Promise.all(range(0, 3).map(() => context().resumableStream("race", make)));
    streams.push(await context().resumableStream("race", make, 3));
    assert.equal(await context().hasExistingStream("race"), true);
    finish.open("e");
    assert.deepEqual(await Promise.all(streams.map(text)), ["abcde", "abcde", "abcde", "de"]);
    assert.deepEqual([await context().resumableStream("race", make), starts], [null, 1]);
    assert.equal(
      await text(await context().createNewResumableStream("race", () => ReadableStream.from(["new"]))),
      "new",
    );
  });

  it("fails the readers of a response that has failed", async () => {
    const reported = gate();
    const stream = await context({ onError: reported.open }).resumableStream("failed", () => assert.fail("overloaded"));
    await assert.rejects(Array.fromAsync(stream), { code: "response_incomplete" });
    assert.match((await reported.opened).message, /overloaded/);
  });
});
