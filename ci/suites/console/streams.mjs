// Checks of the page of a stream: its content, its actions, and changes by other clients.
import assert from "node:assert/strict";

import { button, copied, JSON_TYPE, picture, shows } from "./harness.mjs";

/** @param {import("./harness.mjs").Node} node */
export async function oneStream(node) {
  const page = await node.open("", { expected: /status of 404/ });
  await button(page, "New stream").click();
  await page.getByRole("dialog").getByLabel("Bucket").fill("notes");
  await page.getByLabel("Name", { exact: true }).fill("today/first");
  await picture(page, "new-stream");
  await button(page, "Create stream").click();
  await shows(page, "h1", "today/first");
  await shows(page, ".content", "The stream is empty.");
  await page.getByLabel("Append text").fill("from the page");
  await button(page, "Append").click();
  await shows(page, ".value", /^from the page\s*$/);
  await node.call("POST", "/v1/stream/notes/today/first", "from elsewhere <script>alert(1)</script>\n");
  await shows(page, ".value", "from the page\nfrom elsewhere <script>alert(1)</script>");
  await shows(page, "dl", /Size\s+55 bytes/);
  await shows(page, ".row .offset", "0\n14");
  await page.reload();
  await shows(page, ".value", "from the page\nfrom elsewhere");
  await page.getByLabel("Show content as").selectOption("hex");
  await shows(page, ".content", "66 72 6f 6d 20 74 68 65 20 70 61 67 65 0a");

  await button(page, "Close stream").click();
  await button(page.getByRole("dialog"), "Close stream").click();
  await shows(page, "main", "This stream is closed and accepts no more appends.");
  await shows(page, "dl", /State\s+closed/);
  assert.equal(await button(page, "Append").count(), 0);

  await button(page, "Delete stream").click();
  await button(page, "Cancel").click();
  await shows(page, "h1", "today/first");
  await button(page, "Delete stream").click();
  await shows(page, page.getByRole("dialog"), "This deletes notes/today/first and its 55 bytes of data.");
  await shows(page, ":focus", "Cancel");
  await picture(page, "delete-stream");
  await button(page.getByRole("dialog"), "Delete stream").click();
  await shows(page, "main", "This bucket has no streams yet");
}

/** @param {import("./harness.mjs").Node} node */
export async function messages(node) {
  await node.call("PUT", "/v1/stream/chat/room", '[{"id":12345678901234567890,"10":"a","2":["b",null]}]', JSON_TYPE);
  const page = await node.open("#/stream/chat/room");
  // Neither rounded nor sorted.
  await shows(page, ".value", '{"id": 12345678901234567890, "10": "a", "2": ["b", null]}');
  await page.getByLabel("Append JSON").fill('{"text": ');
  await button(page, "Append").click();
  await shows(page, "main", "Invalid JSON");
  await page.getByLabel("Append JSON").fill('[{"text":"one"},{"text":"<b>two</b>"}]');
  await button(page, "Append").click();
  await shows(page, ".value", '{"text": "one"}\n{"text": "<b>two</b>"}');
  const messages = await (await fetch(`http://${node.address}/v1/stream/chat/room?envelope=true`)).json();
  assert.deepEqual(await page.locator(".row .offset").allInnerTexts(), messages.map(({ offset }) => String(parseInt(offset))));
  const times = messages.map(({ time }) => new Date(time).toISOString());
  assert.deepEqual(await page.locator(".row .stamp").allInnerTexts(), times);
  assert.equal(await copied(page, page.locator(".row").first()), '{"id":12345678901234567890,"10":"a","2":["b",null]}');

  await node.call("POST", "/v1/stream/chat/room", JSON.stringify({ value: 1, next: "n".repeat(400), last: true }), JSON_TYPE);
  await shows(page, ".value", /n… 434 bytes$/);
  await page.locator(".row").last().hover();
  await button(page, "Expand").click();
  await shows(page, ".value", /\{\n {2}"value": 1,\n {2}"next": "n{400}",\n {2}"last": true\n\}/);
  await picture(page, "messages");

  await node.call("PUT", "/v1/stream/chat/linked", '[{"a":1},{"b":2}]', { "content-type": "application/ld+json", "stream-mode": "json" });
  await page.goto(`${node.url}/#/stream/chat/linked`);
  await shows(page, ".value", '{"a": 1}\n{"b": 2}');
}

/**
 * Only data of an earlier version has no times. The browser alters the responses instead.
 * @param {import("./harness.mjs").Node} node
 */
export async function untimed(node) {
  await node.call("PUT", "/v1/stream/old/data", "[1,2]", JSON_TYPE);
  const page = await node.open("#/missing");
  await page.route(/envelope=true/, async (route) => {
    if (route.request().url().includes("live=")) return await route.continue();
    const response = await route.fetch();
    return await route.fulfill({ response, body: (await response.text()).replace(/"time":"[^"]*"/, '"time":null') });
  });
  await page.goto(`${node.url}/#/stream/old/data?since=2000-01-01`);
  await shows(page, ".row .stamp", /^no time\n\d{4}-/);
  await shows(page, ".notice", "These messages have no commit time");
  await picture(page, "untimed");
  await page.unrouteAll({ behavior: "ignoreErrors" });
}

/** @param {import("./harness.mjs").Node} node */
export async function trimmed(node) {
  // Each message has 10 bytes.
  await node.call("PUT", "/v1/stream/trim/log", JSON.stringify(Array.from({ length: 1000 }, (_, at) => 1e8 + at)), JSON_TYPE);
  const trim = async (offset) => {
    await node.call("PUT", `/trim/log/snapshot/${offset}`, "state");
    await node.call("PUT", `/trim/log/retention/${offset}`);
  };
  const page = await node.open("#/stream/trim/log?from=0", { expected: /status of 410/ });
  await shows(page, ".position", "100 messages, offsets 0 to 1,000 of 10,000");
  await trim(50);
  await shows(page, ".content", "Data before offset 50 has been trimmed.");
  assert.equal(await page.locator(".row.trimmed").count(), 5);
  await picture(page, "trimmed");
  await trim(5000);
  await button(page, "Load newer").dispatchEvent("click");
  await shows(page, ".notice", "Offsets 1,000 to 5,000 were trimmed before they were read.");
  await shows(page, ".value", /^100000500\n/);
  await shows(page, "dl", /Size\s+4.9 KiB\s+Offsets\s+5,000 to 10,000/);
  await page.goto(`${node.url}/#/stream/trim/log?from=70`);
  await shows(page, ".notice", "Offset 70 has been trimmed.");
  await shows(page, ".marked .value", "100000500");
  await page.goto(`${node.url}/#/bucket/trim`);
  await shows(page, "tbody", "4.9 KiB");
}

/** @param {import("./harness.mjs").Node} node */
export async function deleted(node) {
  const page = await node.open("#/stream/gone/stream", { expected: /status of (404|412)/ });
  await shows(page, "main", "Stream not found.");
  await page.goto(`${node.url}/#/bucket/gone`);
  await shows(page, "main", "Bucket not found.");
  await page.goto(`${node.url}/#/nonsense/%ff`);
  await shows(page, "main", "Page not found.");
  await node.call("PUT", "/v1/stream/soon/gone", "first");
  await page.goto(`${node.url}/#/stream/soon/gone`);
  await shows(page, ".content", "first");
  await node.call("DELETE", "/v1/stream/soon/gone");
  await shows(page, ".notice", "This stream has been deleted or has expired.");
  // The new stream is longer, so the old offset is valid in it.
  await node.call("PUT", "/v1/stream/soon/gone", "second incarnation");
  await shows(page, ".notice", "This stream has been deleted and recreated");
  assert.deepEqual(await page.locator(".value").allInnerTexts(), ["first"]);
  assert.equal(await button(page, "Append").or(button(page, "Delete stream")).count(), 0);
  await picture(page, "recreated");
  await button(page, "Open the new stream").click();
  await shows(page, ".value", /^second incarnation$/);

  // A confirmation that is still open does not delete the successor.
  await button(page, "Delete stream").click();
  await node.call("DELETE", "/v1/stream/soon/gone");
  await node.call("PUT", "/v1/stream/soon/gone", "third");
  await button(page.getByRole("dialog"), "Delete stream").click();
  await shows(page, page.getByRole("dialog"), "deleted and recreated since it was opened");
  await node.call("HEAD", "/v1/stream/soon/gone");
}
