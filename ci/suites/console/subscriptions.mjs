// Checks of the subscriptions page.
/* global document */
import assert from "node:assert/strict";

import { JSON_TYPE, link, picture, shows } from "./harness.mjs";

const CODE = "<img src=x onerror=alert(1)>";

/** @param {import("./harness.mjs").Node} node */
export async function subscriptions(node) {
  const page = await node.open("");
  await link(page, "Subscriptions").click();
  await shows(page, "main", "No subscriptions yet");

  const call = (method, id, body, route = "") =>
    node.call(method, `/v1/stream/__ds/subscriptions/${encodeURIComponent(id)}${route}`, JSON.stringify(body), JSON_TYPE);
  const create = (id, stream, wakeStream = "wake/pool") =>
    call("PUT", id, { type: "pull-wake", streams: [stream], wake_stream: wakeStream, lease_ttl_ms: 600_000 });
  await node.call("PUT", "/v1/stream/wake/pool", undefined, JSON_TYPE);
  await Promise.all([create("billing", "orders/1", "wake/missing"), create("mailer", "orders/1"), create(CODE, "orders/2")]);
  await node.call("PUT", "/v1/stream/orders/1", "paid\n");
  const row = (id) => page.getByRole("row").filter({ has: page.getByText(id, { exact: true }) });
  await shows(page, row("mailer"), /pull-wake\s+(active|unclaimed)\s+1 stream\s+5 bytes[^]*\s1\s+waiting for a worker/);
  await call("POST", "mailer", { worker: CODE }, "/claim");
  await shows(page, row("mailer"), /<img src=x onerror=alert\(1\)>\s+expires in (9|10) minutes/);
  await shows(page, row("billing"), /failed\s+\d+ attempts?[^]*wake stream/i);
  await shows(page, page.getByRole("row").nth(1), /^\s*<img[^]*active\s+none/);
  await picture(page, "subscriptions");

  await details(node, page, call);

  await page.setViewportSize({ width: 360, height: 740 });
  assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), 360);
  await picture(page, "phone-subscriptions");

  await Promise.all(Array.from({ length: 97 }, (_, at) => create(`paged-${100 + at}`, `paged/${at}`)));
  await link(page, "Next page").click();
  await shows(page, "tbody", /^\s*paged-196\s+pull-wake\s+active\s+none\s+0\s*$/);
  await link(page, "First page").click();
  await shows(page, "tbody", "billing");
}

/**
 * The page of a pool with one wake in flight and one parked stream. It ends on the list again.
 * @param {import("./harness.mjs").Node} node
 * @param {import("playwright-core").Page} page
 * @param {(method: string, id: string, body: object, route?: string) => Promise<Headers>} call
 */
async function details(node, page, call) {
  const limits = { concurrency: 4, max_attempts: 1, lease_ttl_ms: 600_000 };
  await call("PUT", "nightly/jobs", { type: "pull-wake", pattern: "jobs/*", wake_stream: "wake/pool", description: CODE, ...limits });
  const path = "/v1/stream/__ds/subscriptions/nightly%2Fjobs";
  const claim = async (stream) => {
    await node.call("PUT", `/v1/stream/jobs/${stream}`, "work\n");
    const response = await fetch(`http://${node.address}${path}/claim`, { method: "POST", body: '{"worker":"ada"}' });
    return response.json();
  };
  const { token, wake_id, generation } = await claim("broken");
  const release = JSON.stringify({ wake_id, generation, failed: [{ error: CODE }] });
  await node.call("POST", `${path}/release`, release, { ...JSON_TYPE, authorization: `Bearer ${token}` });
  await claim("running");

  await link(page, "nightly/jobs").click();
  const table = (name) => page.getByRole("table", { name });
  await shows(page, "dl", /failed[^]*1 stream parked[^]*2 streams\s+10 bytes[^]*jobs\/\*[^]*<img src=x/);
  await shows(page, table("Wakes in flight"), /ada\s+1/);
  await shows(page, table("Pending streams"), /jobs\/broken[^]*parked\s+<img src=x[^]*jobs\/running[^]*in wake/);
  await page.locator("section[hidden]", { hasText: "Other streams" }).waitFor({ state: "attached" });
  for (const stream of ["jobs/broken", "jobs/running"]) assert.equal(await link(page, stream).count(), 1);
  await picture(page, "subscription");

  const press = (name) => page.getByRole("button", { name, exact: true }).click();
  await press("Pause");
  await shows(page, "dl", "paused");
  await press("Retry jobs/broken");
  await shows(page, table("Pending streams"), /jobs\/broken[^]*\spending\s/);
  await press("Skip jobs/broken");
  await press("Skip");
  await press("Resume");
  await shows(page, "dl", /active[^]*1 stream\s+5 bytes/);
  await shows(page, table("Other streams"), /jobs\/broken\s+glob/);

  await Promise.all(Array.from({ length: 13 }, (_, at) => node.call("PUT", `/v1/stream/jobs/queued-${at}`, "work\n")));
  await page.setViewportSize({ width: 1366, height: 768 });
  const bottom = await table("Pending streams").getByRole("row").nth(14).evaluate((row) => {
    // A loaded machine may cause a warning above the page.
    for (const banner of document.querySelectorAll("#health, #trouble")) banner.hidden = true;
    return row.getBoundingClientRect().bottom - document.body.getBoundingClientRect().top;
  });
  await picture(page, "subscription-backlog");
  assert(bottom <= 768, `the fourteenth stream ends at ${bottom}`);
  await page.setViewportSize({ width: 360, height: 740 });
  assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), 360);
  await picture(page, "phone-subscription");
  await page.goBack();
  await shows(page, "tbody", "billing");
}
