// The three nodes of the tests, and requests to them that do not go through the package.
import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";

export const urls = process.env.TEST_SERVER_URLS.split(" ");

/** Options of a group of tests that run at once. The timeout only ends a test that hangs. */
export const TOGETHER = { concurrency: true, timeout: 120_000 };

export const range = (from, to) => Array.from({ length: to - from }, (_, at) => from + at);
export const values = (messages) => messages.map(({ value }) => value);
const encoded = (stream) => stream.split("/").map(encodeURIComponent).join("/");

/** Waits until a function returns a truthy value, and returns that. Its pauses grow, because many tests poll at once. */
export async function until(condition) {
  for (const start = performance.now(); performance.now() < start + 60_000;) {
    const result = await condition();
    if (result) return result;
    await sleep(Math.min(20 + (performance.now() - start) / 4, 1000));
  }
  throw new Error(`not true within a minute: ${condition}`);
}

/** Sends JSON, and repeats a request that was not executed. */
async function send(method, path, body, headers) {
  const request = { method, headers: { "content-type": "application/json", ...headers }, body: JSON.stringify(body) };
  const response = await until(async () => {
    const response = await fetch(`${urls[0]}/v1/${path}`, request);
    return response.status !== 503 && response;
  });
  if (!response.ok) assert.fail(`${method} ${path}: ${await response.text()}`);
  return response;
}

export const create = (stream, messages) => send("PUT", `stream/${encoded(stream)}`, messages);
export const append = (stream, messages) => send("POST", `stream/${encoded(stream)}`, messages);
export const close = (stream, messages) => send("POST", `stream/${encoded(stream)}`, messages, { "stream-closed": "true" });
export const remove = (stream) => send("DELETE", `stream/${encoded(stream)}`);
export const read = async (stream) => (await send("GET", `stream/${encoded(stream)}`)).json();

/** Waits for the end of a response. Returns its text, and how it has ended. */
export const ending = (stream) => until(async () => {
  const response = await fetch(`${urls[0]}/v1/stream/${encoded(stream)}`);
  const [text, { headers }] = [await response.text(), response];
  return headers.has("stream-closed") && [text, headers.get("stream-close-reason") ?? "complete"];
});

/** Trims all that a stream holds. */
export async function trim(stream, snapshot = {}) {
  const offset = (await send("HEAD", `stream/${encoded(stream)}`)).headers.get("stream-next-offset");
  await send("PUT", `snapshot/${encoded(stream)}?offset=${offset}`, snapshot);
  await send("PUT", `retention/${encoded(stream)}?offset=${offset}`);
}

export const subscription = (method, path, body) => send(method, `stream/__ds/subscriptions/${path}`, body);
export const status = async (id) => (await subscription("GET", `${id}/status`)).json();

/** Creates a pull-wake subscription to the streams below `ID/`. */
export async function subscribe(id, settings) {
  await create(`wake/${id}`);
  await subscription("PUT", id, { type: "pull-wake", pattern: `${id}/*`, wake_stream: `wake/${id}`, ...settings });
}

/** A signal that aborts when the test ends. */
export function during(test) {
  const controller = new AbortController();
  test.after(() => controller.abort());
  return controller.signal;
}

/** Consumes updates in the background. `of(stream)` lists the values, and the types of other updates, in order. */
export function collect(updates) {
  const seen = new Map();
  const of = (stream) => seen.get(stream) ?? [];
  let failure;
  const ended = (async () => {
    for await (const { type, stream, messages, closed } of updates) {
      seen.set(stream, [...of(stream), ...(type === "messages" ? values(messages) : [type]), ...(closed ? ["closed"] : [])]);
    }
  })();
  ended.catch((error) => { failure = error; });
  /** Waits for the stream's first update and for as many entries as expected, and compares them. */
  async function sees(stream, expected) {
    await until(() => failure || (seen.has(stream) && of(stream).length >= expected.length)).catch(() => {});
    assert.ifError(failure);
    assert.deepEqual(seen.get(stream), expected, `${stream}: ${JSON.stringify(seen.get(stream))?.slice(0, 1000)}`);
  }
  return { of, sees, ended };
}

export function gate() {
  let open;
  return { opened: new Promise((resolve) => { open = resolve; }), open };
}
