// Runs random actions in a page with the SDK's transport and in one with ours, and compares them after each.
// CHAT_SEEDS=FIRST-LAST selects other seeds.
//
// The differences that are allowed, with their reasons:
// - An answer of ours ends with the part `data-ending`, and its messages have other ids.
// - While another attempt may follow, ours shows no `step-start` between steps: the SDK can retract only one.
// - A stop ends our open parts, and gives our open calls an error, so that they block neither the queue nor the model.
// - Our model gets a notice or an error where a provider would reject the prompt: see `entriesOf()`.
// - A reload loses the decisions that no request has sent, and with a later question an approval that has not run.
// - A reload shows a denial as `output-denied` also if a question has followed it instead of a continuation.
// The actions that are not drawn, because they differ:
// - A removal of messages is stored only by the next question, and an answer is removed only with its question.
// - A message is not continued after a later one, where the SDK's server would not run the approved tool either.
//   `sendMessage()` without a message asks for that for as long as an earlier message has an approval without a result.
import assert from "node:assert/strict";
import { createHash } from "node:crypto";
import { after, describe, it } from "node:test";
import { setImmediate as nextTurn } from "node:timers/promises";

import { DefaultChatTransport, isToolUIPart } from "ai";

import { Agent, AgentApplication, entriesOf, NO_RESULT } from "./use-chat-agent.mjs";
import { actionOf, Page, ROUTE, TOGETHER, until } from "./use-chat-application.mjs";

const [FIRST_SEED, LAST_SEED = FIRST_SEED] = (process.env.CHAT_SEEDS ?? "0-7").split("-").map(Number);
const ACTIONS_PER_SEED = process.env.CHAT_SEEDS ? 20 : 10;
const TOOLS = ["weather", "crash", "pay", "pay", "locate", "lose", "choose"];
const FILE = { type: "file", mediaType: "image/png", filename: "a.png", url: "data:image/png;base64,AAAA" };

class Random {
  #state;

  constructor(seed) {
    this.#state = String(seed);
  }

  below(count) {
    this.#state = createHash("sha256").update(this.#state).digest();
    return this.#state.readUInt32BE() % count;
  }

  pick(values) {
    return values[this.below(values.length)];
  }

  list(min, max, draw) {
    return Array.from({ length: min + this.below(max - min + 1) }, draw);
  }

  message() {
    const tools = () => this.list(1, 3, () => this.pick(TOOLS)).join("+");
    const steps = this.list(0, 2, () => (this.below(5) ? tools() : "slow"));
    const text = [...steps, this.pick(["say", "think", "cut", "hang", "hang"])].join(">");
    return { text, ...this.pick([{}, {}, { files: [FILE] }, { metadata: { draft: this.below(9) } }]) };
  }

  request() {
    return this.pick([{}, {}, { body: { tone: `tone ${this.below(9)}` } }, { headers: { "x-tag": `${this.below(9)}` } }]);
  }
}

const plain = (value) => JSON.parse(JSON.stringify(value));
const toolsOf = (message) => message?.parts.filter(isToolUIPart) ?? [];
const isInterrupted = (part) =>
  part.type === "tool-slow" && (part.state === "input-available" || NO_RESULT.test(part.errorText));

function comparable(messages, view = (part) => part) {
  const partOf = (part, isLast) => {
    if (part.type === "step-start" || part.type === "data-ending") return [];
    if (!isToolUIPart(part)) return { ...part, state: undefined };
    const hasNotRun = !isLast && part.state.startsWith("approval-") && part.approval.approved !== false;
    if (isInterrupted(part) || hasNotRun) return { type: part.type, input: part.input };
    const state = !isLast && part.approval?.approved === false ? "output-denied" : part.state;
    return view({ ...part, state, approval: part.approval && { ...part.approval, id: undefined } });
  };
  const partsOf = (message) => message.parts.flatMap((part) => partOf(part, message === messages.at(-1)));
  return plain(messages.map((message) => ({ role: message.role, metadata: message.metadata, parts: partsOf(message) })));
}

/** A page, and what its server has seen. */
class Side {
  tags = [];

  get state() {
    const { page, agent, tags } = this;
    return {
      status: page.status,
      error: page.error?.message,
      isCut: !page.isBusy && page.finishReason === "length",
      messages: comparable(page.messages),
      queue: comparable(page.experimental_queuedMessages),
      prompts: plain(agent.prompts.map(entriesOf)),
      runs: agent.runs.toSorted(),
      tags,
    };
  }

  /** Waits until the page is idle, or shows what the agent holds. */
  async settle(page = this.page) {
    await nextTurn();
    const isHeld = ({ text, toolCallId, state }) =>
      (text ?? toolCallId) === this.agent.held.id && state !== "input-streaming";
    await until(() => !page.isBusy || (this.agent.held && page.lastMessage.parts.some(isHeld)));
  }
}

class Reference extends Side {
  constructor(options, init) {
    super();
    this.agent = new Agent(options);
    const requests = [];
    const fetch = (url, init) => {
      const request = new Request(url, init);
      // A request that is collected loses the link to its signal.
      requests.push(request);
      this.tags.push(request.headers.get("x-tag"));
      return this.agent.handle(request);
    };
    this.init = { ...init, transport: new DefaultChatTransport({ api: ROUTE, fetch }) };
    this.page = this.agent.pageOf(this.init);
  }

  stop() {
    return this.page.stop();
  }

  /** As if the application stored every change, and settled what a stop has left open. */
  reload() {
    if (this.page.isBusy) return;
    const messages = plain(this.page.messages);
    for (const part of messages.flatMap(toolsOf).filter(isInterrupted)) {
      Object.assign(part, { state: "output-error", errorText: "The call was interrupted." });
    }
    this.page = this.agent.pageOf({ ...this.init, messages });
  }
}

class Ours extends Side {
  /** The calls that were decided at the time of the last request. */
  #sent = [];

  constructor(test, options, init) {
    super();
    this.application = new AgentApplication(test, options);
    this.agent = this.application.agent;
    this.init = init;
    this.application.network = (request, serve) => {
      if (["ask", "decide"].includes(actionOf(request))) {
        this.tags.push(request.headers.get("x-tag"));
        this.#sent = this.page.messages.flatMap(toolsOf).filter(isDecided).map(({ toolCallId }) => toolCallId);
      }
      return serve(request);
    };
  }

  get unsent() {
    const isOfPage = ({ type, state }) => state === "approval-responded" || /^tool-(locate|lose|choose)$/.test(type);
    const decided = toolsOf(this.page.lastMessage).filter((part) => isDecided(part) && isOfPage(part));
    return decided.map(({ toolCallId }) => toolCallId).filter((id) => !this.#sent.includes(id));
  }

  stop() {
    return this.page.transport.stop();
  }

  async reload() {
    await this.page?.stop();
    this.page = await this.application.open({}, this.init);
    await nextTurn();
  }

  async assertSameAfterReload() {
    const reloaded = new Page(await this.application.load());
    const resumed = reloaded.resumeStream();
    await this.settle(reloaded);
    const { unsent } = this;
    const view = (part) => {
      const isUndecided = unsent.includes(part.toolCallId) || !isDecided(part);
      return isUndecided ? { type: part.type, input: part.input } : part;
    };
    const stateOf = ({ status, messages }) => ({ status, messages: comparable(messages, view) });
    const state = stateOf(reloaded);
    await reloaded.stop();
    await resumed;
    assert.deepEqual(state, stateOf(this.page));
  }
}

const isDecided = ({ state }) => state === "approval-responded" || state.startsWith("output-");

/** Ends the running request, as the SDK's queue does before a change of the history. */
async function interrupt({ page, agent }, hasQueue) {
  agent.held = undefined;
  if (!hasQueue) await page.stop();
}

/** Each action is a function of one side. It must not wait for an answer, which the agent may hold. */
function actionsOf(random, { page }, ours, { hasQueue, isAutomatic }) {
  const { messages, isBusy, experimental_queuedMessages: queue } = page;
  const message = random.message();
  const request = random.request();
  const indexOf = (role) => random.pick([...messages.keys()].filter((index) => messages[index].role === role));
  const [question, answer] = messages.length > 0 ? [indexOf("user"), indexOf("assistant")] : [];
  const tools = toolsOf(page.lastMessage);
  const open = tools.filter((part) => !isDecided(part) && !isInterrupted(part));
  const approval = !isBusy && open.find(({ state }) => state === "approval-requested");
  const choice = !isBusy && open.find(({ type }) => type === "tool-choose");
  const hasStaleApproval = messages.slice(0, -1).flatMap(toolsOf).some(({ state }) => state === "approval-responded");
  const queued = random.below(queue.length || 1);
  const decide = (approved, reason) => (side) => side.page.decide(approved, reason);
  const choose = (result) => (side) => side.page.addToolOutput({ toolCallId: choice.toolCallId, ...result });
  const rewrite = (send) => async (side) => {
    await interrupt(side, hasQueue);
    void send(side.page);
  };
  const afterRemoval = (length, send) => async (side) => {
    await interrupt(side, false);
    side.page.messages = side.page.messages.slice(0, length);
    void send(side.page);
  };
  const send = (page) => page.sendMessage(message, request);
  const resend = (page) => (hasStaleApproval ? page.regenerate(request) : page.sendMessage(undefined, request));
  const canRemove = messages.length > 0 && queue.length === 0;
  const actions = {
    send: [!isBusy && 3, (side) => void send(side.page)],
    queue: [isBusy && hasQueue && 12, (side) => void send(side.page)],
    sendNow: [
      queue.length > 0 && 12,
      ({ page, agent }) => {
        agent.held = undefined;
        void page.experimental_sendQueuedMessageNow(page.experimental_queuedMessages[queued].id);
      },
    ],
    regenerateLast: [answer && 1, rewrite((page) => page.regenerate(request))],
    regenerate: [answer && 1, rewrite((page) => page.regenerate({ messageId: page.messages[answer].id, ...request }))],
    edit: [answer && 1, rewrite((page) => page.sendMessage({ ...message, messageId: page.messages[question].id }, request))],
    removeTurns: [canRemove && 1, afterRemoval(question, send)],
    removeAnswer: [canRemove && 1, afterRemoval(question + 1, resend)],
    approve: [approval && 8, decide(true)],
    deny: [approval && 4, decide(false, random.pick([undefined, "Too much."]))],
    output: [choice && 6, choose({ output: random.pick(["red", null, { colour: "red" }]) })],
    outputError: [choice && 3, choose({ state: "output-error", errorText: "Closed." })],
    continue: [
      !isBusy && answer && open.length === 0 && !hasStaleApproval && (isAutomatic ? 1 : 6),
      (side) => void side.page.sendMessage(undefined, request),
    ],
    release: [isBusy && 4, (side) => side.agent.release()],
    stop: [
      isBusy && 3,
      (side) => {
        side.agent.held = undefined;
        return side.stop();
      },
    ],
    abandon: [isBusy && queue.length === 0 && 2, afterRemoval(messages.length, send)],
    // The SDK forgets the options of a request, and its queue.
    reload: [
      ours.unsent.length === 0 && queue.length === 0 && !(isBusy && ours.hasOptions) && 3,
      (side) => side.reload(),
    ],
  };
  const names = Object.entries(actions).flatMap(([name, [weight]]) => Array(weight || 0).fill(name));
  const name = random.pick(names);
  return { name, names: Object.keys(actions), message, request, run: actions[name][1] };
}

describe("useChat with the SDK's transport and with ours", { ...TOGETHER, concurrency: 8, timeout: Infinity }, () => {
  const drawn = new Set();
  let all = [];
  after(() => {
    if (!process.env.CHAT_SEEDS) assert.deepEqual(all.filter((name) => !drawn.has(name)), [], "actions that no seed draws");
  });

  for (let seed = FIRST_SEED; seed <= LAST_SEED; seed++) {
    it(`seed ${seed}`, async (test) => {
      const random = new Random(seed);
      const [isAutomatic, hasQueue, isStepwise] = [1, 2, 4].map((bit) => !(seed & bit));
      const options = { isAutomatic, steps: isStepwise ? 1 : 5, usesOnce: random.pick([false, true]) };
      const init = { experimental_queue: hasQueue };
      const reference = new Reference(options, init);
      const ours = new Ours(test, options, init);
      test.after(() => reference.stop());
      await ours.reload();
      const log = [JSON.stringify({ ...options, hasQueue })];
      try {
        for (let count = 0; count < ACTIONS_PER_SEED; count++) {
          const { name, names, message, request, run } = actionsOf(random, reference, ours, { hasQueue, isAutomatic });
          log.push(`${name} ${message.text} ${JSON.stringify(request)}`);
          drawn.add(name);
          all = names;
          ours.hasOptions = Object.keys(request).length > 0 || (ours.hasOptions && (ours.page.isBusy || hasQueue));
          for (const side of [reference, ours]) {
            await run(side);
            await side.settle();
          }
          assert.deepEqual(ours.state, reference.state);
          await ours.assertSameAfterReload();
        }
      } catch (error) {
        test.diagnostic(log.join("\n"));
        throw error;
      }
    });
  }
});
