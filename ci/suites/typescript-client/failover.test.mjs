// Writers, readers and workers in Node.js and Chromium continue while each node is killed in turn, and with it the leaders.
import assert from "node:assert/strict";
import { setMaxListeners } from "node:events";
import { readFile } from "node:fs/promises";
import { it } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";

import { IdempotentProducer } from "@durable-streams/client";
import { Holdfast } from "@holdfast/client";

import { newPage } from "./browser.mjs";
import { Server } from "./client.mjs";
import { collect, create, during, range, read, status, subscribe, until, urls } from "./cluster.mjs";
import { serve } from "./servers.mjs";

const STREAMS = range(0, 4).map((number) => `failover/${number}`);
/** The messages that each stream has at the start. */
const INITIAL = 10;

/** Opens page.mjs, which loads the installed packages without a bundler. */
async function openPage(test, errors) {
  const imports = Object.fromEntries(["@durable-streams/client", "@holdfast/client"].map((name) => [name, `/node_modules/${name}/dist/index.js`]));
  const html = `<script type="importmap">${JSON.stringify({ imports })}</script><script type="module" src="/page.mjs"></script>`;
  const origin = await serve(test, async ({ url }, response) => {
    // As the servers of released examples do, this serves no module with a hyphen in its name.
    if (!/\/\w+\.m?js$/.test(url)) return response.writeHead(200, { "content-type": "text/html" }).end(html);
    response.writeHead(200, { "content-type": "text/javascript" }).end(await readFile(new URL(`.${url}`, import.meta.url)));
  });
  const page = await newPage(test, errors);
  await page.goto(`${origin}/?${new URLSearchParams(urls.map((url) => ["url", url]))}`);
  return page;
}

it("nothing is lost or repeated when the nodes are killed in turn", { timeout: 300_000 }, async (test) => {
  const signal = during(test);
  setMaxListeners(30, signal);
  const errors = [];
  const client = () => new Holdfast({ urls, retryMs: Infinity });
  await subscribe("failover", { concurrency: 4, lease_ttl_ms: 3000 });
  for (const stream of STREAMS) await create(stream, range(0, INITIAL));
  await create("failover/page");

  const page = await openPage(test, errors);
  const seenInPage = () => page.evaluate("window.seen ?? {}");
  await until(async () => errors.length > 0 || Object.keys(await seenInPage()).length === STREAMS.length + 1);
  assert.deepEqual(errors, []);

  const followed = collect(client().follow({ streams: STREAMS, signal }));
  const history = collect(client().history(STREAMS[0], { signal }));
  const polled = [];
  const poll = await client().stream(STREAMS[1]).stream({ live: "long-poll", signal });
  poll.subscribeJson(({ items }) => { polled.push(...items); });
  poll.closed.catch((error) => errors.push(error));

  // A worker may get a message again, but never before its predecessor.
  const handled = new Map();
  const handler = ({ value }, { stream }) => {
    const count = handled.get(stream) ?? 0;
    if (value > count) errors.push(`${stream}: the worker got ${value} before ${count}`);
    handled.set(stream, Math.max(count, value + 1));
  };
  const pools = [1, 2].map(() => client().work("failover", handler, { concurrency: 2, signal, onError: () => {} }));
  for (const pool of pools) pool.catch((error) => errors.push(error));

  const writer = client();
  const producers = STREAMS.map((stream) => {
    return new IdempotentProducer(writer.stream(stream), "test", { fetch: writer.fetch, signal, onError: (error) => errors.push(error) });
  });
  let [count, isWriting] = [INITIAL, true];
  const writing = (async () => {
    for (; isWriting && !signal.aborted; count++) {
      for (const producer of producers) producer.append(String(count));
      await Promise.all([page.evaluate(`append(${count - INITIAL})`), ...producers.map((producer) => producer.flush()), sleep(50)]);
    }
  })().catch((error) => errors.push(error));

  /** Waits until every consumer has a message that is appended after this call. */
  async function progress() {
    const next = count + 1;
    const hasAll = (stream) => followed.of(stream).includes(next) && handled.get(stream) > next;
    const hasArrived = async () => STREAMS.every(hasAll) && polled.includes(next) && (await seenInPage())[STREAMS[0]].includes(next);
    await until(async () => errors.length > 0 || hasArrived());
    assert.deepEqual(errors, []);
  }

  for (const node of urls.map((_, at) => new Server(`node${at + 1}`))) {
    await progress();
    await node.kill();
    try {
      await progress();
    } finally {
      await node.start();
      await node.ready();
    }
  }
  isWriting = false;
  await writing;

  const all = range(0, count);
  for (const stream of STREAMS) {
    assert.deepEqual(await read(stream), all);
    await followed.sees(stream, all);
  }
  await history.sees(STREAMS[0], all);
  await until(() => polled.length >= count);
  assert.deepEqual(polled, all);
  await until(async () => STREAMS.every((stream) => handled.get(stream) === count) && (await status("failover")).pending_streams === 0);

  const expected = { ...Object.fromEntries(STREAMS.map((stream) => [stream, all.slice(INITIAL - 1)])), "failover/page": range(0, count - INITIAL) };
  await until(async () => Object.values(await seenInPage()).flat().length >= Object.values(expected).flat().length);
  assert.deepEqual(await seenInPage(), expected);
  assert.deepEqual(await page.evaluate(`older("${STREAMS[0]}")`), range(0, INITIAL - 1));
  assert.deepEqual(errors, []);
});
