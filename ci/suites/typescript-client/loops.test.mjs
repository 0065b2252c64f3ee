// Loops of one client neither miss messages nor delay each other.
import assert from "node:assert/strict";
import { describe, it } from "node:test";

import { Holdfast } from "@holdfast/client";

import { append, close, collect, create, during, gate, range, remove, TOGETHER, trim, until, urls } from "./cluster.mjs";
import { never, rejection } from "./servers.mjs";

describe("gaps", TOGETHER, () => {
  for (const live of ["auto", "poll"]) {
    for (const [name, start, expected] of [
      ["the beginning", () => ({}), [1, 2, 3]],
      ["the last messages", () => ({ last: 2 }), [2, 3]],
      ["a deleted incarnation", (next) => ({ from: { next } }), ["deleted", 1, 2, 3]],
    ]) {
      it(`a loop from ${name} joins another whose request is in flight (${live})`, async (test) => {
        const [stream, sent, joined] = [`gaps/${name} ${live}`, gate(), gate()];
        const next = await new Holdfast({ urls }).writer(stream, { create: true }).append(0);
        await remove(stream);
        await create(stream, [1, 2, 3]);
        const held = (...request) => (sent.open(), joined.opened.then(() => fetch(...request)));
        const client = new Holdfast({ urls, live, fetch: held });
        const loop = () => collect(client.history(stream, { ...start(next), signal: during(test) }));
        const loops = [loop(), await sent.opened.then(loop)];
        joined.open();
        for (const { sees } of loops) await sees(stream, expected);
        await close(stream, [4]);
        for (const { sees } of loops) await sees(stream, [...expected, 4, "closed"]);
      });
    }
  }

  it("fails rather than skip data that the stream still has", async () => {
    const writer = new Holdfast({ urls }).writer("gaps/skipped", { create: true });
    const [first, second] = await Promise.all([1, 2, 3].map((number) => writer.append(number)));
    await writer.close();
    const body = JSON.stringify({ streams: { "gaps/skipped": second } });
    const client = new Holdfast({ urls, fetch: (url, init) => fetch(url, init.body ? { ...init, body } : init) });
    for (const from of [undefined, { next: first }]) {
      await assert.rejects(Array.fromAsync(client.history("gaps/skipped", { from })), { message: /has skipped/ });
    }
  });
});

describe("independence", TOGETHER, () => {
  const events = (...all) => new Response(
    all.map((items) => `event: data\ndata:${JSON.stringify(items)}\n\n`).join(""),
    { headers: { "content-type": "text/event-stream" } },
  );

  for (const [name, fail] of Object.entries({
    stalls: (healed, request) => healed.then(() => fetch(...request)),
    "is rejected": () => rejection(503, "cold_unreachable"),
    "has no quorum": () => rejection(503, "no_leader"),
  })) {
    for (const method of ["history", "follow"]) {
      it(`${method}() continues while each request with another stream ${name}`, async (test) => {
        const streams = ["healthy", "unreadable"].map((kind) => `isolated/${method} ${name} ${kind}`);
        await Promise.all(streams.map((stream) => create(stream, [1, 2])));
        const healed = gate();
        let isBroken = true;
        const broken = async (url, init) => (isBroken && init.body.includes("unreadable") ? fail(healed.opened, [url, init]) : fetch(url, init));
        const [client, options] = [new Holdfast({ urls, fetch: broken }), { last: 1, signal: during(test) }];
        const both = method === "follow" && collect(client.follow({ streams, ...options }));
        const [healthy, unreadable] = streams.map((stream) => both || collect(client.history(stream, options)));
        await healthy.sees(streams[0], [2]);
        await append(streams[0], [3]);
        await healthy.sees(streams[0], [2, 3]);
        isBroken = false;
        healed.open();
        await unreadable.sees(streams[1], [2]);
        await append(streams[1], [3]);
        await unreadable.sees(streams[1], [2, 3]);
      });
    }
  }

  it("reports an unavailable stream, and still starts at its last messages", async (test) => {
    const [stream, retries] = ["isolated/inline", []];
    await create(stream, [1, 2]);
    const scripted = [events([{ stream, error: "stream_unavailable", code: "no_leader" }])];
    const client = new Holdfast({ urls, onRetry: ({ code }) => retries.push(code), fetch: async (...request) => scripted.pop() ?? fetch(...request) });
    const history = client.history(stream, { last: 1, signal: during(test), onMissing: assert.fail });
    await collect(history).sees(stream, [2]);
    assert.deepEqual([retries[0], history.hasOlder], ["no_leader", true]);
  });

  it("follows other streams while a snapshot is unreadable", async (test) => {
    const [streams, requested, healed] = [["isolated/state", "isolated/log"], gate(), gate()];
    await Promise.all(streams.map((stream) => create(stream, [1])));
    await trim(streams[0]);
    await append(streams[0], [2]);
    const held = (url, init) => (init.body ? fetch(url, init) : (requested.open(), healed.opened.then(() => fetch(url, init))));
    const { sees } = collect(new Holdfast({ urls, fetch: held }).follow({ streams, snapshot: true, signal: during(test) }));
    await requested.opened.then(() => append(streams[1], [2]));
    await sees(streams[1], [1, 2]);
    healed.open();
    await sees(streams[0], ["snapshot", 2]);
  });

  it("starts and ends a loop without reconnecting a hundred others", async (test) => {
    const sizes = [];
    async function scripted(_, { body }) {
      const streams = Object.keys(JSON.parse(body).streams);
      sizes.push(streams.length);
      const item = (stream) => ({ stream, offset: "0~1", streamNextOffset: "0~1", data: "", upToDate: true, streamClosed: stream === "new" });
      const first = events(streams.map(item));
      return new Response(ReadableStream.from([new Uint8Array(await first.arrayBuffer()), never()]), first);
    }
    const [client, signal] = [new Holdfast({ urls, fetch: scripted }), during(test)];
    let connected = 0;
    for (const number of range(0, 100)) collect(client.history(`open/${number}`, { signal, onConnection: () => connected++ }));
    await until(() => connected === 100);
    for (let loops = 0; loops < 3; loops++) await Array.fromAsync(client.history("new"));
    assert.deepEqual(sizes, [100, 1, 1, 1]);
  });

  it("expands compact items to the messages of a read with envelopes", async () => {
    const holdfast = new Holdfast({ urls });
    await create("compact/a", [1, "é😀", { a: [null] }]);
    await close("compact/a", [[2], 3]);
    const updates = await Array.fromAsync(holdfast.history("compact/a", { last: 4 }));
    assert.deepEqual(updates.flatMap(({ messages }) => messages), await holdfast.read("compact/a", { last: 4 }));
  });
});
