// In Node.js, writes bypass `fetch`. Nothing but their cost may differ.
import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { text } from "node:stream/consumers";
import { describe, it } from "node:test";
import { promisify } from "node:util";
import { gzipSync } from "node:zlib";

import { Holdfast } from "@holdfast/client";

import { gate, TOGETHER } from "./cluster.mjs";
import { serve } from "./servers.mjs";

const OFFSET = "00000000000000000009~1";
const STORED = { "stream-next-offset": OFFSET, "stream-incarnation": "1" };
const NDJSON = { "content-type": "application/x-ndjson" };
const TEXT = { contentType: "text/plain" };
const WITH_FETCH = { fetch: (url, init) => fetch(url, init) };

// Whether writes share a request depends on the time since the last overlap. With a clock that stands still, they
// always do.
performance.now = () => 0;

const linesFor = (body, result) => JSON.parse(body).items.map((_, index) => `${JSON.stringify({ index, ...result })}\n`).join("");

function store({ url, body }, response) {
  if (!url.includes("/v1/append")) return response.writeHead(200, STORED).end();
  response.writeHead(200, NDJSON).end(linesFor(body, { status: 200, headers: STORED }));
}

/** A server whose `next` handles the next request below `only`. It stores the others, and lists those below `only`. */
async function startServer(test) {
  const server = { requests: [], next: undefined, only: "/" };
  server.url = await serve(test, async (incoming, response) => {
    const { method, url, headers } = incoming;
    const request = { method, url, headers, body: await text(incoming), isDirect: !("sec-fetch-mode" in headers) };
    if (!url.startsWith(server.only)) return store(request, response);
    const handle = server.next ?? store;
    // The client repeats a request with `fetch` if that would act on the response. It must then get the same one.
    if (!request.isDirect || !handle.isForFetch) server.next = undefined;
    server.requests.push(request);
    handle(request, response);
  });
  return server;
}

/** A client that has written once to each of its streams. Several streams share their requests. */
async function startWriting(test, streams, options) {
  const server = await startServer(test);
  const retried = [];
  const client = new Holdfast({ urls: server.url, batchIntervalMs: 0, onRetry: (error) => retried.push(error), ...options });
  const stop = new AbortController();
  test.after(() => stop.abort());
  const writers = streams.map((stream) => client.writer(stream, { ...TEXT, create: true, signal: stop.signal }));
  const append = (data) => Promise.allSettled(writers.map((writer) => writer.append(data)));
  await append("first");
  server.requests.length = 0;
  return { server, client, append, retried, stop };
}

const respondWith = (status, headers, body) => (_, response) => response.writeHead(status, headers).end(body);
const failWith = (status, code) => respondWith(status, { "content-type": "application/json" }, JSON.stringify({ error: { code, message: "é" } }));
const forFetch = (handle) => Object.assign(handle, { isForFetch: true });
const redirectWith = (status) => forFetch(({ url }, response) => response.writeHead(status, { location: `/moved${url}` }).end());

const RESPONSES = {
  "a success": store,
  "an informational response first": (request, response) => response.writeEarlyHints({ link: "</a>; rel=preload" }, () => store(request, response)),
  "a rejection": failWith(409, "stream_closed"),
  "an overload": failWith(503, "backpressure"),
  "an invalid access token": failWith(401, "unauthorized"),
  "the error page of a proxy": respondWith(502, { "content-type": "text/html", via: ["a", "b"] }, "<h1>"),
  "a page in place of a success": respondWith(200, { "content-type": "text/html" }, "<h1>"),
  "an empty success": respondWith(204),
  "a demand for proxy credentials": forFetch(respondWith(407)),
  "a misdirected request": forFetch(respondWith(421)),
  "a redirect": redirectWith(307),
  "a closed connection": (_, response) => response.destroy(),
  "a truncated body": (_, response) => response.writeHead(200, { ...NDJSON, "content-length": 9 }).write("{", () => response.destroy()),
  "a malformed response": (_, response) => response.socket.end("nonsense\r\n\r\n"),
};

describe("a write that bypasses fetch", TOGETHER, () => {
  const KINDS = { single: ["a/ü ?"], shared: ["a/1", "a/2"] };
  /** What the server and the application see of one append to each stream. */
  async function observe(test, streams, respond, options) {
    const { server, append, retried } = await startWriting(test, streams, { token: () => "secret", ...options });
    server.only = streams.length > 1 ? "/v1/append" : "/v1/stream/";
    server.next = respond;
    const results = await append("é😀");
    const describeError = ({ code, status, message, cause, headers }) =>
      [code, status, message.replaceAll(server.url, ""), cause?.message, cause?.cause?.code, headers.via];
    const [{ method, url, headers, body, isDirect }] = server.requests;
    const names = ["authorization", "accept", "content-type", "content-length", "producer-seq", "stream-incarnation"];
    // Producer ids are random, also in their length.
    const sent = Object.fromEntries(names.map((name) => [name, name === "content-length" ? Buffer.byteLength(body) - headers[name] : headers[name]]));
    return {
      isDirect,
      request: [method, url, sent, body.replace(/"producer-id":"[^"]*"/g, "")],
      results: results.map(({ value, reason }) => value ?? describeError(reason)),
      retried: retried.map(describeError),
    };
  }

  for (const [kind, streams] of Object.entries(KINDS)) {
    for (const [name, respond] of Object.entries(RESPONSES)) {
      it(`has the result of fetch: ${kind}, ${name}`, async (test) => {
        const [direct, fetched] = await Promise.all([observe(test, streams, respond), observe(test, streams, respond, WITH_FETCH)]);
        assert.deepEqual(direct, { ...fetched, isDirect: true });
        assert.equal(fetched.isDirect, false);
      });
    }
  }

  it("decodes a character that spans two chunks", async (test) => {
    const split = ({ body }, response) => {
      const bytes = Buffer.from(linesFor(body, { status: 404, headers: {}, error: { code: "stream_not_found", message: "😀" } }));
      const at = bytes.indexOf("😀") + 2;
      response.writeHead(200, NDJSON).write(bytes.subarray(0, at), () => response.end(bytes.subarray(at)));
    };
    const { isDirect, results } = await observe(test, KINDS.shared, split);
    assert.deepEqual([isDirect, results[1][2]], [true, "stream_not_found: 😀"]);
  });

  it("leaves a node that redirects to fetch", async (test) => {
    const { server, append } = await startWriting(test, ["a/1"]);
    server.next = redirectWith(308);
    await append("a");
    await append("b");
    assert.deepEqual(server.requests.map(({ isDirect, body }) => [isDirect, body]), [[true, "a"], [false, "a"], [false, "a"], [false, "b"]]);
  });

  it("is repeated with fetch, as one that may be stored, if its response is compressed", async (test) => {
    const { server, append } = await startWriting(test, ["a/1"]);
    server.next = respondWith(200, { ...STORED, "content-encoding": "gzip" }, gzipSync(""));
    assert.equal((await append("a"))[0].value, OFFSET);
    assert.deepEqual(server.requests.map(({ isDirect, headers }) => [isDirect, "producer-retry-age" in headers]), [[true, false], [false, true]]);
  });

  it("closes its connection when it is aborted", async (test) => {
    const { server, append, stop } = await startWriting(test, ["a/1"]);
    const closed = gate();
    server.next = (_, response) => {
      response.on("close", closed.open);
      stop.abort("any value");
    };
    assert.equal((await append("a"))[0].reason.code, "outcome_unknown");
    await closed.opened;
    assert.deepEqual(server.requests.map(({ isDirect }) => isDirect), [true]);
  });

  it("leaves unusual headers to fetch", async (test) => {
    const { server, client } = await startWriting(test, ["a/1"], { token: "secret\n" });
    await client.writer("a/2", { ...TEXT, create: true }).release();
    assert.deepEqual(server.requests.map(({ isDirect, headers }) => [isDirect, headers.authorization]), [[false, "Bearer secret"]]);
    const plain = await startWriting(test, ["a/1"]);
    await plain.client.writer("a/2", { create: { headers: { "x-tenant": "1" } } }).release();
    assert.deepEqual(plain.server.requests.map(({ isDirect }) => isDirect), [false]);
    await assert.rejects(plain.client.writer("a/3", { contentType: "a\nb", create: true }).ready, TypeError);
  });

  /** Appends three times in a process of its own, which must exit by itself. Returns its output, and how the appends arrived. */
  async function runProcess(test, between) {
    const { url, requests } = await startServer(test);
    const program = `
      let seen = 0;
      const { Holdfast } = await import("${import.meta.resolve("@holdfast/client")}");
      const writer = new Holdfast({ urls: "${url}" }).writer("a/1", { create: true });
      await writer.append(1);
      await writer.append(2);
      ${between};
      await writer.append(3);
      console.log(seen);`;
    const { stdout } = await promisify(execFile)(process.execPath, ["--input-type=module", "-e", program]);
    return [Number(stdout), requests.filter(({ body }) => body).map(({ isDirect }) => isDirect)];
  }

  it("uses the current global dispatcher", async (test) => {
    const between = `const undici = await import("${import.meta.resolve("undici")}");
      const count = (dispatch) => (options, handler) => (seen += !!options.body, dispatch(options, handler));
      undici.setGlobalDispatcher(new undici.Agent().compose(count))`;
    assert.deepEqual(await runProcess(test, between), [1, [true, true, true]]);
  });
});
