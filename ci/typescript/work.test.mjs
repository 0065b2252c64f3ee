// `work()` with real subscriptions.
import assert from "node:assert/strict";
import { once } from "node:events";
import { describe, it } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";

import { Holdfast } from "@holdfast/client";

import { append, create, range, remove, status, subscribe, subscription, TOGETHER, trim, until, urls } from "./cluster.mjs";
import { proxy } from "./servers.mjs";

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

function gate() {
  let open;
  return { opened: new Promise((resolve) => { open = resolve; }), open };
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
    assert.deepEqual([wakes[0]?.generation, Number(oldest_streams[0].acked_offset) > 0], [generation, true]);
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

  it("shuts down after the current message, and leaves the rest to the next pool", async (test) => {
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
  });

  it("rejects with the server's error if the subscription is missing or deleted", async (test) => {
    await assert.rejects(pool(test, "missing").done, { name: "HoldfastError", status: 404, code: "SUBSCRIPTION_NOT_FOUND" });
    await subscribe("deleted");
    await create("deleted/a", [1]);
    await assert.rejects(pool(test, "deleted", () => subscription("DELETE", "deleted")).done, { code: "SUBSCRIPTION_NOT_FOUND" });
    await assert.rejects(pool(test, "deleted", undefined, { concurrency: 0 }).done, RangeError);
  });
});
