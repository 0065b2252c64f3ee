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
  await shows(page, row("mailer"), /pull-wake\s+active\s+1 stream\s+1\s+waiting for a worker/);
  await call("POST", "mailer", { worker: CODE }, "/claim");
  await shows(page, row("mailer"), /<img src=x onerror=alert\(1\)>\s+expires in (9|10) minutes/);
  await shows(page, row("billing"), /failed\s+\d+ attempts?[^]*wake stream/i);
  await shows(page, page.getByRole("row").nth(1), /^\s*<img[^]*active\s+none/);
  await picture(page, "subscriptions");

  await page.setViewportSize({ width: 360, height: 740 });
  assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), 360);
  await picture(page, "phone-subscriptions");

  await Promise.all(Array.from({ length: 98 }, (_, at) => create(`paged-${100 + at}`, `paged/${at}`)));
  await link(page, "Next page").click();
  await shows(page, "tbody", /^\s*paged-197\s+pull-wake\s+active\s+none\s+0\s*$/);
  await link(page, "First page").click();
  await shows(page, "tbody", "billing");
}
