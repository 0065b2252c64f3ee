// examples/next-chat in Chromium, with a node that requires the token of its README.
import assert from "node:assert/strict";
import { once } from "node:events";
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, afterEach, before, beforeEach, describe, it } from "node:test";

import { chromium } from "playwright-core";

import { blocks, freePort, killAll, Program, until } from "./programs.mjs";
import { startServer } from "./server/index.js";
import { statusOf } from "./sites.mjs";

const EXAMPLE = join(import.meta.dirname, "example");
/** Only ends a test that hangs. */
const PATIENCE_SECONDS = 90;

const directory = mkdtempSync(join(tmpdir(), "holdfast-next-"));
let node, env, origin, browser, webServer;

async function startWebServer() {
  webServer = new Program(`exec next start --hostname 127.0.0.1 --port ${new URL(origin).port}`, EXAMPLE, env);
  await webServer.says(/Ready/, PATIENCE_SECONDS);
}

before(async () => {
  const [createToken] = blocks(join(EXAMPLE, "README.md"), "Tokens");
  const shell = new Program(`holdfast() { "$HOLDFAST" "$@"; }\n${createToken}\necho "token=$HOLDFAST_TOKEN"`, directory, process.env);
  const [, token] = /^token=(.+)$/m.exec(await shell.succeeds());
  node = await startServer({ settings: { "access.rules": join(directory, "access.toml") } });
  env = { ...process.env, HOLDFAST_URL: node.url, HOLDFAST_TOKEN: token };
  origin = `http://127.0.0.1:${await freePort()}`;
  await startWebServer();
  browser = await chromium.launch({ executablePath: process.env.CHROMIUM });
});

after(async () => {
  await browser?.close();
  await killAll();
  await node?.stop();
  rmSync(directory, { recursive: true });
});

/** One step of scripted-model.mjs. */
class Step {
  #socket;
  #hasText = false;

  constructor(socket) {
    // A killed worker resets the connection.
    this.#socket = socket.on("error", () => {}).resume();
  }

  get isAborted() {
    return this.#socket.readableEnded;
  }

  say(delta) {
    if (!this.#hasText) this.#send({ type: "text-start", id: "0" });
    this.#hasText = true;
    this.#send({ type: "text-delta", id: "0", delta });
  }

  callTool(city) {
    this.#send({ type: "tool-call", toolCallId: "0", toolName: "weather", input: JSON.stringify({ city }) });
    this.finish("tool-calls");
  }

  finish(reason = "stop") {
    if (this.#hasText) this.#send({ type: "text-end", id: "0" });
    this.#send({ type: "finish", finishReason: { unified: reason, raw: reason }, usage: { inputTokens: {}, outputTokens: {} } });
    this.#socket.end();
  }

  #send(part) {
    this.#socket.write(`${JSON.stringify(part)}\n`);
  }
}

describe("the page", () => {
  const steps = [];
  const model = createServer((socket) => steps.push(new Step(socket)));
  const nextStep = () => until(() => steps.shift(), PATIENCE_SECONDS);
  let worker, context, page, problems;

  function startWorker(path = "scripted/worker.mjs") {
    worker = new Program(`exec node ${path}`, EXAMPLE, { ...env, MODEL_PORT: model.address().port });
  }

  async function ask(question) {
    await page.getByLabel("Question").fill(question);
    await page.getByRole("button", { name: "Ask" }).click();
  }

  /** Waits until the page has exactly these messages. */
  async function shows(...expected) {
    const shown = () => page.locator(".user, .assistant").allTextContents();
    await until(async () => (await shown()).join("\n") === expected.join("\n"), PATIENCE_SECONDS).catch(() => {});
    assert.deepEqual(await shown(), expected, worker.output);
  }

  /** Waits until the page takes another question, and returns the error that it shows. */
  async function errorWhenIdle() {
    await page.getByRole("button", { name: "Ask", disabled: false }).waitFor();
    return page.locator("main [role=alert]").textContent();
  }

  before(async () => {
    await once(model.listen(0, "127.0.0.1"), "listening");
    startWorker();
  });
  after(() => model.close());

  beforeEach(async () => {
    problems = [];
    context = await browser.newContext();
    context.setDefaultTimeout(PATIENCE_SECONDS * 1000);
    context.on("weberror", (error) => problems.push(error.error()));
    context.on("request", (request) => request.url().startsWith(`${origin}/`) || problems.push(`a request to ${request.url()}`));
    page = await context.newPage();
    await page.goto(origin);
  });

  afterEach(async () => {
    await context.close();
    assert.deepEqual(problems, []);
    assert.equal(steps.splice(0).length, 0, "the model was called too often");
  });

  it("resumes after a reload, an unmount and a closed tab, none of which stops the model", async () => {
    await ask("First?");
    (await nextStep()).callTool("Oslo");
    const first = await nextStep();
    first.say("Warm.");
    first.finish();
    const earlier = ["First?", "[sunny in Oslo] Warm.(complete)", "Second?"];
    await ask("Second?");
    const second = await nextStep();
    second.say("One ");
    await shows(...earlier, "One ");
    const address = page.url();

    await page.reload();
    second.say("two ");
    await shows(...earlier, "One two ");

    await page.evaluate(() => void (globalThis.isSameDocument = true));
    await page.getByRole("link", { name: "New chat" }).click();
    await page.waitForURL((url) => url.href !== address && url.pathname !== "/");
    await shows();
    second.say("three ");
    await page.goBack();
    await shows(...earlier, "One two three ");
    assert.ok(await page.evaluate(() => globalThis.isSameDocument), "the link has loaded another document");

    await page.close();
    second.say("four");
    page = await context.newPage();
    await page.goto(address);
    await shows(...earlier, "One two three four");
    assert.ok(!second.isAborted);
    second.finish();
    await shows(...earlier, "One two three four(complete)");
    assert.equal(await errorWhenIdle(), "");
  });

  it("stores a question once that is sent twice", async () => {
    let sent = 0;
    await page.route(/\?ask=/, async (route) => {
      const response = await route.fetch();
      await (++sent === 1 ? route.abort("connectionreset") : route.fulfill({ response }));
    });
    await ask("Why?");
    (await nextStep()).finish();
    await shows("Why?", "(complete)");
    await page.reload();
    await shows("Why?", "(complete)");
    assert.equal(sent, 2);
  });

  it("continues after the web server is killed", async () => {
    await ask("Why?");
    const step = await nextStep();
    step.say("One ");
    await shows("Why?", "One ");
    await webServer.kill();
    step.say("two ");
    await startWebServer();
    await shows("Why?", "One two ");
    step.say("three");
    step.finish();
    await shows("Why?", "One two three(complete)");
    assert.equal(await errorWhenIdle(), "");
  });

  it("shows only the new attempt after the worker is killed", async () => {
    await ask("Why?");
    const first = await nextStep();
    first.say("Let me look. ");
    first.callTool("Oslo");
    (await nextStep()).say("It is");
    await shows("Why?", "Let me look. [sunny in Oslo] It is");
    await worker.kill();
    startWorker();
    const retry = await nextStep();
    retry.say("Anew");
    await shows("Why?", "Anew");
    retry.finish();
    await shows("Why?", "Anew(complete)");
    assert.equal(await errorWhenIdle(), "");
  });

  it("stops the model, also after a reload, and only for the owner of the chat", async () => {
    const asking = page.waitForRequest(/\?ask=/);
    await ask("Why?");
    const step = await nextStep();
    step.say("One ");
    await shows("Why?", "One ");

    const other = await browser.newContext();
    const url = (await asking).url();
    assert.deepEqual(await (await other.request.get(url.split("?")[0])).json(), []);
    assert.equal((await other.request.put(url.replace("?ask=", "?stop="))).status(), 204);
    await other.close();
    step.say("two");
    await page.reload();
    await shows("Why?", "One two");

    await page.getByRole("button", { name: "Stop" }).click();
    await shows("Why?", "One two(cancelled)");
    assert.equal(await errorWhenIdle(), "");
    await until(() => step.isAborted, PATIENCE_SECONDS);
  });

  it("shows a failure with the application's message, also after a reload", async () => {
    await ask("Is this my password?");
    for (const load of [() => {}, () => page.reload()]) {
      await load();
      await page.getByRole("alert").getByText("Do not send passwords.").waitFor();
      await shows("Is this my password?", "(failed)");
    }
  });

  it("gets an answer from the example's own mock", async () => {
    await worker.kill("SIGTERM");
    startWorker("worker.mjs");
    await ask("Why?");
    const numbers = Array.from({ length: 30 }, (_, index) => `${index + 1} `).join("");
    await shows("Why?", `[sunny in Oslo] ${numbers}(complete)`);
  });
});

it("rejects another site whose name resolves to loopback", async () => {
  const url = new URL(`/api/chats/${crypto.randomUUID()}?ask=1`, origin);
  assert.equal(await statusOf(url, { method: "PUT", headers: { host: `other.test:${url.port}` } }), 403);
});

it("finishes four responses in turn in the Edge runtime", async () => {
  const response = await fetch(`${origin}/api/edge`, { method: "POST", signal: AbortSignal.timeout(PATIENCE_SECONDS * 1000) });
  assert.equal(response.status, 200, webServer.output);
  const { runtime, responses } = await response.json();
  assert.equal(runtime, "edge");
  const stored = [];
  for (const { stream, closeReason } of responses) {
    const read = await fetch(`${node.url}/v1/stream/${stream}`, { headers: { authorization: `Bearer ${env.HOLDFAST_TOKEN}` } });
    stored.push([await read.text(), closeReason]);
  }
  assert.deepEqual(stored, [1, 2, 3, 4].map((number) => [`Answer ${number}`, "complete"]));
});

it("has the versions that the example names", () => {
  const [example, tested] = [EXAMPLE, import.meta.dirname].map((path) => JSON.parse(readFileSync(join(path, "package.json"))));
  for (const [name, version] of Object.entries({ ...example.dependencies, ...example.devDependencies })) {
    if (name !== "@holdfast/client") assert.equal(tested.dependencies[name], version, name);
  }
});
