// Stops the answer to a question, also one that is not stored yet.
import { cancel } from "./cancel.js";
import { DELETED, hasCode } from "./error.js";
import type { Ending } from "./lifecycle.js";
import { incarnationOf } from "./message.js";
import { sendAlone } from "./write.js";
import { requireId } from "./chat_asking.js";
import { fold, storeEnding } from "./chat_folding.js";
import { type Asked, bufferOf, earlyStopOf, type Outcome } from "./chat_layout.js";
import { type ChatCall, ChatLog, despiteDeletion } from "./chat_log.js";
import { loadTurns } from "./chat_turns.js";
import { callOf, deleteStreams, SCRATCH_TTL_SECONDS } from "./chat_writes.js";

const CANCELLED: Outcome = { closeReason: "cancelled" };

/**
 * A stop that finds no question leaves a stream for its worker, and looks again. The question is then either found, or
 * stored after that stream, for which its worker looks.
 */
export async function stop(call: ChatCall, id: string): Promise<Ending> {
  requireId(call.chat, id);
  const ending = await stopIfAsked(call, id);
  if (ending) return ending;
  const earlyStop = earlyStopOf(call.chat, id);
  const early = await close(call, earlyStop, SCRATCH_TTL_SECONDS);
  const late = await stopIfAsked(call, id);
  // Its worker may have looked already, and the stream would stop a successor's question with this id.
  if (late) await discard(call, earlyStop);
  return late ?? early;
}

async function stopIfAsked(call: ChatCall, id: string): Promise<Ending | undefined> {
  const { log, asked } = await despiteDeletion(async () => {
    const log = await ChatLog.open(call, 1);
    return { log, asked: await log.find(id) };
  });
  if (!asked) return undefined;
  const outcome = await stopAnswer(log, asked).catch(async (error: unknown) => {
    // The stop is for this question, and not for one of a successor.
    if (!hasCode(error, ...DELETED) || (await log.exists())) throw error;
    if (asked.token) await discard(call, bufferOf(call.chat, asked));
    return CANCELLED;
  });
  return { ...outcome, offset: log.next! };
}

async function stopAnswer(log: ChatLog, asked: Asked): Promise<Outcome> {
  const { call } = log;
  const earlier = (await loadTurns(log, [asked]))[0]!.outcome;
  if (earlier) return earlier;
  const buffer = bufferOf(call.chat, asked);
  let ending: Ending;
  try {
    ending = await close(call, buffer, asked.token ? SCRATCH_TTL_SECONDS : undefined);
  } catch (error) {
    if (!hasCode(error, "stream_gone")) throw error;
    // The buffer was deleted while it had a fork, such as its substitute.
    return storeEnding(log, asked, { values: [], outcome: CANCELLED });
  }
  if (!asked.token) return { closeReason: ending.closeReason };
  // No worker may be running. The one that gets the job removes the buffer.
  const outcome = await fold(log, asked);
  // If the record is of another buffer, the job may be over, and this stop has created the stream again.
  const record = log.recordOf(asked);
  if (record && record.attempt !== incarnationOf(ending.offset)) await discard(call, buffer);
  return outcome;
}

function close(call: ChatCall, stream: string, ttlSeconds: number | undefined): Promise<Ending> {
  return cancel(call.transport, sendAlone(call.transport), stream, { ttlSeconds }, callOf(call));
}

/** A stop needs no permission to delete: the stream has a TTL. */
async function discard(call: ChatCall, stream: string): Promise<void> {
  await deleteStreams(call, sendAlone(call.transport), [stream]).catch(() => {});
}
