// Checks of the first page and the page of a bucket.
import assert from "node:assert/strict";

import { button, copied, eventually, JSON_TYPE, link, picture, shows } from "./harness.mjs";
import { Program } from "./programs.mjs";

/**
 * The offered commands work as they are copied. Needs a node without streams.
 * @param {import("./harness.mjs").Node} node
 */
export async function emptyState(node) {
  const page = await node.open("");
  const runCommand = async () => new Program(`${await copied(page, page.locator(".command"))} --fail`, node.folder, process.env).succeeds();
  await shows(page, "main", "No streams yet");
  await picture(page, "empty");
  await runCommand();
  await shows(page, "tbody", "_default/hello");

  await node.call("PUT", "/v1/stream/first/it's", undefined, JSON_TYPE);
  await page.goto(`${node.url}/#/stream/first/it's`);
  await shows(page, ".content", "The stream is empty.");
  await picture(page, "empty-stream");
  await runCommand();
  await shows(page, ".value", '{"text": "hello"}');
}

/** @param {import("./harness.mjs").Node} node */
export async function lists(node) {
  const page = await node.open("", { expected: /status of 409/ });
  await button(page, "New bucket").click();
  await page.getByLabel("Name", { exact: false }).last().fill("shelf");
  await button(page, "Create bucket").click();
  await shows(page, "main", "This bucket has no streams yet");
  await Promise.all(Array.from({ length: 130 }, (_, at) => node.call("PUT", `/v1/stream/shelf/item-${String(at).padStart(3, "0")}`)));
  await node.call("PUT", "/v1/stream/shelf/other");
  await page.reload();
  await shows(page, "tbody", "item-099");
  assert.equal(await page.locator("tbody tr").count(), 100);
  await button(page, "Show more").click();
  await shows(page, "tbody", "other");
  assert.equal(await page.locator("tbody tr").count(), 131);
  await page.getByLabel("Filter by prefix").fill("item-12");
  await eventually(async () => await page.locator("tbody tr").count() === 10);
  await page.reload();
  await eventually(async () => await page.locator("tbody tr").count() === 10);
  await picture(page, "bucket");
  await page.getByLabel("Filter by prefix").fill("nothing");
  await shows(page, "main", "No streams match this prefix.");
  await button(page, "Delete bucket").click();
  await button(page.getByRole("dialog"), "Delete bucket").click();
  await shows(page, page.getByRole("dialog"), "The bucket is not empty.");
  await button(page, "Cancel").click();
  await page.getByRole("link", { name: "Streams" }).first().click();
  await shows(page, ".buckets", /shelf\s+131/);
}

/** @param {import("./harness.mjs").Node} node */
export async function finding(node) {
  for (const path of ["chat/room-1", "chat/room-10", "chat/room-2", "chatter/news", "other/room-1"]) {
    await node.call("PUT", `/v1/stream/${path}`, "x".repeat(2048));
  }
  const page = await node.open("", { expected: /status of 404/ });
  const finds = async (text, ...paths) => {
    await page.getByLabel("Find streams by path").fill(text);
    await eventually(async () => String(await page.locator("tbody a").allTextContents()) === String(paths));
  };
  await shows(page, "tbody", "chatter/news");
  await finds("chat/room-1", "chat/room-1", "chat/room-10");
  await shows(page, "tbody tr", /chat\/room-1\s+text\/plain\s+2 KiB\s+(just now|\d+ \w+ ago)/);
  await finds("room-1", "chat/room-1", "chat/room-10", "other/room-1");
  await finds("chat", "chat/room-1", "chat/room-10", "chat/room-2", "chatter/news");
  await picture(page, "streams");
  await finds("missing/room");
  await shows(page, "main", "No streams match this prefix.");
  await finds("http://localhost:4437/v1/stream/chat/room%2D2?offset=-1", "chat/room-2");
  await link(page, "chat/room-2").click();
  await shows(page, "h1", "room-2");
}

/** @param {import("./harness.mjs").Node} node */
export async function sorting(node) {
  const path = (at) => `/v1/stream/sorted/item-${String(at).padStart(3, "0")}`;
  await Promise.all(Array.from({ length: 120 }, (_, at) => node.call("PUT", path(at))));
  const lastWrite = async (at) => {
    const listing = await fetch(`http://${node.address}/sorted/streams?prefix=${path(at).split("/").at(-1)}`);
    return (await listing.json()).streams[0].last_write_at_ms;
  };
  // The latest is beyond the first page by name. An append is repeated until its time differs from the previous one.
  let latest = 0;
  for (const at of [50, 3, 119]) {
    latest = await eventually(async () => {
      await node.call("POST", path(at), "x");
      const time = await lastWrite(at);
      return time > latest && time;
    });
  }
  const page = await node.open("#/bucket/sorted");
  const beginsWith = (...names) =>
    eventually(async () => String((await page.locator("tbody a").allTextContents()).slice(0, names.length)) === String(names));
  await beginsWith("item-000", "item-001");
  await button(page, "Last append").click();
  await beginsWith("item-119", "item-003", "item-050", "item-000");
  await shows(page, "[aria-sort=descending] :focus", "Last append");
  await picture(page, "sorted");
  await page.reload();
  await beginsWith("item-119");
  await button(page, "Show more").click();
  await eventually(async () => await page.locator("tbody tr").count() === 120);
  await page.getByLabel("Filter by prefix").fill("item-0");
  await beginsWith("item-003", "item-050");
  await button(page, "Stream").click();
  await beginsWith("item-000", "item-001");

  // A bucket without an end: the page stops reading, and says so.
  const streams = Array.from({ length: 1000 }, (_, at) => ({ stream_id: `${at}`, content_type: "text/plain", tail_offset: 0 }));
  await page.route("**/endless/streams*", (route) => route.fulfill({ json: { streams, next_cursor: "999", has_more: true } }));
  await page.goto(`${node.url}/#/bucket/endless?sort=last-append`);
  await shows(page, "main", "Only the first 10,000 streams by name are sorted.");
}

/** @param {import("./harness.mjs").Node} node */
export async function hostileNames(node) {
  const names = [
    "<img src=x onerror=alert(1)>", "\"quotes\" & 'more' <script>alert(1)</script>", "\u202Eright to left אבג", "🎉 %2F ?#&",
    "n".repeat(1000),
  ];
  for (const name of names) await node.call("PUT", `/v1/stream/names/${encodeURIComponent(name)}`, `<img src=x onerror=alert(1)> ${name}`);
  const page = await node.open("#/bucket/names");
  for (const name of names) {
    // Only the name is escaped, and not the same text in the stream.
    const shown = name.replace("\u202E", "\\u202e");
    await link(page, shown).click();
    await shows(page, ".content", name);
    assert.equal(await page.locator("h1").textContent(), shown);
    assert.equal(await page.title(), `${shown} · Holdfast`);
    await button(page, "Delete stream").click();
    await shows(page, page.getByRole("dialog"), shown.trim());
    await button(page, "Cancel").click();
    await page.goBack();
    await shows(page, "h1", "names");
  }
  assert.equal(await page.locator("main img, main script").count(), 0);
  await picture(page, "names");
}

/** @param {import("./harness.mjs").Node} node */
export async function endings(node) {
  const reasons = ["abandoned", "cancelled", "complete", "failed"];
  for (const [at, reason] of reasons.entries()) {
    const headers = { "stream-closed": "true", ...(reason !== "complete" && { "stream-close-reason": reason }) };
    await node.call("PUT", `/v1/stream/endings/${at}`, "text", headers);
  }
  await node.call("PUT", "/v1/stream/endings/open");
  const page = await node.open("#/bucket/endings", { viewport: { width: 360, height: 740 } });
  await shows(page, "tbody", "open");
  assert.deepEqual(await page.locator(".tag").allInnerTexts(), reasons);
  await picture(page, "endings");
}
