// The transport with the route of the Python package, and a chat that the workers of both packages answer.
// test_use_chat.py has their Python side.
import assert from "node:assert/strict";
import { describe, it } from "node:test";

import { AgentApplication, entriesOf } from "./use-chat-agent.mjs";
import { buffering, TOGETHER } from "./use-chat-application.mjs";

const { PYTHON_URL } = process.env;

class PythonApplication extends AgentApplication {
  serve = async (request) => {
    const { method, headers, signal } = request;
    const query = new URLSearchParams([...new URL(request.url).searchParams, ...Object.entries(this.routeOptions)]);
    const body = (await request.text()) || undefined;
    return fetch(`${PYTHON_URL}/chats/${this.name}?${query}`, { method, headers, body, signal });
  };

  async withPythonWorker(task) {
    const worker = async (method) => assert.ok((await fetch(`${PYTHON_URL}/workers/${this.bucket}`, { method })).ok);
    await this.stopWorker();
    await worker("PUT");
    try {
      await task();
    } finally {
      await worker("DELETE");
      this.startWorker();
    }
  }
}

describe("useChat with Python", TOGETHER, () => {
  it("sends, approves, edits, stops and deletes, and shows that in another window", async (test) => {
    const application = new PythonApplication(test);
    const other = application.connect(await application.ask());
    const page = await application.ask("Grüße 👋", "pay+locate");
    const allEnd = async (...expected) => {
      for (const each of [page, other]) await each.ends("ready", "Grüße 👋", "A1[complete]", ...expected);
      await (await application.open()).ends("ready", ...page.shown);
    };
    await page.decide(true);
    await allEnd("pay+locate", "[paid][north][complete]A3[complete]");
    page.sent = page.sendMessage({ text: "hang", messageId: page.messages[2].id }, { body: { tone: "Be brief." } });
    await page.shows("Grüße 👋", "A1[complete]", "hang", "A4");
    assert.equal(application.agent.prompts[3][0].content, "Be brief.");
    await page.transport.stop();
    await allEnd("hang", "A4[cancelled]");
    await page.transport.delete();
    await other.ends("ready");
  });

  it("polls, and loads older turns", async (test) => {
    const application = new PythonApplication(test);
    await application.ask("a", "b");
    application.routeOptions.last = 1;
    application.network = buffering;
    const page = await application.ask();
    page.sent = page.sendMessage({ text: "hang" });
    await page.shows("b", "A2[complete]", "hang", "A3");
    application.agent.release();
    await page.ends("ready", "b", "A2[complete]", "hang", "A3[complete]");
    while (page.transport.hasOlder()) page.messages = [...(await page.transport.loadOlder()), ...page.messages];
    assert.deepEqual(page.shown.slice(0, 3), ["a", "A1[complete]", "b"]);
  });

  it("lets each worker continue the answers of the other", async (test) => {
    const application = new PythonApplication(test);
    const page = await application.ask("pay");
    const first = ["pay", '[paid in Python][complete]Python after [Tool call: pay {"city":"0-0"}][complete]'];
    await application.withPythonWorker(async () => {
      await page.decide(true);
      await page.ends("ready", ...first);
      await page.sendMessage({ text: "pay" });
    });
    await page.decide(true);
    await page.ends("ready", ...first, "pay", "[paid][complete]A2[complete]");
    await (await application.open()).ends("ready", ...page.shown);
    const results = entriesOf(application.agent.prompts[1]).flatMap(({ output }) => output?.value ?? []);
    assert.deepEqual([results, application.agent.runs], [["paid in Python", "paid"], ["pay"]]);
  });
});
