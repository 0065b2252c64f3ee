// Follows one answer of a chat until it has an ending, in its own stream or in its substitute, or the chat is
// deleted.
import { substituteOf } from "./chat_layout.js";
import { MISSING } from "./feed.js";
import type { History, HistoryOptions } from "./history.js";
import { type CloseReason, isBeginning } from "./message.js";
import { onAbort, sleep } from "./waiting.js";

export interface StoredUpdate {
  values: unknown[];
  /** The earlier values are void. */
  discard: boolean;
  closeReason?: CloseReason;
  /** Where the answer continues. */
  offset?: string;
}

/** Unlike `follow()`, `history()` shares its connection with the client's other readers. */
interface Client {
  history(stream: string, options: HistoryOptions): History;
}

/** The server reports a trim only to readers that miss data, so the others must poll. */
const FIRST_POLL_MS = 500;
const POLL_MAX_MS = 5000;

/** An answer that has lost output to a trim, or whose question was skipped, has no values, and ends as `failed`. */
export async function* followAnswer(
  client: Client,
  answer: string,
  offset: string | null | undefined,
  wasSkipped: (signal: AbortSignal) => Promise<boolean>,
  signal: AbortSignal | undefined,
): AsyncGenerator<StoredUpdate, void> {
  const ended = new AbortController();
  const history = client.history(answer, { from: offset ? { next: offset } : undefined, signal: ended.signal });
  const unlink = onAbort(signal, () => ended.abort());
  const ruledOut = new AbortController();
  const substituted = Promise.race([
    awaitSubstitute(client, answer, ended.signal, () => ruledOut.abort()),
    awaitSkip(history, wasSkipped, ended.signal),
  ]);
  // Its result or error ends the loop, and is awaited after that.
  void substituted.catch(() => {}).then(() => ended.abort());
  try {
    let isAtStart = !offset || offset === MISSING.next;
    let isTrimmed = false;
    for await (const { type, messages, closeReason } of history) {
      const next = history.position!.next;
      // `history()` takes what retention has left for the beginning.
      const startsLate = isAtStart && !isBeginning(messages[0]?.offset ?? next);
      isAtStart = type === "deleted";
      isTrimmed = type !== "deleted" && (isTrimmed || startsLate || type === "trimmed");
      if (closeReason) {
        // Streams have no common order, so the close must wait until the substitute is ruled out.
        await Promise.race([substituted, sleep(Infinity, ruledOut.signal)]);
        if (!ruledOut.signal.aborted) break;
      }
      const values = messages.map(({ value }) => value);
      // Without an offset, a reader that resumes finds the trim again.
      if (isTrimmed) yield { values: [], discard: true, closeReason: closeReason && "failed" };
      else yield { values, discard: type === "deleted", closeReason, offset: next };
      if (closeReason) return;
    }
    const closeReason = await substituted;
    // Whatever the answer's stream holds is not an answer.
    if (closeReason) yield { values: [], discard: true, closeReason };
  } finally {
    unlink();
    ended.abort();
    ruledOut.abort();
  }
}

/**
 * Yields the items of a generator, but aborts it if `watch` finds its chat deleted: the answer that it waits for may
 * then never end. Returns whether that is the case.
 */
export async function* untilDeleted<T>(
  watch: (signal: AbortSignal) => Promise<boolean>,
  open: (signal: AbortSignal) => AsyncGenerator<T, void>,
  signal: AbortSignal | undefined,
): AsyncGenerator<T, boolean> {
  const ended = new AbortController();
  const end = () => ended.abort();
  const unlink = onAbort(signal, end);
  const deleted = watch(ended.signal).catch((error: unknown) => {
    if (!ended.signal.aborted) throw error;
    return false;
  });
  // Its error is awaited after the loop.
  deleted.then((isDeleted) => isDeleted && end(), end);
  try {
    yield* open(ended.signal);
  } finally {
    unlink();
    end();
  }
  return deleted;
}

/** Waits for the deletion of the chat that has this offset. Returns false after an abort, or if the chat is closed. */
export async function awaitDeletion(client: Client, chat: string, next: string, signal: AbortSignal): Promise<boolean> {
  for await (const { type } of client.history(chat, { from: { next }, signal })) {
    if (type === "deleted") return true;
  }
  return false;
}

/** Polls while the answer is missing. Returns nothing after an abort. */
async function awaitSkip(
  answer: History,
  wasSkipped: (signal: AbortSignal) => Promise<boolean>,
  signal: AbortSignal,
): Promise<"failed" | undefined> {
  for (let pauseMs = FIRST_POLL_MS; ; pauseMs = Math.min(2 * pauseMs, POLL_MAX_MS)) {
    await sleep(pauseMs, signal);
    if (signal.aborted) return undefined;
    const isMissing = (answer.position ?? MISSING).next === MISSING.next;
    // A reader outlasts an outage, and its loops report the errors that are permanent.
    if (isMissing && (await wasSkipped(signal).catch(() => false))) return "failed";
  }
}

/** Returns nothing after an abort. `onAbsent` is called whenever the substitute is found to have no ending. */
async function awaitSubstitute(
  client: Client,
  answer: string,
  signal: AbortSignal,
  onAbsent: () => void,
): Promise<CloseReason | undefined> {
  for await (const { closeReason } of client.history(substituteOf(answer), { signal, onMissing: onAbsent })) {
    if (closeReason) return closeReason;
    onAbsent();
  }
  return undefined;
}
