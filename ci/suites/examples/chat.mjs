// The example "A chat with long histories", in a browser.
import assert from "node:assert/strict";

import { freePort, until } from "./programs.mjs";
import { rejectsOtherSites } from "./sites.mjs";

const texts = (page) => page.$$eval("main li span", (spans) => spans.map((span) => span.textContent));
const numbered = (first, last) => Array.from({ length: last - first + 1 }, (_, at) => `Message ${first + at}`);

async function lists(page, expected) {
  await until(async () => String(await texts(page)) === String(expected)).catch(() => {});
  assert.deepEqual(await texts(page), expected, page.error);
}

async function send(page, text) {
  await page.fill("form input", text);
  await page.press("form input", "Enter");
  await until(async () => (await page.inputValue("form input")) === "");
}

export async function chat({ node, folder, open }) {
  const { env, commands: [start] } = await node.example("chat");
  const server = node.run(start, folder, { ...env, PORT: await freePort() });
  const [, url] = await server.says(/Open (http\S+)/);
  await rejectsOtherSites(url, "/clear?room=rooms/lobby");

  const reader = await open("about:blank");
  const reads = [];
  reader.on("request", (request) => {
    if (request.method() !== "OPTIONS" && request.url().startsWith(node.url)) reads.push(request);
  });
  await reader.goto(url);
  await lists(reader, numbered(99_951, 100_000));
  for (const first of [99_901, 99_851]) {
    await reader.$eval("main ol", (list) => { list.scrollTop = 0; });
    await lists(reader, numbered(first, 100_000));
  }

  const writer = await open(url);
  await writer.click("nav button:nth-child(2)");
  await send(writer, "<b>help</b>");
  await reader.getByRole("button", { name: "support (1)" }).click();
  await lists(reader, ["<b>help</b>"]);

  // The new room grows beyond the reader's old offset.
  writer.on("dialog", (dialog) => dialog.accept());
  await Promise.all([writer.waitForResponse(/\/clear/), writer.click("#clear")]);
  await send(writer, "first message of the new room");
  await send(writer, "second");
  for (const page of [reader, writer]) await lists(page, ["first message of the new room", "second"]);

  const follows = reads.filter((request) => new URL(request.url()).pathname === "/v1/follow");
  assert(follows.length > 0 && follows.every((request) => Object.keys(request.postDataJSON().streams).length === 3));
  assert.equal(reads.length - follows.length, 2, "only the two older pages have requests of their own");
  await server.kill();
}
