// Decides which response owns a stream, before any of them calls its model.
// A claim is an append of no data with a rank as its `Stream-Seq`. That header must increase, so a stream accepts each
// rank once, and then rejects the first append and the close of every lower one.
import { hasCode, type HoldfastError } from "./error.js";
import { type CreateOptions, type Ending, endingOf, type Lifecycle } from "./lifecycle.js";
import { randomId } from "./random_id.js";
import { STAGES } from "./seq.js";
import type { Call } from "./transport.js";
import type { Reply } from "./write.js";

/** Exclusive writers send this with their first append, so a claim excludes them too. */
const PLAIN_RANK = "0";

export async function claim(stream: Lifecycle, rank: string, call: Call): Promise<Reply> {
  // With a producer, a retry is a duplicate instead of a conflict.
  const producer = {
    "producer-id": randomId(),
    "producer-epoch": "0",
    "producer-seq": "0",
    "producer-transient": "true",
  };
  const reply = await stream.request("POST", { ...producer, "stream-claim": "true", "stream-seq": rank }, call);
  stream.firstSeq = rank + STAGES.firstAppend;
  return reply;
}

/**
 * The last `Stream-Seq`, or an empty string. Nothing is stored: the conflict that names it precedes `If-Match`, which
 * always fails.
 */
export async function readLastSeq(stream: Lifecycle, call: Call): Promise<string> {
  const probe = { "stream-claim": "true", "stream-seq": PLAIN_RANK, "if-match": '"none"' };
  return stream.request("POST", probe, call).then(
    () => "",
    (error: unknown) => {
      const cause = hasCode(error, "outcome_unknown") ? error.cause : error;
      if (!hasCode(cause, "stream_seq_conflict", "precondition_failed")) throw error;
      return lastSeqOf(cause);
    },
  );
}

/** The `Stream-Seq` that a conflict names. */
export function lastSeqOf({ json }: HoldfastError): string {
  return (json as { error: { last?: string } }).error.last ?? "";
}

/** Creates and claims the stream of a response without attempts. Returns its ending if it was stopped beforehand. */
export async function own(
  stream: Lifecycle,
  contentType: string,
  create: CreateOptions,
  call: Call,
): Promise<Ending | undefined> {
  try {
    await stream.create(contentType, create, call);
    const { headers } = await claim(stream, PLAIN_RANK, call);
    if ("stream-closed" in headers || stream.hasData(headers["stream-next-offset"]!)) throw stream.taken();
    return undefined;
  } catch (error) {
    if (hasCode(error, "stream_seq_conflict")) throw stream.taken();
    if (!hasCode(error, "stream_exists", "stream_closed")) throw error;
    // A keep-alive reports the ending without the permission to read.
    const probed = await stream.keepAlive(call).catch((cause: unknown) => cause);
    const ending = hasCode(probed, "stream_closed") ? endingOf(probed.headers) : undefined;
    if (ending?.closeReason === "cancelled" && !stream.hasData(ending.offset)) return ending;
    throw error.code === "stream_exists" ? error : stream.taken();
  }
}
