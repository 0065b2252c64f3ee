// Tools and approvals in `useChat`, where the SDK's transport offers no comparison: retries, reloads and lost streams.
import assert from "node:assert/strict";
import { describe, it } from "node:test";

import { AgentApplication, entriesOf } from "./use-chat-agent.mjs";
import { actionOf, TOGETHER, unavailable, until } from "./use-chat-application.mjs";

const textsOf = (prompt) => prompt.flatMap(({ content }) => content.map(({ type, text, output }) => text ?? output?.value ?? type));

describe("tools in useChat", TOGETHER, () => {
  it("retracts several steps for a retry, and repeats no tool that once() protects", async (test) => {
    const application = new AgentApplication(test, { usesOnce: true });
    const { agent } = application;
    agent.failures = [4];
    const page = await application.ask();
    page.sent = page.sendMessage({ text: "weather>weather>slow>hang" });
    const pages = [page];
    await page.shows("weather>weather>slow>hang", "[sunny][sunny][input-available]");
    pages.push(await application.open());
    await pages[1].shows(...page.shown);
    await until(() => agent.held);
    agent.release();
    for (const each of pages) await each.shows("weather>weather>slow>hang", "[sunny][sunny][late]A8");
    agent.release();
    pages.push(await application.open());
    for (const each of pages) await each.ends("ready", "weather>weather>slow>hang", "[sunny][sunny][late]A8[complete]");
    assert.deepEqual([agent.runs, agent.prompts.length], [["weather", "weather", "slow"], 8]);
  });

  it("retries a continuation without losing the earlier steps or paying twice", async (test) => {
    const application = new AgentApplication(test, { usesOnce: true });
    application.agent.failures = [3];
    const page = await application.ask("pay>weather");
    await page.decide(true);
    await page.ends("ready", "pay>weather", "[paid][complete][sunny]A5[complete]");
    await (await application.open()).ends("ready", ...page.shown);
    assert.deepEqual(application.agent.runs, ["pay", "weather"]);
  });

  it("fails after a tool that is not protected, and continues with its result", async (test) => {
    const application = new AgentApplication(test);
    application.agent.failures = [2];
    await application.ask("weather");
    const page = await application.open();
    await page.ends("error", "weather", "[sunny][failed]");
    await page.sendMessage();
    await page.ends("ready", "weather", "[sunny][failed]A3[complete]");
    assert.deepEqual([page.calls, application.agent.runs], [[], ["weather"]]);
  });

  it("runs a pending tool of the page after a reload, and no other", async (test) => {
    const application = new AgentApplication(test);
    const closed = await application.open({}, { onToolCall() {} });
    await closed.sendMessage({ text: "weather+locate" });
    const page = await application.open();
    await page.ends("ready", "weather+locate", "[sunny][north][complete]A2[complete]");
    assert.deepEqual(page.calls, ["locate"]);
  });

  it("sends the next step after a reload between two requests", async (test) => {
    const application = new AgentApplication(test, { steps: 1 });
    const closed = await application.open({}, { sendAutomaticallyWhen: () => false });
    await closed.sendMessage({ text: "weather" });
    await (await application.open()).ends("ready", "weather", "[sunny][complete]A2[complete]");
  });

  it("keeps an approval through a reload, and runs no decided tool in one during the continuation", async (test) => {
    const application = new AgentApplication(test);
    await application.ask("locate>pay>hang");
    const deciding = await application.open();
    await deciding.ends("ready", "locate>pay>hang", "[north][complete][approval-requested][complete]");
    await deciding.decide(true);
    await deciding.shows("locate>pay>hang", "[north][complete][paid][complete]A3");
    const page = await application.open();
    await page.shows(...deciding.shown);
    application.agent.release();
    for (const each of [deciding, page]) await each.ends("ready", "locate>pay>hang", "[north][complete][paid][complete]A3[complete]");
    assert.deepEqual(...[page, deciding].map(({ messages }) => JSON.parse(JSON.stringify(messages))));
    assert.deepEqual([page.calls, application.agent.runs], [[], ["locate", "pay"]]);
  });

  it("sends an approval whose stream was lost before its ending", async (test) => {
    const application = new AgentApplication(test);
    const page = await application.open({ retryMs: 1 });
    const { network } = application;
    application.network = async (request, serve) => {
      if (actionOf(request) !== "answer") return serve(request);
      application.network = unavailable;
      const { parts: values } = await until(async () => (await application.chat.read()).find((turn) => turn.closeReason));
      return new Response(`data: ${JSON.stringify({ values })}\n\n`, { headers: { "content-type": "text/event-stream" } });
    };
    await page.sendMessage({ text: "pay" });
    await page.ends("error", "pay", "[approval-requested]");
    application.network = network;
    await page.decide(true);
    await page.ends("ready", "pay", "[paid]A2[complete]");
  });

  it("repeats a continuation whose response was lost, and runs its tool once", async (test) => {
    const application = new AgentApplication(test);
    await application.ask("pay");
    const page = await application.open({ retryMs: 1 });
    const { network } = application;
    application.network = (request, serve) => (actionOf(request) === "answer" ? unavailable() : serve(request));
    await page.decide(true);
    await until(async () => page.error && (await application.chat.read())[1].closeReason);
    application.network = network;
    await page.sendMessage();
    await page.ends("ready", "pay", "[paid][complete]A2[complete]");
    assert.deepEqual(application.agent.runs, ["pay"]);
  });

  it("sends no further step after a stop that has missed its step", async (test) => {
    const application = new AgentApplication(test, { steps: 1 });
    const page = await application.ask();
    application.network = async (request, serve) => {
      if (actionOf(request) !== "answer") return serve(request);
      await until(async () => (await application.chat.read())[0].closeReason);
      await page.transport.stop();
      return serve(request);
    };
    await page.sendMessage({ text: "weather" });
    await page.ends("ready", "weather", "[sunny][complete]");
  });

  it("does not run a call that a later message has replaced", async (test) => {
    const application = new AgentApplication(test);
    const page = await application.ask("pay", "say");
    await page.addToolApprovalResponse({ id: page.messages[1].parts[1].approval.id, approved: true });
    await page.sendMessage();
    assert.deepEqual([page.error.message, application.agent.runs], ["A later message has replaced this request.", []]);
  });

  it("runs a call that is approved after a continuation without it", async (test) => {
    const application = new AgentApplication(test);
    const page = await application.ask("pay+weather");
    await page.sendMessage();
    await page.decide(true);
    await page.sendMessage();
    await page.ends("ready", "pay+weather", "[paid][sunny][complete]A2[complete]A3[complete]");
  });

  it("does not continue by itself after a limit has cut a call", async (test) => {
    const application = new AgentApplication(test);
    const page = await application.ask("weather+cut");
    await page.ends("ready", "weather+cut", "[output-error][failed]");
    assert.deepEqual([page.finishReason, page.lastMessage.parts.at(-1).data], ["length", { closeReason: "failed", finishReason: "length" }]);
    await (await application.open()).ends("ready", ...page.shown);
  });

  it("gives the model no blank text, no bare reasoning and no call without a result", async (test) => {
    const application = new AgentApplication(test);
    const page = await application.ask(" ", "blank", "weather>think only", "weather+cut", "pay+choose", "share");
    await page.decide(true);
    await until(() => !page.isBusy && application.agent.prompts.length === 8);
    const prompt = application.agent.prompts.at(-1);
    const [none, lacking] = ["[There was no answer.]", "The call has got no result."];
    assert.deepEqual(textsOf(prompt), [
      ...["[Empty message.]", "A1", "blank", none, "weather>think only", "tool-call", "sunny", "weather+cut", none],
      ...["pay+choose", "tool-call", "tool-call", lacking, lacking, "share", "tool-call", lacking],
    ]);
  });

  it("gives the model the results and denials that a question has followed", async (test) => {
    const application = new AgentApplication(test, { isAutomatic: false });
    const page = await application.ask("locate+pay");
    await page.decide(false, "Too much.");
    await page.sendMessage({ text: "say" });
    const reloaded = await application.open();
    await reloaded.ends("ready", "locate+pay", "[north][output-denied][complete]", "say", "A2[complete]");
    await reloaded.regenerate();
    for (const prompt of application.agent.prompts.slice(1)) {
      const outputs = entriesOf(prompt).flatMap(({ output }) => output?.value ?? output?.reason ?? []);
      assert.deepEqual(outputs, ["north", "Too much."]);
    }
  });
});
