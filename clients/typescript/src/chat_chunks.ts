// Turns the stored values of an answer, through all its attempts, into the chunks of one UI message of the AI SDK.
//
// The only chunk that removes output from a message is `reset-step`, and it removes only the last step. For as long as
// another attempt may follow, all steps of a turn are therefore presented as one.
import type { CloseReason } from "./message.js";
import type { Decision, Outcome } from "./chat_layout.js";
import { OpenCalls } from "./chat_tool_calls.js";
import type { StoredTurn } from "./chat_turns.js";
import { asDelta, type Chunk, type Delta, isFinalMark, textOfValue } from "./chat_values.js";

/** The `data` of the part `data-ending`, which is the last part of every answer that has ended. */
export interface ChatEnding {
  closeReason: CloseReason;
  /** Present if a limit or a filter has cut the answer short. */
  finishReason?: string;
  /** Present if the answer has failed in another way, or was abandoned. */
  errorText?: string;
}

/** Who gets the chunks. A page needs a unique id for each tool call, and a model the one that it has chosen. */
export type Audience = "page" | "model";

/** The id of the text part that holds the strings of an answer. */
const STRINGS = "holdfast-text";
const BOUNDARY = { type: "start-step" };
const INTERRUPTED = "The call was interrupted, and its outcome is unknown.";

/** An id of a question has no colon. */
export const answerIdOf = (question: string): string => `${question}:answer`;

/** Whether `useChat` gets an error. As with the SDK's own transport, an answer that was cut short is none. */
export function isFailure({ closeReason, finishReason }: Partial<Outcome>): boolean {
  return closeReason === "abandoned" || (closeReason === "failed" && !finishReason);
}

/** What an attempt changes, and the next one starts without. */
class Calls {
  readonly open: OpenCalls;
  /** The id under which the page knows each call, and the step of that call. */
  readonly ids: Map<string, { id: string; step: number }>;
  step: number;

  constructor(earlier?: Calls) {
    this.open = new OpenCalls(earlier?.open.all);
    this.ids = new Map(earlier?.ids);
    this.step = earlier?.step ?? 0;
  }
}

export class MessageChunks {
  /** No attempt will replace this one. */
  isFinal = false;
  readonly #audience: Audience;
  #calls = new Calls();
  #callsBeforeTurn = new Calls();
  /** The chunks that would end the open parts of text and reasoning. */
  readonly #ends = new Map<string, Chunk>();
  /** The chunks since the last boundary that the message has, and how many of them precede the current step. */
  #shown: Chunk[] = [];
  #shownBeforeStep = 0;
  /** `missing`: the last step of the message is that of an earlier turn. `fixed`: this turn has several. */
  #boundary: "none" | "missing" | "one" | "fixed" = "none";
  /** A boundary was withheld since the last tool call. The SDK would take that call for the end of the answer. */
  #owesBoundary = false;
  #errorText: string | undefined;
  #finishReason: unknown;

  constructor(audience: Audience) {
    this.#audience = audience;
  }

  get openCalls(): OpenCalls {
    return this.#calls.open;
  }

  pageIdOf(toolCallId: string): string {
    return this.#calls.ids.get(toolCallId)?.id ?? toolCallId;
  }

  /** All chunks of a turn, without its error. */
  replay(turn: StoredTurn): Chunk[] {
    const decided = this.begin(turn.decisions);
    this.isFinal = true;
    const content = turn.values.flatMap((value) => this.convert(value));
    const { closeReason } = turn;
    const ending = closeReason ? this.end({ ...turn, closeReason }) : [];
    return [...decided, ...content, ...ending.filter(({ type }) => type !== "error")];
  }

  /** Begins a turn, which continues the message if it has decisions. */
  begin(decisions: Decision[] | undefined): Chunk[] {
    this.#boundary = decisions ? "missing" : "none";
    this.#resetAttempt();
    const chunks = this.#calls.open.chunksOf(decisions ?? []).flatMap((chunk) => this.convert(chunk));
    this.#callsBeforeTurn = new Calls(this.#calls);
    return chunks;
  }

  /** Applies the decisions that have come with the next question, and so have not continued the message. */
  settle(decisions: Decision[]): Chunk[] {
    const chunks = this.begin(decisions);
    // `sendMessage()` without a message would continue this one for as long as it has an approval without a result.
    const denied =
      this.#audience === "page" ? [...this.openCalls.all].filter(([, call]) => call.approved === false) : [];
    return [...chunks, ...denied.flatMap(([toolCallId]) => this.convert({ type: "tool-output-denied", toolCallId }))];
  }

  /** The chunks that remove the attempt, unless there are none that could. */
  discard(): Chunk[] | undefined {
    if (this.#boundary === "fixed") return undefined;
    this.#calls = new Calls(this.#callsBeforeTurn);
    this.#resetAttempt();
    return this.#boundary === "missing" ? [] : [{ type: "reset-step" }];
  }

  convert(value: unknown): Chunk[] {
    this.isFinal ||= isFinalMark(value);
    if (isFinalMark(value)) return [];
    const delta = asDelta(value);
    if (delta) return this.#convertDelta(delta);
    const text = textOfValue(value);
    if (text) return this.#convertDelta({ type: "text-delta", id: STRINGS, delta: text });
    if (typeof value === "string") return [];
    const chunk = value as Chunk | null;
    if (!isChunk(chunk)) return this.#show({ type: "data-value", data: value });
    switch (chunk.type) {
      case "start-step":
        return this.#startStep();
      case "reset-step":
        return this.#resetStep();
      case "finish-step":
        return this.isFinal ? [chunk] : [];
      case "abort":
        return [];
      case "error":
        // The SDK stops reading at an error, but another attempt may follow.
        this.#errorText = chunk.errorText;
        return [];
      case "finish":
        this.#finishReason = chunk.finishReason;
        return metadataOf(chunk);
      case "start":
        // Its id differs between attempts, and the SDK would show each as a message of its own.
        return metadataOf(chunk);
      default:
        return this.#convertOther(chunk);
    }
  }

  /** The last chunks of the turn, which end with a `finish` or an `error`. */
  end(outcome: Outcome, isStopped = false): Chunk[] {
    const { closeReason, finishReason } = outcome;
    const errorText = isFailure(outcome) ? this.#errorText || "The answer has failed." : undefined;
    const data: ChatEnding = { closeReason, ...(finishReason && { finishReason }), ...(errorText && { errorText }) };
    const chunks = [...this.#ends.values()];
    // The SDK would wait for their results, and a provider would reject them.
    const interrupted = closeReason === "complete" ? [] : [...this.#calls.open.all];
    for (const [toolCallId, { hasInput, approved }] of interrupted) {
      // The model has not finished this call, so it does not get it back.
      if (!hasInput && this.#audience === "model") this.#calls.open.all.delete(toolCallId);
      else if (approved === false) chunks.push(...this.convert({ type: "tool-output-denied", toolCallId }));
      else chunks.push(...this.convert({ type: "tool-output-error", toolCallId, errorText: INTERRUPTED }));
    }
    // The SDK would send these errors by itself, again and again if each call of the model exceeds its limit.
    if (this.#owesBoundary || interrupted.length > 0) chunks.push(BOUNDARY);
    chunks.push({ type: "data-ending", data });
    if (errorText) return [...chunks, { type: "error", errorText }];
    // After this reason, the SDK sends nothing by itself, and its queue resumes with the next message.
    const reason = closeReason === "cancelled" || isStopped ? "interrupted" : this.#finishReason;
    return [...chunks, { type: "finish", finishReason: reason }];
  }

  #resetAttempt(): void {
    this.isFinal = false;
    this.#ends.clear();
    this.#shown = [];
    this.#shownBeforeStep = 0;
    this.#owesBoundary = false;
    this.#errorText = undefined;
    this.#finishReason = undefined;
  }

  #startStep(): Chunk[] {
    this.#calls.step++;
    const isEmpty = this.#shown.length === 0;
    // An earlier attempt has left its boundary.
    if (isEmpty && this.#boundary === "one") return [];
    if (!isEmpty && !this.isFinal) {
      this.#shownBeforeStep = this.#shown.length;
      this.#owesBoundary = this.#shown.some(({ toolCallId }) => toolCallId !== undefined);
      return [];
    }
    this.#boundary = isEmpty && this.#boundary !== "fixed" ? "one" : "fixed";
    this.#shown = [];
    this.#shownBeforeStep = 0;
    this.#owesBoundary = false;
    return [BOUNDARY];
  }

  /** The model retracts one step, but the SDK removes all that are presented as one. */
  #resetStep(): Chunk[] {
    if (this.#boundary === "missing") return [];
    for (const [id, { step }] of this.#calls.ids) if (step === this.#calls.step) this.#calls.open.all.delete(id);
    const kept = this.#shown.slice(0, this.#shownBeforeStep);
    this.#owesBoundary = kept.some(({ toolCallId }) => toolCallId !== undefined);
    this.#shown = [];
    this.#ends.clear();
    return [{ type: "reset-step" }, ...kept.flatMap((chunk) => this.#show(chunk))];
  }

  /** The SDK throws at a delta whose part is not open, and ignores the rest of the answer. */
  #convertDelta(chunk: Delta): Chunk[] {
    const { type, id } = chunk;
    const kind = type.replace("-delta", "");
    const start = this.#ends.has(`${kind}:${id}`) ? [] : this.#show({ type: `${kind}-start`, id });
    return [...start, ...this.#show(chunk)];
  }

  #convertOther(chunk: Chunk): Chunk[] {
    if (this.#lacksCall(chunk)) return [];
    const { type, toolCallId } = chunk;
    this.#calls.open.observe(chunk);
    if (toolCallId === undefined) return this.#show(chunk);
    const isInput = type.startsWith("tool-input-");
    const boundary = isInput && this.#boundary === "missing" ? this.#startStep() : [];
    const { ids, step } = this.#calls;
    const known = ids.get(toolCallId);
    if (isInput) this.#owesBoundary = false;
    // Some providers number the calls of each step anew. Within one step, the SDK would merge them.
    if (isInput && type !== "tool-input-delta" && known?.step !== step) {
      ids.set(toolCallId, { id: known && this.#audience === "page" ? `${toolCallId}:${step}` : toolCallId, step });
    }
    return [...boundary, ...this.#show({ ...chunk, toolCallId: this.pageIdOf(toolCallId) })];
  }

  /** The SDK throws at a chunk for a call that it does not know, and ignores the rest of the answer. */
  #lacksCall({ type, toolCallId, approvalId }: Chunk): boolean {
    const { open, ids } = this.#calls;
    if (type === "tool-approval-response") {
      return ![...open.all.values()].some((call) => call.approvalId === approvalId);
    }
    if (toolCallId === undefined) return false;
    if (type === "tool-input-delta") return open.all.get(toolCallId)?.hasInput !== false;
    return !type.startsWith("tool-input-") && !ids.has(toolCallId);
  }

  #show(chunk: Chunk): Chunk[] {
    const { type, id } = chunk;
    const [, kind, edge] = /^(text|reasoning)-(start|end)$/.exec(type) ?? [];
    if (edge === "start") this.#ends.set(`${kind}:${id}`, { type: `${kind}-end`, id });
    // The SDK also throws at the end of a part that is not open.
    if (edge === "end" && !this.#ends.delete(`${kind}:${id}`)) return [];
    const addsNoPart = chunk.transient || type === "message-metadata";
    const changesEarlierTurn = this.#boundary === "missing" && /^tool-(output|approval)-/.test(type);
    if (addsNoPart || changesEarlierTurn) return [chunk];
    const boundary = this.#boundary === "missing" ? this.#startStep() : [];
    this.#shown.push(chunk);
    return [...boundary, chunk];
  }
}

/** The SDK would throw at other values, or show `undefined`. */
function isChunk(value: Chunk | null): value is Chunk {
  if (typeof value?.type !== "string") return false;
  // `fullStream` has parts of these types too, with other fields.
  return !value.type.startsWith("tool-input-") || value.toolCallId !== undefined;
}

function metadataOf({ messageMetadata }: Chunk): Chunk[] {
  return messageMetadata === undefined ? [] : [{ type: "message-metadata", messageMetadata }];
}
