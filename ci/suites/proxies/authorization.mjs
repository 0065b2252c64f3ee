// The proxy of docs/operations/proxies.md#access-rules-in-a-proxy, in front of an open node.
import assert from "node:assert/strict";
import { once } from "node:events";
import { request } from "node:http";
import { text } from "node:stream/consumers";

import { authorizingNginx } from "./servers.mjs";

const SECRET = "/v1/stream/private/notes";
const SUBSCRIPTION = "__ds/subscriptions/copy";
const SIGNED_IN = { authorization: `Basic ${btoa("ann:password")}` };

/** Other streams, the other routes to streams, subscriptions, and spellings that a proxy and a node may read differently. */
const REJECTED = [
  SECRET,
  "/v1/stream/demo2/notes",
  "/private/notes",
  "/v1/append",
  "/v1/follow?stream=private/notes&offset=-1",
  "/v1/bootstrap/private/notes",
  "/v1/copy/private/notes",
  "/v1/snapshot/private/notes",
  "/v1/retention/private/notes",
  "/cluster/status",
  `/v1/stream/${SUBSCRIPTION}`,
  "/v1/stream/%5F%5Fds/subscriptions/copy",
  `/v1/stream//${SUBSCRIPTION}`,
  ...["../", "%2E%2E/", "..%2F", "%252E%252E/"].flatMap((up) => [`/v1/stream/demo/${up}private/notes`, `/v1/stream/demo/${up}${SUBSCRIPTION}`]),
  "/v1/stream/demo/notes%0A",
  "/v1/stream/demo/notes%3Foffset=-1",
];

/**
 * Sends the path as it is, whereas `fetch` would resolve its dot segments.
 * @param {string} base
 * @param {string} method
 * @param {string} path
 * @param {Record<string, string | string[]>} headers
 * @param {string} body
 */
async function send(base, method, path, headers = SIGNED_IN, body = "") {
  const options = { method, path, headers: { "content-type": "text/plain", ...headers }, signal: AbortSignal.timeout(30_000) };
  const [response] = await once(request(base, options).end(body), "response");
  return { status: response.statusCode, location: response.headers.location, text: await text(response) };
}

/**
 * A signed-in user can use the bucket `demo`, and nothing else.
 * @param {string} upstream
 */
export async function authorization(upstream) {
  const proxy = await authorizingNginx(upstream, "ann", "password");
  assert.equal((await send(`http://${upstream}`, "PUT", SECRET, {}, "secret")).status, 201);

  const own = "/v1/stream/demo/authorized/notes";
  const created = await send(proxy, "PUT", own, SIGNED_IN, "one");
  assert.deepEqual([created.status, created.location], [201, proxy + own]);
  assert.equal((await send(proxy, "POST", own, SIGNED_IN, "two")).status, 204);
  assert.equal((await send(proxy, "GET", `${own}?offset=-1&max_bytes=5`)).text, "onetw");
  assert.equal((await send(proxy, "GET", own, {})).status, 401);

  for (const path of REJECTED) {
    for (const method of ["GET", "PUT", "POST", "DELETE"]) {
      assert.equal((await send(proxy, method, path)).status, 403, `${method} ${path}`);
    }
  }
  // The node gets the path that the proxy has checked, not the original one.
  assert.equal((await send(proxy, "GET", "/v1/stream/__ds/../demo/authorized/notes")).text, "onetwo");

  const fork = "/v1/stream/demo/authorized/fork";
  assert.equal((await send(proxy, "PUT", fork, { ...SIGNED_IN, "stream-forked-from": SECRET })).status, 403);
  // Some versions of nginx test only the first of two headers.
  await send(proxy, "PUT", fork, { ...SIGNED_IN, "stream-forked-from": ["0", SECRET] });
  assert.doesNotMatch((await send(proxy, "GET", fork)).text, /secret/);
}
