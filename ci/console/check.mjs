// Checks what a person sees in the console. The last line is a summary; the exit code is 1 if a check failed.
import assert from "node:assert/strict";
import { appendFileSync } from "node:fs";
import { dirname, join } from "node:path";

import { chromium } from "playwright-core";

import { Server } from "./client.mjs";
import { freePort, killAll, Program, until } from "./programs.mjs";
import { serve } from "./serve.mjs";

const [program, files, source, only = ""] = process.argv.slice(2);
const work = import.meta.dirname;
const TEXT = { "content-type": "text/plain" };
const JSON_TYPE = { "content-type": "application/json" };
const SEEN_MS = 10_000;

let browser, passed = 0, failed = 0;

/** A node, and the address of its console. */
class Node {
  constructor(server) {
    Object.assign(this, { server, address: server.address, folder: dirname(server.data) });
  }

  async start() {
    await this.server.start();
    await this.server.ready();
    if (this.url) return;
    const port = source === "files" ? await freePort() : undefined;
    if (port) (await serve(this.address, port, files)).unref();
    this.url = port ? `http://127.0.0.1:${port}` : `http://${this.address}`;
  }

  async call(method, path, body, headers = TEXT) {
    const answer = await fetch(`http://${this.address}${path}`, { method, body, headers });
    assert(answer.ok, `${method} ${path}: ${answer.status} ${await answer.text()}`);
  }

  /** Opens a page. Each error in the browser's console must match `expected`. */
  async open(hash, { expected = /^$/, ...options } = {}) {
    const context = await browser.newContext({ viewport: { width: 1200, height: 850 }, ...options });
    context.setDefaultTimeout(SEEN_MS);
    const page = await context.newPage();
    page.errors = [];
    page.on("pageerror", (error) => page.errors.push(`${error.stack}`));
    page.on("console", (message) => {
      if (message.type() === "error" && !expected.test(message.text())) page.errors.push(`${message.text()} ${message.location().url}`);
    });
    page.on("dialog", (dialog) => { page.errors.push(`a script of a user opened a dialog: ${dialog.message()}`); dialog.dismiss(); });
    await page.goto(`${this.url}/${hash}`);
    return page;
  }
}

/** Waits until a place of the page shows a text. */
async function shows(page, place, text) {
  const locator = typeof place === "string" ? page.locator(place) : place;
  let seen;
  await until(async () => {
    seen = (await locator.allInnerTexts()).join("\n");
    return typeof text === "string" ? seen.includes(text) : text.test(seen);
  }, SEEN_MS / 1000).catch(() => { throw new Error(`${place} does not show ${text}, but:\n${seen.slice(0, 600)}`); });
}

const button = (page, name) => page.getByRole("button", { name, exact: true });
const picture = (page, name) => page.screenshot({ path: join(work, `${name}.png`), fullPage: true });

async function lists(node) {
  const page = await node.open("", { expected: /status of 409/ });
  await button(page, "New bucket").click();
  await page.getByLabel("Name", { exact: false }).last().fill("shelf");
  await button(page, "Create bucket").click();
  await shows(page, "main", "This bucket has no streams yet.");
  await Promise.all(Array.from({ length: 130 }, (_, at) => node.call("PUT", `/v1/stream/shelf/item-${String(at).padStart(3, "0")}`)));
  await node.call("PUT", "/v1/stream/shelf/other");
  await page.reload();
  await shows(page, "tbody", "item-099");
  assert.equal(await page.locator("tbody tr").count(), 100);
  await button(page, "Show more").click();
  await shows(page, "tbody", "other");
  assert.equal(await page.locator("tbody tr").count(), 131);
  await page.getByLabel("Filter by prefix").fill("item-12");
  await until(async () => await page.locator("tbody tr").count() === 10);
  await page.reload();
  await until(async () => await page.locator("tbody tr").count() === 10);
  await picture(page, "bucket");
  await page.getByLabel("Filter by prefix").fill("nothing");
  await shows(page, "main", "No names match this prefix.");
  await button(page, "Delete bucket").click();
  await button(page.getByRole("dialog"), "Delete bucket").click();
  await shows(page, page.getByRole("dialog"), "The bucket is not empty.");
  await button(page, "Cancel").click();
  await page.getByRole("link", { name: "Streams" }).first().click();
  await shows(page, "tbody", /shelf\s+131/);
  await picture(page, "buckets");
  return page;
}

async function oneStream(node) {
  const page = await node.open("");
  await button(page, "New stream").click();
  await page.getByLabel("Bucket").fill("notes");
  await page.getByLabel("Name", { exact: true }).fill("today/first");
  await picture(page, "new-stream");
  await button(page, "Create stream").click();
  await shows(page, "h1", "today/first");
  await shows(page, ".content", "The stream is empty.");
  await page.getByLabel("Append text").fill("from the page");
  await button(page, "Append").click();
  await shows(page, ".content", /^from the page\s*$/);
  await node.call("POST", "/v1/stream/notes/today/first", "from elsewhere <script>alert(1)</script>\n");
  await shows(page, ".content", "from the page\nfrom elsewhere <script>alert(1)</script>");
  await shows(page, "dl", /Size\s+55 bytes/);
  await page.reload();
  await shows(page, ".content", "from the page\nfrom elsewhere");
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
  await picture(page, "delete-stream");
  await button(page.getByRole("dialog"), "Delete stream").click();
  await shows(page, "main", "This bucket has no streams yet.");
  return page;
}

async function messages(node) {
  await node.call("PUT", "/v1/stream/chat/room", '[{"id":12345678901234567890,"10":"a","2":["b",null]}]', JSON_TYPE);
  const page = await node.open("#/stream/chat/room");
  // Neither rounded nor sorted.
  await shows(page, ".content", '{"id": 12345678901234567890, "10": "a", "2": ["b", null]}');
  await page.getByLabel("Append JSON").fill('{"text": ');
  await button(page, "Append").click();
  await shows(page, "main", "Invalid JSON");
  await page.getByLabel("Append JSON").fill('[{"text":"one"},{"text":"<b>two</b>"}]');
  await button(page, "Append").click();
  await shows(page, ".content", '{"text": "one"}\n{"text": "<b>two</b>"}');
  await picture(page, "messages");
  return page;
}

/** Parts of long streams, which fit together, each with an address of its own. */
async function longStreams(node) {
  const numbers = Array.from({ length: 5000 }, (_, at) => at), filler = "é".repeat(30);
  const streams = {
    text: { type: "text/plain", body: numbers.map((at) => `${at} ${filler}\n`).join("") },
    json: { type: "application/json", body: JSON.stringify(numbers.map((at) => ({ at, filler }))) },
  };
  streams.text.shown = streams.text.body;
  streams.json.shown = numbers.map((at) => `{"at": ${at}, "filler": "${filler}"}`).join("");
  const page = await node.open("");
  for (const [name, { type, body, shown }] of Object.entries(streams)) {
    await node.call("PUT", `/v1/stream/long/${name}`, body, { "content-type": type });
    const becomes = async (what, isSo) => {
      let text;
      await until(async () => { text = await page.locator(".content").textContent(); return text && isSo(text); }, SEEN_MS / 1000)
        .catch(() => { throw new Error(`${what} of the ${name} is not shown, but ${text.slice(0, 60)} … ${text.slice(-60)}`); });
      return text;
    };
    await page.goto(`${node.url}/#/stream/long/${name}`);
    const end = await becomes("the end", (text) => shown.endsWith(text));
    assert(end.length < shown.length / 2, "a part, not everything");
    await button(page, "Earlier").click();
    const before = await becomes("the part before the end", (text) => shown.endsWith(text + end));
    await page.reload();
    await becomes("the same part", (text) => text.startsWith(before.slice(0, 20_000)));
    await button(page, "Beginning").click();
    const begin = await becomes("the beginning", (text) => shown.startsWith(text));
    await button(page, "Later").click();
    await becomes("the second part", (text) => shown.startsWith(begin + text));
    await button(page, "End").click();
    await becomes("the end", (text) => text === end);
  }
  const bytes = Uint8Array.from({ length: 100_000 }, (_, at) => at % 251);
  await node.call("PUT", "/v1/stream/long/bytes", bytes, { "content-type": "image/png" });
  await page.goto(`${node.url}/#/stream/long/bytes?from=0`);
  await shows(page, ".content", "16  10 11 12 13 14 15 16 17");
  await picture(page, "bytes");
  return page;
}

async function hostileNames(node) {
  const names = [
    "<img src=x onerror=alert(1)>", "\"quotes\" & 'more' <script>alert(1)</script>", "\u202Eright to left אבג", "🎉 %2F ?#&",
    "n".repeat(1000),
  ];
  for (const name of names) await node.call("PUT", `/v1/stream/names/${encodeURIComponent(name)}`, `<img src=x onerror=alert(1)> ${name}`);
  const page = await node.open("#/bucket/names");
  for (const name of names) {
    await page.getByRole("link", { name, exact: true }).click();
    await shows(page, ".content", name);
    assert.equal(await page.locator("h1").textContent(), name);
    await button(page, "Delete stream").click();
    await shows(page, page.getByRole("dialog"), name.trim());
    await button(page, "Cancel").click();
    await page.goBack();
    await shows(page, "h1", "names");
  }
  assert.equal(await page.locator("main img, main script").count(), 0);
  await picture(page, "names");
  return page;
}

async function tokens(node) {
  const create = async (name, rights) =>
    (await new Program(`'${program}' token create ${name} ${rights} --file access.toml`, node.folder, process.env).succeeds()).trim();
  const all = await create("all", "--rights read,append,create,delete,metrics");
  const reader = await create("reader", "--rights read --on chat");
  await node.start();
  await node.call("PUT", "/v1/stream/chat/room", "hello\n", { ...TEXT, authorization: `Bearer ${all}` });
  await node.call("PUT", "/v1/stream/private/room", "secret\n", { ...TEXT, authorization: `Bearer ${all}` });

  const page = await node.open("", { expected: /status of (401|403|429)/ });
  await shows(page, "main", "Authentication required.");
  await picture(page, "token");
  const use = async (token) => { await page.getByLabel("Token").fill(token); await button(page, "Sign in").click(); };
  await use("with blanks");
  await shows(page, "main", "Invalid token: it must consist of");
  await use("hf_unknown");
  await shows(page, "main", "Unknown token");
  await use(reader);
  await shows(page, "tbody", "chat");
  assert.doesNotMatch(await page.locator("tbody").innerText(), /private/);
  await page.getByRole("link", { name: "chat" }).click();
  await page.getByRole("link", { name: "room" }).click();
  await shows(page, ".content", "hello");
  await page.getByLabel("Append text").fill("more");
  await button(page, "Append").click();
  await shows(page, "main", "Access denied. Missing permission: append:=chat/room");
  await picture(page, "forbidden");
  for (const section of ["Cluster", "Rates"]) {
    await page.getByRole("link", { name: section }).click();
    await shows(page, "main", /Missing permission: metrics\. Sign out to use another token\./);
  }
  await page.reload();
  await shows(page, "main", "Missing permission: metrics");
  // It is in the storage of this tab, and nowhere else.
  const places = await page.evaluate(() =>
    JSON.stringify([location.href, document.documentElement.outerHTML, document.cookie, { ...localStorage }]));
  assert(!places.includes(reader), "the page tells the token");
  assert(JSON.stringify(await page.evaluate(() => ({ ...sessionStorage }))).includes(reader));
  await button(page, "Sign out").click();
  await shows(page, "main", "Authentication required.");
  assert.equal(await page.evaluate(() => sessionStorage.length), 0);
  await use(all);
  await shows(page, "main", "Live readers");
  await page.getByRole("link", { name: "Cluster" }).click();
  await shows(page, "main", "Healthy");

  // Everybody may read now, and the bucket "full" takes one stream: a dialog asks for the token, then tells the limit.
  appendFileSync(join(node.folder, "access.toml"), '[anonymous]\non = "all"\nrights = ["read"]\n[[bucket]]\nname = "full"\nstreams = 1\n');
  await until(async () => (await fetch(`http://${node.address}/cluster/buckets`)).ok);
  await node.call("PUT", "/v1/stream/full/first", "", { ...TEXT, authorization: `Bearer ${all}` });
  await button(page, "Sign out").click();
  await page.goto(`${node.url}/#/bucket/full`);
  await shows(page, "tbody", "first");
  await button(page, "New stream").click();
  await page.getByLabel("Name", { exact: true }).fill("second");
  await button(page, "Create stream").click();
  await shows(page, page.getByRole("dialog"), "Authentication required.");
  await use(all);
  await shows(page, page.getByRole("dialog"), "Signed in. Submit the form again.");
  await button(page, "Create stream").click();
  await shows(page, page.getByRole("dialog"), "The quota of 1 streams is full");
  await picture(page, "limit");
  return page;
}

async function cluster(node) {
  const single = await node.open("#/cluster");
  await shows(single, "main", "This is a single node with 4 groups.");
  await picture(single, "one-node");
  assert.deepEqual(single.errors, []);

  const nodes = (await Server.cluster("member", 3)).map((server) => new Node(server));
  await Promise.all(nodes.map((member) => member.start()));
  const page = await nodes[0].open("#/cluster", { expected: /status of 503/ });
  await shows(page, "main", "All 3 nodes are reachable, and each of the 4 groups has a leader.");
  await nodes[2].server.kill();
  await shows(page, ".bad", "Node 3 is unreachable");
  await shows(page, "tbody", /Node 3[\s\S]*unreachable/);
  await picture(page, "cluster");
  await nodes[1].server.kill();
  await shows(page, ".bad", /Node 2 is unreachable|Cannot list the nodes/);
  await shows(page, "tbody", "Node 2");
  await nodes[0].server.kill();
  return page;
}

async function rates(node) {
  const page = await node.open("#/rates");
  await node.call("PUT", "/v1/stream/load/one");
  const ended = performance.now() + 10_000;
  const load = (async () => { while (performance.now() < ended) await node.call("POST", "/v1/stream/load/one", "x".repeat(1000)); })();
  const chart = (title) => page.getByRole("figure").filter({ has: page.getByRole("heading", { name: title }) });
  await shows(page, chart("Requests"), /all [\d.,]+\/s/);
  await shows(page, chart("Appends"), /[1-9][\d.,]*\/s/);
  await shows(page, chart("Journal writes"), /[1-9]\d* (KiB|MiB)\/s/);
  await shows(page, chart("Write latency"), /median [\d.]+ ms/);
  await load;
  assert.match(await chart("Appends").locator("path").first().getAttribute("d"), /^M.*L.*L/);
  await picture(page, "rates");
  return page;
}

async function nodeAway(node) {
  await node.start();
  await node.call("PUT", "/v1/stream/chat/room", "before\n");
  const page = await node.open("#/stream/chat/room", { expected: /ERR_|status of 503/ });
  await shows(page, ".content", "before");
  await node.server.kill();
  await shows(page, "#trouble", "The node is unreachable. Retrying automatically.");
  await picture(page, "node-away");
  await page.getByLabel("Append text").fill("lost");
  await button(page, "Append").click();
  await shows(page, "form.append", "The node is unreachable.");
  await node.start();
  await until(() => page.locator("#trouble").isHidden());
  await node.call("POST", "/v1/stream/chat/room", "after\n");
  await shows(page, ".content", "before\nafter");
  // What the page shows may be deleted by others.
  await node.call("DELETE", "/v1/stream/chat/room");
  return page;
}

async function goneThings(node) {
  const page = await node.open("#/stream/gone/stream", { expected: /status of 404/ });
  await shows(page, "main", "Stream not found.");
  await page.goto(`${node.url}/#/bucket/gone`);
  await shows(page, "main", "Bucket not found.");
  await page.goto(`${node.url}/#/nonsense/%ff`);
  await shows(page, "main", "Page not found.");
  await node.call("PUT", "/v1/stream/soon/gone", "x");
  await page.goto(`${node.url}/#/stream/soon/gone`);
  await shows(page, ".content", "x");
  await node.call("DELETE", "/v1/stream/soon/gone");
  await shows(page, "main", "Stream not found. It may have been deleted");
  return page;
}

async function keyboard(node) {
  const page = await node.open("");
  await shows(page, "main", "Streams");
  const { keyboard } = page;
  /** Presses Tab until an element of this name has the focus, which must be visible. */
  const tabTo = async (name) => {
    for (let tries = 0; tries < 40; tries++) {
      await keyboard.press("Tab");
      const focused = await page.evaluate(() => {
        const { activeElement: element } = document;
        const name = element.labels?.[0]?.innerText ?? element.getAttribute("aria-label") ?? element.innerText ?? "";
        return { name: name.trim(), isVisible: getComputedStyle(element).outlineStyle !== "none" || element === document.body };
      });
      assert(focused.isVisible, `the focus on "${focused.name}" is not visible`);
      if (focused.name.startsWith(name)) return;
    }
    throw new Error(`the Tab key does not reach "${name}"`);
  };
  await tabTo("New stream");
  await keyboard.press("Enter");
  await tabTo("Name");
  await keyboard.type("typed");
  await picture(page, "keyboard");
  await keyboard.press("Enter");
  await shows(page, "h1", "typed");
  await shows(page, ".content", "The stream is empty.");
  await tabTo("Append text");
  await keyboard.type("by keyboard");
  await keyboard.press("Control+Enter");
  await shows(page, ".content", "by keyboard");
  await tabTo("Delete stream");
  await keyboard.press("Enter");
  await keyboard.press("Escape");
  await until(async () => await page.getByRole("dialog").count() === 0);
  return page;
}

/** Texts whose contrast is below that of WCAG AA. */
const weakTexts = (page) => page.evaluate(() => {
  const canvas = Object.assign(document.createElement("canvas"), { width: 1, height: 1 }).getContext("2d", { willReadFrequently: true });
  const paint = (...colors) => {
    canvas.clearRect(0, 0, 1, 1);
    for (const color of colors) { canvas.fillStyle = color; canvas.fillRect(0, 0, 1, 1); }
    const [red, green, blue] = [...canvas.getImageData(0, 0, 1, 1).data].map((part) => part / 255)
      .map((part) => (part <= 0.04045 ? part / 12.92 : ((part + 0.055) / 1.055) ** 2.4));
    return 0.2126 * red + 0.7152 * green + 0.0722 * blue;
  };
  const weak = [];
  for (const element of document.querySelectorAll("body *")) {
    const text = [...element.childNodes].filter((node) => node.nodeType === Node.TEXT_NODE).map((node) => node.data.trim()).join("");
    if (!text || !element.checkVisibility() || element.closest("[aria-disabled=true], :disabled, .unseen, noscript, option")) continue;
    const behind = [];
    for (let place = element; place; place = place.parentElement) behind.unshift(getComputedStyle(place).backgroundColor);
    const [page, letters] = [paint(...behind), paint(...behind, getComputedStyle(element).color)].sort((one, other) => other - one);
    const contrast = (page + 0.05) / (letters + 0.05);
    if (contrast < 4.5) weak.push(`${text.slice(0, 30)}: ${contrast.toFixed(1)}`);
  }
  return weak;
});

/** Every view on a phone of 360 px and at 200 % zoom, light and dark: nothing is cut, and everything is readable. */
async function phone(node) {
  const message = '{"text":"a message for a small screen, which is longer than a line of it"}';
  await node.call("PUT", "/v1/stream/small/json", message, JSON_TYPE);
  const views = { buckets: "", bucket: "bucket/small", stream: "stream/small/json", cluster: "cluster", rates: "rates" };
  let page;
  for (const colorScheme of ["dark", "light"]) {
    page = await node.open("", { colorScheme, viewport: { width: 360, height: 740 } });
    for (const [name, hash] of Object.entries(views)) {
      await page.goto(`${node.url}/#/${hash}`);
      await shows(page, "main", { stream: "a small screen", cluster: "Healthy", rates: "Requests" }[name] ?? "small");
      for (const width of [360, 640]) {
        await page.setViewportSize({ width, height: 740 });
        const wide = await page.evaluate(() => document.documentElement.scrollWidth);
        assert(wide <= width, `${name} is ${wide} px wide on a screen of ${width} px`);
      }
      assert.deepEqual(await weakTexts(page), [], `${name}, ${colorScheme}`);
      await page.setViewportSize({ width: 360, height: 740 });
      await picture(page, `phone-${colorScheme}-${name}`);
    }
    const background = await page.evaluate(() => getComputedStyle(document.body).backgroundColor);
    assert.equal(background.match(/\d+/g).every((part) => Number(part) < 60), colorScheme === "dark", background);
    assert.deepEqual(page.errors, []);
  }
  return page;
}

async function check(name, test, node) {
  if (!name.includes(only)) return;
  const began = performance.now();
  try {
    const page = await test(node);
    assert.deepEqual(page.errors, [], "errors in the browser's console");
    await page.context().close();
    passed++;
    console.log(`passed  ${name} (${((performance.now() - began) / 1000).toFixed(1)} s)`);
  } catch (error) {
    failed++;
    console.log(`FAILED  ${name}: ${error.message}`);
  }
}

try {
  const args = ["--disable-background-networking", "--disable-component-update"];
  browser = await chromium.launch({ executablePath: process.env.CHROMIUM, args });
  const node = new Node(await Server.create("open"));
  await node.start();
  const guarded = new Node(await Server.create("tokens", { "access.rules": join(node.folder, "access.toml") }));
  const away = new Node(await Server.create("away"));
  await Promise.all([
    (async () => {
      await check("a cluster that loses its nodes", cluster, node);
      await check("rates", rates, node);
    })(),
    (async () => {
      await check("lists of buckets and streams", lists, node);
      await check("one stream", oneStream, node);
      await check("JSON messages", messages, node);
      await check("long streams", longStreams, node);
      await check("names that are code", hostileNames, node);
    })(),
    (async () => {
      await check("tokens", tokens, guarded);
      await check("a node that goes away", nodeAway, away);
      await check("deleted things", goneThings, node);
      await check("keyboard only", keyboard, node);
      await check("phone, zoom, and dark mode", phone, node);
    })(),
  ]);
} catch (error) {
  failed++;
  console.log(`FAILED  ${error.message}`);
} finally {
  await killAll();
  await browser?.close();
}
console.log(`console: ${passed} passed, ${failed} failed; see ${work}/*.png`);
process.exit(failed || !passed ? 1 : 0);
