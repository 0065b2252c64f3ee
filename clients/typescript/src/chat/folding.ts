// Moves an answer that has ended from its buffer into the chat. Its worker does that, and so does a stop.
import { hasCode, HoldfastError } from "../error.js";
import { fork } from "../fork.js";
import { incarnationOf } from "../message.js";
import { loadBuffers } from "./buffers.js";
import { type AnswerRecord, type Asked, bufferOf, type Outcome, outcomeOf, SUBSTITUTE } from "./layout.js";
import type { ChatLog } from "./log.js";
import { Steps } from "./steps.js";
import { isFinalMark, joinDeltas } from "./values.js";
import { appendValue, SCRATCH_TTL_SECONDS } from "./writes.js";

interface Answer {
  values: unknown[];
  outcome: Outcome;
  attempt?: string;
}

/** A fork cannot drop the lifetime of its source. */
const CENTURY_SECONDS = 100 * 365 * 86_400;

export function recordOf(
  { question, token }: Asked,
  { values, outcome, attempt }: Answer,
  title: string,
): AnswerRecord {
  const kept = joinDeltas(values.filter((value) => !isFinalMark(value)));
  return { answer: question.id, token, ...outcome, attempt, title, values: kept };
}

/** The headers with which a stream lasts no longer than the chat, or than this many seconds. */
export function lifetimeOf({ headers }: ChatLog, seconds = SCRATCH_TTL_SECONDS): Record<string, string> {
  const expiresAt = headers.get("stream-expires-at");
  if (expiresAt && Date.parse(expiresAt) < Date.now() + seconds * 1000) return { "stream-expires-at": expiresAt };
  return { "stream-ttl": String(Math.min(Number(headers.get("stream-ttl") ?? Infinity), seconds)) };
}

/** Whether the chat will never take this record: it is closed, the record is too large, or a permission is missing. */
export function isRefusal(error: unknown): boolean {
  if (hasCode(error, "stream_closed", "forbidden")) return true;
  return error instanceof HoldfastError && (error.status === 400 || error.status === 413);
}

/** Stores the record unless the question has one, and returns the outcome that counts. */
export async function storeRecord(log: ChatLog, asked: Asked, answer: Answer): Promise<Outcome> {
  for (;;) {
    const earlier = log.recordOf(asked);
    if (earlier) return outcomeOf(earlier);
    const offset = log.next!;
    const value = recordOf(asked, answer, await log.title());
    try {
      // The condition excludes a second record, another incarnation, and a title that is out of date.
      const { next } = await appendValue(log.call, log.call.chat, value, { headers: { "if-match": `"${offset}"` } });
      log.append([{ value, offset, next, time: null }]);
    } catch (error) {
      const mayHaveChanged = hasCode(error, "precondition_failed") || isRefusal(error);
      if (!mayHaveChanged) throw error;
      await log.refresh();
      if (log.next === offset) throw error;
    }
  }
}

/** Follows the close of the buffer. `onRefusal` learns why the answer is in a substitute instead of a record. */
export async function fold(log: ChatLog, asked: Asked, onRefusal?: (error: unknown) => void): Promise<Outcome> {
  const { call } = log;
  const stream = bufferOf(call.chat, asked);
  const buffers = await loadBuffers(call, [stream, stream + SUBSTITUTE]);
  const substituted = buffers.get(stream + SUBSTITUTE)!.closeReason;
  if (substituted) return { closeReason: substituted };
  // If the buffer is missing or open again, another client has folded it, and its record counts.
  const { values, offset, closeReason = "failed", isTrimmed } = buffers.get(stream)!;
  const details = closeReason === "failed" ? await new Steps(call, asked).loadFailure() : {};
  const outcome = outcomeOf({ ...details, closeReason });
  const attempt = offset && !isTrimmed ? incarnationOf(offset) : undefined;
  try {
    return await storeRecord(log, asked, { values, outcome, attempt });
  } catch (error) {
    if (!isRefusal(error) || !offset) throw error;
    const headers = {
      ...lifetimeOf(log, CENTURY_SECONDS),
      "stream-closed": "true",
      "stream-close-reason": closeReason,
    };
    await fork(call.transport, stream, stream + SUBSTITUTE, { offset, headers, signal: call.signal });
    if (!hasCode(error, "stream_closed")) onRefusal?.(error);
    return { closeReason };
  }
}
