// Checks through each proxy what clients need. The last line is a summary; the exit code is 1 if a check failed.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";

import { Server } from "../../harness/client.mjs";
import { until } from "../examples/programs.mjs";
import { authorization } from "./authorization.mjs";
import { caddy, folder, nginx, start, stop } from "./servers.mjs";

const TEXT = { "content-type": "text/plain" };
const upstream = new URL(process.env.TEST_SERVER_URL).host;

async function call(method, url, options = {}) {
  const answer = await fetch(url, { method, signal: AbortSignal.timeout(30_000), ...options });
  const body = Buffer.from(await answer.arrayBuffer());
  return { status: answer.status, headers: answer.headers, body, text: body.toString(), url: answer.url };
}

async function create(url, body = "") {
  assert.equal((await call("PUT", url, { headers: TEXT, body })).status, 201, url);
}

async function append(url, body, headers = TEXT) {
  assert.equal((await call("POST", url, { headers, body })).status, 204, url);
}

/** Each event arrives before the next append, so the proxy does not buffer it. */
async function events(base) {
  const url = `${base}/v1/stream/demo/events-${base.split(":").pop()}`;
  await create(url);
  const ended = new AbortController();
  const answer = await fetch(`${url}?offset=-1&live=sse`, { signal: ended.signal });
  const seen = new Set();
  const reading = (async () => {
    const decoder = new TextDecoder();
    let unread = "";
    for await (const piece of answer.body) {
      unread += decoder.decode(piece, { stream: true });
      const whole = unread.split("\n\n");
      unread = whole.pop();
      const data = whole.filter((event) => event.includes("event: data")).map((event) => event.match(/^data:(.*)$/m)[1]);
      for (const number of data.join("").split(",").filter(Boolean)) {
        assert(!seen.has(number), `${number} came twice`);
        seen.add(number);
      }
    }
  })().catch((error) => { if (!ended.signal.aborted) throw error; });
  for (let number = 0; number < 20; number++) {
    await append(url, `${number},`);
    await until(() => seen.has(String(number)));
  }
  ended.abort();
  await reading;
  assert.deepEqual([...seen].map(Number), [...Array(20).keys()]);
}

async function liveReaders() {
  return Number((await call("GET", `http://${upstream}/metrics`)).text.match(/^holdfast_live_readers (\d+)$/m)[1]);
}

async function longPoll(base) {
  const url = `${base}/v1/stream/demo/poll`;
  await create(url, "before");
  await until(async () => await liveReaders() === 0);
  const waiting = call("GET", `${url}?offset=now&live=long-poll`);
  await until(async () => await liveReaders() === 1);
  await append(url, "news");
  const answer = await waiting;
  assert.deepEqual([answer.status, answer.text], [200, "news"]);
}

/** Access below a path prefix that the node doesn't know. */
async function prefix(base) {
  const made = await call("PUT", `${base}/app/demo/log:1`, { headers: TEXT, body: "0123456789" });
  assert.deepEqual([made.status, made.headers.get("location")], [201, `${base}/app/demo/log:1`]);
  const offset = "4".padStart(20, "0");
  const published = await call("PUT", `${base}/app/demo/log:1/snapshot/${offset}`, { headers: TEXT, body: "up to 4" });
  assert.equal(published.status, 204);
  for (const path of ["snapshot", "snapshot/"]) {
    const newest = await call("GET", `${base}/app/demo/log:1/${path}`);
    assert.deepEqual([newest.status, newest.text], [200, "up to 4"], newest.url);
    const rest = await call("GET", `${base}/app/demo/log:1?offset=${newest.headers.get("stream-next-offset")}`);
    assert.equal(rest.text, "456789");
  }
}

async function large(base) {
  const url = `${base}/v1/stream/demo/large`;
  const body = Buffer.alloc(24 << 20, "0123456789abcdef-");
  await create(url);
  await append(url, body);
  const read = await call("GET", url);
  assert(read.status === 200 && read.body.equals(body), `${read.status}, ${read.body.length} bytes`);
}

/** A cached response never hides newer data. */
async function catchUp(base, hasCache) {
  const url = `${base}/v1/stream/demo/catch-up`;
  await create(url, "one");
  for (const [more, all] of [["", "one"], ["two", "onetwo"], ["three", "onetwothree"]]) {
    if (more) await append(url, more);
    const [read, head] = [await call("GET", url), await call("HEAD", url)];
    assert.deepEqual([read.text, read.headers.get("stream-up-to-date")], [all, "true"]);
    assert.equal(parseInt(head.headers.get("stream-next-offset")), all.length);
    const again = await call("GET", url, { headers: { "if-none-match": read.headers.get("etag") } });
    // nginx with a cache removes the condition, and sends everything again.
    assert.equal(again.status, hasCache ? 200 : 304);
  }
  await call("POST", url, { headers: { "stream-closed": "true" } });
  assert.equal((await call("GET", url)).headers.get("stream-closed"), "true");
}

async function operators(base) {
  for (const path of ["/metrics", "/cluster/status", "/app/metrics", "/readyz"]) {
    assert.equal((await call("GET", base + path)).status, 404, path);
  }
}

/** A local node rejects what the page's nginx forwards. */
async function localNode() {
  const node = await Server.create("local");
  await node.start({ without: "access" });
  await node.ready();
  const path = "/v1/stream/demo/local";
  await create(node.url + path);
  const proxy = await nginx("nginx-with-a-local-node", node.address, false);
  const forwarded = await call("GET", proxy.url + path);
  assert.equal(forwarded.status, 403);
  assert.match(forwarded.text, /local_only/);
  assert.equal((await call("GET", proxy.bare + path)).status, 403, "a bare proxy_pass is recognized");
}

async function fromCache(base) {
  const url = `${base}/v1/stream/demo/cached`;
  await create(url, "0123456789");
  const ask = async (query) => (await call("GET", `${url}?${query}`)).headers.get("x-cache-status");
  assert.deepEqual([await ask("max_bytes=5"), await ask("max_bytes=5")], ["MISS", "HIT"]);
  assert.deepEqual([await ask("offset=-1"), await ask("offset=-1")], ["MISS", "MISS"]);
}

/**
 * Readers that follow the protocol share each long-poll. After a recreation, their cursor leads to 412 in spite of the cache.
 * @param {string} base
 */
async function collapsed(base) {
  const url = `${base}/v1/stream/demo/collapsed`;
  /** @param {{headers: Headers}} last */
  const next = ({ headers }) =>
    call("GET", `${url}?offset=${headers.get("stream-next-offset")}&cursor=${headers.get("stream-cursor")}&live=long-poll`);
  await create(url, "old");
  let readers = [];
  while (readers.length < 8) readers.push(await call("GET", `${url}?offset=-1`));
  for (const text of ["one", "two", "three"]) {
    await until(async () => await liveReaders() === 0);
    const polls = Promise.all(readers.map(next));
    await until(async () => await liveReaders() > 0);
    // Without the lock, all requests would reach the node meanwhile.
    await sleep(100);
    assert.equal(await liveReaders(), 1, "long-polls at the node");
    await append(url, text);
    readers = await polls;
    assert.deepEqual(readers.map((reader) => reader.text), readers.map(() => text));
    assert.equal(readers.filter(({ headers }) => headers.get("x-cache-status") === "HIT").length, readers.length - 1);
  }
  await call("DELETE", url);
  await create(url, "a new stream that is longer");
  assert.equal((await next(readers[0])).status, 412);
}

/**
 * `/v1/follow` resumes with the event id of as many streams as the default limit permits.
 * @param {string} base
 */
async function follow(base) {
  /** @param {Record<string, string>} headers */
  const firstEvent = async (headers) => {
    const answer = await fetch(`${base}/v1/follow?prefix=demo/many/&offset=now`, { headers, signal: AbortSignal.timeout(30_000) });
    assert.equal(answer.status, 200);
    let text = "";
    for await (const piece of answer.body.pipeThrough(new TextDecoderStream())) {
      text += piece;
      if (text.includes("\n\n")) break;
    }
    return text;
  };
  const [, id] = (await firstEvent({})).match(/^id: (.*)$/m);
  assert(id.length > 2500, `the id has ${id.length} characters`);
  await append(`${base}/v1/stream/demo/many/0`, base);
  assert((await firstEvent({ "last-event-id": id })).includes(base), "the first event has the append");
}

/**
 * Opens a page in Chromium. The page reads the streams below `below`, and appends its result to the stream `result` there.
 * @param {string} name
 * @param {string} origin
 * @param {string} below
 */
async function openPage(name, origin, below) {
  const page = `${origin}/v1/stream/demo/${name}.html`;
  await call("PUT", page, { headers: { "content-type": "text/html" }, body: readFileSync(`ci/suites/proxies/${name}.html`) });
  await call("PUT", `${below}/result`, { headers: { "content-type": "application/json" } });
  const flags = ["--headless", "--disable-gpu", "--disable-quic", "--no-first-run", "--disable-background-networking",
    "--disable-component-update", "--disable-dev-shm-usage", "--disable-sync", "--remote-debugging-port=0", `--user-data-dir=${folder(`browser-${name}`)}`];
  // Chromium does not start as root with its sandbox.
  if (process.getuid() === 0) flags.push("--no-sandbox");
  start(`chromium-${name}`, process.env.CHROMIUM, [...flags, `${page}?streams=${encodeURIComponent(below)}`]);
}

/**
 * Waits for the result of a page.
 * @param {string} below
 */
async function resultOfPage(below) {
  const deadline = performance.now() + 45_000;
  while (performance.now() < deadline) {
    const polled = await call("GET", `${below}/result?offset=-1&live=long-poll`);
    if (polled.status === 200) return JSON.parse(polled.text)[0];
  }
  throw new Error("the EventSource of the page did not close");
}

/**
 * An EventSource whose stream is recreated closes, and receives nothing of the new stream.
 * @param {string} streams
 * @param {string} origin
 */
async function recreated(streams, origin) {
  const below = `${streams}/v1/stream/demo/recreated`;
  await create(`${below}/events`, "old");
  const rejected = async () =>
    Number((await call("GET", `http://${upstream}/metrics`)).text.match(/method="GET",status="412"} (\d+)$/m)?.[1] ?? 0);
  const before = await rejected();
  const id = (await call("GET", `${below}/events`)).headers.get("stream-next-offset");
  await openPage("recreated", origin, below);
  assert.deepEqual(await resultOfPage(below), { events: [["data", id], ["control", id]], text: "old", recreated: 201 });
  assert.equal(await rejected(), before + 1, "responses with status 412");
}

/** A page from one proxy reads and writes through the other. */
async function browser(streams, origin) {
  const below = `${streams}/v1/stream/demo/browser`;
  await create(`${below}/events`);
  await openPage("page", origin, below);
  // Appends continue until after the page has reconnected, however slowly the browser starts.
  let text = "";
  for (let number = 0, remaining = 10; remaining > 0 && number < 400; number++) {
    if ((await call("GET", `${below}/reconnected?offset=now`)).status === 200) remaining--;
    await append(`${below}/events`, `${number},`);
    text += `${number},`;
    await sleep(200);
  }
  await call("POST", `${below}/events`, { headers: { "stream-closed": "true" } });
  const { connections, text: read, next } = await resultOfPage(below);
  assert.equal(read, text, "what the page read, what was appended");
  assert(connections >= 2, `the page connected ${connections} times, but must reconnect`);
  assert.equal(parseInt(next), text.length, "a page may see the headers of answers");
}

let passed = 0, failed = 0;
async function check(name, test, ...given) {
  try {
    await test(...given);
    passed++;
    console.log(`passed  ${name}`);
  } catch (error) {
    failed++;
    console.log(`FAILED  ${name}: ${error.message}`);
  }
}

try {
  // The bucket in the examples of docs/operations/proxies.md.
  assert.equal((await call("PUT", `http://${upstream}/demo`)).status, 201);
  const checks = { events, longPoll, prefix, large, catchUp, operators, follow };
  await Promise.all(Array.from({ length: 256 }, (_, number) => create(`http://${upstream}/v1/stream/demo/many/${number}`)));
  const plain = await nginx("nginx", upstream, false);
  const cached = await nginx("nginx-with-a-cache", upstream, true);
  const locked = await nginx("nginx-with-a-cache-lock", upstream, true, true);
  const other = await caddy(upstream);
  await check("nginx with its defaults: events", events, plain.bare);
  for (const [name, url] of [["nginx", plain.url], ["nginx with a cache", cached.url], ["Caddy", other]]) {
    for (const [what, test] of Object.entries(checks)) {
      await check(`${name}: ${what}`, test, url, url === cached.url);
    }
    // Each proxy begins with the same bucket.
    for (const stream of ["poll", "log:1", "large", "catch-up"]) await call("DELETE", `http://${upstream}/demo/${stream}`);
  }
  await check("nginx with a cache: fromCache", fromCache, cached.url);
  await check("nginx with a cache lock: collapsed", collapsed, locked.url);
  await Promise.all([
    check("Chromium: EventSource", browser, plain.url, other),
    check("Chromium: EventSource of a recreated stream", recreated, cached.url, other),
    check("nginx that authorizes", authorization, upstream),
    check("nginx with a local node", localNode),
  ]);
} catch (error) {
  failed++;
  console.log(`FAILED  ${error.message}`);
} finally {
  await stop();
}
console.log(`proxies: ${passed} passed, ${failed} failed`);
process.exit(failed || !passed ? 1 : 0);
