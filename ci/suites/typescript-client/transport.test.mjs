// Writers share requests, and no call hangs silently.
import assert from "node:assert/strict";
import { describe, it } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";

import { Holdfast } from "@holdfast/client";

import { create, during, ending, gate, range, read, subscribe, TOGETHER, until, urls } from "./cluster.mjs";
import { JWT_ACCESS, sign, startNode } from "./nodes.mjs";
import { never, page, rejection, serve } from "./servers.mjs";

const NDJSON = { headers: { "content-type": "application/x-ndjson" } };

/** Writes responses through a client whose shared requests pass through `route`, checks them, and returns counts. */
async function respondMany(prefix, count, route = (url, init) => fetch(url, init)) {
  const counts = { shared: 0, single: 0, inFlight: 0, mostInFlight: 0 };
  async function counting(url, init) {
    const isShared = url.includes("/v1/append");
    counts[isShared ? "shared" : "single"]++;
    counts.mostInFlight = Math.max(counts.mostInFlight, ++counts.inFlight);
    try {
      const response = await (isShared ? route(url, init, counts.shared) : fetch(url, init));
      return new Response((await response.text()) || null, response);
    } finally {
      counts.inFlight--;
    }
  }
  const client = new Holdfast({ urls, fetch: counting });
  await Promise.all(range(0, count).map(async (number) => {
    await client.respond(`${prefix}/${number}`, async function* () {
      for (const token of "aé😀") yield sleep(10, token);
    });
    assert.deepEqual(await ending(`${prefix}/${number}`), ["aé😀", "complete"]);
  }));
  assert(counts.mostInFlight <= 8, `${counts.mostInFlight} requests at once`);
  return counts;
}

describe("transport", TOGETHER, () => {
  describe("shared requests", () => {
    it("carry the creations, appends and closes of many responses", async () => {
      const { shared, single } = await respondMany("many-responses", 60);
      // Each response has at least four writes.
      assert(shared + single < 120, `${shared} shared and ${single} single requests`);
    });

    for (const [name, route] of Object.entries({
      "a gateway without the route": () => rejection(404, "not_found"),
      "a firewall": () => page(403),
      "a login": () => page(401),
      "a website": () => page(200),
      "a gateway error": () => page(502),
      "a CORS failure": () => Promise.reject(new TypeError("Failed to fetch")),
      "a size limit": (url, init) => (init.body.length > 600 ? page(413) : fetch(url, init)),
      "lost responses": async (url, init, number) => {
        const text = await (await fetch(url, init)).text();
        return new Response(number % 2 ? text.slice(0, text.length / 2) : text, NDJSON);
      },
    })) {
      it(`store each chunk once despite ${name}`, async () => {
        assert((await respondMany(`fallback/${name}`, 10, route)).shared > 0);
      });
    }

    it("are not delayed by streams without a quorum, and fail an invalid item alone", async () => {
      const healed = gate();
      let isHealed = false;
      async function partitioned(url, init) {
        // Without the limit, no healthy item is pending on a loaded machine.
        const send = () => fetch(url.replace(/&wait_ms=\d+/, ""), init);
        if (isHealed || !`${url}${init.body}`.includes("stuck")) return send();
        if (!url.endsWith("wait_ms=500")) return healed.opened.then(send);
        const { items } = JSON.parse(init.body);
        const pending = { status: 504, headers: {}, error: { code: "outcome_unknown", pending: true } };
        const lines = (await (await send()).text()).trim().split("\n").map((line) => JSON.parse(line));
        const hidden = lines.map((line) => (items[line.index].stream.includes("stuck") ? { ...line, ...pending } : line));
        return new Response(hidden.map((line) => `${JSON.stringify(line)}\n`).join(""), NDJSON);
      }
      const client = new Holdfast({ urls, fetch: partitioned, timeoutMs: Infinity });
      const stuck = range(0, 10).map((number) => client.respond(`lanes/stuck-${number}`, ["a"]));
      await Promise.all([
        client.respond("lanes/healthy", ["a"]),
        assert.rejects(client.writer("lanes/missing").append(1), { code: "stream_not_found", status: 404 }),
      ]);
      isHealed = true;
      healed.open();
      for (const { closeReason } of await Promise.all(stuck)) assert.equal(closeReason, "complete");
    });

    it("renew an access token, check each item, and never carry the writes of the previous user", async (test) => {
      const { url } = await startNode(test, "shared-tokens", { access: JWT_ACCESS });
      let [user, issued] = ["ann", 0];
      const client = new Holdfast({ urls: url, token: () => sign(user, "create:own/ append:own/", issued++ === 0 ? -10 : 600) });
      const writers = range(0, 3).map((number) => client.writer(`own/${number}`, { create: true }));
      const forbidden = assert.rejects(client.writer("others/1").append(1), { code: "forbidden" });
      await Promise.all([forbidden, ...writers.map((writer) => writer.append(1))]);
      const late = writers.map((writer) => assert.rejects(writer.append(2), { code: "user_changed" }));
      user = "bob";
      client.resetToken();
      await Promise.all([...late, client.writer("own/0").append(3)]);
    });
  });

  describe("liveness", () => {
    it("ends every aborted call in an outage", async () => {
      await subscribe("hanging", { lease_ttl_ms: 600_000 });
      await create("hanging/1", [1]);
      const [stop, handling, responding] = [new AbortController(), gate(), gate()];
      const { signal } = stop;
      let isDown = false;
      const hanging = (...request) => (isDown ? never() : fetch(...request));
      const client = new Holdfast({ urls, retryMs: 0, timeoutMs: Infinity, fetch: hanging });
      const pool = client.work("hanging", () => (handling.open(), until(() => isDown)), { signal, onError() {} });
      const running = client.respond("hung/1", () => (responding.open(), never()), { signal });
      await Promise.all([handling.opened, responding.opened]);
      isDown = true;
      const calls = [
        client.read("hung/1", { signal }),
        client.cancel("hung/1", { signal }),
        client.fork("hung/1", "hung/2", { signal }),
        client.snapshot("hung/1", "0", {}, { signal }),
        client.stream("hung/1").append("1", { signal }),
        client.respond("hung/3", assert.fail, { signal }),
      ];
      stop.abort();
      await Promise.all([pool, assert.rejects(running, { code: "outcome_unknown" }), ...calls.map((call) => assert.rejects(call))]);
    });

    it("fails at once if no node has a trusted certificate, and otherwise uses one that has", async () => {
      const untrusted = () => Promise.reject(new TypeError("fetch failed", { cause: new Error("self-signed certificate") }));
      const client = new Holdfast({ urls, fetch: untrusted });
      const calls = [client.respond("tls/1", []), client.respond("tls/2", []), Array.fromAsync(client.history("tls/1")), client.work("tls", () => {})];
      await Promise.all(calls.map((call) => assert.rejects(call, { code: "unreachable", message: /NODE_EXTRA_CA_CERTS/ })));
      await new Holdfast({ urls, fetch: (url, init) => (url.startsWith(urls[0]) ? untrusted() : fetch(url, init)) }).respond("tls/1", ["text"]);
    });

    it("follows a redirect that keeps the request, and names one that turns an append into a read", async (test) => {
      await create("redirects/1");
      const through = async (status) => new Holdfast({
        urls: await serve(test, ({ url }, response) => response.writeHead(status, { location: urls[0] + url }).end()),
      });
      const [keeping, changing] = [await through(308), await through(301)];
      await keeping.writer("redirects/1").append(1);
      await keeping.stream("redirects/1").append("2");
      await assert.rejects(changing.writer("redirects/1").append(3), { code: "redirected" });
      await assert.rejects(changing.stream("redirects/1").append("3"), { code: "redirected" });
      await assert.rejects(Array.fromAsync(changing.history("redirects/1")), { code: "redirected" });
      assert.deepEqual(await read("redirects/1"), [1, 2]);
    });

    it("names a proxy variable, and logs a long retry", async (test) => {
      process.env.all_proxy = urls[0];
      const offline = new Holdfast({ urls, retryMs: 0, fetch: () => Promise.reject(new TypeError("fetch failed")) });
      await assert.rejects(offline.read("a/b"), { message: /_proxy is set/i }).finally(() => delete process.env.all_proxy);
      const { mock } = test.mock.method(console, "warn", () => {});
      const limited = new Holdfast({ urls, fetch: async () => rejection(429, "rate_limited", { "retry-after": "3600" }) });
      void limited.writer("a/b", { signal: during(test) }).append(1);
      await until(() => mock.calls.some(({ arguments: [line] }) => line.includes("rate_limited")));
    });

    it("uploads over a link that needs longer than the timeout", async () => {
      await create("uplink/1");
      const slow = (url, init) => sleep((init.body?.byteLength ?? 0) / 100, null, init).then(() => fetch(url, init));
      const client = () => new Holdfast({ urls, timeoutMs: 500, fetch: slow });
      const body = JSON.stringify("x".repeat(100_000));
      await Promise.all([
        client().stream("uplink/1").append(body),
        client().writer("uplink/1").append(body),
        client().fetch("/v1/stream/uplink/1", { method: "POST", headers: { "content-type": "application/json" }, body }),
      ]);
      assert.equal((await read("uplink/1")).length, 3);
    });

    it("leaves a frozen node although each call gives up before the timeout", async () => {
      const answering = async (url) => (url.startsWith(urls[0]) ? never() : new Response());
      const client = new Holdfast({ urls, timeoutMs: Infinity, fetch: answering });
      await until(() => client.fetch("/", { signal: AbortSignal.timeout(100) }).catch(() => false));
    });

    it("keeps an existing stream open before the first append", async () => {
      await new Holdfast({ urls }).writer("idle/1", { create: { idleTimeoutSeconds: 8 } }).release();
      let keepAlives = 0;
      const counting = (url, init) => ((keepAlives += init.headers.has("stream-keep-alive")), fetch(url, init));
      const writer = new Holdfast({ urls, fetch: counting }).writer("idle/1");
      await until(() => keepAlives >= 2);
      await writer.close();
    });

    it("keeps an idle pool running while one access token after another expires", async (test) => {
      const { url } = await startNode(test, "idle-tokens", { access: JWT_ACCESS });
      const admin = new Holdfast({ urls: url, token: sign("admin", "read append create subscribe") });
      await admin.subscription("idle").create({ start: "now", pattern: "jobs/*", wake_stream: "wake/idle" });
      let issued = 0;
      const client = new Holdfast({ urls: url, token: () => (issued++, sign("worker", "read subscribe", 1)) });
      const stop = new AbortController();
      await Promise.all([client.work("idle", assert.fail, { signal: stop.signal }), until(() => issued >= 3).finally(() => stop.abort())]);
    });
  });
});
