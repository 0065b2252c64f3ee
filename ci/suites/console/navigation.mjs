// Checks of long streams: paging, jumps, search and download.
import assert from "node:assert/strict";
import { buffer } from "node:stream/consumers";

import { button, eventually, JSON_TYPE, picture, shows } from "./harness.mjs";

const range = (begin, end) => Array.from({ length: end - begin }, (_, at) => begin + at);
const values = (page) => page.locator(".value").allTextContents();

/** Scrolls to the top or bottom of the list, and waits for the page that this loads. */
async function scrollTo(page, edge) {
  const before = await page.locator(".position").textContent();
  await page.locator(".content").evaluate((list, isTop) => { list.scrollTop = isTop ? 0 : list.scrollHeight; }, edge === "top");
  await eventually(async () => (await page.locator(".position").textContent()) !== before);
}

/** Whether a row is within the visible part of the list. */
const isInView = (row) => row.evaluate((element) => {
  const [inner, outer] = [element, element.closest(".content")].map((one) => one.getBoundingClientRect());
  return inner.top >= outer.top && inner.bottom <= outer.bottom;
});

async function goTo(page, position) {
  await page.getByLabel("Offset or time").fill(position);
  await button(page, "Go").click();
}

async function download(page, rangeName, hasEnvelopes = false) {
  await button(page, "Download…").click();
  await page.getByLabel("Range").selectOption(rangeName);
  if (hasEnvelopes) await page.getByLabel("Include offsets and times").check();
  const [file] = await Promise.all([page.waitForEvent("download"), button(page, "Download").click()]);
  return await buffer(await file.createReadStream());
}

/**
 * A stream opens at its end. Pages join without gaps, and the number of rows is bounded.
 * @param {import("./harness.mjs").Node} node
 */
export async function paging(node) {
  const path = "/v1/stream/long/numbers";
  await node.call("PUT", path, JSON.stringify(range(0, 100_000)), JSON_TYPE);
  const page = await node.open("#/stream/long/numbers");
  const has = async (begin, end) => {
    await eventually(async () => (await values(page)).at(-1) === String(end - 1));
    assert.deepEqual((await values(page)).map(Number), range(begin, end));
  };
  await has(99_900, 100_000);
  assert(await isInView(page.locator(".row").last()), "the last message is visible");
  await scrollTo(page, "top");
  assert(await isInView(page.locator(".row").nth(100)), "the visible rows stay in place");
  await node.call("POST", path, "100000", JSON_TYPE);
  await has(99_800, 100_001);
  assert(await isInView(page.locator(".row").nth(100)), "an append does not scroll the list");
  for (let pages = 0; pages < 10; pages++) await scrollTo(page, "top");
  await has(98_800, 99_800);
  await scrollTo(page, "bottom");
  await has(98_900, 99_900);

  await button(page, "Beginning").click();
  await has(0, 100);
  await scrollTo(page, "bottom");
  await has(0, 200);
  await button(page, "End").click();
  await has(99_901, 100_001);
  // A burst is skipped, not rendered.
  await node.call("POST", path, JSON.stringify(range(100_001, 150_000)), JSON_TYPE);
  await has(149_900, 150_000);

  // A message that alone exceeds the list's limit is no obstacle.
  await node.call("PUT", "/v1/stream/long/huge", JSON.stringify([1, "x".repeat(5_000_000), 2]), JSON_TYPE);
  await page.goto(`${node.url}/#/stream/long/huge`);
  for (const rows of [/^2$/, /^"x+… 4.8 MiB\n2$/]) {
    await shows(page, ".value", rows);
    await button(page, "Load older").click();
  }
  await shows(page, ".value", /^1\n"x+… 4.8 MiB\n2$/);
}

/**
 * Lines and rows are whole, wherever responses end.
 * @param {import("./harness.mjs").Node} node
 */
export async function bytes(node) {
  // Fewer than 100 lines fill a response.
  const lines = range(0, 300).map((at) => `${at} ${"é".repeat(500)}`);
  await node.call("PUT", "/v1/stream/long/text", lines.map((line) => `${line}\n`).join(""));
  const page = await node.open("#/stream/long/text");
  await shows(page, ".value >> nth=-1", /^299 /);
  await scrollTo(page, "top");
  let shown = await values(page);
  assert(shown.length < lines.length, "a part of the stream is loaded");
  assert.deepEqual(shown, lines.slice(-shown.length));
  await button(page, "Beginning").click();
  await shows(page, ".value >> nth=0", /^0 /);
  await scrollTo(page, "bottom");
  shown = (await values(page)).slice(0, -1);
  assert.deepEqual(shown, lines.slice(0, shown.length));
  // Inside a character of the third line.
  await goTo(page, "2101");
  await shows(page, ".marked", new RegExp(`^2006\\s+${lines[2]}`));
  await picture(page, "text");

  // A match across two rows of a line that is too long for one.
  await node.call("PUT", "/v1/stream/long/line", `${"a".repeat(4093)}needle${"a".repeat(100)}`);
  await page.goto(`${node.url}/#/stream/long/line?search=needle`);
  await shows(page, ".position", "1 match in all");

  const content = Uint8Array.from(range(0, 600_000), (at) => at % 251);
  await node.call("PUT", "/v1/stream/long/bytes", content, { "content-type": "image/png" });
  await page.goto(`${node.url}/#/stream/long/bytes?from=20`);
  await shows(page, ".marked", /^16\s+10 11 12 13 14 15 16 17 18 19 1a 1b 1c 1d 1e 1f/);
  await picture(page, "bytes");
  assert((await download(page, "all")).equals(content), "the download equals the stream");
}

/** @param {import("./harness.mjs").Node} node */
export async function jumps(node) {
  const path = "/v1/stream/long/events";
  const append = (method, begin, end) => node.call(method, path, JSON.stringify(range(begin, end).map((at) => ({ at }))), JSON_TYPE);
  const offset = parseInt((await append("PUT", 0, 3000)).get("stream-next-offset"));
  const timeOfLast = async () => Date.parse((await (await fetch(`http://${node.address}${path}?tail=1&envelope=true`)).json())[0].time);
  const first = await timeOfLast();
  // Opening the page takes time, so the next append has a later commit time.
  const page = await node.open("#/stream/long/events", { expected: /status of 400/, timezoneId: "Asia/Kolkata" });
  await shows(page, ".heading", "Time (UTC+5:30)");
  await append("POST", 3000, 6000);
  const second = await timeOfLast();
  assert(second > first);

  const marks = async (at) => {
    await shows(page, ".marked .value", `{"at": ${at}}`);
    assert(await isInView(page.locator(".marked")), `message ${at} is visible`);
  };
  await goTo(page, String(offset).padStart(20, "0"));
  await marks(3000);
  const local = await page.locator(".marked .stamp").innerText();
  assert.match(local, /^\S+\+05:30$/);
  assert.equal(Date.parse(local), second);
  // Inside a message, which has 12 bytes.
  await goTo(page, String(offset + 12 * 500 + 5));
  await marks(3500);
  await page.reload();
  await marks(3500);
  for (const [position, at] of [[local, 3000], ["1h", 0], [new Date(first + 1).toISOString(), 3000]]) {
    await goTo(page, position);
    await marks(at);
  }
  for (const [position, notice] of [
    ["2999-01-01", "Nothing was appended since 2999-01-01T00:00:00.000+05:30."],
    ["yesterday", "Enter an offset"],
    ["99999999", "This offset is beyond the end of the stream"],
    ["2026-02-30", "Enter an offset"],
  ]) {
    await goTo(page, position);
    await shows(page, "main", notice);
  }
}

/** @param {import("./harness.mjs").Node} node */
export async function searchAndDownload(node) {
  const order = (id) => ({
    id, state: id % 100 === 7 ? "failed" : ["created", "paid", "shipped"][id % 3], total: 5 + ((id * 37) % 200),
    customer: ["ann", "bo", "cyrus", "dana"][id % 4],
  });
  const stored = range(0, 15_000).map((id) => JSON.stringify(order(id)));
  stored[1] = '{"id":1,"customer":"Zo\\u00eb","reference":12345678901234567890}';
  await node.call("PUT", "/v1/stream/shop/orders", `[${stored.slice(0, -20)}]`, JSON_TYPE);
  for (const message of stored.slice(-20)) await node.call("POST", "/v1/stream/shop/orders", message, JSON_TYPE);
  const page = await node.open("#/stream/shop/orders");
  await shows(page, ".live.on", "Live");
  await picture(page, "long-stream");

  const search = async (text) => {
    await page.getByLabel("Search text").fill(text);
    await button(page, "Search").click();
  };
  await search('"state": "FAILED"');
  await shows(page, ".position", /^100 matches in the last/);
  await shows(page, ".row:first-child", '"id": 14907');
  assert.equal((await page.locator(".row:first-child mark").allTextContents()).join(""), '"state": "failed"');
  await picture(page, "search");
  await button(page, "Search older").click();
  await shows(page, ".position", /^150 matches in all/);
  const found = String(await download(page, "displayed", true)).trimEnd().split("\n").map((line) => JSON.parse(line));
  assert.deepEqual(found.map(({ value }) => value), range(0, 150).reverse().map((at) => order(100 * at + 7)));
  assert(found.every(({ offset, time, next }) => offset < next && Date.parse(time) > 0), "offsets and times are included");

  await search("zoë");
  await shows(page, ".position", /^1 match in all/);
  await page.locator(".row .offset").click();
  await shows(page, ".marked", "12345678901234567890");
  await search(".*");
  await shows(page, ".content", "No matches.");
  assert.equal(String(await download(page, "all")), stored.map((message) => `${message}\n`).join(""));
}
