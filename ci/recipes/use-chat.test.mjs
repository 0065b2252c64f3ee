// The transport for `useChat` through attempts, outages and stops, judged by the state of the SDK's `Chat`.
// ci/suites/next-chat tests the hook in a browser, with processes that are killed.
import assert from "node:assert/strict";
import { describe, it } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";

import { FailResponse } from "@holdfast/client";
import { uiMessagesOf } from "@holdfast/client/ai-sdk";
import { isStepCount, streamText, tool } from "ai";
import { readUIMessageStream as readWithVersion6 } from "ai-6";
import { MockLanguageModelV4 } from "ai/test";
import { z } from "zod";

import { actionOf, Application, buffering, channel, Page, ROUTE, TOGETHER, unavailable, until } from "./use-chat-application.mjs";

function valueModel() {
  const output = channel();
  return { output: output.stream, say: output.send, finish: output.close, fail: () => output.throw(new Error("busy")), throw: output.throw };
}

const echoModel = (messages) => ({ output: [messages.map(({ content }) => content).join(" ")] });

/** The real `streamText()`, with a provider that the test controls. It can call a tool twice, with the same id. */
function messageModel(messages, abortSignal) {
  const usage = { inputTokens: { total: 1 }, outputTokens: { total: 1 } };
  const steps = [channel()];
  let started = 0;
  let hasText = false;
  const endStep = (reason, ...parts) => {
    if (hasText) steps.at(-1).send({ type: "text-end", id: "0" });
    hasText = false;
    steps.at(-1).send(...parts, { type: "finish", finishReason: { unified: reason, raw: reason }, usage });
    steps.at(-1).close();
    steps.push(channel());
  };
  const model = new MockLanguageModelV4({ doStream: async () => ({ stream: steps[started++].stream }) });
  const look = tool({ inputSchema: z.object({ at: z.string() }), execute: ({ at }) => `saw ${at}` });
  const result = streamText({ model, messages, abortSignal, tools: { look }, stopWhen: isStepCount(5), onError() {} });
  const messageMetadata = ({ part }) => (part.type === "finish" ? { model: "mock" } : undefined);
  const options = { originalMessages: [], generateMessageId: () => crypto.randomUUID(), messageMetadata, onError: () => "Try later." };
  const thrown = Promise.withResolvers();
  /** Passes the chunks on, until the application throws. */
  async function* relay() {
    const reader = uiMessagesOf(result, options).getReader();
    for (;;) {
      const { done, value } = await Promise.race([reader.read(), thrown.promise]);
      if (done) return;
      yield value;
    }
  }
  return {
    output: relay(),
    say(delta) {
      if (!hasText) steps.at(-1).send({ type: "text-start", id: "0" });
      hasText = true;
      steps.at(-1).send({ type: "text-delta", id: "0", delta });
    },
    look: (at) => endStep("tool-calls", { type: "tool-call", toolCallId: "0", toolName: "look", input: JSON.stringify({ at }) }),
    finish: () => endStep("stop"),
    fail: () => endStep("error", { type: "error", error: new Error("busy") }),
    throw: thrown.reject,
  };
}

const FORMS = {
  text: { contentType: "text/plain", createModel: valueModel },
  messages: { contentType: "application/json", createModel: messageModel },
  values: { contentType: "application/json", createModel: valueModel },
};

/** An application whose model does what the test says. */
class Scripted extends Application {
  routeOptions = { maxQuestionBytes: 100 };

  constructor(test, { contentType, createModel }, options) {
    const calls = [];
    const generate = (messages, signal) => {
      const model = createModel(messages, signal);
      const answer = (text) => {
        model.say(text);
        model.finish();
      };
      calls.push({ ...model, answer, messages, signal });
      return model.output;
    };
    super(test, generate, { contentType, ...options });
    this.nextCall = () => until(() => calls.shift());
  }

  async ask(text, options) {
    const page = await this.open(options);
    await page.resumed;
    page.sent = page.sendMessage({ text });
    return { page, call: await this.nextCall() };
  }
}

/** Passes a body on in pieces, with a pause before each. */
async function slowly(response, pieces, pauseMs, signal) {
  const bytes = await response.bytes();
  const size = Math.ceil(bytes.length / pieces);
  async function* body() {
    for (let start = 0; start < bytes.length; start += size) {
      yield bytes.subarray(start, start + size);
      await sleep(pauseMs, undefined, { signal });
    }
  }
  return new Response(ReadableStream.from(body()), response);
}

describe("useChat", TOGETHER, () => {
  for (const form of ["text", "messages"]) {
    describe(form, TOGETHER, () => {
      it("loads earlier turns and resumes after a reload, and an unmount does not stop the answer", async (test) => {
        const application = new Scripted(test, FORMS[form]);
        const { page, call } = await application.ask("First?");
        call.say("Grüße 👋");
        call.finish();
        await page.ends("ready", "First?", "Grüße 👋[complete]");
        page.sent = page.sendMessage({ text: "Second?" });
        const second = await application.nextCall();
        assert.deepEqual(second.messages.map(({ content }) => content), ["First?", "Grüße 👋", "Second?"]);
        second.say("One ");
        await page.shows("First?", "Grüße 👋[complete]", "Second?", "One ");
        await page.stop();

        const reloaded = await application.open();
        await reloaded.shows("First?", "Grüße 👋[complete]", "Second?", "One ");
        second.say("two");
        second.finish();
        await reloaded.ends("ready", "First?", "Grüße 👋[complete]", "Second?", "One two[complete]");
        await page.resumeStream();
        assert.deepEqual(page.shown, reloaded.shown);
        assert.deepEqual(page.messages.map(({ id }) => id), reloaded.messages.map(({ id }) => id));
      });

      it("continues after broken connections, and learns of an attempt that began meanwhile", async (test) => {
        const application = new Scripted(test, FORMS[form]);
        const { page, call } = await application.ask("Why?");
        call.say("One ");
        await page.shows("Why?", "One ");
        application.disconnect();
        call.say("two ");
        await page.shows("Why?", "One two ");

        const { network } = application;
        const restarted = Promise.withResolvers();
        application.network = () => restarted.promise.then(unavailable);
        application.disconnect();
        call.fail();
        const retry = await application.nextCall();
        retry.say("A longer second attempt");
        retry.finish();
        await until(async () => (await application.chat.read())[0].closeReason);
        application.network = network;
        restarted.resolve();
        await page.ends("ready", "Why?", "A longer second attempt[complete]");
      });

      it("shows only the new attempt, also in a page that has resumed", async (test) => {
        const application = new Scripted(test, FORMS[form], { retryAfterTools: true });
        const { page, call } = await application.ask("Why?");
        call.say("Before ");
        call.look?.("sky");
        call.say("after");
        const pages = [page, await application.open()];
        for (const each of pages) await each.shows("Why?", call.look ? "Before [saw sky]after" : "Before after");
        call.fail();
        const retry = await application.nextCall();
        retry.say("New");
        for (const each of pages) await each.shows("Why?", "New");
        retry.finish();
        for (const each of pages) await each.ends("ready", "Why?", "New[complete]");
      });

      it("stops the model, and keeps the text", async (test) => {
        const application = new Scripted(test, FORMS[form]);
        const { page, call } = await application.ask("Why?");
        call.say("One");
        await page.shows("Why?", "One");
        await page.transport.stop();
        await page.ends("ready", "Why?", "One[cancelled]");
        assert.equal(page.lastMessage.parts.find(({ text }) => text).state, "done");
        await until(() => call.signal.aborted);
        await (await application.open()).ends("ready", "Why?", "One[cancelled]");
      });

      it("shows the failure of the last attempt as an error, also after a reload", async (test) => {
        const application = new Scripted(test, FORMS[form], { maxAttempts: 1 });
        const { page, call } = await application.ask("Why?");
        call.say("One");
        await page.shows("Why?", "One");
        call.fail();
        for (const each of [page, await application.open()]) {
          await each.ends("error", "Why?", "One[failed]");
          assert.equal(each.error.message, form === "text" ? "The answer has failed." : "Try later.");
        }
      });

      it("shows a string of FailResponse after the output", async (test) => {
        const application = new Scripted(test, FORMS[form]);
        const { page, call } = await application.ask("Why?");
        call.say("One");
        await page.shows("Why?", "One");
        call.throw(new FailResponse("No credit."));
        const failed = form === "text" ? "One\n\nNo credit.[failed]" : "OneNo credit.[failed]";
        await page.ends("error", "Why?", failed);
        page.sent = page.sendMessage({ text: "And now?" });
        (await application.nextCall()).answer("Yes");
        await page.ends("ready", "Why?", failed, "And now?", "Yes[complete]");
        await (await application.open()).ends("ready", ...page.shown);
      });
    });
  }

  it("keeps the tool calls of all steps and the metadata", async (test) => {
    const application = new Scripted(test, FORMS.messages);
    const { page, call } = await application.ask("Why?");
    call.look("sky");
    call.look("sea");
    call.say("Blue");
    call.finish();
    await page.ends("ready", "Why?", "[saw sky][saw sea]Blue[complete]");
    assert.deepEqual(page.lastMessage.metadata, { model: "mock" });
    assert.equal(JSON.stringify((await application.open()).messages[1]), JSON.stringify(page.lastMessage));
  });

  it("retracts only the last step at the model's own reset, and loads strings among chunks", async (test) => {
    const application = new Scripted(test, FORMS.values);
    const { page, call } = await application.ask("Why?");
    const text = (delta) => [{ type: "text-start", id: "0" }, { type: "text-delta", id: "0", delta }, { type: "text-end", id: "0" }];
    call.say("Zero ", { type: "start-step" }, ...text("one "), { type: "finish-step" });
    call.say({ type: "start-step" }, ...text("wrong"), { type: "reset-step" }, ...text("two"), { type: "finish-step" });
    call.finish();
    await page.ends("ready", "Why?", "Zero one two[complete]");
    await (await application.open()).ends("ready", ...page.shown);
  });

  it("keeps the deltas of parts apart that are written at the same time", async (test) => {
    const application = new Scripted(test, FORMS.values);
    const { page, call } = await application.ask("Why?");
    call.say({ type: "reasoning-start", id: "0" }, { type: "text-start", id: "0" }, { type: "text-start", id: "1" });
    const deltas = [["reasoning", "0", "a"], ["text", "0", "c"], ["text", "0", "d"], ["text", "1", "e"], ["reasoning", "0", "b"]];
    for (const [kind, id, delta] of deltas) call.say({ type: `${kind}-delta`, id, delta });
    call.finish();
    for (const each of [page, await application.open()]) await each.ends("ready", "Why?", "abcde[complete]");
    assert.deepEqual((await application.open()).shown, page.shown);
  });

  it("shows the text of fullStream, and of parts that lack their start", async (test) => {
    const application = new Scripted(test, FORMS.values);
    const { page, call } = await application.ask("Why?");
    call.say({ type: "text-start", id: "0" }, { type: "text-delta", id: "0", text: "a" }, { type: "text-delta", id: "0", text: "b" });
    call.say({ type: "tool-input-start", id: "call", toolName: "look" });
    call.say({ type: "tool-input-delta", toolCallId: "call", inputTextDelta: "{" }, { type: "tool-approval-response", approvalId: "a" });
    call.say({ type: "text-end", id: "1" }, { type: "text-delta", id: "2", delta: "c" });
    call.finish();
    await page.ends("ready", "Why?", "ab[data-value]c[complete]");
    await (await application.open()).ends("ready", ...page.shown);
  });

  it("takes the message of the error from an error chunk of FailResponse", async (test) => {
    const application = new Scripted(test, FORMS.values);
    const { page, call } = await application.ask("Why?");
    call.say("One", null);
    await page.shows("Why?", "One[data-value]");
    call.throw(new FailResponse({ type: "error", errorText: "No credit." }));
    for (const each of [page, await application.open()]) {
      await each.ends("error", "Why?", "One[data-value][failed]");
      assert.equal(each.error.message, "No credit.");
      assert.deepEqual(each.lastMessage.parts.at(-1).data, { closeReason: "failed", errorText: "No credit." });
    }
  });

  it("stores a question once whose response was lost, and replaces a silent connection", async (test) => {
    const application = new Scripted(test, FORMS.text);
    const faults = new Set(["ask", "answer"]);
    application.network = async (request, serve) => {
      const action = actionOf(request);
      if (!faults.delete(action)) return serve(request);
      if (action === "ask") return serve(request).then(unavailable);
      const silent = channel();
      request.signal.addEventListener("abort", () => silent.throw(request.signal.reason));
      return new Response(silent.stream, { headers: { "content-type": "text/event-stream" } });
    };
    const { page, call } = await application.ask("Why?", { timeoutMs: 1000 });
    call.say("Once");
    call.finish();
    await page.ends("ready", "Why?", "Once[complete]");
    assert.deepEqual([faults.size, (await application.chat.read()).length], [0, 1]);
  });

  it("resumes several answers, of which one ends between the loading and the resumption", async (test) => {
    const application = new Scripted(test, FORMS.text);
    for (const id of ["a", "b", "c"]) await application.chat.ask(id, `${id}?`);
    const page = new Page(await application.load());
    (await application.nextCall()).throw(new FailResponse("No."));
    const second = await application.nextCall();
    second.say("Two");
    page.resumed = page.resumeStream();
    await page.shows("a?", "No.[failed]", "b?", "Two", "c?", "");
    await page.transport.stop();
    await page.ends("ready", "a?", "No.[failed]", "b?", "Two[cancelled]", "c?", "[cancelled]");
  });

  it("reports a lasting outage, after which regenerate() sends the question", async (test) => {
    const application = new Scripted(test, FORMS.text);
    const page = await application.open({ retryMs: 1 });
    await page.resumed;
    const { network } = application;
    application.network = unavailable;
    await page.sendMessage({ text: "Why?" });
    assert.deepEqual([page.status, page.error.message], ["error", "network error: status 502"]);
    application.network = network;
    page.sent = page.regenerate();
    (await application.nextCall()).answer("Yes");
    await page.ends("ready", "Why?", "Yes[complete]");
  });

  for (const isRemoved of [false, true]) {
    it(`${isRemoved ? "omits a removed" : "first sends a"} question that has failed before the next`, async (test) => {
      const application = new Scripted(test, { ...FORMS.text, createModel: echoModel });
      const page = await application.open({ retryMs: 1 });
      await page.resumed;
      const { network } = application;
      application.network = unavailable;
      await page.sendMessage({ text: "a" });
      application.network = network;
      if (isRemoved) page.messages = [];
      await page.sendMessage({ text: "b" });
      await page.resumeStream();
      const stored = isRemoved ? ["b", "b[complete]"] : ["a", "a[complete]", "b", "a a b[complete]"];
      await (await application.open()).ends("ready", ...stored);
      assert.deepEqual(page.shown.toSorted(), stored.toSorted());
    });
  }

  it("does not let a question overtake one that is being repeated", async (test) => {
    const application = new Scripted(test, { ...FORMS.text, createModel: echoModel });
    const page = await application.open();
    await page.resumed;
    const { network } = application;
    const held = Promise.withResolvers();
    application.network = () => {
      application.network = network;
      return held.promise;
    };
    const first = page.sendMessage({ text: "a" });
    await until(() => application.network === network);
    await page.sendMessage({ text: "b" });
    held.resolve(unavailable());
    await first;
    const stored = ["a", "a[complete]", "b", "a a b[complete]"];
    await (await application.open()).ends("ready", ...stored);
    assert.deepEqual(page.shown.toSorted(), stored.toSorted());
    // The first answer is now the last message, but the next question follows both.
    await page.sendMessage({ text: "c" });
    assert.equal(page.shown.at(-1), "a a b a a b c[complete]");
  });

  it("stores the question of a page that unmounts during its request, and stops it for the next", async (test) => {
    const application = new Scripted(test, FORMS.text);
    const page = await application.open();
    const { network } = application;
    application.network = async (request, serve) => {
      application.network = network;
      await page.stop();
      request.signal.throwIfAborted();
      return serve(request);
    };
    await page.sendMessage({ text: "a" });
    const first = await application.nextCall();
    page.sent = page.sendMessage({ text: "b" });
    (await application.nextCall()).answer("B");
    await page.ends("ready", "a", "b", "B[complete]");
    await until(() => first.signal.aborted);
  });

  it("waits for a slow download and a slow upload", async (test) => {
    const application = new Scripted(test, FORMS.text);
    const requests = [];
    application.network = async (request, serve) => {
      requests.push(actionOf(request));
      if (request.method === "GET") return slowly(await serve(request), 12, 250, request.signal);
      await sleep(3000, undefined, { signal: request.signal });
      return serve(request);
    };
    const page = await application.open({ timeoutMs: 2500 });
    const file = { type: "file", mediaType: "text/plain", url: `data:,${"a".repeat(200_000)}` };
    page.sent = page.sendMessage({ text: "Why?", files: [file] });
    (await application.nextCall()).answer("Yes");
    await page.ends("ready", "[file]Why?", "Yes[complete]");
    // A busy machine may add a poll for the answer.
    assert.deepEqual(requests.filter((action) => action !== "answer"), [undefined, "ask"]);
  });

  it("polls through a host that buffers whole responses, also across attempts", async (test) => {
    const application = new Scripted(test, FORMS.text);
    application.network = buffering;
    const { page, call } = await application.ask("Why?");
    call.say("One ");
    await page.shows("Why?", "One ");
    call.say("two");
    await page.shows("Why?", "One two");
    call.fail();
    const retry = await application.nextCall();
    retry.say("New ");
    await page.shows("Why?", "New ");
    retry.answer("one");
    await page.ends("ready", "Why?", "New one[complete]");
  });

  it("shows a rejection, and omits that question from the chat", async (test) => {
    const application = new Scripted(test, { ...FORMS.text, createModel: echoModel });
    const page = await application.open();
    for (const [message, error] of [
      [undefined, /neither the user's nor an answer/],
      [{ text: "é".repeat(51) }, /longer than 100 bytes/],
      [{ parts: [{ type: "reasoning", text: "Hm." }] }, /has parts with text, files and data/],
    ]) {
      await page.sendMessage(message);
      assert.match(page.error.message, error);
    }
    await page.resumeStream();
    assert.equal(page.status, "ready");
    await page.sendMessage({ id: "not/an/id", parts: [{ type: "text", text: "a" }] });
    await (await application.open()).ends("ready", "a", "a[complete]");
  });

  it("rejects bad requests without storing anything", async (test) => {
    const application = new Scripted(test, { ...FORMS.text, createModel: echoModel });
    application.routeOptions.maxRequestBytes = 1000;
    const send = (method, query, body) =>
      application.serve(new Request(`${ROUTE}?${query}`, { method, body: typeof body === "object" ? JSON.stringify(body) : body }));
    assert.equal((await send("PUT", "ask=a", { input: "a" })).status, 204);
    await until(async () => (await application.chat.read())[0].closeReason);
    const approval = { toolCallId: "c", approved: true };
    for (const [status, ...request] of [
      ...["GET", "POST", "DELETE"].flatMap((method) => ["ask", "decide", "stop"].map((action) => [405, method, `${action}=b`])),
      [405, "POST", ""],
      [405, "DELETE", "answer=a"],
      ...["before=x", "after=", "answer=a.b", "answer=a&cursor=1"].map((query) => [400, "GET", query]),
      ...["ask=", "ask=..%2Fbob", "stop=a%2Fb", "decide=a.b"].map((query) => [400, "PUT", query, { input: "b", decisions: [] }]),
      ...[undefined, "{", "null", {}, { input: 1 }, { input: { parts: [null] } }].map((body) => [400, "PUT", "ask=b", body]),
      [400, "PUT", "ask=b", { input: { parts: [{ type: "file", mediaType: "text/plain", url: "relative" }] } }],
      [400, "PUT", "ask=b", { input: "b", parent: 1 }],
      ...[undefined, [null], [{ toolCallId: "c" }], [approval, approval]].map((decisions) => [400, "PUT", "decide=a", { decisions }]),
      [409, "PUT", "ask=a", { input: "other" }],
      [409, "PUT", "ask=b", { input: "b", parent: "unknown" }],
      [409, "PUT", "decide=unknown", { decisions: [] }],
      [409, "PUT", "decide=a", { decisions: [approval] }],
      [413, "PUT", "ask=b", { input: { parts: [], body: "b".repeat(1000) } }],
    ]) {
      const response = await send(...request);
      assert.equal(response.status, status, JSON.stringify(request));
      assert.ok(!(await response.text()).includes(application.name), "the page learns the name of the stream");
    }
    assert.deepEqual((await application.chat.read()).map(({ id }) => id), ["a"]);
  });

  it("does not throw if the page has left", async (test) => {
    const response = await new Scripted(test, FORMS.text).serve(new Request(ROUTE, { signal: AbortSignal.abort() }));
    assert.equal(response.status, 499);
  });

  it("rejects a sign-in page, and version 6 of the SDK", async (test) => {
    const application = new Scripted(test, FORMS.text);
    application.network = async () => new Response("<h1>Sign in</h1>", { headers: { "content-type": "text/html" } });
    await assert.rejects(application.load(), /is not one of serveChat/);
    await assert.rejects(application.load({ readUIMessageStream: readWithVersion6 }), /needs version 7/);
  });
});
