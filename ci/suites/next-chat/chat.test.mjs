// examples/next-chat in Chromium, with a cluster that requires the token of its README.
import assert from "node:assert/strict";
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, afterEach, before, beforeEach, describe, it } from "node:test";

import { Holdfast } from "@holdfast/client";
import { chromium } from "playwright-core";

import { blocks, freePort, killAll, Program, until } from "./programs.mjs";
import { startProvider } from "./provider.mjs";
import { startServer } from "./server/index.js";
import { statusOf } from "./sites.mjs";
import { eventually, PATIENCE_SECONDS, Window } from "./window.mjs";

const EXAMPLE = join(import.meta.dirname, "example");
const PNG = "iVBORw0KGgoAAAANSUhEUgAAAAEAAAABCAYAAAAfFcSJAAAADUlEQVR42mNk+M9QDwADhgGAWjR9awAAAABJRU5ErkJggg==";
const STOPPED = "[You stopped this answer.]";
const REFUSED = "[Do not send passwords.]";
const order = (status) => `[Order “Moby-Dick”: ${status}]`;

const directory = mkdtempSync(join(tmpdir(), "holdfast-next-"));
let cluster, operatorToken, holdfast, env, origin, browser, webServer;

async function startWebServer() {
  webServer = new Program(`exec next start --hostname 127.0.0.1 --port ${new URL(origin).port}`, EXAMPLE, env);
  await webServer.says(/Ready/, PATIENCE_SECONDS);
}

before(async () => {
  const commands = [
    'holdfast() { "$HOLDFAST" "$@"; }',
    blocks(join(EXAMPLE, "README.md"), "Tokens")[0],
    'echo "tokens=$HOLDFAST_TOKEN $(holdfast token create test --rights operate,metrics --file access.toml)"',
  ];
  const output = await new Program(commands.join("\n"), directory, process.env).succeeds();
  const tokens = /^tokens=(\S+) (\S+)$/m.exec(output);
  operatorToken = tokens[2];
  // With one group, one node leads all streams.
  const settings = { "access.rules": join(directory, "access.toml"), "cluster.groups": 1 };
  cluster = await startServer({ nodes: 3, settings });
  holdfast = new Holdfast({ urls: cluster.urls, token: tokens[1] });
  env = { ...process.env, HOLDFAST_URL: cluster.urls.join(), HOLDFAST_TOKEN: tokens[1], OPENAI_API_KEY: undefined };
  origin = `http://127.0.0.1:${await freePort()}`;
  await startWebServer();
  browser = await chromium.launch({ executablePath: process.env.CHROMIUM });
});

after(async () => {
  await browser?.close();
  await killAll();
  await cluster?.stop();
  rmSync(directory, { recursive: true });
});

async function findLeader() {
  const headers = { authorization: `Bearer ${operatorToken}` };
  const status = await (await fetch(`${cluster.url}/cluster/status`, { headers })).json();
  return cluster.nodes[status.leader_id - 1];
}

describe("the page", () => {
  const workers = [];
  let provider, context, window, page, problems, earlierOrders;

  const nextStep = () => until(() => provider.steps.shift(), PATIENCE_SECONDS);
  const allOrders = () => workers.flatMap(({ output }) => output.match(/^Placed order/gm) ?? []).length;
  const orders = () => allOrders() - earlierOrders;

  function startWorker(model = { MODEL: "scripted", OPENAI_BASE_URL: provider.url }) {
    workers.push(new Program("exec node agent/worker.ts", EXAMPLE, { ...env, ...model }));
  }

  /** Asks, and answers in place of the model. */
  async function converse(question, answer, asker = window) {
    await asker.ask(question);
    const step = await nextStep();
    step.say(answer).finish();
    await asker.page.locator(".assistant").last().getByText(answer).waitFor();
    await asker.button("Send").waitFor();
    return step;
  }

  async function proposeOrder() {
    await window.ask("Order it");
    (await nextStep()).callTool("orderBook", { title: "Moby-Dick" });
    await window.settlesOn("Order it", order("Needs your approval"));
  }

  async function newChat() {
    const address = page.url();
    await page.getByRole("link", { name: "New chat" }).click();
    await page.waitForURL((url) => url.href !== address && url.pathname !== "/");
    await page.getByText("What would you like to read?").waitFor();
  }

  /** The worker refuses this question, so it needs no model. */
  async function store(route, number) {
    const response = await context.request.put(`${route}?ask=q${number}`, { data: { input: `password ${number}` } });
    assert.equal(response.status(), 204);
    await (await context.request.get(`${route}?answer=q${number}`)).body();
  }

  before(async () => {
    provider = await startProvider();
    startWorker();
  });

  beforeEach(async () => {
    problems = [];
    earlierOrders = allOrders();
    context = await browser.newContext();
    context.setDefaultTimeout(PATIENCE_SECONDS * 1000);
    context.on("weberror", (error) => problems.push(error.error()));
    context.on("request", (request) => request.url().startsWith(`${origin}/`) || problems.push(request.url()));
    window = await Window.open(context, origin);
    page = window.page;
  });

  afterEach(async (test) => {
    if (!test.passed) test.diagnostic([workers.at(-1), webServer].map(({ output }) => output.slice(-2000)).join("\n"));
    await context.close();
    assert.deepEqual(problems, []);
    assert.equal(provider.steps.splice(0).length, 0, "the model was called too often");
  });

  it("resumes after a reload, an unmount and a closed tab, none of which stops the model", async () => {
    await window.ask("First?");
    (await nextStep()).callTool("searchBooks", { query: "the sea" });
    (await nextStep()).say("Two.").finish();
    const earlier = ["First?", "[Search for “the sea”: 2 found]Two.", "Second?"];
    await window.ask("Second?");
    const step = (await nextStep()).say("One ");
    assert.equal(step.model, "scripted");
    assert.match(step.messages.find(({ role }) => role === "tool").content, /Treasure Island/);
    await window.shows(...earlier, "One ");
    const address = page.url();

    await page.reload();
    step.say("two ");
    await window.shows(...earlier, "One two ");

    await page.evaluate(() => void (globalThis.isSameDocument = true));
    await newChat();
    step.say("three ");
    await page.goBack();
    await window.shows(...earlier, "One two three ");
    assert.ok(await page.evaluate(() => globalThis.isSameDocument), "the link has loaded another document");

    await page.close();
    step.say("four");
    window = await Window.open(context, address);
    await window.shows(...earlier, "One two three four");
    assert.ok(!step.isAborted);
    step.say(".").finish();
    await window.settlesOn(...earlier, "One two three four.");
  });

  it("stores a question once that is sent twice, and shows markup as text", async () => {
    let sent = 0;
    await page.route(/\?ask=/, async (route) => {
      const response = await route.fetch();
      await (++sent === 1 ? route.abort("connectionreset") : route.fulfill({ response }));
    });
    await converse("<b>Why?</b>", "<i>So.</i>");
    await window.keeps("<b>Why?</b>", "<i>So.</i>");
    await window.lists("<b>Why?</b>");
    assert.equal(sent, 2);
  });

  it("continues after the web server is killed", async () => {
    await window.ask("Why?");
    const step = (await nextStep()).say("One ");
    await window.shows("Why?", "One ");
    await window.lists("Why?");
    await webServer.kill();
    step.say("two ");
    await startWebServer();
    await window.shows("Why?", "One two ");
    step.say("three").finish();
    await window.settlesOn("Why?", "One two three");
  });

  it("runs an approved tool once, and shows only the new attempt, after the worker is killed", async () => {
    await proposeOrder();
    await window.keeps("Order it", order("Needs your approval"));
    assert.equal(orders(), 0);
    await window.button("Approve").click();
    const first = await nextStep();
    first.say("Let me look. ").callTool("searchBooks", { query: "sea" });
    (await nextStep()).say("It is");
    await window.shows("Order it", `${order("Ordered")}Let me look. [Search for “sea”: 2 found]It is`);
    await workers.at(-1).kill();
    startWorker();
    const retry = (await nextStep()).say("Anew");
    assert.deepEqual(retry.messages, first.messages);
    await window.shows("Order it", `${order("Ordered")}Anew`);
    retry.finish();
    // The answer keeps the protected tool that only the first attempt has called.
    await window.keeps("Order it", `${order("Ordered")}Anew[Search for “sea”: 2 found]`);
    assert.equal(orders(), 1);
  });

  it("continues after the leader is killed", async () => {
    await proposeOrder();
    await window.button("Approve").click();
    const step = (await nextStep()).say("One ");
    await window.shows("Order it", `${order("Ordered")}One `);
    const leader = await until(findLeader, PATIENCE_SECONDS);
    await leader.kill();
    step.say("two").finish();
    await window.keeps("Order it", `${order("Ordered")}One two`);
    await converse("And?", "Three");
    assert.equal(orders(), 1);
    await leader.restart();
  });

  it("does not run a tool that is declined or ignored", async () => {
    await proposeOrder();
    await window.button("Decline").click();
    (await nextStep()).say("Sure?").callTool("orderBook", { title: "Moby-Dick" });
    await window.settlesOn("Order it", `${order("Declined")}Sure?${order("Needs your approval")}`);
    await converse("Later", "Fine");
    await window.keeps("Order it", `${order("Declined")}Sure?${order("Not approved")}`, "Later", "Fine");
    assert.equal(await window.button("Approve").count(), 0);
    assert.equal(orders(), 0);
  });

  it("regenerates and edits on a new branch, with the chosen tone", async () => {
    assert.match((await converse("A?", "A1")).instructions, /friendly/);
    await converse("B?", "B1");
    await page.getByLabel("Tone").selectOption("formal");
    await window.button("Regenerate").last().click();
    const regeneration = await nextStep();
    regeneration.say("B2").finish();
    assert.deepEqual(regeneration.contents, ["A?", "A1", "B?"]);
    assert.match(regeneration.instructions, /formal/);
    await window.keeps("A?", "A1", "B?", "B2");

    await window.button("Edit").first().click();
    await page.getByLabel("Edited message").fill("C?");
    await page.keyboard.press("Enter");
    const edit = await nextStep();
    edit.say("C1").finish();
    assert.deepEqual(edit.contents, ["C?"]);
    await window.keeps("C?", "C1");
  });

  it("sends an attachment, and rejects one of another type or size", async () => {
    const attach = (name, mimeType, buffer) => page.setInputFiles("[type=file]", { name, mimeType, buffer });
    for (const [type, bytes] of [["text/html", 1], ["image/png", 4_000_001]]) {
      await attach("bad", type, Buffer.alloc(bytes));
      await page.getByText("Attach an image or a PDF").waitFor();
      await attach("cover.png", "image/png", Buffer.from(PNG, "base64"));
      await page.getByText("Attach an image or a PDF").waitFor({ state: "detached" });
    }
    await window.button("Remove the attachment").waitFor();
    const step = await converse("Which?", "That.");
    assert.equal(step.contents[0][0].image_url.url, `data:image/png;base64,${PNG}`);
    await window.keeps("[cover.png]Which?", "That.");
    await eventually(() => page.getByAltText("cover.png").evaluate((image) => image.naturalWidth), 1);
  });

  it("stops the model after a reload", async () => {
    await window.ask("Why?");
    const step = (await nextStep()).say("One");
    await page.reload();
    await window.shows("Why?", "One");
    await window.button("Stop").click();
    await window.keeps("Why?", `One${STOPPED}`);
    await until(() => step.isAborted, PATIENCE_SECONDS);
  });

  it("tells cut, refused and failed answers apart", async () => {
    await window.ask("Long?");
    (await nextStep()).say("Once").finish("length");
    const shown = ["Long?", "Once[This answer was cut short by the length limit.]"];
    await window.settlesOn(...shown);
    await window.ask("My password?");
    shown.push("My password?", REFUSED);
    await window.keeps(...shown);
    await window.ask("Odd?");
    (await nextStep()).reject("a secret of the provider");
    await window.keeps(...shown, "Odd?", "[An error occurred.]");
  });

  it("shows failed requests, and repeats them on demand", async () => {
    const refuse = (route) => route.fulfill({ status: 403, body: "Not now." });
    await page.route(/\?ask=/, refuse, { times: 1 });
    await window.ask("Why?");
    await page.getByRole("alert").getByText("Not now.").waitFor();
    await window.button("Try again").click();
    (await nextStep()).say("So.").finish();
    await window.settlesOn("Why?", "So.");

    await page.route(/\/api\/chats/, refuse);
    await page.reload();
    await page.getByText("This chat could not be loaded").waitFor();
    await page.getByText("The chats could not be loaded.").waitFor();
    await page.unrouteAll();
    await window.button("Retry").click();
    await window.lists("Why?");
    await window.button("Reload").click();
    await window.settlesOn("Why?", "So.");
  });

  it("shows the turns, the decisions and the deletion of another window", async () => {
    const other = await Window.open(context, page.url());
    await proposeOrder();
    await other.settlesOn("Order it", order("Needs your approval"));
    await other.lists("Order it");
    await other.button("Approve").click();
    const step = (await nextStep()).say("One ");
    await window.shows("Order it", `${order("Ordered")}One `);
    step.say("two").finish();
    for (const each of [window, other]) await each.settlesOn("Order it", `${order("Ordered")}One two`);
    assert.equal(orders(), 1);

    await window.choose("Delete", "Order it");
    await window.button("Delete").click();
    await other.settlesOn();
    await other.lists();
  });

  it("loads older turns and more chats", async () => {
    const numbers = Array.from({ length: 21 }, (_, index) => index);
    const titles = numbers.map((number) => `password ${number}`);
    for (const number of numbers.slice(1)) await store(`${origin}/api/chats/${crypto.randomUUID()}`, number);
    for (const number of numbers) await store(window.route, number);
    await page.reload();

    const messages = titles.flatMap((title) => [title, REFUSED]);
    await window.settlesOn(...messages.slice(2));
    await window.button("Show older messages").click();
    await window.settlesOn(...messages);
    assert.equal(await window.button("Show older messages").count(), 0);

    const byActivity = [titles[0], ...titles.slice(1).reverse()];
    await window.lists(...byActivity.slice(0, 20));
    await window.button("Show more").click();
    await window.lists(...byActivity);
    assert.equal(await window.button("Show more").count(), 0);
  });

  it("orders, renames and deletes chats", async () => {
    await window.lists();
    await converse("A?", "A1");
    await newChat();
    await converse("B?", "B1");
    await window.lists("B?", "A?");
    await page.getByRole("link", { name: "A?" }).click();
    await window.settlesOn("A?", "A1");
    await converse("More?", "A2");
    await window.lists("A?", "B?");

    await window.choose("Rename", "A?");
    await page.keyboard.type("Books");
    await page.keyboard.press("Enter");
    await window.lists("Books", "B?");
    assert.equal((await context.request.patch(window.route, { data: { title: " " } })).status(), 400);

    await window.choose("Delete", "B?");
    await window.button("Cancel").click();
    const { route } = window;
    await window.choose("Delete", "Books");
    await window.button("Delete").click();
    await window.lists("B?");
    await until(() => window.route !== route, PATIENCE_SECONDS);
    await window.settlesOn();
  });

  it("keeps users apart, and deletes all data of only one", async () => {
    const streams = async (bucket) => (await Array.fromAsync(holdfast.list(`${bucket}/`))).map(({ stream }) => stream);
    const asking = page.waitForRequest(/\?ask=/);
    await window.ask("Mine?");
    const step = (await nextStep()).say("One ");
    await window.shows("Mine?", "One ");
    const chat = (await streams("next-chats")).find((name) => name.endsWith(new URL(page.url()).pathname));
    const [, user] = chat.split("/");

    await using strangers = await browser.newContext();
    const stranger = await Window.open(strangers, page.url());
    await stranger.settlesOn();
    await stranger.lists();
    const { request } = strangers;
    assert.equal((await request.put((await asking).url().replace("?ask=", "?stop="))).status(), 204);
    assert.equal((await request.patch(window.route, { data: { title: "Taken" } })).status(), 404);
    assert.equal((await request.get(`${origin}/api/chats/..%2F${user}`)).status(), 404);
    for (const url of [window.route, `${origin}/api/chats`]) assert.equal((await request.delete(url)).status(), 204);
    assert.deepEqual((await converse("Theirs?", "Yes", stranger)).contents, ["Theirs?"]);
    step.say("two");
    await page.reload();
    await window.shows("Mine?", "One two");
    await window.lists("Mine?");

    await window.button("Delete all my data").click();
    await window.button("Delete").click();
    await window.lists();
    await until(() => step.isAborted, PATIENCE_SECONDS);
    for (const bucket of ["next-chats", "next-chats-answers"]) await eventually(() => streams(`${bucket}/${user}`), []);
    await stranger.keeps("Theirs?", "Yes");
  });

  it("works on a phone, and with only a keyboard", async () => {
    await page.setViewportSize({ width: 360, height: 640 });
    const word = "w".repeat(200);
    await page.keyboard.type(word);
    await page.keyboard.press("Shift+Enter");
    await page.keyboard.type("Why?");
    await page.keyboard.press("Enter");
    (await nextStep()).say(word).finish();
    await window.settlesOn(`${word}\nWhy?`, word);
    const overflows = (all) => all.some((element) => element.scrollWidth > element.clientWidth);
    assert.ok(!(await page.locator("html, .scroller").evaluateAll(overflows)));

    const drawer = page.getByRole("navigation");
    await drawer.waitFor({ state: "hidden" });
    await window.button("Show chats").press("Enter");
    await drawer.waitFor();
    await page.keyboard.press("Tab");
    await page.keyboard.press("Enter");
    await drawer.waitFor({ state: "hidden" });
    await window.settlesOn();
  });

  it("gets answers from the example's own mock", async () => {
    await workers.at(-1).kill("SIGTERM");
    startWorker({ MODEL: undefined });
    await page.getByLabel("Tone").selectOption("concise");
    await window.button("Find books about the sea").click();
    const found = ["Find books about the sea", "[Search for “the sea”: 2 found]We have Moby-Dick and Treasure Island."];
    await window.settlesOn(...found);
    await window.ask("Order Moby-Dick");
    await window.button("Approve").click();
    await window.settlesOn(...found, "Order Moby-Dick", `${order("Ordered")}Your book is on its way.`);
  });
});

it("rejects another site whose name resolves to loopback, on every route", async () => {
  const chat = crypto.randomUUID();
  const routes = {
    [`/${chat}`]: ["GET"],
    "/api/chats": ["GET", "DELETE"],
    [`/api/chats/${chat}`]: ["GET", "PUT", "PATCH", "DELETE"],
  };
  const headers = { host: `localhost.other.test:${new URL(origin).port}` };
  for (const [path, methods] of Object.entries(routes)) {
    for (const method of methods) assert.equal(await statusOf(new URL(path, origin), { method, headers }), 403, path);
  }
});

it("finishes four responses in turn in the Edge runtime", async () => {
  const signal = AbortSignal.timeout(PATIENCE_SECONDS * 1000);
  const response = await fetch(`${origin}/api/edge`, { method: "POST", signal });
  assert.equal(response.status, 200, webServer.output);
  const { runtime, responses } = await response.json();
  assert.equal(runtime, "edge");
  const stored = [];
  for (const { stream, closeReason } of responses) {
    const read = await fetch(holdfast.url(stream), { headers: { authorization: `Bearer ${env.HOLDFAST_TOKEN}` } });
    stored.push([await read.text(), closeReason]);
  }
  assert.deepEqual(stored, [1, 2, 3, 4].map((number) => [`Answer ${number}`, "complete"]));
});

it("has the versions that the example names", () => {
  const manifestIn = (path) => JSON.parse(readFileSync(join(path, "package.json")));
  const example = manifestIn(EXAMPLE);
  const tested = manifestIn(import.meta.dirname);
  for (const [name, version] of Object.entries({ ...example.dependencies, ...example.devDependencies })) {
    if (name !== "@holdfast/client") assert.equal(tested.dependencies[name], version, name);
  }
});
