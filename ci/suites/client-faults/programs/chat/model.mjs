// One call of the scripted model of a chat. Its record is what the checker knows about that attempt.
import { setTimeout as sleep } from "node:timers/promises";

import { ScriptedError } from "../../application.mjs";
import { TEXTS } from "../../workload.mjs";

export const TOOL = "order";
/** The call that waits for a decision. */
export const APPROVAL_CALL = "approval";

/** A limit, as the AI SDK and as OpenAI report it. */
const CUTS = {
  "application/json": [{ type: "start-step" }, { type: "finish-step" }, { type: "finish", finishReason: "length" }],
  "text/plain": [{ object: "chat.completion.chunk", choices: [{ index: 0, delta: {}, finish_reason: "length" }] }],
};

export class Model {
  #execution;
  #record;
  #onEvent;
  #instructions;

  /** `onEvent` gets the moments at which its worker may begin to die. A silent model waits for `finished`. */
  constructor(execution, record, { script, isFirst, finished, onEvent }) {
    this.#execution = execution;
    this.#record = record;
    this.#onEvent = onEvent;
    this.#instructions = this.#run(script, isFirst, finished);
  }

  /** What the driver does next, or `null` at the end. */
  async next() {
    await sleep(this.#execution.random.below(60));
    this.#requireLife();
    return (await this.#instructions.next()).value ?? null;
  }

  /** The function that `once()` protects. Its result names this attempt. */
  step({ key, idempotencyKey }) {
    this.#requireLife();
    Object.assign(this.#record.tools.at(-1), { key, idempotencyKey, hasRun: true });
    this.#onEvent("tool");
    return this.#resultOf(key);
  }

  /** `once()` has returned. */
  stepped(result) {
    this.#requireLife();
    Object.assign(this.#record.tools.at(-1), { result, returnedAt: this.#execution.now() });
  }

  #resultOf(key) {
    return `${key} of model ${this.#record.number}`;
  }

  /** The process of a dead worker is still running, but must have no effect. */
  #requireLife() {
    if (this.#record.diedAt) throw new ScriptedError("the worker has died");
  }

  #emit(value) {
    this.#record.values.push(value);
    return { value };
  }

  async *#run({ actions, ending, failsOnce }, isFirst, finished) {
    const fails = failsOnce && isFirst;
    const record = this.#record;
    const { random, program } = this.#execution;
    this.#onEvent("model");
    for (const [index, action] of actions.entries()) {
      // A model need not call the same tools again.
      if (action === "once" && failsOnce && !isFirst && index % 2 === 0) continue;
      if (action === "text") yield this.#emit(`[${record.number}.${index}]${random.pick(TEXTS)}`);
      else if (action === "retraction") yield this.#emit({ type: "reset-step" });
      else if (action === "approval") yield* this.#askForApproval();
      else yield* this.#callTool(`${record.question}-call${index}`, action === "once");
    }
    if (ending === "silent") return await finished;
    if (ending === "cut" && !fails) {
      for (const value of CUTS[program.chat.contentType]) yield this.#isJson ? this.#emit(value) : { value };
    }
    Object.assign(record, { ending: fails ? "error" : ending, endedAt: this.#execution.now() });
    this.#onEvent("ending");
    if (fails) throw new ScriptedError("the model has failed");
    if (typeof ending === "number") yield { status: ending };
  }

  get #isJson() {
    return this.#execution.program.chat.contentType === "application/json";
  }

  *#askForApproval() {
    yield this.#emit({ type: "tool-input-available", toolCallId: APPROVAL_CALL, toolName: TOOL, input: APPROVAL_CALL });
    yield this.#emit({ type: "tool-approval-request", toolCallId: APPROVAL_CALL, approvalId: "request" });
  }

  *#callTool(key, isProtected) {
    if (this.#isJson) yield this.#emit({ type: "tool-input-available", toolCallId: key, toolName: TOOL, input: key });
    const tool = { key, isProtected };
    this.#record.tools.push(tool);
    if (isProtected) {
      yield { once: key };
    } else {
      Object.assign(tool, { hasRun: true, result: this.#resultOf(key) });
      this.#onEvent("tool");
    }
    if (!this.#isJson) return;
    yield this.#emit({ type: "tool-output-available", toolCallId: key, output: tool.result });
    // The package asks for the next chunk only after it has stored the result, or the mark of an unprotected tool.
    tool.reportedAt = this.#execution.now();
  }
}
