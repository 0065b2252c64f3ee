// An abort ends every call that has a signal, in every kind of outage.
import assert from "node:assert/strict";
import { describe, it } from "node:test";

import { Holdfast, HoldfastReader } from "@holdfast/client";
import { createResumableStreamContext } from "@holdfast/client/resumable-stream";

import { ending, gate, TOGETHER, urls } from "./cluster.mjs";
import { patient } from "./patience.mjs";
import { never, page } from "./servers.mjs";

const refused = () => Promise.reject(new TypeError("fetch failed", { cause: { code: "ECONNREFUSED" } }));

/** Options of a client. `onWait` is called when a call has met the outage. */
const OUTAGES = {
  "requests hang": (onWait) => ({ fetch: () => onWait().then(never) }),
  "connections are refused": (onWait) => ({ fetch: () => onWait().then(refused) }),
  "a proxy responds with 503": (onWait) => ({ fetch: () => onWait().then(() => page(503)) }),
  "the token function hangs": (onWait) => ({ token: () => onWait().then(never) }),
};

const NAME = "aborted/1";
const WEBHOOK = {
  subscription_id: "aborted",
  wake_id: "1",
  generation: 1,
  callback_token: "token",
  lease_ttl_ms: 600_000,
  streams: [{ path: NAME, acked_offset: "0", tail_offset: "1", has_pending: true }],
};

const resumable = (holdfast, signal) => createResumableStreamContext({ holdfast, signal, onError() {} });
const silent = () => new ReadableStream();

/** A result is never confirmed in an outage, so these reject. */
const CALLS = {
  fetch: (client, signal) => client.fetch(client.url(NAME), { signal }),
  read: (client, signal) => client.read(NAME, { signal }),
  fork: (client, signal) => client.fork(NAME, "aborted/2", { signal }),
  snapshot: (client, signal) => client.snapshot(NAME, "0", {}, { signal }),
  cancel: (client, signal) => client.cancel(NAME, { signal }),
  list: (client, signal) => Array.fromAsync(client.list("aborted", { signal })),
  respond: (client, signal) => client.respond(NAME, never, { signal }),
  handleWebhook: (client, signal) => client.handleWebhook(WEBHOOK, never, { signal }),
  "answer with a webhook": (client, signal) => client.answer("aborted/*", never, { webhook: "http://127.0.0.1", signal }),
  "history().older": (client, signal) => client.history(NAME, { from: { next: "2", oldest: "1" }, signal }).older(),
  "chat().ask": (client, signal) => client.chat(NAME).ask("a", "why?", { signal }),
  "chat().stop": (client, signal) => client.chat(NAME).stop("a", { signal }),
  "chat().read": (client, signal) => client.chat(NAME).read({ signal }),
  "chat().decide": (client, signal) => client.chat(NAME).decide("a", [], { signal }),
  "chat().rename": (client, signal) => client.chat(NAME).rename("Title", { signal }),
  "chat().fork": (client, signal) => client.chat(NAME).fork("aborted/2", { signal }),
  "chat().delete": (client, signal) => client.chat(NAME).delete({ signal }),
  "chats().list": (client, signal) => client.chats(NAME).list({ signal }),
  "chats().delete": (client, signal) => client.chats(NAME).delete({ signal }),
  "writer().append": (client, signal) => client.writer(NAME, { signal }).append(1),
  "writer().ready": (client, signal) => client.writer(NAME, { create: true, signal }).ready,
  "writer().flush": (client, signal) => client.writer(NAME, { create: true, signal }).flush(),
  "writer().release": (client, signal) => client.writer(NAME, { create: true, signal }).release(),
  "writer().close": (client, signal) => client.writer(NAME, { signal }).close(),
  "stream().append": (client, signal) => client.stream(NAME).append("1", { signal }),
  "stream().append with a key": (client, signal) => client.stream(NAME).append("1", { key: "a", signal }),
  "stream().append with the handle's signal": (client, signal) => client.stream(NAME, { signal }).append("1"),
  "stream().appendStream": (client, signal) => client.stream(NAME).appendStream(ReadableStream.from(["1"]), { signal }),
  "stream().close": (client, signal) => client.stream(NAME).close({ signal }),
  "stream().create": (client, signal) => client.stream(NAME, { signal }).create(),
  "stream().head": (client, signal) => client.stream(NAME).head({ signal }),
  "stream().delete": (client, signal) => client.stream(NAME).delete({ signal }),
  "stream().stream": (client, signal) => client.stream(NAME).stream({ signal }),
  "stream().writable": (client, signal) => ReadableStream.from(["1"]).pipeTo(client.stream(NAME).writable({ signal })),
  resumableStream: (client, signal) => resumable(client, signal).resumableStream("a", silent),
  createNewResumableStream: (client, signal) => resumable(client, signal).createNewResumableStream("a", silent),
  resumeExistingStream: (client, signal) => resumable(client, signal).resumeExistingStream("a"),
  hasExistingStream: (client, signal) => resumable(client, signal).hasExistingStream("a"),
};

/** An abort is the regular end of these, so they resolve. */
const LOOPS = {
  history: (client, signal) => Array.fromAsync(client.history(NAME, { signal })),
  follow: (client, signal) => Array.fromAsync(client.follow({ streams: [NAME, "aborted/2"], signal })),
  work: (client, signal) => client.work("aborted", never, { signal }),
  answer: (client, signal) => client.answer("aborted/*", never, { signal }),
  "chat().follow": (client, signal) => Array.fromAsync(client.chat(NAME).follow({ signal })),
  "chat().follow with heartbeats": (client, signal) => Array.fromAsync(client.chat(NAME).follow({ heartbeatMs: 10, signal })),
};

/** These send no request, or take no signal and end after `retryMs`. */
const OTHER_METHODS = ["constructor", "resetToken", "url", "subscription", "verifyWebhook"];

/** Returns whether the call was fulfilled or rejected. `respond()` continues in the background for `retryMs`. */
async function abortDuring(outage, call) {
  const stop = new AbortController();
  const waiting = gate();
  const options = outage(async () => waiting.open());
  const limits = { timeoutMs: Infinity, retryMs: call === CALLS.respond ? 0 : Infinity };
  const client = new Holdfast({ urls, onRetry() {}, ...limits, ...options });
  const settled = Promise.allSettled([call(client, stop.signal)]);
  const isPending = await Promise.race([waiting.opened.then(() => true), settled.then(() => false)]);
  assert(isPending, "the call has ended before the outage");
  // The call now waits for a response, or before its next attempt.
  await new Promise((resolve) => setImmediate(resolve));
  stop.abort();
  const [{ status }] = await settled;
  return status;
}

describe("an abort", TOGETHER, () => {
  it("is tested for every method of the client", () => {
    const tested = Object.keys({ ...CALLS, ...LOOPS }).map((name) => /^\w+/.exec(name)[0]);
    const methods = [...new Set([Holdfast, HoldfastReader].flatMap(({ prototype }) => Object.getOwnPropertyNames(prototype)))];
    assert.deepEqual(methods.filter((name) => !tested.includes(name)).sort(), OTHER_METHODS.toSorted());
  });

  for (const [calls, expected] of [[CALLS, "rejected"], [LOOPS, "fulfilled"]]) {
    for (const [name, call] of Object.entries(calls)) {
      it(`ends ${name} in an outage`, async () => {
        const outages = Object.entries(OUTAGES);
        await Promise.all(outages.map(async ([cause, outage]) => assert.equal(await abortDuring(outage, call), expected, cause)));
      });
    }
  }

  it("ends a call that waits for its body", async () => {
    const stop = new AbortController();
    const { signal } = stop;
    const client = new Holdfast({ urls });
    const calls = [
      client.fetch(client.url(NAME), { method: "POST", body: silent(), duplex: "half", signal }),
      client.stream(NAME).appendStream(silent(), { signal }),
      client.stream(NAME, { signal }).append(never()),
    ];
    stop.abort();
    await Promise.all(calls.map((call) => assert.rejects(call)));
  });

  /** A resumable stream whose reader has got a chunk, and whose model is then silent. */
  async function startResumable(id, send) {
    const stop = new AbortController();
    const holdfast = new Holdfast({ urls, fetch: send, timeoutMs: Infinity });
    const seen = { stop, errors: [] };
    const waitUntil = (written) => (seen.written = written);
    const onError = (error) => seen.errors.push(error);
    const context = createResumableStreamContext({ holdfast, signal: stop.signal, keyPrefix: "aborted", waitUntil, onError });
    const chunks = await context.createNewResumableStream(id, (signal) => {
      seen.modelSignal = signal;
      return new ReadableStream({ start: (controller) => controller.enqueue("a") });
    });
    seen.reader = chunks.getReader();
    assert.equal((await seen.reader.read()).value, "a");
    return seen;
  }

  it("cancels a resumable stream, and fails its reader", patient(async () => {
    const { stop, reader, written, modelSignal } = await startResumable("running", fetch);
    const read = reader.read();
    stop.abort();
    await Promise.all([assert.rejects(read, { name: "AbortError" }), written]);
    assert(modelSignal.aborted);
    assert.equal((await ending("aborted/running"))[1], "cancelled");
  }));

  it("ends a resumable stream in an outage", async () => {
    let isDown = false;
    const { stop, reader, written, errors } = await startResumable("cut", (...request) => (isDown ? never() : fetch(...request)));
    isDown = true;
    stop.abort();
    await Promise.all([assert.rejects(reader.read(), { name: "AbortError" }), written]);
    assert.equal(errors.length, 1);
  });

  it("is not needed to end the start of a resumable stream, whose model is then not called", async () => {
    const holdfast = new Holdfast({ urls, fetch: refused, timeoutMs: 100, retryMs: 100 });
    await assert.rejects(resumable(holdfast).createNewResumableStream("a", assert.fail), { code: "unreachable" });
  });
});
