// Runs what the pages say, and checks what a person would see. The last line is a summary; the exit code is 1 if a check failed.
import assert from "node:assert/strict";
import { AsyncLocalStorage } from "node:async_hooks";
import { mkdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { fileURLToPath, pathToFileURL } from "node:url";

import { chromium } from "playwright-core";

import { chat } from "./chat.mjs";
import { Server } from "./client.mjs";
import { perUserStreams } from "./per-user-streams.mjs";
import { blocks, freePort, killAll, PATIENCE_S, Program, until } from "./programs.mjs";
import { chatRecovery } from "./recovery.mjs";
import { responses } from "./responses.mjs";
import { rejectsOtherSites, servePage } from "./sites.mjs";
import { chatWorkers, webhookReceiver } from "./subscriptions.mjs";

const [docs, ...modes] = process.argv.slice(2);
const work = fileURLToPath(new URL(".", import.meta.url));
const example = (name) => join(work, "examples", name);
const JSON_TYPE = { "content-type": "application/json" };

/** Settings of CI for the compiler are for Holdfast, not for an example. */
const OF_CI = /^(HOLDFAST|RUST|CLIPPY|ROCKSDB|CARGO_PROFILE)/;
const inherited = Object.fromEntries(Object.entries(process.env).filter(([name]) => !OF_CI.test(name)));

/** The windows of the running check. One that stayed open would go on reconnecting, and slow the other checks. */
const windows = new AsyncLocalStorage();

let browser, passed = 0, failed = 0;

/** A node, and how to use it. */
class Node {
  /** The tokens of each example. */
  tokens = {};

  static async create(mode) {
    return new Node(mode, await Server.create(mode, mode === "tokens" ? { "access.rules": join(work, mode, "access.toml") } : {}));
  }

  constructor(mode, server) {
    this.mode = mode;
    this.server = server;
    this.address = server.address;
    this.url = server.url;
    this.folder = join(work, mode);
    // `holdfast`, `python` and `pip` are those of this test.
    const path = [join(work, "bin"), join(work, "venv", "bin"), inherited.PATH].join(":");
    this.env = { ...inherited, PATH: path, HOLDFAST_URL: this.url, CARGO_TARGET_DIR: join(work, "rust"), CURL_HOME: this.folder };
  }

  async start() {
    rmSync(this.folder, { recursive: true, force: true });
    mkdirSync(this.folder, { recursive: true });
    if (this.mode === "tokens") {
      this.token = (await this.run("holdfast token create test --rights read,append,create,delete --file access.toml").succeeds()).trim();
      this.env.HOLDFAST_TOKEN = this.token;
      // `curl` sends the token, too.
      writeFileSync(join(this.folder, ".curlrc"), `header = "Authorization: Bearer ${this.token}"\n`, { mode: 0o600 });
    }
    this.headers = this.token ? { authorization: `Bearer ${this.token}` } : {};
    await this.server.start();
    await this.server.ready("/readyz/serving");
    if (this.token) assert.equal((await fetch(`${this.url}/v1/stream/a/b`)).status, 401, "without a token");
  }

  run(command, folder = this.folder, env = {}) {
    return new Program(this.here(command), folder, { ...this.env, ...env });
  }

  /** The text of a page, with the address of this node. */
  here(text) {
    return text.replaceAll(/(127\.0\.0\.1|localhost):4437/g, this.address);
  }

  async stream(name) {
    const response = await fetch(`${this.url}/v1/stream/${name}`, { headers: this.headers });
    assert.equal(response.status, 200, name);
    return response.text();
  }

  /** The commands of an example, without the first, which starts the node, and those that create tokens. */
  async example(name) {
    const [serve, ...commands] = blocks(join(example(name), "README.md")).flatMap((block) => block.split("\n"));
    assert.equal(serve, "holdfast serve");
    const exports = commands.filter((command) => command.startsWith("export "));
    assert(exports.length, `${name}/README.md creates no tokens`);
    this.tokens[name] ??= this.token ? this.create(exports) : { HOLDFAST_TOKEN: undefined, PAGE_TOKEN: undefined };
    return { env: await this.tokens[name], commands: commands.filter((command) => !exports.includes(command)) };
  }

  /** Runs commands that create tokens. The example has no others. */
  async create(exports) {
    const tokens = { HOLDFAST_TOKEN: undefined, PAGE_TOKEN: undefined };
    const names = exports.map((command) => command.match(/^export (\w+)=/)[1]);
    const program = this.run([...exports, ...names.map((name) => `echo "$${name}"`)].join("\n"), this.folder, tokens);
    const printed = (await program.succeeds()).trim().split("\n");
    for (const [at, name] of names.entries()) {
      tokens[name] = printed[at];
      const headers = { authorization: `Bearer ${tokens[name]}` };
      // The node reads the file again when it changes.
      const isKnown = async () => (await fetch(`${this.url}/v1/stream/a/b`, { headers })).status !== 401;
      await until(isKnown).catch(() => { throw new Error(`the node does not know ${name}: ${program.output}`); });
    }
    return tokens;
  }
}

/** A page in a window of its own, as another person would have it. */
async function open(url) {
  const context = windows.getStore().use(await browser.newContext());
  context.setDefaultTimeout(PATIENCE_S * 1000);
  const page = await context.newPage();
  page.on("pageerror", (error) => { page.error = error; });
  await page.goto(url);
  return page;
}

/** Waits until a page shows a text. */
async function shows(page, selector, what) {
  // A page that is being loaded has no text.
  const text = () => page.$eval(selector, (element) => element.value ?? element.textContent).catch(() => "");
  await until(async () => what.test(await text())).catch(async () => {
    throw new Error(`${page.url()} shows "${await text()}", not ${what}. ${page.error ?? ""}`);
  });
  return text();
}

async function aiAnswer(node) {
  const { env, commands: [start] } = await node.example("ai-answer");
  // The answer stalls in the middle until this file exists.
  const resume = join(node.folder, "resume-answer");
  const stall = { NODE_OPTIONS: `--import=${pathToFileURL(join(work, "stall.mjs"))}`, RESUME_FILE: resume };
  const server = node.run(start, example("ai-answer"), { ...env, ...stall, PORT: await freePort() });
  const [, url] = await server.says(/Open (http\S+)/);
  await rejectsOtherSites(url, "/answers");
  const mine = await open(url);
  await mine.click("button");
  const begun = await shows(mine, "#answer", /.{50}/);
  const yours = await open(mine.url());
  await mine.reload();
  for (const page of [mine, yours]) await shows(page, "#answer", /.{50}/);
  writeFileSync(resume, "");
  const answers = [];
  for (const page of [mine, yours]) {
    await shows(page, "#state", /^Complete/);
    answers.push(await shows(page, "#answer", /miss nothing\.$/));
  }
  assert(begun.length < answers[0].length, "the answer was complete before the reload");
  assert(answers[0].startsWith(begun));
  assert.equal(answers[0], answers[1]);
  assert.equal(answers[0], await node.stream(`answers/${mine.url().split("#")[1]}`));
  rmSync(resume);
  await mine.click("form button");
  await mine.click("#stop");
  await shows(mine, "#state", /^Stopped/);
  await server.kill();
}

async function sharedDocument(node) {
  const { env, commands: [start] } = await node.example("shared-document");
  const server = node.run(start, example("shared-document"), { ...env, PORT: await freePort() });
  const [, url] = await server.says(/Open (http\S+)/);
  await rejectsOtherSites(url);
  const pages = [await open(url), await open(url)];
  for (const page of pages) await page.waitForSelector("textarea:enabled");
  await pages[0].type("textarea", "😀 ");
  await shows(pages[1], "textarea", /^😀 $/);
  // Both write at the same time, enough for a snapshot, and one replaces an emoji by another that begins with the same half.
  const sentence = "This page has written a sentence of more than fifty letters. ";
  await Promise.all(pages.map((page) => page.locator("textarea").pressSequentially(sentence)));
  await pages[1].evaluate(() => {
    const area = document.querySelector("textarea");
    area.value = area.value.replace("😀", "😁");
    area.dispatchEvent(new Event("input"));
  });
  const texts = () => Promise.all(pages.map((page) => page.inputValue("textarea")));
  const text = await until(async () => {
    const [one, two] = await texts();
    return one === two && one.includes("😁") && one.length === 3 + 2 * sentence.length && one;
  }).catch(async () => assert.fail(`they differ, or lack something:\n${(await texts()).join("\n")}`));
  const snapshot = () => fetch(`${node.url}/documents/welcome/snapshot`, { headers: node.headers });
  await until(async () => (await snapshot()).ok);
  // A new page begins with the snapshot.
  const late = await open(url);
  await late.waitForSelector("textarea:enabled");
  await until(async () => (await late.inputValue("textarea")) === text);
  await server.kill();
}

async function jobProgress(node) {
  const { env, commands: [start, follow, serve] } = await node.example("job-progress");
  const server = node.run(serve, example("job-progress"), { PORT: await freePort(), PYTHONUNBUFFERED: "1" });
  const [url] = await server.says(/http:\S+\//);
  const page = await open(url);
  await page.fill("[name=stream]", node.here(await page.inputValue("[name=stream]")));
  await page.fill("[name=token]", env.HOLDFAST_TOKEN ?? "");
  // The job's last pause lasts until the page has shown some progress, however slow the browser is.
  const hold = join(work, "job-is-held");
  writeFileSync(hold, "");
  const pause = `sleep() { command sleep "$@"; while [ "$done" = 50 ] && [ -e "$HOLD" ]; do command sleep 0.1; done; }; export -f sleep`;
  const job = node.run(`${pause}\n${start}`, example("job-progress"), { ...env, HOLD: hold });
  await job.says(/created/);
  const shell = node.run(follow, example("job-progress"), env);
  await page.click("button");
  const [begun] = (await shows(page, "#state", /^\d+ of 50: photo/)).split(" ");
  assert(Number(begun) < 50, "the page saw only the end");
  rmSync(hold);
  await job.succeeds();
  await shows(page, "#state", /^50 of 50: photo-50.jpg. The job has ended.$/);
  assert.equal(await page.$eval("progress", (bar) => bar.value / bar.max), 1);
  const lines = (await shell.succeeds()).trim().split("\n").map((line) => JSON.parse(line).done);
  assert.deepEqual(lines, Array.from({ length: 50 }, (_, at) => at + 1));
  await server.kill();
}

/** Kills the producer and the consumer, and starts them again. */
async function exactlyOnce(node, folder, { install, produce, consume, result }) {
  const { env } = await node.example("producer-consumer");
  const cwd = example(`producer-consumer/${folder}`);
  for (const name of ["orders.db", "orders.json"]) rmSync(join(cwd, name), { force: true });
  if (install) await node.run(install, cwd, env).succeeds();
  let consumer = node.run(consume, cwd, env);
  for (const last of [50, 120]) {
    const producer = node.run(produce, cwd, env);
    await producer.says(new RegExp(`order ${last} is stored`));
    await Promise.all([producer.kill(), consumer.kill()]);
    consumer = node.run(consume, cwd, env);
  }
  const last = await node.run(produce, cwd, env).succeeds();
  assert(!last.includes("order 119 "), "the last producer began anew");
  const wanted = "200 39900";
  await until(async () => (await result(cwd)) === wanted)
    .catch(async () => assert.fail(`orders and cents: ${await result(cwd)}, not ${wanted}\n${consumer.output}`));
  const orders = JSON.parse(await node.stream(`orders/${folder}`));
  assert.deepEqual(orders.map((order) => order.number), Array.from({ length: 200 }, (_, at) => at));
  await consumer.kill();
}

const python = (node) => {
  const [install, produce, consume] = blocks(join(example("producer-consumer"), "README.md"), "Python")[0].split("\n");
  const query = "import sqlite3; print(*sqlite3.connect('orders.db').execute('SELECT count(*), sum(cents) FROM orders').fetchone())";
  const result = async (cwd) => (await node.run(`python3 -c "${query}"`, cwd).succeeds()).trim();
  return exactlyOnce(node, "python", { install, produce, consume, result });
};

const rust = (node) => {
  const [produce, consume] = blocks(join(example("producer-consumer"), "README.md"), "Rust")[0].split("\n");
  const result = (cwd) => {
    try {
      const { orders, cents } = JSON.parse(readFileSync(join(cwd, "orders.json"), "utf8"));
      return `${orders} ${cents}`;
    } catch { return "none yet"; }
  };
  return exactlyOnce(node, "rust", { produce, consume, result });
};

async function clients(node) {
  const page = join(docs, "guides/clients.md");
  const cwd = join(work, "programs");
  mkdirSync(cwd, { recursive: true });
  writeFileSync(join(cwd, "package.json"), "{}");
  await node.run(`[ -x ${work}/venv/bin/python ] || python3 -m venv ${work}/venv`, cwd).succeeds();
  const news = blocks(page, "JavaScript and TypeScript")[2];
  const programs = [
    ["JavaScript and TypeScript", "node client.mjs", [/hello/], /news/],
    ["Python", "python client.py", [/hello/], /news/],
    ["Shared state", "node state.mjs", [/online: false/, /online: true/]],
    ["Yjs", "node yjs.mjs", [/hello/]],
    ["AI SDK", "node aisdk.mjs", [/text-start/, /delta: 'hello'/, /text-end/]],
    ["TanStack AI", "node tanstack.mjs", [/Say hello/, /"content": "hello"/]],
  ];
  for (const [heading, command, prints, live] of programs) {
    await check(`${node.mode}: docs/guides/clients.md, ${heading}`, async () => {
      const [install, code] = blocks(page, heading);
      await node.run(install, cwd).succeeds();
      await fetch(`${node.url}/v1/stream/chat/room`, { method: "DELETE", headers: node.headers });
      writeFileSync(join(cwd, command.split(" ")[1]), node.here(code).replace("4438", await freePort()));
      const program = node.run(command, cwd);
      for (const text of prints) await program.says(text);
      if (live) {
        // It follows from the offset of its first read, so it cannot miss the message.
        assert(!live.test(program.output));
        await node.run(news, cwd).succeeds();
        await program.says(live);
      }
      await program.kill();
    });
  }
  await check(`${node.mode}: docs/guides/clients.md, shell and EventSource`, async () => {
    const [create, append, read, follow] = blocks(page, "Shell")[0].split("\n");
    await node.run(create.replace("curl", "curl -f"), cwd).succeeds();
    await node.run(append.replace("curl", "curl -f"), cwd).succeeds();
    assert.match(await node.run(read).succeeds(), /\[\{"text":"hello"\}\]/);
    const events = node.run(follow);
    await events.says(/data:\[\{"text":"hello"\}\]/);
    const access = node.token ? `&access_token=${node.token}` : "";
    const html = node.here(blocks(page, "EventSource")[0]).replace("live=sse", `live=sse${access}`);
    const window = await open(await servePage(html));
    await shows(window, "#messages", /^hello\n$/);
    await node.run(append.replace("hello", "news")).succeeds();
    await shows(window, "#messages", /^hello\nnews\n$/);
    await events.says(/news/);
    await events.kill();
  });
}

async function quickstart(node) {
  const page = join(docs, "quickstart.md");
  const [create, reads, html, append] = blocks(page).filter((block) => block.includes("/v1/stream/hello"));
  for (const command of create.split("\n")) {
    assert.equal((await node.run(command).succeeds()).includes("error"), false, command);
  }
  const [read, follow] = reads.split("\n");
  assert.match(await node.run(read).succeeds(), /hello world, /);
  const events = node.run(follow);
  await events.says(/data:hello world, /);
  const window = await open(await servePage(node.here(html)));
  await shows(window, "#text", /^hello world, $/);
  await node.run(append).succeeds();
  await shows(window, "#text", /^hello world, and hello again\. $/);
  await events.says(/data:and hello again\. /);
  await events.kill();
  const console = await open(`${node.url}/`);
  assert.match(await console.title(), /Holdfast/);
  await shows(console, "body", /hello|_default/);
}

async function check(name, test) {
  const began = performance.now();
  try {
    await using opened = new AsyncDisposableStack();
    await windows.run(opened, test);
    passed++;
    console.log(`passed  ${name} (${((performance.now() - began) / 1000).toFixed(1)} s)`);
  } catch (error) {
    failed++;
    console.log(`FAILED  ${name}: ${error.message}`);
  }
}

try {
  const args = ["--disable-background-networking", "--disable-component-update"];
  browser = await chromium.launch({ executablePath: process.env.CHROMIUM, args, timeout: PATIENCE_S * 1000 });
  const selected = modes.flatMap((mode) => mode.split(" "));
  const env = { ...inherited, PATH: `${join(work, "bin")}:${inherited.PATH}` };
  const withOwnNodes = {
    "per-user-streams": (folder) => perUserStreams({ folder, guide: join(docs, "guides/per-user-streams.md"), env, open, shows }),
    "webhook-receiver": (folder) => webhookReceiver({ folder, env }),
    "chat-workers": (folder) => chatWorkers({ folder, env }),
    "chat-recovery": () => chatRecovery({ root: join(docs, ".."), folder: example("chat-workers"), env }),
  };
  const due = selected.filter((name) => name in withOwnNodes);
  const runDue = () => Promise.all(due.splice(0).map((name) => check(name, () => withOwnNodes[name](example(name)))));
  for (const mode of selected.filter((mode) => !(mode in withOwnNodes))) {
    assert(["local", "tokens"].includes(mode), `"${mode}" is none of: local, tokens, ${Object.keys(withOwnNodes).join(", ")}`);
    const node = await Node.create(mode);
    await node.start();
    const run = async (tests) => {
      for (const [name, test] of Object.entries(tests)) await check(`${mode}: ${name}`, () => test(node));
    };
    await Promise.all([
      // The node of the quickstart has no access rules.
      run({ "ai-answer": aiAnswer, ...(mode === "local" && { "docs/quickstart.md": quickstart }) }).then(runDue),
      run({ "shared-document": sharedDocument, "job-progress": jobProgress, chat: () => chat({ node, folder: example("chat"), open }) }),
      run({ "producer-consumer in Python": python, "producer-consumer in Rust": rust }),
      run({ "docs/guides/responses.md": () => responses({ node, guide: join(docs, "guides/responses.md"), open, shows }) }),
      clients(node),
    ]);
    await killAll();
    await node.server.kill();
  }
  await runDue();
} catch (error) {
  failed++;
  console.log(`FAILED  ${error.message}`);
} finally {
  await killAll();
  await browser?.close();
}
console.log(`examples: ${passed} passed, ${failed} failed`);
process.exit(failed || !passed ? 1 : 0);
