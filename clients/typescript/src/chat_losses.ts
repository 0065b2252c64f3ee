// Finds out whether a question was removed after it had been read. `next` is the offset after it.
//
// Workers skip a trimmed question without learning its id, so they cannot end its answer. Its readers do that:
//
// 1. An attempt claims the answer, and then fails it if the question is trimmed.
// 2. A reader finds the question trimmed, and then the answer missing. Any attempt must claim it later, and so fails it.
import { DELETED, hasCode } from "./error.js";
import { bytesBetween, incarnationOf } from "./message.js";
import { query, streamPath } from "./paths.js";
import type { Transport } from "./transport.js";

/** `deleted` includes a chat that has been recreated. */
export async function lossOf(
  transport: Transport,
  chat: string,
  next: string,
  signal: AbortSignal,
): Promise<"deleted" | "trimmed" | undefined> {
  const earliest = await earliestOffsetOf(transport, chat, signal);
  if (!earliest || incarnationOf(earliest) !== incarnationOf(next)) return "deleted";
  return bytesBetween(next, earliest) >= 0 ? "trimmed" : undefined;
}

/** Whether no model will answer the question, because it was trimmed before its answer began. */
export async function wasSkipped(
  transport: Transport,
  chat: string,
  next: string,
  answer: string,
  signal: AbortSignal,
): Promise<boolean> {
  if ((await lossOf(transport, chat, next, signal)) !== "trimmed") return false;
  return !(await earliestOffsetOf(transport, answer, signal));
}

/** Returns nothing if the stream does not exist. */
async function earliestOffsetOf(
  transport: Transport,
  stream: string,
  signal: AbortSignal,
): Promise<string | undefined> {
  const path = streamPath(stream) + query({ offset: "now", offsets: "qualified" });
  try {
    const { headers } = await transport.request(path, { persistent: true, retryMs: transport.retryMs, signal });
    return headers.get("stream-earliest-offset") ?? `0~${incarnationOf(headers.get("stream-next-offset")!)}`;
  } catch (error) {
    if (!hasCode(error, ...DELETED)) throw error;
    return undefined;
  }
}
