// Moves an answer that has ended from its buffer into the chat. Its worker does that, and so does a stop.
import { hasCode, HoldfastError, isAnonymousDenial } from "./error.js";
import { Lifecycle } from "./lifecycle.js";
import { closeReasonOf, incarnationOf } from "./message.js";
import { streamPath } from "./paths.js";
import { sendAlone } from "./write.js";
import { loadBuffers } from "./chat_buffers.js";
import { withEarlierTools } from "./chat_earlier_tools.js";
import {
  type AnswerRecord,
  type Asked,
  bufferOf,
  fieldsOf,
  type Outcome,
  outcomeOf,
  STEPS,
  SUBSTITUTE,
} from "./chat_layout.js";
import type { ChatLog } from "./chat_log.js";
import type { Entry } from "./chat_steps.js";
import { titleOf } from "./chat_title.js";
import { isFinalMark, joinDeltas } from "./chat_values.js";
import { appendValue, callOf, headOf, SCRATCH_TTL_SECONDS } from "./chat_writes.js";

interface Answer {
  values: unknown[];
  outcome: Outcome;
  attempt?: string;
  /** The offset after the values in the buffer, if that has them. */
  end?: string;
}

/** Learns why an answer is in a substitute instead of a record. */
type OnRefusal = (error: unknown) => void;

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

/** Whether no retry would store this record soon: the chat is closed or full, or the worker may not append to it. */
function isRefusal(error: unknown): boolean {
  if (hasCode(error, "stream_closed", "forbidden", "quota_exceeded") || isAnonymousDenial(error)) return true;
  return error instanceof HoldfastError && (error.status === 400 || error.status === 413);
}

/** Stores the record unless the question has one, and returns the outcome that counts. */
async function storeRecord(log: ChatLog, asked: Asked, answer: Answer): Promise<Outcome> {
  for (;;) {
    const earlier = log.recordOf(asked);
    if (earlier) return outcomeOf(earlier);
    const offset = log.next!;
    const value = recordOf(asked, answer, await titleOf(log));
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

/** A fork shares the values of the buffer, however many they are. */
async function storeSubstitute(log: ChatLog, asked: Asked, { outcome, end }: Answer): Promise<void> {
  const { call } = log;
  const buffer = bufferOf(call.chat, asked);
  const substitute = new Lifecycle(sendAlone(call.transport), buffer + SUBSTITUTE);
  const content = end
    ? { "stream-forked-from": streamPath(buffer), "stream-fork-offset": end }
    : { "content-type": "text/plain" };
  const closed = { "stream-closed": "true", "stream-close-reason": outcome.closeReason };
  await substitute.request("PUT", { ...content, ...closed, ...lifetimeOf(log, CENTURY_SECONDS) }, callOf(call));
}

async function substituteOf({ call }: ChatLog, asked: Asked): Promise<Outcome | undefined> {
  const headers = await headOf(call, bufferOf(call.chat, asked) + SUBSTITUTE);
  return headers && { closeReason: closeReasonOf(headers) };
}

/** Gives a question its ending, unless it has one. Returns the outcome that counts. */
export async function storeEnding(log: ChatLog, asked: Asked, answer: Answer, onRefusal?: OnRefusal): Promise<Outcome> {
  // Another client may have removed the buffer for a substitute, which a record would override.
  const substituted = answer.values.length === 0 && (await substituteOf(log, asked));
  if (substituted) return substituted;
  try {
    return await storeRecord(log, asked, answer);
  } catch (error) {
    if (!isRefusal(error)) throw error;
    if (!hasCode(error, "stream_closed")) onRefusal?.(error);
  }
  try {
    await storeSubstitute(log, asked, answer);
    return { closeReason: answer.outcome.closeReason };
  } catch (error) {
    const first = await substituteOf(log, asked);
    if (!first) throw error;
    return first;
  }
}

/** Follows the close of the buffer. */
export async function fold(log: ChatLog, asked: Asked, onRefusal?: OnRefusal): Promise<Outcome> {
  const { call } = log;
  const stream = bufferOf(call.chat, asked);
  const buffers = await loadBuffers(call, [stream, stream + SUBSTITUTE, stream + STEPS]);
  const substituted = buffers.get(stream + SUBSTITUTE)!.closeReason;
  if (substituted) return { closeReason: substituted };
  // If the buffer is missing or open again, another client has folded it, and its ending counts.
  const { values: last, offset, closeReason = "failed", isTrimmed } = buffers.get(stream)!;
  const entries: Entry[] = buffers.get(stream + STEPS)!.values.map(fieldsOf);
  const values = withEarlierTools(last, entries);
  const details = closeReason === "failed" ? entries.findLast(({ failure }) => failure)?.failure : undefined;
  // A question that has led to a tool call was not refused.
  const outcome = outcomeOf({ ...details, ...(values.length > last.length && { rejected: undefined }), closeReason });
  const end = isTrimmed ? undefined : offset;
  return storeEnding(log, asked, { values, outcome, attempt: end && incarnationOf(end), end }, onRefusal);
}
