// Follows one answer: in its buffer while it runs, and in its record once it has ended.
import { DELETED, hasCode } from "./error.js";
import type { History, HistoryOptions } from "./history.js";
import { incarnationOf, isBeginning } from "./message.js";
import { onAbort, sleep } from "./waiting.js";
import { type Asked, bufferOf, type Outcome, outcomeOf } from "./chat_layout.js";
import { type ChatCall, ChatLog } from "./chat_log.js";
import { isEnding, type LoadedTurn, loadTurns } from "./chat_turns.js";
import { restOf, sizeOf } from "./chat_values.js";

/** How much of an attempt a reader has. */
export interface Progress {
  /** The offset in the buffer, which names the attempt. */
  offset: string;
  /** The `sizeOf()` of its values. */
  size: number;
}

export interface StoredUpdate {
  values: unknown[];
  /** The earlier values are void. */
  discard: boolean;
  /** The last update has this, and all others `progress`. */
  outcome?: Outcome;
  progress?: Progress;
}

/** Unlike `follow()`, `history()` shares its connection with the client's other readers. */
export interface Reading {
  history(stream: string, options: HistoryOptions): History;
}

type Ended = Pick<LoadedTurn, "values" | "attempt"> & { outcome: Outcome };

/** A trim of the question, a substitute and the deletion of a closed chat cause no event, so a reader must poll. */
const FIRST_POLL_MS = 500;
const POLL_MAX_MS = 5000;

/** Yields what a reader lacks of a turn, up to its ending, or up to the deletion of its chat. */
export async function* followTurn(
  client: Reading,
  call: ChatCall,
  turn: LoadedTurn,
  from?: Progress,
): AsyncGenerator<StoredUpdate | "deleted", void> {
  const { asked, values, outcome, attempt, buffer } = turn;
  let progress = from;
  if (outcome) {
    yield lastUpdate({ values, outcome, attempt }, progress);
    return;
  }
  if (attempt && values.length > 0) {
    const update = restAfter(turn, progress);
    if (update.discard || update.values.length > 0) {
      progress = { offset: buffer!.offset!, size: sizeOf(values) };
      yield { ...update, progress };
    }
  }

  const ended = new AbortController();
  const unlink = onAbort(call.signal, () => ended.abort());
  const watching = { ...call, signal: ended.signal };
  // A buffer that is open but silent may have been given up.
  let runsUntil = 0;
  const isRunning = () => performance.now() < runsUntil;
  let isWhole = false;
  const ending = Promise.race([awaitRecord(client, watching, asked), pollEnding(watching, asked, isRunning)]);
  // Its result or error ends the loop, and is awaited after that.
  void ending.catch(() => {}).then(() => ended.abort());
  try {
    const start = progress && { next: progress.offset };
    const history = client.history(bufferOf(call.chat, asked), { from: start, signal: ended.signal });
    let isTrimmed = false;
    for await (const { type, messages, closeReason } of history) {
      runsUntil = type === "deleted" || closeReason ? 0 : performance.now() + POLL_MAX_MS;
      isTrimmed &&= type !== "deleted";
      // Either another attempt or the record follows. The reader keeps its values until it is known which.
      if (type === "deleted") continue;
      const offset = history.position!.next;
      const isNewAttempt = !progress || incarnationOf(progress.offset) !== incarnationOf(offset);
      // `history()` takes what retention has left for the beginning.
      isTrimmed ||= type === "trimmed" || (isNewAttempt && !isBeginning(messages[0]?.offset ?? offset));
      if (isTrimmed) continue;
      const added = messages.map(({ value }) => value);
      const discard = isNewAttempt && progress !== undefined;
      if (closeReason && isEnding(asked, closeReason)) {
        yield { values: added, discard, outcome: { closeReason } };
        return;
      }
      isWhole = Boolean(closeReason) && (added.length > 0 || !isNewAttempt);
      if (added.length === 0) continue;
      progress = { offset, size: (isNewAttempt ? 0 : progress!.size) + sizeOf(added) };
      yield { values: added, discard, progress };
    }
    const result = await ending;
    if (result === "deleted") yield result;
    if (typeof result !== "object") return;
    // A substitute is a fork of the buffer, and does not name its attempt.
    const hasAll = isWhole && !result.attempt && sizeOf(result.values) === progress!.size;
    yield hasAll ? { values: [], discard: false, outcome: result.outcome } : lastUpdate(result, progress);
  } finally {
    unlink();
    ended.abort();
  }
}

function restAfter(
  { values, attempt }: Pick<Ended, "values" | "attempt">,
  progress: Progress | undefined,
): StoredUpdate {
  const isSameAttempt = progress !== undefined && incarnationOf(progress.offset) === attempt;
  return isSameAttempt ? { values: restOf(values, progress.size), discard: false } : { values, discard: !!progress };
}

function lastUpdate(ended: Ended, progress: Progress | undefined): StoredUpdate {
  return { ...restAfter(ended, progress), outcome: ended.outcome };
}

/** Returns nothing after an abort. */
async function awaitRecord(client: Reading, call: ChatCall, asked: Asked): Promise<Ended | "deleted" | undefined> {
  const { chat, signal } = call;
  for await (const { type, messages } of client.history(chat, { from: { next: asked.next }, signal })) {
    if (type === "deleted") return "deleted";
    const log = ChatLog.at(call, asked.next);
    log.append(messages);
    const record = log.recordOf(asked);
    if (record) return { values: record.values, outcome: outcomeOf(record), attempt: record.attempt };
  }
  // The chat is closed, and its answers continue.
  await sleep(Infinity, signal);
  return undefined;
}

/**
 * Workers skip a trimmed question without learning its id, so its readers end it:
 *
 * 1. An attempt claims the buffer, and then fails it if the question is trimmed.
 * 2. A reader finds the question trimmed, and then the buffer missing. Any attempt must claim it later, and so fails.
 */
async function pollEnding(
  call: ChatCall,
  asked: Asked,
  isRunning: () => boolean,
): Promise<Ended | "deleted" | undefined> {
  for (let pauseMs = FIRST_POLL_MS; ; pauseMs = isRunning() ? FIRST_POLL_MS : Math.min(2 * pauseMs, POLL_MAX_MS)) {
    await sleep(pauseMs, call.signal);
    if (call.signal?.aborted) return undefined;
    if (isRunning()) continue;
    try {
      const log = ChatLog.at(call, asked.next);
      await log.readNewer();
      const isLost = log.hasLost(asked);
      const { values, outcome, attempt, buffer } = (await loadTurns(log, [asked]))[0]!;
      if (outcome) return { values, outcome, attempt };
      if (isLost && !buffer?.offset) return { values: [], outcome: { closeReason: "failed" } };
      // The worker may have died before it wrote the record, and no other gets this question.
      if (isLost && buffer?.closeReason) return { values, attempt, outcome: { closeReason: buffer.closeReason } };
    } catch (error) {
      if (hasCode(error, ...DELETED)) return "deleted";
      // A reader outlasts an outage, and its loops report the errors that are permanent.
    }
  }
}
