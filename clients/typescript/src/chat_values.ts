// The stored values of an answer: strings, chunks of the AI SDK, events of a provider, or any other JSON.
import { textOfProvider } from "./provider_streams.js";
import { StepSeparator } from "./step_separator.js";
import { fieldsOf } from "./chat_layout.js";

export interface Chunk {
  type: string;
  id?: string;
  toolCallId?: string;
  errorText?: string;
  messageMetadata?: unknown;
  [field: string]: unknown;
}

export type Delta = Chunk & { delta: string };

/** An answer, or a piece of one. */
export interface AnswerContent {
  /** Of a JSON answer: its strings, and the text in the chunks of an SDK, without that of retracted steps. */
  text: string;
  /** The values of a JSON answer other than strings. Absent if there are none. */
  parts?: unknown[];
}

/** In a buffer: no attempt will replace this one. */
export const FINAL_MARK = { type: "holdfast-final" };

export const typeOf = (value: unknown): unknown => fieldsOf(value).type;
export const isFinalMark = (value: unknown): boolean => typeOf(value) === FINAL_MARK.type;
/** Whether the value removes the output since the last `start-step`. */
export const isRetraction = (value: unknown): boolean => typeOf(value) === "reset-step";

/** The value as a chunk with text or reasoning, if it is one. In a part of `fullStream`, the delta is named `text`. */
export function asDelta(value: unknown): Delta | undefined {
  const type = typeOf(value);
  if (type !== "text-delta" && type !== "reasoning-delta") return undefined;
  const { text, delta = text, ...fields } = value as Chunk;
  return typeof delta === "string" ? { ...fields, delta } : undefined;
}

/** The delta with another text, in the field that it has for that. */
function withText(chunk: Chunk, text: string): Chunk {
  return chunk.delta === undefined ? { ...chunk, text } : { ...chunk, delta: text };
}

export function textOfValue(value: unknown): string {
  if (typeof value === "string") return value;
  const delta = asDelta(value);
  return delta?.type === "text-delta" ? delta.delta : textOfProvider(value);
}

export function withoutRetracted(values: unknown[]): unknown[] {
  const kept: unknown[] = [];
  let stepStart = 0;
  for (const value of values) {
    if (isRetraction(value)) kept.length = stepStart;
    else kept.push(value);
    if (typeOf(value) === "start-step") stepStart = kept.length;
  }
  return kept;
}

/** Values with a retraction must begin where the answer does. `steps` continues the text of earlier values. */
export function contentOf(values: unknown[], steps = new StepSeparator()): AnswerContent {
  let text = "";
  for (const value of withoutRetracted(values)) {
    if (typeOf(value) === "start-step") steps.startStep();
    text += steps.separate(textOfValue(value));
  }
  const parts = values.filter((value) => typeof value !== "string" && !isFinalMark(value));
  return parts.length > 0 ? { text, parts } : { text };
}

/** Joins adjacent strings, and adjacent deltas of the same part. A long answer has many thousands. */
export function joinDeltas(values: unknown[]): unknown[] {
  const joined: unknown[] = [];
  for (const value of values) {
    const previous = joined.at(-1);
    const last = asDelta(previous);
    const next = asDelta(value);
    const continuesLast = last && next && last.type === next.type && last.id === next.id;
    if (continuesLast) {
      joined[joined.length - 1] = withText({ ...(previous as Chunk), ...(value as Chunk) }, last.delta + next.delta);
    } else if (typeof previous === "string" && typeof value === "string") {
      joined[joined.length - 1] = previous + value;
    } else {
      joined.push(value);
    }
  }
  return joined;
}

/** A measure that joining does not change, so that a reader of a buffer can continue in its record. */
export function sizeOf(values: unknown[]): number {
  return values.reduce<number>((size, value) => size + sizeOfValue(value), 0);
}

/** In UTF-16 units. */
function sizeOfValue(value: unknown): number {
  if (isFinalMark(value)) return 0;
  return typeof value === "string" ? value.length : (asDelta(value)?.delta.length ?? 1);
}

/** What follows a beginning of this size. */
export function restOf(values: unknown[], size: number): unknown[] {
  let remaining = size;
  for (const [index, value] of values.entries()) {
    if (remaining === 0) return values.slice(index);
    if (remaining < sizeOfValue(value)) {
      const delta = asDelta(value);
      const rest = delta ? withText(value as Chunk, delta.delta.slice(remaining)) : (value as string).slice(remaining);
      return [rest, ...values.slice(index + 1)];
    }
    remaining -= sizeOfValue(value);
  }
  return [];
}
