// What the transport adds to `useChat`: the turns of other windows, older turns, and the deletion of a chat.
import assert from "node:assert/strict";
import { describe, it } from "node:test";

import { AgentApplication } from "./use-chat-agent.mjs";
import { actionOf, shownOf, TOGETHER, until } from "./use-chat-application.mjs";

async function twoWindows(test, options) {
  const application = new AgentApplication(test, options);
  const pages = [application.connect(await application.ask()), application.connect(await application.ask())];
  const bothEnd = async (...expected) => {
    for (const page of pages) await page.ends(...expected);
  };
  return { application, agent: application.agent, one: pages[0], two: pages[1], bothEnd };
}

describe("connect()", TOGETHER, () => {
  it("shows the running turns, the edits and the stops of another window", async (test) => {
    const { agent, one, two, bothEnd } = await twoWindows(test);
    one.sent = one.sendMessage({ text: "hang" });
    await two.shows("hang", "A1");
    assert.equal(two.status, "streaming");
    agent.release();
    await bothEnd("ready", "hang", "A1[complete]");
    await two.sendMessage({ text: "b" });
    await bothEnd("ready", "hang", "A1[complete]", "b", "A2[complete]");
    await one.sendMessage({ text: "edited", messageId: one.messages[2].id });
    await bothEnd("ready", "hang", "A1[complete]", "edited", "A3[complete]");
    two.sent = two.regenerate({ messageId: two.messages[1].id });
    await one.shows("hang", "A4");
    await one.transport.stop();
    await bothEnd("ready", "hang", "A4[cancelled]");
  });

  it("shows turns that have ended meanwhile, with the error of the last", async (test) => {
    const application = new AgentApplication(test);
    application.agent.failures = [3];
    const late = await application.ask();
    const page = await application.ask("a", "weather");
    await application.connect(late).ends("error", "a", "A1[complete]", "weather", "[sunny][failed]");
    await page.sendMessage({ text: "c" });
    await late.ends("ready", ...page.shown);
    assert.deepEqual(late.calls, []);
  });

  it("shows the decision of another window", async (test) => {
    const { agent, one, two, bothEnd } = await twoWindows(test);
    await one.sendMessage({ text: "pay" });
    await bothEnd("ready", "pay", "[approval-requested][complete]");
    await two.decide(true);
    await bothEnd("ready", "pay", "[paid][complete]A2[complete]");
    assert.deepEqual(agent.runs, ["pay"]);
  });

  for (const [isApproved, result, runs] of [[true, "paid", ["pay"]], [false, "output-denied", []]]) {
    it(`shows that a call is ${result} to a window that decides otherwise`, async (test) => {
      const application = new AgentApplication(test);
      const first = await application.ask("pay");
      const second = await application.ask();
      for (const page of [first, second]) {
        await page.decide(isApproved === (page === first));
        await page.ends("ready", "pay", `[${result}][complete]A2[complete]`);
        assert.equal(page.lastMessage.parts[1].approval.approved, isApproved);
      }
      assert.deepEqual([application.agent.runs, application.agent.prompts.length], [runs, 2]);
    });
  }

  it("calls the model once per step if both windows send by themselves", async (test) => {
    const { agent, one, two, bothEnd } = await twoWindows(test, { steps: 1 });
    one.sent = one.sendMessage({ text: "slow>locate>weather" });
    await two.shows("slow>locate>weather", "[input-available]");
    await until(() => agent.held);
    agent.release();
    await bothEnd("ready", "slow>locate>weather", "[late][complete][north][complete][sunny][complete]A4[complete]");
    assert.equal(agent.prompts.length, 4);
  });
});

describe("delete()", TOGETHER, () => {
  it("aborts the model and empties all connected windows, which can begin a new chat", async (test) => {
    const { application, agent, one, two, bothEnd } = await twoWindows(test);
    one.sent = one.sendMessage({ text: "hang" });
    await two.shows("hang", "A1");
    await two.transport.delete();
    await bothEnd("ready");
    assert.deepEqual(await application.chat.read(), []);
    await one.sendMessage({ text: "new" });
    await bothEnd("ready", "new", "A2[complete]");
    assert.equal(agent.prompts[1].length, 1);
  });

  it("empties a window that has begun the chat, and connects only afterwards", async (test) => {
    const application = new AgentApplication(test);
    const page = await application.ask("a");
    await application.chat.delete();
    await application.connect(page).ends("ready");
  });

  it("rejects the next question of a window that has missed it", async (test) => {
    const application = new AgentApplication(test);
    const [page, other] = [await application.ask("a"), await application.ask()];
    await page.transport.delete();
    await other.sendMessage({ text: "b" });
    assert.deepEqual([other.error.message, await application.chat.read()], ["The chat was deleted. Start a new one.", []]);
    await page.sendMessage({ text: "c" });
    await (await application.open()).ends("ready", "c", "A2[complete]");
  });
});

describe("loadOlder()", TOGETHER, () => {
  const questionsOf = (messages) => shownOf(messages.filter(({ role }) => role === "user"));

  it("returns each message of the branch once, with the decisions of its answer", async (test) => {
    const application = new AgentApplication(test);
    const writer = await application.ask("a", "locate>locate>locate", "b", "old", "older", "oldest");
    await writer.sendMessage({ text: "c", messageId: writer.messages[6].id });
    await writer.sendMessage({ text: "d" });
    application.routeOptions.last = 2;
    const page = await application.open();
    assert.deepEqual(questionsOf(page.messages), ["c", "d"]);
    while (page.transport.hasOlder()) {
      const [newer, older] = await Promise.all([page.transport.loadOlder(), page.transport.loadOlder()]);
      page.messages = [...older, ...newer, ...page.messages];
    }
    assert.deepEqual(page.shown, writer.shown);
    assert.deepEqual(await page.transport.loadOlder(), []);

    await page.sendMessage({ text: "root", messageId: page.messages[0].id });
    const reloaded = await application.open();
    assert.deepEqual([questionsOf(reloaded.messages), reloaded.transport.hasOlder()], [["root"], false]);
  });

  it("keeps the turns that are not loaded before an edit of the first message", async (test) => {
    const application = new AgentApplication(test);
    // Unlike those of a page, these questions do not name their parents.
    for (const id of ["a", "b", "c"]) await application.chat.ask(id, id);
    application.routeOptions.last = 1;
    const page = await application.open();
    await page.ends("ready", "c", "A3[complete]");
    await page.sendMessage({ text: "edited", messageId: "c" });
    assert.equal(application.agent.prompts.at(-1).length, 5);
    while (page.transport.hasOlder()) page.messages = [...(await page.transport.loadOlder()), ...page.messages];
    assert.deepEqual(questionsOf(page.messages), ["a", "b", "edited"]);
  });

  it("is not needed for a page with a few edits", async (test) => {
    const application = new AgentApplication(test);
    await (await application.ask("a", "b", "c", "d")).regenerate();
    application.routeOptions.last = 4;
    const requests = [];
    application.network = (request, serve) => {
      requests.push(actionOf(request));
      return serve(request);
    };
    assert.deepEqual([questionsOf((await application.load()).messages), requests], [["b", "c", "d"], [undefined]]);
  });
});
