// `verifyWebhook()` and `handleWebhook()`: with the cluster's webhooks, and with keys of the test where a rotation would take 25 minutes.
import assert from "node:assert/strict";
import { generateKeyPairSync, sign } from "node:crypto";
import { buffer } from "node:stream/consumers";
import { describe, it } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";

import { Holdfast } from "@holdfast/client";

import { create, range, status, subscription, TOGETHER, until, urls } from "./cluster.mjs";
import { serve } from "./servers.mjs";

const BODY = '{"subscription_id":"mine","streams":[],"note":"ü"}';
const INVALID = { code: "invalid_webhook", status: 401 };

function signingKey(kid) {
  const { publicKey, privateKey } = generateKeyPairSync("ed25519");
  const signature = (time = Math.floor(Date.now() / 1000)) =>
    `t=${time},kid=${kid},ed25519=${sign(null, Buffer.from(`${time}.${BODY}`), privateKey).toString("base64url")}`;
  return { jwk: { ...publicKey.export({ format: "jwk" }), kid }, signature };
}

/** A client whose cluster publishes `keys`, or fails without them. `advance` moves the clock. */
async function receiver(test, keys) {
  let now = Date.now();
  test.mock.method(Date, "now", () => now);
  const state = { keys, fetches: 0, advance: (seconds) => { now += seconds * 1000; } };
  const url = await serve(test, (_, response) => {
    state.fetches++;
    response.writeHead(state.keys ? 200 : 503).end(JSON.stringify({ keys: state.keys?.map(({ jwk }) => jwk) }));
  });
  const holdfast = new Holdfast({ urls: url, retryMs: 0, token: () => assert.fail("the keys need no token") });
  state.verify = (signature, request) => holdfast.verifyWebhook({ subscription: "mine", signature, body: BODY, ...request });
  return state;
}

describe("webhook progress", TOGETHER, () => {
  for (const [id, { failsAt, delayMs = 0, rejectsFirst, options }] of Object.entries({
    "hook-rolled-back": { failsAt: 2, rejectsFirst: true },
    "hook-renewed": { delayMs: 400, rejectsFirst: true },
    "hook-turns": { delayMs: 5, rejectsFirst: true, options: { turnMs: 1 } },
    "hook-accepted": { failsAt: 2, rejectsFirst: false },
  })) {
    it(`is saved only by a successful response (${id})`, async (test) => {
      const [holdfast, committed] = [new Holdfast({ urls }), []];
      let wakes = 0;
      const url = await serve(test, async (request, response) => {
        const [isFirst, transaction] = [wakes++ === 0, []];
        const handler = ({ value }) => (assert(!isFirst || value !== failsAt), transaction.push(value), sleep(isFirst ? delayMs : 0));
        const result = await holdfast.handleWebhook(JSON.parse(await buffer(request)), handler, { ...options, onError() {} });
        if (rejectsFirst && (isFirst || result.failed.length > 0)) return response.writeHead(500).end();
        committed.push(...transaction);
        response.end(JSON.stringify(result));
      });
      await holdfast.subscription(id).create({ start: "now", pattern: `${id}/*`, webhook: { url }, lease_ttl_ms: id === "hook-renewed" ? 3000 : 60_000 });
      await create(`${id}/a`, range(0, 4));
      await until(() => committed.includes(3));
      assert.deepEqual(committed.slice(0, 4), range(0, 4));
    });
  }

  it("is that of the last call if the receiver handles a webhook twice", async (test) => {
    const [holdfast, handled] = [new Holdfast({ urls }), []];
    const url = await serve(test, async (request, response) => {
      const webhook = JSON.parse(await buffer(request));
      await holdfast.handleWebhook(webhook, () => assert.fail("deadlock"), { onError() {} });
      response.end(JSON.stringify(await holdfast.handleWebhook(webhook, ({ value }) => handled.push(value))));
    });
    await holdfast.subscription("hook-twice").create({ start: "now", pattern: "hook-twice/*", webhook: { url } });
    await create("hook-twice/a", [1]);
    await until(async () => handled.length > 0 && (await status("hook-twice")).pending_streams === 0);
    assert.deepEqual(handled, [1]);
  });

  it("is not advanced by a fixed body if the provisional result is rejected", async (test) => {
    const [handled, failing] = [new Set(), new Set([1])];
    const rejects = (request) => String(request?.body).includes("if_response");
    const busy = () => new Response(null, { status: 429, headers: { "retry-after": "60" } });
    const holdfast = new Holdfast({ urls, fetch: async (url, request) => (rejects(request) ? busy() : fetch(url, request)) });
    const handler = ({ value }) => (assert(!failing.delete(value)), handled.add(value));
    const url = await serve(test, async (request, response) => {
      await holdfast.handleWebhook(JSON.parse(await buffer(request)), handler, { onError() {} });
      response.end('{"done":true}');
    });
    await holdfast.subscription("hook-busy").create({ start: "now", pattern: "hook-busy/*", webhook: { url }, lease_ttl_ms: 3000 });
    await create("hook-busy/a", range(0, 3));
    await until(async () => handled.size > 0 && (await status("hook-busy")).pending_streams === 0);
    assert.deepEqual([...handled], range(0, 3));
  });

  it("omits failed and unfinished messages if the receiver responds with a fixed body", async (test) => {
    const [holdfast, handled, failing] = [new Holdfast({ urls }), [], new Set([3])];
    const handler = ({ value }) => (assert(!failing.delete(value)), handled.push(value), sleep(5));
    const url = await serve(test, async (request, response) => {
      await holdfast.handleWebhook(JSON.parse(await buffer(request)), handler, { turnMs: 1, onError() {} });
      response.end('{"done":true}');
    });
    await holdfast.subscription("hook-fixed").create({ start: "now", pattern: "hook-fixed/*", webhook: { url } });
    await create("hook-fixed/a", range(0, 5));
    await until(async () => handled.length > 0 && (await status("hook-fixed")).pending_streams === 0);
    assert.deepEqual(handled, range(0, 5));
  });
});

describe("webhooks", { ...TOGETHER, concurrency: false }, () => {
  it("verifies and handles the cluster's webhooks, and fails only the stream whose handler throws", async (test) => {
    const holdfast = new Holdfast({ urls });
    const [handled, failed] = [[], new Set()];
    const handler = ({ value }, { stream }) => (value === "bad" ? assert.fail("rejected") : handled.push([stream, value]));
    const url = await serve(test, async (request, response) => {
      const signature = request.headers["webhook-signature"];
      const webhook = await holdfast.verifyWebhook({ subscription: "hooks", signature, body: await buffer(request) });
      const result = await holdfast.handleWebhook(webhook, handler, { onError: (_, stream) => failed.add(stream) });
      response.writeHead(200, { "content-type": "application/json" }).end(JSON.stringify(result));
    });
    await subscription("PUT", "hooks", { type: "webhook", pattern: "hooks/*", webhook: { url }, max_attempts: 1 });
    await create("hooks/bad", ["bad"]);
    await create("hooks/a b+ü", [1, 2]);
    await until(async () => handled.length >= 2 && (await status("hooks")).parked_streams === 1);
    await until(async () => (await status("hooks")).wakes_in_flight === 0);
    assert.deepEqual([handled, [...failed]], [[["hooks/a b+ü", 1], ["hooks/a b+ü", 2]], ["hooks/bad"]]);
  });

  it("handles a backlog once, in several wakes", async (test) => {
    const holdfast = new Holdfast({ urls });
    const [handled, generations] = [[], new Set()];
    const handler = ({ value }, { generation }) => (handled.push(value), generations.add(generation), sleep(10));
    const url = await serve(test, async (request, response) => {
      const result = await holdfast.handleWebhook(JSON.parse(await buffer(request)), handler, { turnMs: 50 });
      response.writeHead(200, { "content-type": "application/json" }).end(JSON.stringify(result));
    });
    const config = { pattern: "hook-backlog/*", webhook: { url }, start: "now", max_attempts: 1 };
    await holdfast.subscription("hook-backlog").create(config);
    await create("hook-backlog/a", range(0, 20));
    await until(async () => handled.length >= 20 && (await status("hook-backlog")).pending_streams === 0);
    assert.deepEqual([handled, generations.size > 1], [range(0, 20), true]);
  });

  for (const rollsBack of [false, true]) {
    it(`loses nothing after a turn if the receiver ${rollsBack ? "rolls back" : "omits acks"}`, async (test) => {
      const [id, committed] = [`hook-own-${rollsBack}`, new Set()];
      const url = await serve(test, async (request, response) => {
        const transaction = [];
        const handler = ({ value }) => (transaction.push(value), sleep(10));
        const { failed } = await new Holdfast({ urls }).handleWebhook(JSON.parse(await buffer(request)), handler, { turnMs: 1 });
        if (rollsBack && failed.length > 0) return response.writeHead(500).end();
        for (const value of transaction) committed.add(value);
        response.end(JSON.stringify({ done: true, failed }));
      });
      await new Holdfast({ urls }).subscription(id).create({ start: "now", pattern: `${id}/*`, webhook: { url } });
      await create(`${id}/a`, range(0, 5));
      await until(async () => committed.size > 0 && (await status(id)).pending_streams === 0);
      assert.deepEqual([...committed], range(0, 5));
    });
  }

  it("repeats a short wake, with its close, that the receiver rejects after handling it", async (test) => {
    const holdfast = new Holdfast({ urls });
    const handled = [];
    const handler = ({ value, closeReason }) => handled.push(value ?? closeReason);
    const url = await serve(test, async (request, response) => {
      const result = await holdfast.handleWebhook(JSON.parse(await buffer(request)), handler, { onClose: handler });
      response.writeHead(handled.length > 2 ? 200 : 500).end(JSON.stringify(result));
    });
    await holdfast.respond("hook-late/a", [1], { contentType: "application/json" });
    const config = { pattern: "hook-late/*", start: "earliest", wake_on_close: true, lease_ttl_ms: 600_000 };
    await holdfast.subscription("hook-late").create({ ...config, webhook: { url } });
    await until(async () => handled.length > 0 && (await status("hook-late")).pending_streams === 0);
    assert.deepEqual(handled, [1, "complete", 1, "complete"]);
  });

  it("does not acknowledge a webhook whose handling was aborted", async () => {
    const tail_offset = (await create("aborted/a", [1, 2])).headers.get("stream-next-offset");
    const webhook = { generation: 1, lease_ttl_ms: 60_000, streams: [{ path: "aborted/a", acked_offset: "0".repeat(20), tail_offset, has_pending: true }] };
    const controller = new AbortController();
    const handled = [];
    const handler = ({ value }) => controller.abort(handled.push(value));
    await assert.rejects(new Holdfast({ urls }).handleWebhook(webhook, handler, { signal: controller.signal }));
    assert.deepEqual(handled, [1]);
  });

  it("accepts only a recent signature over this body for this subscription", async (test) => {
    const key = signingKey("one");
    const { verify } = await receiver(test, [key]);
    const bytes = new TextEncoder().encode(BODY);
    for (const body of [BODY, Buffer.from(BODY), bytes.buffer]) assert.deepEqual(await verify(key.signature(), { body }), JSON.parse(BODY));
    const now = Math.floor(Date.now() / 1000);
    for (const [name, signature, request] of [
      ["another body", key.signature(), { body: `${BODY} ` }],
      ["another subscription", key.signature(), { subscription: "theirs" }],
      ["an old signature", key.signature(now - 600)],
      ["a future signature", key.signature(now + 600)],
      ["another timestamp", key.signature(now - 600).replace(/\d+/, now)],
      ["another key with this id", signingKey("one").signature()],
      ["a truncated signature", key.signature().slice(0, -1)],
      ["no signature", undefined],
    ]) {
      await assert.rejects(verify(signature, request), INVALID, name);
    }
    await assert.rejects(verify(key.signature(), { body: JSON.parse(BODY) }), TypeError);
  });

  it("adopts a new key, and drops a withdrawn one", async (test) => {
    const [previous, next] = [signingKey("previous"), signingKey("next")];
    const cluster = await receiver(test, [previous]);
    await cluster.verify(previous.signature());
    cluster.keys = [previous, next];
    cluster.advance(60);
    for (const key of [next, previous]) await cluster.verify(key.signature());
    cluster.keys = [next];
    cluster.advance(301);
    await assert.rejects(cluster.verify(previous.signature()), INVALID);
    await cluster.verify(next.signature());
    assert.equal(cluster.fetches, 3);
  });

  it("fetches the keys once per interval, whatever key ids arrive and whether the fetch succeeds", async (test) => {
    const key = signingKey("known");
    const cluster = await receiver(test, [key]);
    const unknown = (number) => cluster.verify(key.signature().replace("known", number));
    await Promise.all(range(0, 50).map((number) => assert.rejects(unknown(number), INVALID)));
    for (const number of range(50, 100)) await assert.rejects(unknown(number), INVALID);
    assert.equal(cluster.fetches, 1);
    cluster.keys = undefined;
    cluster.advance(60);
    for (const number of range(0, 50)) await assert.rejects(unknown(number), { status: 503 });
    await cluster.verify(key.signature());
    assert.equal(cluster.fetches, 2);
  });
});
