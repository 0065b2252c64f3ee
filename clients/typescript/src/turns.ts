// Notices webhook receivers that do not accept a partly handled wake: they roll back if `failed` has an entry, or omit
// `acks`. The stream then comes again at the same offset. Another turn would never advance it, so that wake has no time
// limit.
import type { WakeStream } from "./lease.js";

/** Forgetting a stream costs only another repetition. */
const STREAMS_MAX = 4096;
/** Not per client, because a receiver may create one for each request. */
const unfinished = new Set<string>();

const keyOf = (subscription: string, { path, incarnation, acked_offset }: WakeStream) =>
  JSON.stringify([subscription, path, incarnation, acked_offset]);

export function recordUnfinished(subscription: string, streams: WakeStream[]): void {
  if (unfinished.size > STREAMS_MAX) unfinished.clear();
  for (const stream of streams) unfinished.add(keyOf(subscription, stream));
}

/** Whether the progress of a turn was lost. It is true only once, because a whole wake may exceed a proxy's timeout. */
export function takeRepeated(subscription: string, streams: WakeStream[]): boolean {
  return streams.filter((stream) => unfinished.delete(keyOf(subscription, stream))).length > 0;
}
