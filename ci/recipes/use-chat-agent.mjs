// A deterministic agent for the tests of `useChat`. The text of a question is its script: ">" separates steps, and "+"
// the tools of one step. A step without tools, or after the script, is a text.
import assert from "node:assert/strict";

import { modelMessagesOf, uiMessagesOf } from "@holdfast/client/ai-sdk";
import * as ai from "ai";
import { MockLanguageModelV4 } from "ai/test";
import { z } from "zod";

import { Application, Page } from "./use-chat-application.mjs";

const { convertToModelMessages, readUIMessageStream, toUIMessageStream } = ai;

/** What `modelMessagesOf()` adds where a provider would reject the conversation. */
const NOTICE = /^\[(Continue|Empty message|There was no answer|The user stopped this answer)\.\]$/;
export const NO_RESULT = /^The call (was interrupted|has got no result)/;

/** The parts of a prompt with their roles, without notices and without calls that have no result of their own. */
export function entriesOf(prompt) {
  const all = prompt.flatMap(({ role, content }) =>
    typeof content === "string" ? { role, type: "text", text: content } : content.map((part) => ({ role, ...part })),
  );
  const results = all.filter(({ type, output }) => type === "tool-result" && !NO_RESULT.test(output.value));
  const hasResult = (id) => results.some(({ toolCallId }) => toolCallId === id);
  return all.filter(({ text, toolCallId }) => (toolCallId ? hasResult(toolCallId) : !NOTICE.test(text)));
}

/** The rules of the strictest providers. */
export function assertAcceptable(prompt) {
  const describe = JSON.stringify(prompt);
  const idsOf = (message, type) => message?.content.flatMap?.((part) => (part.type === type ? part.toolCallId : [])) ?? [];
  assert.notEqual(prompt.at(-1).role, "assistant", describe);
  for (const [index, message] of prompt.entries()) {
    if (message.role === "system") continue;
    assert.ok(message.content.some(({ type }) => type !== "reasoning"), describe);
    assert.ok(message.content.every(({ type, text }) => type !== "text" || text.trim()), describe);
    const results = idsOf(prompt[index + 1], "tool-result");
    assert.deepEqual(idsOf(message, "tool-call").toSorted(), results.toSorted(), describe);
  }
}

export class Agent {
  prompts = [];
  /** The names of the tools that have run, in the server and in the page. */
  runs = [];
  /** The text or the call that waits for `release()`. */
  held;
  /** The numbers of the calls of the model that fail. */
  failures = [];
  #options;

  constructor({ steps = 5, usesOnce = false, isAutomatic = true } = {}) {
    this.#options = { steps, usesOnce, isAutomatic };
  }

  /** A plain handler for the SDK's transport. */
  handle = async (request) => {
    const { messages, tone } = await request.json();
    const tools = this.#toolsOf((_, run) => run());
    // The SDK would fail at an approval before a question and, without the option, after a stop during a tool.
    for (const message of messages.slice(0, -1)) {
      message.parts = message.parts.filter(({ state, approval }) => state !== "approval-responded" || !approval.approved);
    }
    const converted = await convertToModelMessages(messages, { tools, ignoreIncompleteToolCalls: true });
    const { stream } = this.#stream(converted, tools, tone, request.signal);
    return ai.createUIMessageStreamResponse({ stream: toUIMessageStream({ stream, tools, messageMetadata }) });
  };

  generate = async (_, signal, question) => {
    const tools = this.#toolsOf(this.#options.usesOnce ? question.once : (_, run) => run());
    const messages = await modelMessagesOf(question, { readUIMessageStream, convertToModelMessages, tools });
    const result = this.#stream(messages, tools, question.input?.body?.tone, signal);
    return uiMessagesOf(result, { toUIMessageStream, tools, messageMetadata });
  };

  /** The page runs `locate` and `lose` at once, and leaves `choose` to the test. */
  pageOf = (init) => {
    const onToolCall = ({ toolCall: { toolName: tool, toolCallId } }) => {
      page.calls.push(tool);
      const result = { locate: { output: "north" }, lose: { state: "output-error", errorText: "No signal." } }[tool];
      if (!result) return;
      this.runs.push(tool);
      void page.addToolOutput({ tool, toolCallId, ...result });
    };
    const sendAutomaticallyWhen = (state) =>
      this.#options.isAutomatic &&
      (ai.lastAssistantMessageIsCompleteWithToolCalls(state) ||
        ai.lastAssistantMessageIsCompleteWithApprovalResponses(state));
    const onFinish = ({ finishReason }) => void (page.finishReason = finishReason);
    const page = new Page({ onToolCall, onFinish, sendAutomaticallyWhen, ...init });
    page.calls = [];
    return page;
  };

  #hold(id, signal) {
    const { promise, resolve, reject } = Promise.withResolvers();
    signal.addEventListener("abort", () => reject(signal.reason));
    this.held = { id, resolve };
    return promise;
  }

  release() {
    this.held.resolve();
    this.held = undefined;
  }

  #toolsOf(once) {
    const inputSchema = z.object({ city: z.string() });
    const serverTool = (name, run) => {
      const execute = (input, call) =>
        once([name, input], () => {
          this.runs.push(name);
          return run(call);
        });
      return ai.tool({ inputSchema, execute });
    };
    return {
      weather: serverTool("weather", () => "sunny"),
      crash: serverTool("crash", () => Promise.reject(new Error("down"))),
      slow: serverTool("slow", ({ toolCallId, abortSignal }) => this.#hold(toolCallId, abortSignal).then(() => "late")),
      pay: serverTool("pay", () => "paid"),
      locate: ai.tool({ inputSchema }),
      lose: ai.tool({ inputSchema }),
      choose: ai.tool({ inputSchema }),
      share: ai.tool({ inputSchema }),
    };
  }

  #stream(messages, tools, instructions, abortSignal) {
    const doStream = async ({ prompt }) => {
      const number = this.prompts.push(prompt);
      if (this.failures.includes(number)) throw new Error("busy");
      return { stream: ReadableStream.from(this.#partsOf(prompt, number, tools, abortSignal)) };
    };
    const model = new MockLanguageModelV4({ doStream });
    const stopWhen = ai.isStepCount(this.#options.steps);
    const toolApproval = { pay: "user-approval", share: "user-approval" };
    return ai.streamText({ model, instructions, messages, tools, toolApproval, abortSignal, stopWhen, onError() {} });
  }

  async *#partsOf(prompt, number, tools, signal) {
    const entries = entriesOf(prompt);
    const start = entries.findLastIndex(({ role }) => role === "user");
    const endsStep = ({ role }, index, all) => role === "tool" && all[index + 1]?.role !== "tool";
    const done = entries.slice(start + 1).filter(endsStep).length;
    const step = entries[start]?.text?.split(">")[done] ?? "";
    const names = step.split("+").filter((name) => name in tools);
    for (const [index, toolName] of names.entries()) {
      const id = `call-${number}-${index}`;
      const input = JSON.stringify({ city: `${done}-${index}` });
      yield { type: "tool-input-start", id, toolName };
      yield { type: "tool-input-delta", id, delta: step.endsWith("+cut") ? input.slice(0, -3) : input };
      if (step.endsWith("+cut")) break;
      yield { type: "tool-input-end", id };
      yield { type: "tool-call", toolCallId: id, toolName, input };
    }
    if (step.startsWith("think")) yield* written("reasoning", "Hm.");
    if (step === "blank") yield* written("text", " \n");
    else if (names.length === 0 && step !== "think only") {
      const [begin, delta, end] = written("text", `A${number}`);
      yield* [begin, delta];
      if (step === "hang") await this.#hold(delta.delta, signal);
      yield end;
    }
    const usual = names.length > 0 ? "tool-calls" : "stop";
    const reason = step.endsWith("cut") ? "length" : usual;
    yield { type: "finish", finishReason: { unified: reason, raw: reason }, usage: { inputTokens: {}, outputTokens: {} } };
  }
}

const messageMetadata = ({ part }) => (part.type === "start" ? { model: "mock" } : undefined);

function written(kind, delta) {
  return [{ type: `${kind}-start`, id: "0" }, { type: `${kind}-delta`, id: "0", delta }, { type: `${kind}-end`, id: "0" }];
}

/** An application whose worker and pages are those of an agent. Every prompt must be acceptable. */
export class AgentApplication extends Application {
  constructor(test, options) {
    const agent = new Agent(options);
    super(test, agent.generate, { contentType: "application/json", turns: 1000 });
    this.agent = agent;
    test.after(() => agent.prompts.forEach(assertAcceptable));
  }

  /** `init` has options of `useChat`. */
  open(options, init) {
    return super.open(options, (loaded) => this.agent.pageOf({ ...loaded, ...init }));
  }

  /** Sends the questions in turn, and waits for their answers. */
  async ask(...texts) {
    const page = await this.open();
    await page.resumed;
    for (const text of texts) await page.sendMessage({ text });
    return page;
  }
}
