// `follow()` and `history()` with real nodes.
import assert from "node:assert/strict";
import { getEventListeners } from "node:events";
import { writeFileSync } from "node:fs";
import { describe, it } from "node:test";
import { fileURLToPath } from "node:url";

import { Holdfast } from "@holdfast/client";

import { Server } from "./client.mjs";
import { append, close, collect, create, during, range, remove, TOGETHER, trim, until, urls, values } from "./cluster.mjs";
import { JWT_ACCESS, sign, startNode } from "./nodes.mjs";
import { cutInside, proxy, serve } from "./servers.mjs";

const holdfast = new Holdfast({ urls });
const stored = (value) => JSON.parse(JSON.stringify(value));

/** Takes one update, and ends the iteration. */
async function first(updates) {
  for await (const update of updates) return update;
  return undefined;
}

describe("history", TOGETHER, () => {
  it("expands compact times across seconds, backwards, and around unknown ones", async () => {
    const offset = (bytes) => `${String(bytes).padStart(20, "0")}~1`;
    const times = [Date.parse("2026-12-31T23:59:59.999Z"), 1, 0, null, 42, -1035];
    const item = { stream: "a", offset: offset(0), streamNextOffset: offset(12), data: range(0, 6), sizes: Array(6).fill(2), times };
    const { parseEvent } = await import(new URL("item.js", import.meta.resolve("@holdfast/client")));
    assert.deepEqual(parseEvent(JSON.stringify([item]))[0].data.map(({ time }) => time), [
      "2026-12-31T23:59:59.999Z", "2027-01-01T00:00:00.000Z", "2027-01-01T00:00:00.000Z",
      null, "2027-01-01T00:00:00.042Z", "2026-12-31T23:59:59.007Z",
    ]);
  });

  it("joins older pages, the last messages and live ones, also across a restart", async () => {
    const stream = "history/a b+c%20ü😀?";
    await create(stream, range(0, 25));
    const before = holdfast.history(stream, { last: 10 });
    assert.deepEqual([before.position, await before.older()], [undefined, []]);
    const { messages, upToDate } = await first(before);
    assert.deepEqual([values(messages), upToDate], [range(15, 25), true]);
    assert(messages[0].next === messages[1].offset && Date.parse(messages[0].time) > 0);
    assert.deepEqual((await Promise.all([before.older(), before.older()])).map(values), [range(5, 15), []]);

    await append(stream, range(25, 40));
    const after = holdfast.history(stream, { last: 10, from: stored(before.position) });
    const seen = collect(after);
    await seen.sees(stream, range(25, 40));
    assert.deepEqual([after.hasOlder, values(await after.older()), after.hasOlder], [true, range(0, 5), false]);
    await close(stream, [40]);
    await seen.ended;
    assert.deepEqual(seen.of(stream), [...range(25, 41), "closed"]);
    assert.equal(await first(after), undefined);
    await collect(holdfast.history(stream, { from: after.position })).ended;
  });

  it("has the part of an incomplete stream, which read() rejects unless it is a timer", async () => {
    const endings = [
      ["failed", "application/json", "[1]", false], ["abandoned", "text/plain", "Do not", false], ["abandoned", "application/json", "[1,2]", false],
      ["abandoned", "application/json", "[1]", true], ["cancelled", "text/plain", "Do not", true],
    ];
    for (const [at, [reason, type, body, isWhole]] of endings.entries()) {
      const [name, headers] = [`history/ended-${at}`, { "content-type": type, "stream-closed": "true", "stream-close-reason": reason }];
      await fetch(`${urls[0]}/v1/stream/${name}`, { method: "PUT", headers, body });
      assert.notEqual((await first(holdfast.history(name))).messages.length, 0);
      if (isWhole) assert.equal((await holdfast.read(name)).length, 1);
      else await assert.rejects(holdfast.read(name), { code: "response_incomplete" });
    }
  });

  it("starts at the tail or at a time", async (test) => {
    await create("history/start", [1]);
    const since = new Date(Date.parse((await first(holdfast.history("history/start"))).messages[0].time) + 1);
    const fromTail = holdfast.history("history/start", { last: 0, signal: during(test) });
    const seen = collect(fromTail);
    await seen.sees("history/start", []);
    await append("history/start", [2]);
    await seen.sees("history/start", [2]);
    assert.deepEqual(values(await fromTail.older()), [1]);
    assert.deepEqual(values((await first(holdfast.history("history/start", { since }))).messages), [2]);
  });

  it("reports trimmed messages, and has no older page before them", async (test) => {
    await create("history/trimmed", [1, 2]);
    const history = holdfast.history("history/trimmed", { last: 1, signal: during(test) });
    await first(history);
    await append("history/trimmed", [3]);
    await trim("history/trimmed");
    await append("history/trimmed", [4]);
    assert.deepEqual([await history.older(), history.hasOlder], [[], false]);
    await collect(history).sees("history/trimmed", ["trimmed", 4]);
  });

  it("does not mix a recreated stream into its predecessor", async (test) => {
    await create("history/recreated", [1, 2, 3]);
    const history = holdfast.history("history/recreated", { last: 1, signal: during(test) });
    await first(history);
    await remove("history/recreated");
    await create("history/recreated", [4, 5, 6, 7]);
    assert.deepEqual(await history.older(), []);
    await collect(history).sees("history/recreated", ["deleted", 4, 5, 6, 7]);
  });

  it("delivers text and bytes", async () => {
    for (const [contentType, body] of [["text/plain", "one\ntwo 😀"], ["application/octet-stream", Uint8Array.of(0, 251, 255)]]) {
      await holdfast.stream(`history/${contentType}`, { contentType }).create({ body });
      assert.deepEqual(values((await first(holdfast.history(`history/${contentType}`))).messages), [body]);
    }
  });
});

describe("follow", TOGETHER, () => {
  it("adds and removes streams while it runs", async (test) => {
    const [a, b, late] = ["list/a +%", "list/ü", "__proto__"];
    await Promise.all([create(a, [1, 2]), create(b, [1, 2])]);
    const follow = holdfast.follow({ streams: [], last: 1, signal: during(test) });
    const seen = collect(follow);
    follow.add(a);
    follow.add(late);
    await seen.sees(a, [2]);
    await assert.rejects(first(follow), TypeError);
    follow.add(b);
    await create(late, [1, 2, 3]);
    await Promise.all([seen.sees(b, [2]), seen.sees(late, [1, 2, 3])]);

    const position = follow.positions[a];
    follow.remove(a);
    await append(a, [3, 4]);
    await append(b, [3]);
    await seen.sees(b, [2, 3]);
    assert.deepEqual([seen.of(a), Object.keys(follow.positions).sort()], [[2], [late, b]]);
    follow.add(a, position);
    await seen.sees(a, [2, 3, 4]);
  });

  it("yields nothing more of a stream that is removed within an event", async () => {
    const streams = ["within/a", "within/b"];
    for (const stream of streams) await create(stream, [1]);
    const follow = holdfast.follow({ streams });
    const updates = follow[Symbol.asyncIterator]();
    const { stream } = (await updates.next()).value;
    follow.remove(streams.find((other) => other !== stream));
    await append(stream, [2]);
    const { value: update } = await updates.next();
    assert.deepEqual([update.stream, values(update.messages)], [stream, [2]]);
    await updates.return();
  });

  for (const kind of ["streams", "prefix"]) {
    it(`resumes ${kind} exactly once from the positions after any update`, async () => {
      const streams = ["a", "b", "c", "late"].map((name) => `resume-${kind}/x y+${name}`);
      const selection = kind === "prefix" ? { prefix: `resume-${kind}/x y+` } : { streams };
      for (const stream of streams.slice(0, 3)) await create(stream, [0, 1]);
      const seen = Object.fromEntries(streams.map((stream) => [stream, []]));
      for (let from; Object.values(seen).flat().length < 12;) {
        const follow = holdfast.follow({ ...selection, last: 1, from });
        for await (const { stream, messages } of follow) {
          seen[stream].push(...values(messages));
          if (messages.length > 0) break;
        }
        if (!from) {
          await create(streams[3], [1]);
          for (const stream of streams) await append(stream, [2, 3]);
        }
        from = stored(follow.positions);
      }
      assert.deepEqual(Object.values(seen), streams.map(() => [1, 2, 3]));
    });
  }

  it("follows a prefix past more closed streams than the limit, and reports too many open ones", async (test) => {
    const node = await startNode(test, "few-streams", { "http.follow_streams": 2, "http.sse_lifetime": "1s" });
    let requests = 0;
    const counting = (url, init) => {
      if (url.includes("/v1/follow")) requests++;
      return fetch(url, init);
    };
    const client = new Holdfast({ urls: node.url, fetch: counting });
    await client.stream("jobs/0").create();
    const follow = client.follow({ prefix: "jobs/", signal: during(test) });
    const seen = collect(follow);
    for (const number of range(0, 5)) {
      await (await client.stream(`jobs/${number}`).create()).close({ body: String(number) });
      await seen.sees(`jobs/${number}`, [number, "closed"]);
    }
    const earlier = requests;
    await until(() => requests >= earlier + 2);
    await client.stream("jobs/0").delete();
    await seen.sees("jobs/0", [0, "closed", "deleted"]);
    await seen.sees("jobs/1", [1, "closed"]);
    assert.deepEqual(Object.keys(follow.positions).sort(), ["jobs/1", "jobs/2", "jobs/3", "jobs/4"]);
    for (const name of ["a", "b", "c"]) await client.stream(`jobs/${name}`).create();
    await assert.rejects(seen.ended, { code: "too_many_streams" });
  });

  it("loses nothing when the connection breaks inside an event, or the node hangs", async (test) => {
    const { cut, remaining } = cutInside(["first", "second"]);
    const link = await proxy(test, urls[0], cut);
    // A long message spans many chunks, some of which end inside a character.
    const long = `second ${"😀".repeat(100_000)}`;
    await create("broken/a", ["first"]);
    const seen = collect(new Holdfast({ urls: link.url }).follow({ streams: ["broken/a"], signal: during(test) }));
    await seen.sees("broken/a", ["first"]);
    await append("broken/a", [long]);
    await seen.sees("broken/a", ["first", long]);
    assert.deepEqual([...remaining], []);

    const hanging = await proxy(test, urls[0]);
    await create("broken/b", [1]);
    const moved = collect(new Holdfast({ urls: [hanging.url, urls[1]], liveTimeoutMs: 1000 }).history("broken/b", { signal: during(test) }));
    await moved.sees("broken/b", [1]);
    hanging.isFrozen = true;
    await append("broken/b", [2]);
    await moved.sees("broken/b", [1, 2]);
  });

  it("reads no further than a slow consumer asks, and closes the connection when the consumer leaves", async () => {
    let [pulls, signal] = [0, undefined];
    const pull = (controller) => {
      const item = { stream: "a", offset: `${pulls}~1`, streamNextOffset: `${++pulls}~1`, data: "text" };
      controller.enqueue(new TextEncoder().encode(`: comment\n\nevent: data\ndata:${JSON.stringify([item])}\n\n`));
    };
    const endless = async (_, init) => {
      signal = init.signal;
      return new Response(new ReadableStream({ pull }, { highWaterMark: 0 }), { headers: { "content-type": "text/event-stream" } });
    };
    const updates = new Holdfast({ urls, fetch: endless }).follow({ streams: ["a"] })[Symbol.asyncIterator]();
    for (const taken of range(1, 5)) {
      await updates.next();
      await new Promise(setImmediate);
      assert.equal(pulls, taken);
    }
    await updates.return();
    assert(signal.aborted);
  });

  it("ends when it is aborted: while it waits for data, for a node, or for a stream to be added", async (test) => {
    const { url: stopped } = await Server.create("stopped");
    for (const [url, streams, expected] of [[urls[0], ["aborted/none"], [true]], [stopped, ["aborted/none"], [false]], [urls[0], [], []]]) {
      const controller = new AbortController();
      test.after(() => controller.abort());
      const states = [];
      const seen = collect(new Holdfast({ urls: url }).follow({ streams, signal: controller.signal, onConnection: (state) => states.push(state) }));
      await until(() => states.at(-1) === expected[0]);
      controller.abort();
      await seen.ended;
      assert.deepEqual(getEventListeners(controller.signal, "abort"), []);
    }
  });

  it("throws permanent errors, and can continue once their cause is removed", async (test) => {
    await create("invalid/a", [1]);
    const follow = holdfast.follow({ streams: ["invalid/a", "invalid//b"] });
    await assert.rejects(first(follow), { name: "HoldfastError", status: 400, code: /^bad_/ });
    follow.remove("invalid//b");
    assert.deepEqual(values((await first(follow)).messages), [1]);
    const website = await serve(test, (_, response) => response.end("<!doctype html>"));
    await assert.rejects(first(new Holdfast({ urls: website }).history("a")), { code: "unexpected_response" });
    assert.throws(() => holdfast.follow({ prefix: "a/" }).add("a/b"), TypeError);
    for (const options of [{}, { streams: "a" }]) assert.throws(() => holdfast.follow(options), TypeError);
  });

  it("starts at any offset that the server accepts, and rejects what is not a position", async () => {
    await create("unqualified/a", [1, 2]);
    const firstAt = async (next) => values((await first(holdfast.history("unqualified/a", { from: { next } }))).messages);
    assert.deepEqual(await Promise.all(["-1", "0", "2", "now"].map(firstAt)), [[1, 2], [1, 2], [2], []]);
    for (const from of ["2", {}]) assert.throws(() => holdfast.history("unqualified/a", { from }), /is not a position/);
    for (const from of ["{}", { next: "2" }, new Map(), Promise.resolve({})]) {
      assert.throws(() => holdfast.follow({ prefix: "unqualified/", from }), /must be the positions/);
    }
    assert.deepEqual(values((await first(holdfast.follow({ prefix: "unqualified/", last: 1, from: null }))).messages), [2]);
  });

  it("continues across expiring tokens, until the user is signed out", async (test) => {
    const rules = fileURLToPath(new URL("access.toml", import.meta.url));
    writeFileSync(rules, '[[jwt.rule]]\nwhen = "authenticated"\non = ["notes/"]\nrights = ["create", "read", "append"]\n');
    const access = { rules, ...JWT_ACCESS };
    const node = await startNode(test, "tokens", { access, "http.sse_lifetime": "1h" });
    const jwt = (seconds) => sign("ann", undefined, seconds);
    const notes = await new Holdfast({ urls: node.url, token: jwt(600) }).stream("notes/a").create({ body: "[1]" });
    let [issued, isSignedIn] = [0, true];
    // The first token has expired already.
    const client = new Holdfast({ urls: node.url, token: () => (isSignedIn ? jwt(issued++ === 0 ? -10 : 3) : undefined) });
    const seen = collect(client.history("notes/a", { signal: during(test) }));
    await seen.sees("notes/a", [1]);
    await until(() => issued >= 3);
    await notes.append("2");
    await seen.sees("notes/a", [1, 2]);
    await assert.rejects(first(client.history("others/a")), { status: 403, code: "forbidden" });
    isSignedIn = false;
    await assert.rejects(seen.ended, { status: 401, code: "unauthorized" });
  });
});
