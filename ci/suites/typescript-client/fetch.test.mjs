// Failover, retries and tokens of `Holdfast.fetch`.
import assert from "node:assert/strict";
import { getEventListeners } from "node:events";
import { describe, it } from "node:test";

import { IdempotentProducer } from "@durable-streams/client";
import { Holdfast } from "@holdfast/client";

import { Server } from "./client.mjs";
import { create, ending, read, TOGETHER, until, urls } from "./cluster.mjs";
import { proxy, scripted, serve } from "./servers.mjs";

const APPEND = { method: "POST", body: "1" };
const PRODUCER_APPEND = { ...APPEND, headers: { "producer-id": "p", "producer-epoch": "0", "producer-seq": "0" } };

/** For `proxy`: drops the first response. */
function dropFirst() {
  let chunks = 0;
  return () => (chunks++ === 0 ? 0 : undefined);
}

describe("fetch", TOGETHER, () => {
  for (const [name, init, first, isRepeated] of [
    ["an append", APPEND, [503, "no_leader"], true],
    ["an append", APPEND, [503, "access_rules_missing"], true],
    ["an append", APPEND, [429, "rate_limited"], true],
    ["an append", APPEND, [429, "quota_exceeded"], false],
    ["an append", APPEND, [507, "disk_full"], false],
    ["an append", APPEND, [504, "outcome_unknown"], false],
    ["a producer's append", PRODUCER_APPEND, [504, "outcome_unknown"], true],
    ["a producer's append", PRODUCER_APPEND, [502], true],
    ["a create", { method: "PUT" }, [504, "outcome_unknown"], true],
    ["a conditional create", { method: "PUT", headers: { "if-none-match": "*" } }, [504, "outcome_unknown"], false],
    ["a delete", { method: "DELETE" }, [504, "outcome_unknown"], false],
    ["a read", {}, [500, "read_failed"], true],
    ["a read", {}, [404, "stream_not_found"], false],
  ]) {
    it(`${isRepeated ? "repeats" : "does not repeat"} ${name} after ${first.join(" ")}`, async (test) => {
      const { url, requests } = await scripted(test, first, [200]);
      const response = await new Holdfast({ urls: url }).fetch("/v1/stream/a", init);
      assert.deepEqual([response.status, requests.length], isRepeated ? [200, 2] : [first[0], 1]);
      if (!isRepeated) assert.equal((await response.json()).error.code, first[1]);
    });
  }

  it("does not repeat an append after a proxy's 503", async (test) => {
    const { url, requests } = await scripted(test, [503], [200]);
    await assert.rejects(new Holdfast({ urls: url }).fetch("/v1/stream/a", APPEND), { code: "outcome_unknown" });
    assert.equal(requests.length, 1);
  });

  it("reports an unknown outcome although the later attempts were not executed", async (test) => {
    const { url } = await scripted(test, [504, "outcome_unknown"], [503, "no_leader", { "retry-after": "3600" }]);
    await assert.rejects(new Holdfast({ urls: url }).fetch("/v1/stream/a", PRODUCER_APPEND), { code: "outcome_unknown" });
  });

  it("waits for Retry-After at the same node after 429", async (test) => {
    const [limited, other] = [await scripted(test, [429, "rate_limited", { "retry-after": "1" }], [200]), await scripted(test, [200])];
    await new Holdfast({ urls: [limited.url, other.url] }).fetch("/v1/stream/a");
    assert.equal(other.requests.length, 0);
    // A lower bound, which no load can violate.
    assert(limited.requests[1].time - limited.requests[0].time > 500);
  });

  it("leaves a node after 503 without waiting, and stays at the next", async (test) => {
    const [failing, other] = [await scripted(test, [503, "shutting_down", { "retry-after": "3600" }]), await scripted(test, [200])];
    const holdfast = new Holdfast({ urls: [failing.url, `${other.url}/behind/a/proxy/`] });
    for (const input of [holdfast.url("a"), new Request(holdfast.url("b"))]) assert.equal((await holdfast.fetch(input)).status, 200);
    assert.equal(failing.requests.length, 1);
    assert.deepEqual(other.requests.map(({ url }) => url), ["/behind/a/proxy/v1/stream/a", "/behind/a/proxy/v1/stream/b"]);
  });

  it("moves an append from a node that refuses connections, and gives up if all do", async () => {
    const { url: stopped } = await Server.create("never-started");
    await create("fetch/refused");
    await new Holdfast({ urls: [stopped, urls[0]] }).stream("fetch/refused").append("1");
    assert.deepEqual(await read("fetch/refused"), [1]);
    await assert.rejects(new Holdfast({ urls: stopped, retryMs: 200 }).stream("fetch/refused").append("2"), { code: "unreachable", message: /ECONNREFUSED/ });
  });

  it("leaves a node that hangs before or within its response", async (test) => {
    const silent = await serve(test, () => {});
    const halting = await serve(test, (_, response) => response.writeHead(200, { "content-length": 100 }).write("["));
    await create("fetch/hang", [1]);
    const response = await new Holdfast({ urls: [silent, halting, urls[0]], timeoutMs: 1000 }).fetch("/v1/stream/fetch/hang");
    assert.deepEqual(await response.json(), [1]);
  });

  it("completes an append whose response is lost, and does not store it twice", async (test) => {
    await create("fetch/lost");
    const holdfast = new Holdfast({ urls: [(await proxy(test, urls[0], dropFirst())).url, urls[1]] });
    await holdfast.stream("fetch/lost").append("1");
    await holdfast.stream("fetch/lost").append("2");
    assert.deepEqual(await read("fetch/lost"), [1, 2]);
  });

  it("completes a producer's append whose response is lost", async (test) => {
    await create("fetch/producer");
    const retries = [];
    const holdfast = new Holdfast({ urls: [(await proxy(test, urls[0], dropFirst())).url, urls[1]], onRetry: ({ code }) => retries.push(code) });
    const producer = new IdempotentProducer(holdfast.stream("fetch/producer"), "p", { fetch: holdfast.fetch, onError: assert.ifError });
    producer.append("1");
    await producer.close();
    assert.equal(retries[0], "unreachable");
    assert.deepEqual(await read("fetch/producer"), [1]);
  });

  it("gives writable() the failover and the access token, and reports its failure", async (test) => {
    await create("fetch/writable");
    const tokens = new Set();
    const holdfast = new Holdfast({
      urls: [(await proxy(test, urls[0], dropFirst())).url, urls[1]],
      token: "secret",
      fetch(url, init) {
        const headers = new Headers(init.headers);
        tokens.add(headers.get("authorization"));
        headers.delete("authorization");
        return fetch(url, { ...init, headers });
      },
    });
    const pipe = (name, text) => new Response(text).body.pipeTo(holdfast.stream(name).writable());
    await pipe("fetch/writable", "1");
    assert.deepEqual([await ending("fetch/writable"), [...tokens]], [["[1]", "complete"], ["Bearer secret"]]);
    await assert.rejects(pipe("fetch/writable", "2"));
  });

  it("fails writable() after a rejected batch, and leaves the stream open", async () => {
    await create("fetch/rejected");
    const stream = new Holdfast({ urls }).stream("fetch/rejected");
    for (const isClosed of [true, false]) {
      const writer = stream.writable({ maxBatchBytes: 1 }).getWriter();
      await Promise.all([writer.write("{"), writer.write("2")]);
      await assert.rejects(isClosed ? writer.close() : writer.closed, { status: 400 });
    }
    assert.deepEqual([await read("fetch/rejected"), (await stream.head()).streamClosed], [[], false]);
  });

  it("aborts a request and a backoff, and leaves no listeners", async (test) => {
    const { url: limited } = await scripted(test, [429, "rate_limited", { "retry-after": "3600" }]);
    const [waiting, backingOff, unused] = [new AbortController(), new AbortController(), new AbortController()];
    const silent = await serve(test, () => waiting.abort(new Error("stop")));
    await assert.rejects(new Holdfast({ urls: silent, timeoutMs: Infinity }).fetch("/", { signal: waiting.signal }), { message: "stop" });
    const holdfast = new Holdfast({ urls: limited, retryMs: Infinity, onRetry: () => setTimeout(() => backingOff.abort(), 10) });
    await assert.rejects(holdfast.fetch("/", { signal: backingOff.signal }), { name: "AbortError" });
    const { url } = await scripted(test, [503, "no_leader"], [200]);
    await new Holdfast({ urls: url }).fetch("/", { signal: unused.signal });
    assert.deepEqual(getEventListeners(unused.signal, "abort"), []);
  });

  it("rejects URLs outside the cluster, and names that a URL would change", async (test) => {
    const other = await scripted(test, [200]);
    const holdfast = new Holdfast({ urls, token: "secret" });
    await assert.rejects(holdfast.fetch(`${other.url}/v1/stream/a`), TypeError);
    assert.equal(other.requests.length, 0);
    for (const name of ["a/../b", "a//b", ""]) assert.throws(() => holdfast.stream(name), TypeError);
    for (const invalid of [[], "localhost:4437"]) assert.throws(() => new Holdfast({ urls: invalid }), TypeError);
  });

  it("shares one renewal among the requests that get 401, and surfaces a second 401", async (test) => {
    let issued = 0;
    let accepted = "Bearer 2";
    const url = await serve(test, ({ headers }, response) => response.writeHead(headers.authorization === accepted ? 200 : 401).end());
    const holdfast = new Holdfast({ urls: url, token: async () => String(++issued) });
    const responses = await Promise.all([1, 2, 3].map(() => holdfast.fetch("/", APPEND)));
    assert.deepEqual([responses.map(({ status }) => status), issued], [[200, 200, 200], 2]);
    accepted = "none";
    assert.deepEqual([(await holdfast.fetch("/")).status, issued], [401, 3]);
  });

  it("reports at once that a local node rejects a forwarded request", async () => {
    function forwarded(url, init) {
      const headers = new Headers(init.headers);
      headers.set("x-forwarded-for", "192.0.2.1");
      return fetch(url, { ...init, headers });
    }
    const retried = [];
    const holdfast = new Holdfast({ urls, fetch: forwarded, onRetry: (error) => retried.push(error) });
    const calls = [
      holdfast.read("fetch/local"),
      holdfast.respond("fetch/local", ["text"]),
      Array.fromAsync(holdfast.history("fetch/local")),
      holdfast.work("local", () => {}),
    ];
    const expected = { status: 403, code: "local_only", message: /access\.rules/ };
    await Promise.all(calls.map((call) => assert.rejects(call, expected)));
    const append = holdfast.stream("fetch/local").append("1");
    await assert.rejects(append, ({ status, json }) => status === 403 && json.error.code === "local_only");
    assert.deepEqual(retried, []);
  });

  it("retries a token function that fails or hangs", async (test) => {
    const { url, requests } = await scripted(test, [200]);
    const calls = [() => Promise.reject(new Error("offline")), () => new Promise(() => {})];
    await new Holdfast({ urls: url, timeoutMs: 1000, token: () => calls.shift()?.() ?? "third" }).fetch("/");
    assert.equal(requests[0].headers.authorization, "Bearer third");
    const broken = new Holdfast({ urls: url, retryMs: 0, token: () => Promise.reject(new Error("offline")) });
    await assert.rejects(broken.fetch("/"), { code: "token_unavailable", message: /offline/ });
  });

  it("renews a JWT without waiting for 401", async (test) => {
    const { url, requests } = await scripted(test, [200]);
    const jwt = (seconds) => `header.${Buffer.from(JSON.stringify({ exp: Date.now() / 1000 + seconds })).toString("base64url")}.signature`;
    const lifetimes = [2, 3600];
    const holdfast = new Holdfast({ urls: url, token: () => jwt(lifetimes.shift()) });
    await until(async () => (await holdfast.fetch("/")).ok && lifetimes.length === 0);
    await holdfast.fetch("/");
    assert.equal(new Set(requests.map(({ headers }) => headers.authorization)).size, 2);
  });
});
