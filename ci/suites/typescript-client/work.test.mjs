// `work()` with real subscriptions.
import assert from "node:assert/strict";
import { once } from "node:events";
import { describe, it } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";

import { Holdfast, Park, RetryLater } from "@holdfast/client";

import {
  append, create, gate, range, remove, status, subscribe, subscription, TOGETHER, trim, until, urls,
} from "./cluster.mjs";
import { JWT_ACCESS, sign, startNode } from "./nodes.mjs";
import { patient } from "./patience.mjs";
import { page, proxy } from "./servers.mjs";

/** Starts a pool that records the values that it has handled, and its errors. */
function pool(test, id, handler = () => {}, { holdfast = new Holdfast({ urls }), ...options } = {}) {
  const controller = new AbortController();
  const [handled, errors] = [{}, []];
  const record = async (message, context) => {
    await handler(message, context);
    (handled[context.stream] ??= []).push(message.value);
  };
  const done = holdfast.work(id, record, { signal: controller.signal, onError: (error) => errors.push(error), ...options });
  const stop = () => {
    controller.abort();
    return done;
  };
  test.after(() => controller.abort());
  return { handled, errors, done, stop };
}

/** Waits until a pool has handled this many messages, and the subscription has no more work. */
async function drained(id, { handled }, count) {
  await until(() => Object.values(handled).flat().length >= count);
  await until(async () => {
    const { pending_streams, wakes_in_flight } = await status(id);
    return pending_streams === 0 && wakes_in_flight === 0;
  });
}

describe("work", TOGETHER, () => {
  it("handles streams in parallel up to its concurrency, and each in order", async (test) => {
    await subscribe("parallel", { concurrency: 8 });
    const streams = ["a b", "a+b", "100%", "ü😀?#", "e"].map((name) => `parallel/${name}`);
    const three = gate();
    let [active, most] = [0, 0];
    const workers = pool(test, "parallel", async () => {
      most = Math.max(most, ++active);
      if (active === 3) three.open();
      await three.opened;
      await sleep(2);
      active--;
    }, { concurrency: 3 });
    for (const stream of streams) await create(stream, range(0, 10));
    for (const stream of streams) await append(stream, range(10, 20));
    await drained("parallel", workers, 100);
    assert.deepEqual(workers.handled, Object.fromEntries(streams.map((stream) => [stream, range(0, 20)])));
    assert.deepEqual([most, workers.errors], [3, []]);
  });

  it("reads a backlog in pages", async (test) => {
    await subscribe("backlog");
    await create("backlog/a", range(0, 30).map((number) => ({ number, padding: "x".repeat(100_000) })));
    let reads = 0;
    const counting = (url, init) => {
      if (url.includes("/backlog/a")) reads++;
      return fetch(url, init);
    };
    const workers = pool(test, "backlog", undefined, { holdfast: new Holdfast({ urls, fetch: counting }) });
    await drained("backlog", workers, 30);
    assert.deepEqual(workers.handled["backlog/a"].map(({ number }) => number), range(0, 30));
    assert(reads >= 3, `${reads} reads`);
  });

  it("retries only the message whose handler has thrown, while other streams continue", async (test) => {
    await subscribe("throwing");
    await create("throwing/bad", [1, 2, 3]);
    await create("throwing/good", [4]);
    let isBroken = true;
    const workers = pool(test, "throwing", ({ value }) => {
      if (value === 2 && isBroken) throw new Error(`no ${"😀".repeat(1000)}`);
    });
    await until(async () => workers.handled["throwing/good"] && (await status("throwing")).oldest_streams[0]?.last_error?.includes("no 😀"));
    isBroken = false;
    await subscription("POST", "throwing/retry", {});
    await drained("throwing", workers, 4);
    assert.deepEqual(workers.handled, { "throwing/bad": [1, 2, 3], "throwing/good": [4] });
    assert(workers.errors.length > 0 && workers.errors.every(({ message }) => message.startsWith("no 😀")));
  });

  it("renews the lease while a handler outlasts it, and saves the progress", async (test) => {
    await subscribe("slow", { lease_ttl_ms: 6000 });
    await create("slow/a", [1, 2]);
    const finish = gate();
    const workers = pool(test, "slow", ({ value }) => value === 2 && finish.opened);
    const { generation, lease_expires_at_ms } = await until(async () => (await status("slow")).wakes[0]);
    await until(() => Date.now() > lease_expires_at_ms + 500);
    const { wakes, oldest_streams } = await status("slow");
    assert.deepEqual([wakes[0]?.generation, parseInt(oldest_streams[0].acked_offset) > 0], [generation, true]);
    finish.open();
    await drained("slow", workers, 2);
    assert.deepEqual([workers.handled, workers.errors], [{ "slow/a": [1, 2] }, []]);
  });

  it("lets timers run between handlers that block", async (test) => {
    await subscribe("blocking");
    await create("blocking/a", [1, 2]);
    const events = [];
    const workers = pool(test, "blocking", ({ value }) => {
      events.push(value);
      setTimeout(() => events.push("timer"));
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 50);
    });
    await drained("blocking", workers, 2);
    assert.deepEqual(events.slice(0, 3), [1, "timer", 2]);
  });

  it("aborts the handler when its wake is ended, and gets the message again", async (test) => {
    await subscribe("fenced", { lease_ttl_ms: 6000 });
    await create("fenced/a", [1, 2]);
    const generations = [];
    const workers = pool(test, "fenced", async (_, { generation, signal }) => {
      if (generations.push(generation) > 1) return;
      await subscription("DELETE", `fenced/wakes/${generation}`);
      if (!signal.aborted) await once(signal, "abort");
    });
    await drained("fenced", workers, 3);
    assert.deepEqual(workers.handled, { "fenced/a": [1, 1, 2] });
    assert(generations[1] > generations[0]);
    assert.deepEqual(workers.errors.map(({ code }) => code), ["FENCED"]);
  });

  it("aborts the handler when it cannot renew the lease, and another pool continues", async (test) => {
    await subscribe("partitioned", { lease_ttl_ms: 2000 });
    await create("partitioned/a", [1]);
    const link = await proxy(test, urls[0]);
    let reason;
    const cutOff = pool(test, "partitioned", async (_, { signal }) => {
      link.isFrozen = true;
      await once(signal, "abort");
      reason = signal.reason;
    }, { holdfast: new Holdfast({ urls: link.url }) });
    await until(() => reason);
    assert.equal(reason.code, "lease_expired");
    await cutOff.stop();
    await drained("partitioned", pool(test, "partitioned"), 1);
  });

  it("continues after trimmed messages, and reports them", async (test) => {
    await subscribe("trimmed");
    for (const stream of ["trimmed/partly", "trimmed/wholly"]) {
      await create(stream, [1]);
      await trim(stream);
    }
    await append("trimmed/partly", [2]);
    const workers = pool(test, "trimmed");
    await drained("trimmed", workers, 1);
    assert.deepEqual(workers.handled, { "trimmed/partly": [2] });
    assert(workers.errors.length > 0 && workers.errors.every(({ code }) => code === "offset_trimmed"), String(workers.errors));
  });

  it("survives streams that are deleted or recreated during their wake", async (test) => {
    await subscribe("recreated");
    const streams = ["a", "b", "c"].map((name) => `recreated/${name}`);
    for (const stream of streams) await create(stream, ["old"]);
    await until(async () => (await status("recreated")).pending_streams === 3);
    let first;
    const workers = pool(test, "recreated", async (_, { stream }) => {
      if (first) return;
      first = stream;
      for (const stream of streams) await remove(stream);
      await create(stream, ["new", "newer"]);
    });
    await drained("recreated", workers, 3);
    assert.deepEqual([workers.handled, workers.errors], [{ [first]: ["old", "new", "newer"] }, []]);
  });

  it("shuts down after the current message, and leaves the rest to the next pool", patient(async (test) => {
    await subscribe("shutdown", { lease_ttl_ms: 600_000, max_attempts: 1 });
    await create("shutdown/a", [1, 2, 3]);
    const first = pool(test, "shutdown", async (_, { signal }) => {
      void first.stop();
      await sleep(50, undefined, { signal });
    });
    await first.done;
    const second = pool(test, "shutdown");
    await drained("shutdown", second, 2);
    await second.stop();
    assert.deepEqual([first.handled, second.handled], [{ "shutdown/a": [1] }, { "shutdown/a": [2, 3] }]);
  }));

  it("lets a stream overtake a backlog", patient(async (test) => {
    await subscribe("turns", { max_streams: 1, max_attempts: 1 });
    await create("turns/backlog", range(0, 2000));
    const handler = ({ value }) => (value === 0 ? create("turns/small", [1]) : sleep(50));
    const workers = pool(test, "turns", handler, { turnMs: 100 });
    await until(() => workers.handled["turns/small"]);
    await workers.stop();
    const handled = workers.handled["turns/backlog"];
    assert.deepEqual([handled, workers.errors], [range(0, Math.min(handled.length, 1999)), []]);
  }));

  it("counts attempts, limits their time, delays and parks", async (test) => {
    await subscribe("attempts");
    await create("attempts/a", [1]);
    const contexts = [];
    const workers = pool(test, "attempts", (_, context) => {
      if (contexts.push(context) === 1) return new Promise(() => {});
      throw contexts.length === 2 ? new RetryLater(10.5) : new Park("invalid");
    }, { timeoutMs: 100 });
    await until(async () => (await status("attempts")).parked_streams === 1);
    assert.deepEqual(contexts.map(({ attempt }) => attempt), [1, 2, 3]);
    assert.deepEqual([contexts[0].signal.reason.code, workers.errors.length], ["job_timeout", 3]);
  });

  it("does not count a failed read as an attempt", async (test) => {
    await subscribe("outage", { max_attempts: 1 });
    await create("outage/a", [1]);
    let reads = 0;
    const failing = async (url, init) => (url.includes("/outage/a?") && reads++ === 0 ? page(404) : fetch(url, init));
    const workers = pool(test, "outage", undefined, { holdfast: new Holdfast({ urls, retryMs: 0, fetch: failing }) });
    await drained("outage", workers, 1);
    assert.equal(workers.errors[0].status, 404);
  });

  it("finishes a job that outlasts its access token", async (test) => {
    const { url } = await startNode(test, "worker-tokens", { access: JWT_ACCESS });
    const admin = new Holdfast({ urls: url, token: sign("admin", "read append create subscribe") });
    const config = { pattern: "jobs/*", wake_stream: "wake/jobs", start: "now", lease_ttl_ms: 6000 };
    const jobs = await admin.subscription("jobs").create(config);
    await admin.stream("jobs/a").create({ body: "1" });
    const holdfast = new Holdfast({ urls: url, token: () => sign("worker", "read subscribe", 3) });
    const workers = pool(test, "jobs", () => sleep(4500), { holdfast });
    await until(async () => workers.handled["jobs/a"] && (await jobs.status()).pending_streams === 0);
    assert.deepEqual([workers.handled, workers.errors], [{ "jobs/a": [1] }, []]);
  });

  it("counts no attempt for a lost claim or an outage of the token function", async (test) => {
    const { url } = await startNode(test, "worker-outages", { access: JWT_ACCESS });
    const admin = new Holdfast({ urls: url, token: sign("admin", "read append create subscribe") });
    const config = { pattern: "jobs/*", wake_stream: "wake/jobs", start: "now", lease_ttl_ms: 6000, max_attempts: 1 };
    const jobs = await admin.subscription("jobs").create(config);
    await admin.stream("jobs/a").create({ body: "1" });
    let [claims, isDown] = [0, false];
    const holdfast = new Holdfast({
      urls: url,
      token: () => (isDown ? assert.fail("the token endpoint is down") : sign("worker", "read subscribe", 3)),
      async fetch(url, init) {
        const response = await fetch(url, init);
        return url.endsWith("/claim") && response.ok && claims++ === 0 ? page(502) : response;
      },
    });
    const handler = (_, { signal }) => {
      isDown = true;
      return once(signal, "abort");
    };
    pool(test, "jobs", handler, { holdfast });
    await until(async () => (await jobs.status()).last_ending);
    const { last_ending, parked_streams } = await jobs.status();
    assert.deepEqual([last_ending, parked_streams], ["revoked", 0]);
  });

  it("creates and controls a subscription to existing data and closes", async (test) => {
    const holdfast = new Holdfast({ urls });
    assert.deepEqual(await Array.fromAsync(holdfast.list("managed")), []);
    for (const name of ["a", "b"]) await create(`managed/${name}`, [1]);
    const config = { pattern: "managed/*", wake_stream: "wake/managed", start: "earliest", wake_on_close: true };
    await assert.rejects(holdfast.subscription("managed").create({ ...config, start: undefined }), /start must be/);
    await assert.rejects(holdfast.subscription("managed").create({ ...config, maxAttempts: 1 }), /no option maxAttempts/);
    const managed = await holdfast.subscription("managed").create(config);
    await managed.create(config);
    await managed.update({ max_attempts: 1 });
    await managed.pause();
    assert.equal((await managed.status()).status, "paused");
    await managed.seek("managed/b", "now");
    const closes = [];
    const onClose = ({ closeReason }) => assert(closes.push(closeReason) > 1);
    const workers = pool(test, "managed", undefined, { onClose });
    await managed.resume();
    await drained("managed", workers, 1);
    await holdfast.cancel("managed/a");
    await until(async () => (await managed.status()).parked_streams === 1);
    await managed.retry();
    await until(() => closes.length === 2);
    await drained("managed", workers, 1);
    assert.deepEqual([workers.handled, closes], [{ "managed/a": [1] }, ["cancelled", "cancelled"]]);
    const listed = (await Array.fromAsync(holdfast.list("managed/"))).map(({ stream, closeReason }) => [stream, closeReason]);
    assert.deepEqual(listed, [["managed/a", "cancelled"], ["managed/b", undefined]]);
    await workers.stop();
    await managed.delete();
  });

  it("rejects a handler that cannot handle a message", async () => {
    const holdfast = new Holdfast({ urls });
    for (const invalid of [{}, function* () {}, async function* () {}]) {
      await assert.rejects(holdfast.work("missing", invalid), /TypeError: handler must/);
      await assert.rejects(holdfast.work("missing", () => {}, { onClose: invalid }), /TypeError: onClose must/);
      await assert.rejects(holdfast.handleWebhook({}, invalid), /TypeError: handler must/);
    }
  });

  it("rejects with the server's error if the subscription is missing or deleted", async (test) => {
    await assert.rejects(pool(test, "missing").done, { name: "HoldfastError", status: 404, code: "SUBSCRIPTION_NOT_FOUND" });
    await subscribe("deleted");
    await create("deleted/a", [1]);
    await assert.rejects(pool(test, "deleted", () => subscription("DELETE", "deleted")).done, { code: "SUBSCRIPTION_NOT_FOUND" });
    await assert.rejects(pool(test, "deleted", undefined, { concurrency: 0 }).done, RangeError);
  });
});
