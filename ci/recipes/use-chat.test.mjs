// The transport for `useChat`, judged by the state of the SDK's `AbstractChat`, on which the hook is built.
// ci/suites/next-chat tests the hook itself, with processes that are killed.
import assert from "node:assert/strict";
import { describe, it } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";

import { FailResponse, Holdfast } from "@holdfast/client";
import { loadChat, serveChat, uiMessagesOf } from "@holdfast/client/ai-sdk";
import { AbstractChat, readUIMessageStream, stepCountIs, streamText, tool } from "ai";
import { readUIMessageStream as readWithVersion6 } from "ai-6";
import { MockLanguageModelV4 } from "ai/test";
import { z } from "zod";

const holdfast = new Holdfast({ urls: process.env.URL });
/** The timeout only ends a test that hangs. */
const TOGETHER = { concurrency: true, timeout: 120_000 };
const ROUTE = "http://application.invalid/chat";

async function until(condition) {
  for (const deadline = performance.now() + 60_000; performance.now() < deadline; await sleep(10)) {
    const result = await condition();
    if (result) return result;
  }
  throw new Error(`not true within a minute: ${condition}`);
}

/** A stream that the test writes. */
function channel() {
  let controller;
  const stream = new ReadableStream({ start: (given) => void (controller = given) });
  const send = (...values) => values.forEach((value) => controller.enqueue(value));
  return { stream, send, close: () => controller.close(), throw: (error) => controller.error(error) };
}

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
  const result = streamText({ model, messages, abortSignal, tools: { look }, stopWhen: stepCountIs(5), onError() {} });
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

/** One chat with its worker and its route. */
class Application {
  name = `use-chat-${crypto.randomUUID()}/ann`;
  chat = holdfast.chat(this.name);
  /** Replace it to inject a fault between the page and `serve`. */
  network = (request, serve) => serve(request);
  #calls = [];
  #connections = new Set();
  #pages = [];

  constructor(test, { contentType, createModel }, options) {
    const shutdown = new AbortController();
    const generate = (messages, signal) => {
      const call = { ...createModel(messages, signal), messages, signal };
      this.#calls.push(call);
      return call.output;
    };
    const worker = holdfast.answer(this.name.replace("ann", "*"), generate, { contentType, signal: shutdown.signal, onError() {}, ...options });
    test.after(async () => {
      shutdown.abort();
      for (const page of this.#pages) await page.stop();
      for (const { id } of await this.chat.read()) await this.chat.stop(id);
      await worker;
    });
  }

  nextCall() {
    return until(() => this.#calls.shift());
  }

  /** Ends the responses that are being sent. */
  disconnect() {
    for (const connection of this.#connections) connection.abort();
  }

  fetch = (url, init) => {
    const connection = new AbortController();
    this.#connections.add(connection);
    init.signal?.addEventListener("abort", () => connection.abort());
    const request = new Request(url, { ...init, signal: connection.signal });
    return this.network(request, (request) => serveChat(holdfast, this.name, request, { maxQuestionBytes: 100 }));
  };

  /** Does what `useChat` does with `resume: true`. */
  async open(options) {
    const page = new Page(await loadChat(ROUTE, { readUIMessageStream, fetch: this.fetch, ...options }));
    this.#pages.push(page);
    page.resumed = page.resumeStream();
    return page;
  }

  async ask(text, options) {
    const page = await this.open(options);
    await page.resumed;
    page.sent = page.sendMessage({ text });
    return { page, call: await this.nextCall() };
  }
}

class Page extends AbstractChat {
  constructor({ messages, transport }) {
    const state = {
      status: "ready",
      messages,
      pushMessage: (message) => void (state.messages = [...state.messages, structuredClone(message)]),
      replaceMessage: (index, message) => void (state.messages = state.messages.with(index, structuredClone(message))),
      snapshot: structuredClone,
    };
    super({ state, transport });
    this.stopAnswer = transport.stop;
  }

  /** One string per message. */
  get shown() {
    const show = ({ type, text, data, output }) => text ?? `[${type === "data-ending" ? data.closeReason : output ?? type}]`;
    return this.messages.map(({ parts }) => parts.map(show).join(""));
  }

  async shows(...expected) {
    await until(() => this.shown.join("\n") === expected.join("\n")).catch(() => {});
    assert.deepEqual(this.shown, expected);
  }

  async ends(status, ...expected) {
    await this.shows(...expected);
    await Promise.all([this.sent, this.resumed]);
    assert.deepEqual([this.status, ...this.shown], [status, ...expected], this.error);
  }
}

const unavailable = async () => new Response("Bad Gateway", { status: 502 });

describe("useChat", TOGETHER, () => {
  for (const form of ["text", "messages"]) {
    describe(form, TOGETHER, () => {
      it("loads earlier turns and resumes after a reload, and an unmount does not stop the answer", async (test) => {
        const application = new Application(test, FORMS[form]);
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
        const application = new Application(test, FORMS[form]);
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
        const application = new Application(test, FORMS[form]);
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
        const application = new Application(test, FORMS[form]);
        const { page, call } = await application.ask("Why?");
        call.say("One");
        await page.shows("Why?", "One");
        await page.stopAnswer();
        await page.ends("ready", "Why?", "One[cancelled]");
        assert.equal(page.lastMessage.parts[0].state, "done");
        await until(() => call.signal.aborted);
        await (await application.open()).ends("ready", "Why?", "One[cancelled]");
      });

      it("shows the failure of the last attempt as an error, also after a reload", async (test) => {
        const application = new Application(test, FORMS[form], { maxAttempts: 1 });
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
        const application = new Application(test, FORMS[form]);
        const { page, call } = await application.ask("Why?");
        call.say("One");
        await page.shows("Why?", "One");
        call.throw(new FailResponse("No credit."));
        const failed = form === "text" ? "One\n\nNo credit.[failed]" : "OneNo credit.[failed]";
        await page.ends("error", "Why?", failed);
        page.sent = page.sendMessage({ text: "And now?" });
        (await application.nextCall()).finish();
        await page.ends("ready", "Why?", failed, "And now?", "[complete]");
        await (await application.open()).ends("ready", ...page.shown);
      });
    });
  }

  it("keeps the tool calls of all steps and the metadata", async (test) => {
    const application = new Application(test, FORMS.messages);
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
    const application = new Application(test, FORMS.values);
    const { page, call } = await application.ask("Why?");
    const text = (delta) => [{ type: "text-start", id: "0" }, { type: "text-delta", id: "0", delta }, { type: "text-end", id: "0" }];
    call.say("Zero ", { type: "start-step" }, ...text("one "), { type: "finish-step" });
    call.say({ type: "start-step" }, ...text("wrong"), { type: "reset-step" }, ...text("two"), { type: "finish-step" });
    call.finish();
    await page.ends("ready", "Why?", "Zero one two[complete]");
    await (await application.open()).ends("ready", ...page.shown);
  });

  it("keeps the deltas of parts apart that are written at the same time", async (test) => {
    const application = new Application(test, FORMS.values);
    const { page, call } = await application.ask("Why?");
    call.say({ type: "reasoning-start", id: "0" }, { type: "text-start", id: "0" }, { type: "text-start", id: "1" });
    const deltas = [["reasoning", "0", "a"], ["text", "0", "c"], ["text", "0", "d"], ["text", "1", "e"], ["reasoning", "0", "b"]];
    for (const [kind, id, delta] of deltas) call.say({ type: `${kind}-delta`, id, delta });
    call.finish();
    for (const each of [page, await application.open()]) await each.ends("ready", "Why?", "abcde[complete]");
    assert.deepEqual((await application.open()).shown, page.shown);
  });

  it("shows the text of fullStream, and of parts that lack their start", async (test) => {
    const application = new Application(test, FORMS.values);
    const { page, call } = await application.ask("Why?");
    call.say({ type: "text-start", id: "0" }, { type: "text-delta", id: "0", text: "a" }, { type: "text-delta", id: "0", text: "b" });
    call.say({ type: "tool-input-start", id: "call", toolName: "look" });
    call.say({ type: "text-end", id: "1" }, { type: "text-delta", id: "2", delta: "c" });
    call.finish();
    await page.ends("ready", "Why?", "ab[data-value]c[complete]");
    await (await application.open()).ends("ready", ...page.shown);
  });

  it("takes the message of the error from an error chunk of FailResponse", async (test) => {
    const application = new Application(test, FORMS.values);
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
    const application = new Application(test, FORMS.text);
    const faults = new Set(["ask", "answer"]);
    application.network = async (request, serve) => {
      const [action] = new URL(request.url).searchParams.keys();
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
    const application = new Application(test, FORMS.text);
    for (const id of ["a", "b", "c"]) await application.chat.ask(id, `${id}?`);
    const page = new Page(await loadChat(ROUTE, { readUIMessageStream, fetch: application.fetch }));
    (await application.nextCall()).throw(new FailResponse("No."));
    const second = await application.nextCall();
    second.say("Two");
    page.resumed = page.resumeStream();
    await page.shows("a?", "No.[failed]", "b?", "Two", "c?", "");
    await page.stopAnswer();
    await page.ends("ready", "a?", "No.[failed]", "b?", "Two[cancelled]", "c?", "[cancelled]");
  });

  it("reports a lasting outage, after which regenerate() sends the question", async (test) => {
    const application = new Application(test, FORMS.text);
    const page = await application.open({ retryMs: 1 });
    await page.resumed;
    const { network } = application;
    application.network = unavailable;
    await page.sendMessage({ text: "Why?" });
    assert.deepEqual([page.status, page.error.message], ["error", "network error: status 502"]);
    application.network = network;
    page.sent = page.regenerate();
    (await application.nextCall()).finish();
    await page.ends("ready", "Why?", "[complete]");
  });

  for (const isRemoved of [false, true]) {
    it(`${isRemoved ? "omits a removed" : "first sends a"} question that has failed before the next`, async (test) => {
      const application = new Application(test, { ...FORMS.text, createModel: echoModel });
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
    const application = new Application(test, { ...FORMS.text, createModel: echoModel });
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
  });

  it("fails clearly for what a chat cannot store", async (test) => {
    const application = new Application(test, FORMS.text);
    const { page, call } = await application.ask("Why?");
    call.finish();
    await page.ends("ready", "Why?", "[complete]");
    const file = { type: "file", mediaType: "text/plain", url: "data:,a" };
    for (const [send, message] of [
      [() => page.sendMessage(), /only a user's message/],
      [() => page.regenerate(), /cannot be regenerated/],
      [() => page.sendMessage({ text: "How?", messageId: page.messages[0].id }), /or edited/],
      [() => page.sendMessage({ text: "This?", files: [file] }), /only text/],
      [() => page.sendMessage({ text: "This?" }, { body: { model: "large" } }), /no headers or body/],
      [() => page.sendMessage({ text: "é".repeat(51) }), /longer than 100 bytes/],
      [() => page.sendMessage({ id: "a/b", parts: [{ type: "text", text: "This?" }] }), /the id of a question/],
    ]) {
      await send();
      assert.equal(page.status, "error");
      assert.match(page.error.message, message);
    }
    await page.resumeStream();
    assert.equal(page.status, "ready");
    assert.deepEqual((await application.chat.read()).map(({ prompt }) => prompt), ["Why?"]);
  });

  it("rejects a write by GET or POST, a sign-in page, and version 6 of the SDK", async () => {
    for (const method of ["GET", "POST"]) {
      for (const action of ["ask", "stop"]) {
        const response = await serveChat(holdfast, "use-chat/methods", new Request(`${ROUTE}?${action}=a`, { method }));
        assert.equal(response.status, 405);
      }
    }
    const fetch = async () => new Response("<h1>Sign in</h1>", { headers: { "content-type": "text/html" } });
    await assert.rejects(loadChat(ROUTE, { readUIMessageStream, fetch }), /is not one of serveChat/);
    await assert.rejects(loadChat(ROUTE, { readUIMessageStream: readWithVersion6, fetch }), /needs version 7/);
  });
});
