// Pages on this machine, and the requests of pages that are not.
import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer, request } from "node:http";

/**
 * Serves a page on loopback until this process exits, and returns its URL. A local node rejects a page from a file.
 * @param {string} html
 */
export async function servePage(html) {
  const server = createServer((_, response) => response.setHeader("content-type", "text/html; charset=utf-8").end(html));
  await once(server.listen(0, "127.0.0.1").unref(), "listening");
  return `http://127.0.0.1:${server.address().port}/`;
}

/**
 * `fetch` cannot set `Host`.
 * @param {URL} url
 * @param {import("node:http").RequestOptions} options
 * @returns {Promise<number>}
 */
export async function statusOf(url, options) {
  const [response] = await once(request(url, options).end(), "response");
  return response.resume().statusCode;
}

/**
 * Checks that the server of an example rejects a page of another site, also if that site's name resolves to loopback.
 * @param {string} url
 * @param {string} [writePath] A route that writes to the node.
 */
export async function rejectsOtherSites(url, writePath) {
  const host = `localhost.other.test:${new URL(url).port}`;
  const origin = `http://${host}`;
  assert.notEqual(await statusOf(new URL("/settings", url), { headers: { host } }), 200);
  if (!writePath) return;
  for (const headers of [{ origin }, { origin, host }]) {
    assert.equal(await statusOf(new URL(writePath, url), { method: "POST", headers }), 403, JSON.stringify(headers));
  }
}
