// A pool of handlers for a pull-wake subscription.
import { DELETED, hasCode, HoldfastError } from "./error.js";
import { markInterruption } from "./interruption.js";
import { failureOf } from "./job.js";
import { requireKnown } from "./known_options.js";
import { type Claim, Lease } from "./lease.js";
import { query, streamPath, subscriptionPath } from "./paths.js";
import { randomId } from "./random_id.js";
import type { Transport } from "./transport.js";
import { handleWake, type Handler, type HandlingOptions, logError, validateHandling } from "./wake.js";
import { onAbort, withGrace } from "./waiting.js";

export interface WorkOptions extends HandlingOptions {
  /**
   * The most wakes that this pool handles at once. The subscription's `concurrency` limits all pools together. Default:
   * 1.
   */
  concurrency?: number;
  /** The name that the subscription's status shows. Default: a random one. */
  worker?: string;
  /** Shuts the pool down: it finishes the current messages, acknowledges them, and resolves. */
  signal?: AbortSignal;
}

export async function work<T>(
  transport: Transport,
  subscription: string,
  handler: Handler<T>,
  options: WorkOptions,
): Promise<void> {
  const { concurrency = 1, worker = `worker-${Math.random().toString(36).slice(2, 10)}`, onError = logError } = options;
  if (!Number.isInteger(concurrency) || concurrency < 1) {
    throw new RangeError(`concurrency must be a positive integer, not ${concurrency}`);
  }
  requireKnown("work()", options, "concurrency worker signal timeoutMs turnMs onClose onError");
  validateHandling(handler, options);
  const path = subscriptionPath(subscription);
  const stop = new AbortController();
  const unlink = onAbort(options.signal, (reason) => {
    [options.signal, reason].forEach(markInterruption);
    stop.abort(reason);
  });
  const running = new Set<Promise<void>>();
  const fatal: unknown[] = [];
  const fail = (error: unknown) => {
    fatal.push(error);
    stop.abort();
  };
  let onSlotFree = () => {};

  async function serve(claim: Claim): Promise<void> {
    const lease = new Lease(transport, path, "ack", claim);
    const handling = { ...options, subscription, handler, lease, shutdown: stop.signal };
    const { failed } = await handleWake(transport, claim, handling).catch((error: unknown) => {
      fail(error);
      // `done` acknowledges the close of any stream that has not failed.
      return { failed: claim.streams.filter(({ closed }) => closed).map(({ path }) => failureOf(path, error)) };
    });
    await withGrace(stop.signal, (late) => lease.end(failed, late)).catch((error: unknown) => onError(error));
  }

  try {
    const wakeStream = await wakeStreamOf(transport, path, stop.signal);
    while (!stop.signal.aborted) {
      const claim = await claimOrWait(transport, path, wakeStream, worker, stop.signal);
      if (!claim) continue;
      const task = serve(claim)
        .catch(fail)
        .finally(() => {
          running.delete(task);
          onSlotFree();
        });
      running.add(task);
      if (running.size === concurrency) {
        await new Promise<void>((resolve) => {
          onSlotFree = resolve;
        });
      }
    }
  } catch (error) {
    if (!stop.signal.aborted) fail(error);
  }
  unlink();
  await Promise.all(running);
  if (fatal.length > 0) throw fatal[0];
}

async function wakeStreamOf(transport: Transport, path: string, signal: AbortSignal): Promise<string> {
  const response = await transport.request(path, { persistent: true, signal });
  const { id, wake_stream } = (await response.json()) as { id: string; wake_stream?: string | null };
  if (!wake_stream) throw new TypeError(`${id} is a webhook subscription, but work() needs a pull-wake subscription`);
  return wake_stream;
}

/** Claims a wake. If there is none, it waits for a wake event or the end of a long-poll, and returns nothing. */
async function claimOrWait(
  transport: Transport,
  path: string,
  wakeStream: string,
  worker: string,
  signal: AbortSignal,
): Promise<Claim | undefined> {
  const waiting = { persistent: true, interruptible: true, signal };
  const read = (parameters: Record<string, string>) =>
    transport.request(streamPath(wakeStream) + query({ ...parameters, offsets: "qualified" }), waiting);
  // Taken before the claim, so that no later event is missed.
  const { headers } = await read({ offset: "now" });
  if (headers.has("stream-closed")) throw new HoldfastError("stream_closed", `the wake stream ${wakeStream} is closed`);
  try {
    // A claim in flight gets time to finish: its streams would stay blocked until the lease expires.
    const call = { json: { worker, claim_id: randomId() }, idempotent: true, persistent: true, retrySignal: signal };
    const response = await withGrace(signal, (late) => transport.request(`${path}/claim`, { ...call, signal: late }));
    return (await response.json()) as Claim;
  } catch (error) {
    if (!hasCode(error, "NO_PENDING_WORK", "ALREADY_CLAIMED")) throw error;
  }
  await read({ offset: headers.get("stream-next-offset")!, live: "long-poll" }).catch((error: unknown) => {
    if (!hasCode(error, "offset_trimmed", ...DELETED)) throw error;
  });
  return undefined;
}
