// Turns the stored values of an answer, through all its attempts, into the chunks of one UI message of the AI SDK.
//
// The only chunk that removes output from a message is `reset-step`, and it removes only the last step. The whole
// answer is therefore presented as one step, without `start-step` and `finish-step`.
import type { CloseReason } from "./message.js";

export interface Chunk {
  type: string;
  id?: string;
  toolCallId?: string;
  errorText?: string;
  messageMetadata?: unknown;
  [field: string]: unknown;
}

type Delta = Chunk & { delta: string };

/** The `data` of the part `data-ending`, which is the last part of every answer that has ended. */
export interface ChatEnding {
  closeReason: CloseReason;
  /** Present if the answer has failed or was abandoned. */
  errorText?: string;
}

/** The id of the text part that holds the strings of an answer. */
const STRINGS = "holdfast-text";

/** An id of a question has no colon. */
export const answerIdOf = (question: string): string => `${question}:answer`;

export const isFailure = (closeReason: CloseReason): boolean =>
  closeReason !== "complete" && closeReason !== "cancelled";

/** The chunks of one attempt. */
export class AttemptChunks {
  /** The chunks that would end the open parts of text and reasoning. */
  readonly #ends = new Map<string, Chunk>();
  /** The id under which the page knows each tool call, and the step of that call. */
  readonly #toolCalls = new Map<string, { id: string; step: number }>();
  /** The chunks so far, and how many of them precede the current step. */
  readonly #shown: Chunk[] = [];
  #shownBeforeStep = 0;
  #step = 0;
  #errorText: string | undefined;
  #finishReason: unknown;

  convert(value: unknown): Chunk[] {
    if (typeof value === "string") return this.#convertString(value);
    const delta = asDelta(value);
    if (delta) return this.#convertDelta(delta);
    const chunk = value as Chunk | null;
    if (!isChunk(chunk)) return this.#show({ type: "data-value", data: value });
    switch (chunk.type) {
      case "start-step":
        this.#step++;
        this.#shownBeforeStep = this.#shown.length;
        return [];
      case "reset-step":
        // The model retracts one step, but the SDK removes all of them.
        this.#shown.length = this.#shownBeforeStep;
        this.#ends.clear();
        return [chunk, ...this.#shown.splice(0).flatMap((kept) => this.#show(kept))];
      case "finish-step":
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
        return this.#show(this.#withUniqueToolCall(chunk));
    }
  }

  /** The last chunks of the message, and the error that follows them after a failure. */
  end(closeReason: CloseReason): { chunks: Chunk[]; error?: Chunk } {
    const errorText = isFailure(closeReason) ? this.#errorText || "The answer has failed." : undefined;
    const data: ChatEnding = errorText ? { closeReason, errorText } : { closeReason };
    const chunks = [...this.#ends.values(), { type: "data-ending", data }];
    if (closeReason === "complete") chunks.push({ type: "finish", finishReason: this.#finishReason });
    return { chunks, error: errorText ? { type: "error", errorText } : undefined };
  }

  #convertString(delta: string): Chunk[] {
    return delta === "" ? [] : this.#convertDelta({ type: "text-delta", id: STRINGS, delta });
  }

  /** The SDK throws at a delta whose part is not open, and ignores the rest of the answer. */
  #convertDelta(chunk: Delta): Chunk[] {
    const { type, id } = chunk;
    const kind = type.replace("-delta", "");
    const start = this.#ends.has(`${kind}:${id}`) ? [] : this.#show({ type: `${kind}-start`, id });
    return [...start, ...this.#show(chunk)];
  }

  #show(chunk: Chunk): Chunk[] {
    const { type, id } = chunk;
    const [, kind, edge] = /^(text|reasoning)-(start|end)$/.exec(type) ?? [];
    if (edge === "start") this.#ends.set(`${kind}:${id}`, { type: `${kind}-end`, id });
    // The SDK also throws at the end of a part that is not open.
    if (edge === "end" && !this.#ends.delete(`${kind}:${id}`)) return [];
    if (!chunk.transient) this.#shown.push(chunk);
    return [chunk];
  }

  /** Some providers number the calls of each step anew. Within one step, the SDK would merge them. */
  #withUniqueToolCall(chunk: Chunk): Chunk {
    const { type, toolCallId } = chunk;
    if (toolCallId === undefined) return chunk;
    const known = this.#toolCalls.get(toolCallId);
    if (type.startsWith("tool-input-") && known?.step !== this.#step) {
      const id = known ? `${toolCallId}:${this.#step}` : toolCallId;
      this.#toolCalls.set(toolCallId, { id, step: this.#step });
    }
    return { ...chunk, toolCallId: this.#toolCalls.get(toolCallId)?.id ?? toolCallId };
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

/** Joins adjacent deltas of the same part. The SDK copies the message for each, and a long chat has many thousands. */
export function joinDeltas(values: unknown[]): unknown[] {
  const joined: unknown[] = [];
  for (const value of values) {
    const last = asDelta(joined.at(-1));
    const next = asDelta(value);
    const continuesLast = last && next && last.type === next.type && last.id === next.id;
    if (continuesLast) joined[joined.length - 1] = { ...last, ...next, delta: last.delta + next.delta };
    else joined.push(value);
  }
  return joined;
}

/** The value as a chunk with text or reasoning, if it is one. In a part of `fullStream`, the delta is named `text`. */
export function asDelta(value: unknown): Delta | undefined {
  const type = (value as Chunk | null | undefined)?.type;
  if (type !== "text-delta" && type !== "reasoning-delta") return undefined;
  const { text, delta = text, ...fields } = value as Chunk;
  return typeof delta === "string" ? { ...fields, delta } : undefined;
}
