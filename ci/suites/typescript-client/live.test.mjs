// Live loops that share a connection, pass through proxies, start at snapshots, and outlast their credentials.
import assert from "node:assert/strict";
import { setMaxListeners } from "node:events";
import { describe, it } from "node:test";

import { Holdfast } from "@holdfast/client";

import {
  append,
  close,
  collect,
  create,
  during,
  gate,
  range,
  remove,
  TOGETHER,
  trim,
  until,
  urls,
  values,
} from "./cluster.mjs";
import { JWT_ACCESS, sign, startNode } from "./nodes.mjs";
import { page, proxy } from "./servers.mjs";

setMaxListeners(30);
const holdfast = new Holdfast({ urls });

describe("shared connection", TOGETHER, () => {
  it("serves loops with different starts, and fails only the invalid one", async (test) => {
    const requests = [];
    const client = new Holdfast({ urls, fetch: (url, init) => (requests.push({ url, ...init }), fetch(url, init)) });
    const signal = during(test);
    const streams = range(0, 6).map((number) => `shared/${number}`);
    await Promise.all(streams.map((stream) => create(stream, [1, 2, 3])));
    const loops = streams.flatMap((stream) =>
      [1, 3].map((last) => ({ stream, last, ...collect(client.history(stream, { last, signal })) })),
    );
    await assert.rejects(Array.fromAsync(client.history("shared//invalid", { last: 1 })), { status: 400 });
    for (const { stream, last, sees } of loops) await sees(stream, range(4 - last, 4));
    await until(
      () =>
        requests.filter(
          ({ url, signal, body }) => !signal.aborted && !url.includes("live=") && !body.includes("invalid"),
        ).length <= 1,
    );
    await until(() => Object.keys(JSON.parse(requests.at(-1).body).streams).length === streams.length);
    await Promise.all(streams.map((stream) => close(stream, [4])));
    for (const { stream, last, sees } of loops) await sees(stream, [...range(4 - last, 5), "closed"]);
  });

  for (const contentType of ["application/json", "text/plain", "application/octet-stream"]) {
    it(`serves one ${contentType} stream at several positions`, async () => {
      const [stream, chunks] = [`positions/${contentType}`, ["a", "é", "😀", "z"]];
      const writer = holdfast.writer(stream, { contentType, create: true });
      const offsets = await Promise.all(chunks.map((chunk) => writer.append(chunk)));
      await writer.close();
      const loops = await Promise.all(offsets.map((next) => Array.fromAsync(holdfast.history(stream, { from: { next } }))));
      const texts = loops.map((updates) =>
        updates
          .flatMap(({ messages }) => values(messages))
          .map((value) => Buffer.from(value))
          .join(""),
      );
      assert.deepEqual(texts, ["é😀z", "😀z", "z", ""]);
    });
  }

  it("drops a stalled loop from the connection, which later continues", async (test) => {
    let selected;
    const client = new Holdfast({ urls, fetch: (url, init) => ((selected = init.body), fetch(url, init)) });
    await Promise.all([create("stalled/slow"), create("stalled/fast")]);
    const fast = collect(client.history("stalled/fast", { signal: during(test) }));
    const slow = client.history("stalled/slow")[Symbol.asyncIterator]();
    await slow.next();
    let count = 0;
    await until(
      async () =>
        (await append("stalled/slow", { number: count++, padding: "x".repeat(400_000) })) && !selected.includes("slow"),
    );
    await Promise.all([append("stalled/fast", [1]), close("stalled/slow")]);
    await fast.sees("stalled/fast", [1]);
    assert.deepEqual(
      (await Array.fromAsync(slow)).flatMap(({ messages }) => messages.map(({ value }) => value.number)),
      range(0, count),
    );
  });

  it("serves more loops than one request may have", async (test) => {
    const client = new Holdfast({ urls: (await startNode(test, "two-streams", { "http.follow_streams": 2 })).url });
    const loops = range(0, 5).map((number) => collect(client.history(`many/${number}`, { signal: during(test) })));
    for (const [number, { sees }] of loops.entries()) {
      await client.stream(`many/${number}`).create({ body: "1" });
      await sees(`many/${number}`, [1]);
    }
  });
});

describe("proxies", TOGETHER, () => {
  const buffering = (response) => response.arrayBuffer().then((body) => new Response(body, response));
  const bodiless = (response) => ({
    ok: response.ok,
    status: response.status,
    headers: response.headers,
    text: () => response.text(),
  });
  for (const [name, deliver] of Object.entries({ buffering, bodiless })) {
    it(`polls through a ${name} fetch`, async (test) => {
      const [a, b] = [`${name}/a`, `${name}/b`];
      const modes = new Set();
      const client = new Holdfast({
        urls,
        fetch: (url, init) => (modes.add(new URL(url).searchParams.get("live")), fetch(url, init).then(deliver)),
      });
      await create(a, [0, "é"]);
      const options = { last: 1, signal: during(test) };
      const loops = [{ streams: [a, b] }, { prefix: `${name}/` }].map((selection) =>
        collect(client.follow({ ...selection, ...options })),
      );
      const history = collect(client.history(a, options));
      for (const { sees } of [...loops, history]) await sees(a, ["é"]);
      await Promise.all([close(a, [1]), create(b, [1, 2])]);
      for (const { sees } of [...loops, history]) await sees(a, ["é", 1, "closed"]);
      for (const { sees } of loops) await sees(b, [1, 2]);
      await remove(b);
      for (const { sees } of loops) await sees(b, [1, 2, "deleted"]);
      assert(modes.has("long-poll"));
    });
  }

  it("retries error pages", async (test) => {
    const statuses = [];
    const client = new Holdfast({
      urls,
      fetch: async (...request) => (statuses.length ? page(statuses.pop()) : fetch(...request)),
    });
    await client.stream("pages/a").create({ body: "1" });
    statuses.push(200, 400, 403, 404, 521);
    await collect(client.history("pages/a", { signal: during(test) })).sees("pages/a", [1]);
  });

  it("leaves a node at which another request has timed out", async (test) => {
    const link = await proxy(test, urls[0]);
    const client = new Holdfast({ urls: [link.url, urls[1]], timeoutMs: 2000, liveTimeoutMs: Infinity });
    await create("frozen/a", [1]);
    const { sees } = collect(client.history("frozen/a", { signal: during(test) }));
    await sees("frozen/a", [1]);
    link.isFrozen = true;
    await client.stream("frozen/a").append("2");
    await sees("frozen/a", [1, 2]);
  });
});

describe("snapshots", TOGETHER, () => {
  it("are reported as trimmed, or loaded at the start and after falling behind", async (test) => {
    await create("state/a", [1, 2]);
    await trim("state/a", [3]);
    await append("state/a", [4]);
    await collect(holdfast.history("state/a", { signal: during(test) })).sees("state/a", ["trimmed", 4]);
    await collect(holdfast.follow({ prefix: "state/", snapshot: true, signal: during(test) })).sees("state/a", [
      "snapshot",
      4,
    ]);
    const history = holdfast.history("state/a", { snapshot: true });
    for await (const { type, messages } of history) {
      assert.deepEqual([type, values(messages)], ["snapshot", [3]]);
      break;
    }
    await trim("state/a", { total: 7 });
    await close("state/a", [5]);
    const updates = (await Array.fromAsync(history)).map(({ type, messages }) => [type, ...values(messages)]);
    assert.deepEqual(updates, [
      ["snapshot", { total: 7 }],
      ["messages", 5],
    ]);
  });

  it("are reported after retention has deleted them, unlike the retention of a stream without one", async () => {
    const client = new Holdfast({ urls });
    for (const [stream, expected] of Object.entries({ "aged/log": [], "aged/state": ["trimmed"] })) {
      const writer = client.writer(stream, { create: { headers: { "stream-retention-age": "1" } } });
      const offset = await writer.append(1);
      if (expected.length > 0) {
        assert((await client.fetch(`/v1/snapshot/${stream}?offset=${offset}`, { method: "PUT", body: "1" })).ok);
      }
      const end = await writer.append(2);
      const head = () => client.fetch(`${client.url(stream)}`, { method: "HEAD" });
      await until(async () => (await head()).headers.get("stream-earliest-offset") === end);
      await writer.close();
      await collect(client.history(stream)).sees(stream, [...expected, "closed"]);
    }
  });
});

describe("credentials", TOGETHER, () => {
  it("follows the rooms that a user gains and loses, until the sign-out", async (test) => {
    const { url } = await startNode(test, "rooms", { access: JWT_ACCESS });
    const admin = new Holdfast({ urls: url, token: sign("admin", "create append") });
    const [a, b] = await Promise.all(["a", "b"].map((name) => admin.stream(`rooms/${name}`).create({ body: "1" })));
    let scope = "read:=rooms/a";
    const client = new Holdfast({ urls: url, token: () => scope && sign("ann", scope) });
    await assert.rejects(
      client.stream("rooms/a").append("0"),
      ({ status, json }) => status === 403 && json.error.code === "forbidden",
    );
    const follow = client.follow({ streams: ["rooms/a", "rooms/b"], signal: during(test) });
    const seen = collect(follow);
    await Promise.all([seen.sees("rooms/a", [1]), seen.sees("rooms/b", ["forbidden"])]);
    scope = "read:rooms/";
    follow.add("rooms/b");
    await seen.sees("rooms/b", ["forbidden", 1]);
    scope = "read:=rooms/b";
    client.resetToken();
    await Promise.all([a.append("2"), b.append("2")]);
    await Promise.all([seen.sees("rooms/a", [1, "forbidden"]), seen.sees("rooms/b", ["forbidden", 1, 2])]);
    scope = undefined;
    client.resetToken();
    await assert.rejects(seen.ended, { status: 401 });
  });

  it("sends neither a late token nor the writes of the previous user", async () => {
    const [late, sent] = [gate(), []];
    const tokens = [late.opened, "bob"];
    const record = async (_, { headers }) => (sent.push(headers.get("authorization")), new Response());
    const client = new Holdfast({ urls, token: () => tokens.shift(), fetch: record });
    const [reading, writing] = [client.fetch("/"), client.writer("a").append(1)];
    client.resetToken();
    late.open("ann");
    await assert.rejects(writing, { code: "user_changed" });
    await reading;
    assert.deepEqual(sent, ["Bearer bob"]);
  });

  it("uses a valid token while the token endpoint is down", async () => {
    const [statuses, tokens] = [[403, 403, 200], [sign("ann")]];
    const client = new Holdfast({
      urls,
      token: () => tokens.pop() ?? assert.fail("down"),
      fetch: async () => page(statuses.shift()),
    });
    assert.deepEqual([(await client.fetch("/")).status, (await client.fetch("/")).status], [403, 200]);
  });
});
