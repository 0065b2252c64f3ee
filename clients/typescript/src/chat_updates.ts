// Follows one answer of a chat until it has an ending, in its own stream or in its substitute.
import { substituteOf } from "./chat_layout.js";
import type { History, HistoryOptions } from "./history.js";
import type { CloseReason } from "./message.js";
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

export async function* followAnswer(
  client: Client,
  answer: string,
  offset: string | null | undefined,
  signal: AbortSignal | undefined,
): AsyncGenerator<StoredUpdate, void> {
  const ended = new AbortController();
  const unlink = onAbort(signal, () => ended.abort());
  const ruledOut = new AbortController();
  const substituted = awaitSubstitute(client, answer, ended.signal, () => ruledOut.abort());
  // Its result or error ends the loop, and is awaited after that.
  void substituted.catch(() => {}).then(() => ended.abort());
  try {
    const history = client.history(answer, { from: offset ? { next: offset } : undefined, signal: ended.signal });
    for await (const { type, messages, closeReason } of history) {
      if (closeReason) {
        // Streams have no common order, so the close must wait until the substitute is ruled out.
        await Promise.race([substituted, sleep(Infinity, ruledOut.signal)]);
        if (!ruledOut.signal.aborted) break;
      }
      const values = messages.map(({ value }) => value);
      yield { values, discard: type === "deleted", closeReason, offset: history.position?.next };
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
