// Decides when the next shared request is due. A pause adds to the delay of every token, but gathers items, so that
// both sides pay for fewer requests, and the server for fewer syncs.
import { eventLoopActiveMs } from "./runtime.js";

/** What a pacing knows of the requests of a lane. */
export interface Traffic {
  /** The number in flight. */
  readonly requests: number;
  /** The start of the last request. */
  readonly sentAt: number;
  readonly sentItems: number;
  readonly isLastInFlight: boolean;
  /** A reader or the application waits for a queued write. */
  readonly isUrgent: boolean;
}

export interface Pacing {
  /** A request leaves this much ahead of its time, because timers have a resolution of a millisecond. */
  readonly toleranceMs: number;
  /** The least time from the start of the last request to that of the next. */
  intervalMs(traffic: Traffic): number;
}

/** The interval of a busy process. */
export const BUSY_INTERVAL_MS = 20;
/**
 * An item costs both sides far more than a token in it. So a request with many items stretches the next interval, up to
 * twofold.
 */
const PAUSE_PER_ITEM_MS = 0.25;
const STRETCH_MAX = 2;

const INTERVAL_MAX_MS = 10_000;
/** Keep-alives wait for shared requests too. */
const SHARED_INTERVAL_MAX_MS = 1000;

export function validateInterval(intervalMs: number): void {
  if (intervalMs >= 0 && intervalMs <= INTERVAL_MAX_MS) return;
  throw new RangeError(`batchIntervalMs must be from 0 to ${INTERVAL_MAX_MS}, not ${intervalMs}`);
}

function stretched(intervalMs: number, items: number): number {
  return Math.max(intervalMs, Math.min(items * PAUSE_PER_ITEM_MS, intervalMs * STRETCH_MAX));
}

/** Sends once per interval, whatever the load. */
export class ClockPacing implements Pacing {
  readonly toleranceMs = 1;
  readonly #intervalMs: number;

  constructor(intervalMs: number) {
    this.#intervalMs = Math.min(intervalMs, SHARED_INTERVAL_MAX_MS);
  }

  intervalMs({ requests, sentItems, isUrgent }: Traffic): number {
    const intervalMs = isUrgent ? Math.min(this.#intervalMs, BUSY_INTERVAL_MS) : this.#intervalMs;
    // A server that falls behind gets fewer, larger requests.
    return Math.max(isUrgent ? 0 : stretched(intervalMs, sentItems), intervalMs * requests);
  }
}

/**
 * The pause for a rate of items: none for 10 responses of 40 tokens per second, 1 ms for 200, 3 ms for 500, and that of
 * a busy process for 1,000. The linear term keeps the fixed cost of the requests below that of their items. The cubic
 * one spares a server, whose load the client cannot see: a pause as long as that between tokens merges them into fewer
 * items.
 */
function pauseForRate(itemsPerMs: number): number {
  return Math.max(itemsPerMs / 7, (itemsPerMs / 13.5) ** 3);
}

/** Between these utilizations of the event loop, the pause grows to that of a busy process. */
const UTILIZATION = { from: 0.7, to: 0.95 };
/** The time constant of the averages. */
const SMOOTHING_MS = 150;
/** A request through `fetch` takes several times as much CPU time as one through its dispatcher. */
const FETCH_PAUSE_MS = 2;
/** This many requests are spread over a round trip. */
const PIPELINE_DEPTH = 3;
/** A nearby server responds within this time, so a request that waits for the response loses little. */
const OVERLAP_AFTER_MS = 2;
/** A round trip is remembered for one or two of these periods. */
const ROUND_TRIP_PERIOD_MS = 5000;

/** Sends at once while there is little to do, and pauses as the rate of items or the load of the process grows. */
export class LoadPacing implements Pacing {
  readonly toleranceMs = 0.5;
  readonly #usesFetch: () => boolean;
  #pauseMs = 0;
  /** Sums in which older terms decay exponentially. */
  readonly #recent = { items: 0, activeMs: 0 };
  #activeMs = eventLoopActiveMs();
  #recordedAt = performance.now();
  /**
   * The shortest round trips of this period and the previous one. A minimum excludes the time in the queues of a busy
   * server.
   */
  #roundTrips = { current: Infinity, previous: Infinity, endsAt: 0 };

  constructor(usesFetch: () => boolean) {
    this.#usesFetch = usesFetch;
  }

  intervalMs({ requests, isLastInFlight, isUrgent }: Traffic): number {
    const pauseMs = isUrgent ? Math.min(this.#pauseMs, BUSY_INTERVAL_MS) : this.#pauseMs;
    // Older requests may wait for an unavailable group. That is no reason to delay others.
    if (!isLastInFlight) return pauseMs;
    if (requests < PIPELINE_DEPTH) return Math.max(pauseMs, OVERLAP_AFTER_MS, this.#roundTripMs / PIPELINE_DEPTH);
    // A response is overdue. If a group is unavailable, a long pause gathers its streams in one request, and leaves the
    // last request to the others. If the server is behind, it gets fewer, larger requests.
    return Math.max(pauseMs, BUSY_INTERVAL_MS * (requests - 1));
  }

  /** Whether a stream should send another small batch, although one of this age is unacknowledged. */
  mayOverlap(ageMs: number): boolean {
    // An overdue batch may wait for an unavailable group, and each of its successors would occupy another request.
    const isOnItsWay = ageMs + OVERLAP_AFTER_MS < this.#roundTripMs;
    return isOnItsWay && this.#pauseMs < this.#roundTripMs / PIPELINE_DEPTH;
  }

  recordRequest(items: number): void {
    const now = performance.now();
    // Fake timers of a test framework set the clock back.
    const elapsed = Math.max(0, now - this.#recordedAt) / SMOOTHING_MS;
    const decay = Math.exp(-elapsed);
    // What has happened since the last request counts as evenly spread over that time.
    const weight = elapsed > 0 ? (1 - decay) / elapsed : 1;
    const activeMs = eventLoopActiveMs();
    const recent = this.#recent;
    recent.items = recent.items * decay + items * weight;
    recent.activeMs = recent.activeMs * decay + (activeMs - this.#activeMs) * weight;
    this.#activeMs = activeMs;
    this.#recordedAt = now;

    const forRateMs = pauseForRate(recent.items / SMOOTHING_MS);
    const excess = Math.max(0, recent.activeMs / SMOOTHING_MS - UTILIZATION.from) / (UTILIZATION.to - UTILIZATION.from);
    const busyMs = stretched(BUSY_INTERVAL_MS, items);
    const pauseMs = Math.max(forRateMs, excess ** 2 * busyMs, this.#usesFetch() ? FETCH_PAUSE_MS : 0);
    this.#pauseMs = Math.min(pauseMs, busyMs);
  }

  /** Records the time from the start of a request to its first stored item. */
  recordRoundTrip(ms: number): void {
    const now = performance.now();
    const { current, endsAt } = this.#roundTrips;
    if (now < endsAt) this.#roundTrips.current = Math.min(current, ms);
    else this.#roundTrips = { current: ms, previous: current, endsAt: now + ROUND_TRIP_PERIOD_MS };
  }

  /** Zero until it is known. */
  get #roundTripMs(): number {
    const ms = Math.min(this.#roundTrips.current, this.#roundTrips.previous);
    return ms === Infinity ? 0 : ms;
  }
}
