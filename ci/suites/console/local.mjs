// Checks of what a browser can do with a node that has no access setting.
import assert from "node:assert/strict";

import { OTHER_SITE, shows, TEXT } from "./harness.mjs";
import { servePage } from "./sites.mjs";

/** @typedef {import("./harness.mjs").Node} Node */

const CLOSED = { ...TEXT, "stream-closed": "true" };

/**
 * Opens an empty page of another origin than the node's.
 * @param {Node} node
 * @param {string} hostname
 */
async function openPageOn(node, hostname) {
  const { port } = new URL(await servePage("<!doctype html><title>An application</title>"));
  return node.open("", { node: { url: `http://${hostname}:${port}` }, expected: /CORS policy|Failed to load resource/ });
}

/**
 * What a script of the page learns from a request: the body of a success, the status of an error, or `blocked`.
 * @param {import("./harness.mjs").Page} page
 * @param {string} url
 * @param {RequestInit} [init]
 */
function fetchIn(page, url, init) {
  return page.evaluate(async ([url, init]) => {
    const response = await fetch(url, init).catch(() => undefined);
    if (!response || response.type === "opaque") return "blocked";
    return response.ok ? response.text() : response.status;
  }, [url, init]);
}

/** @param {Node} node */
export async function otherSites(node) {
  const url = `http://${node.address}/v1/stream/sites/notes`;
  const [local, foreign] = await Promise.all([openPageOn(node, "localhost"), openPageOn(node, OTHER_SITE)]);
  assert.equal(await fetchIn(local, url, { method: "PUT", headers: TEXT, body: "created" }), "");
  assert.equal(await fetchIn(local, url, { method: "POST", headers: TEXT, body: ", appended" }), "");

  // The browser sends the appends without a preflight, so only the node can stop them.
  const append = { method: "POST", headers: TEXT, body: ", forged" };
  for (const init of [{}, append, { ...append, mode: "no-cors" }, { method: "DELETE" }]) {
    assert.equal(await fetchIn(foreign, url, init), "blocked", JSON.stringify(init));
  }
  // Under the other site's name, the node has the origin of the page, and CORS does not apply.
  const rebound = url.replace("127.0.0.1", OTHER_SITE);
  assert.match(await (await foreign.goto(rebound)).text(), /local_only/);
  for (const init of [{}, append, { method: "DELETE" }]) {
    assert.equal(await fetchIn(foreign, rebound, init), 403, JSON.stringify(init));
  }
  assert.equal(await fetchIn(local, url), "created, appended");
}

/** @param {Node} node */
export async function cache(node) {
  const path = "/v1/stream/sites/answer";
  const page = await openPageOn(node, "localhost");
  const read = () => fetchIn(page, `http://${node.address}${path}?offset=-1`);
  await node.call("PUT", path, "first", CLOSED);
  assert.equal(await read(), "first");
  await node.call("DELETE", path);
  // With the same length, only the incarnation tells the two apart.
  await node.call("PUT", path, "other", CLOSED);
  assert.equal(await read(), "other");
  await node.call("DELETE", path);
  assert.equal(await read(), 404);
}

/** @param {Node} node */
export async function behindProxy(node) {
  const page = await node.open("#/", { expected: /status of 403/ });
  await shows(page, "h1", "Streams");
  await page.setExtraHTTPHeaders({ "x-forwarded-for": "192.0.2.1" });
  await page.goto(`${node.url}/#/subscriptions`);
  await shows(page, "main", /serves only its own machine[^]*access\.rules/);
  assert.equal(await page.getByText("Sign in").count(), 0);
}
