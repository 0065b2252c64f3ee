// One request of a feed at a time, for several readers. Its streams can change only with a reconnect.
import type { HoldfastError } from "./error.js";
import { type Cursor, type Feed, isBehind, type Selection } from "./feed.js";
import { type FeedEvent, isAbsence } from "./item.js";
import { bytesBetween } from "./message.js";
import type { Reader } from "./reader.js";
import { Condition } from "./waiting.js";

/** A reconnect with this many readers costs little more than one with a single reader. */
const SMALL = 16;
/** The default of `http.follow_streams`. */
const STREAMS_MAX = 256;
/** Larger connections merge only if their sizes are within this factor, so that a reader rarely moves. */
const MERGE_RATIO = 4;
/** A connection reconnects when it has received this much for readers that have left. */
const WASTE_BYTES_MAX = 64 << 10;

export interface ConnectionListener {
  /** The connection may have become able to merge with another. */
  onSettled: () => void;
  onReaderLimit: () => void;
}

/**
 * Readers whose request was rejected are halved until the cause is alone. If no single reader fails, they have exceeded
 * a limit together, and stay apart.
 */
export interface Bisection {
  hasFoundCause: boolean;
}

export class Connection {
  readonly readers = new Set<Reader>();
  readonly demand = new Condition();
  bisection: Bisection | undefined;
  #request = new AbortController();
  /** The readers of the current request that have not left. */
  #served = new Set<Reader>();
  #departed = 0;
  #wastedBytes = 0;
  #isEstablished = false;
  #hasFailed = false;
  #isOutdated = false;

  get isMergeable(): boolean {
    return !this.bisection || (this.bisection.hasFoundCause && this.#isEstablished);
  }

  /** A large connection takes a reader only if it is about to connect anyway. */
  accepts(reader: Reader): boolean {
    const isCheap = this.readers.size < SMALL || this.#isOutdated || this.#hasFailed;
    return this.isMergeable && isCheap && this.#canServe([reader]);
  }

  /** Both must be established: the readers of one would otherwise wait for whatever delays the other. */
  canAbsorb(other: Connection): boolean {
    const sizes = [this.readers.size, other.readers.size];
    const smaller = Math.min(...sizes);
    const larger = Math.max(...sizes);
    const isWorthwhile = smaller + larger <= SMALL || (2 * smaller > SMALL && smaller * MERGE_RATIO > larger);
    return this.#isEstablished && other.#isEstablished && isWorthwhile && this.#canServe([...other.readers]);
  }

  add(reader: Reader): void {
    this.readers.add(reader);
    this.#outdate();
  }

  /** The stream of a reader that leaves stays in the request, until a reconnect is worth its cost. */
  remove(reader: Reader): void {
    this.readers.delete(reader);
    if (this.#served.delete(reader)) this.#departed++;
    const isCheap = this.readers.size < SMALL && !reader.position?.closed;
    if (isCheap || this.#departed >= this.#served.size) this.#outdate();
  }

  /** Frees what the server holds for readers that have left. */
  dropDeparted(): void {
    if (this.#departed > 0) this.#outdate();
  }

  /** Serves the current readers until it must reconnect, or the response ends. */
  async serve(feed: Feed, { onSettled, onReaderLimit }: ConnectionListener): Promise<void> {
    if (this.isMergeable) this.bisection = undefined;
    const request = new AbortController();
    const served = new Set(this.readers);
    this.#request = request;
    this.#served = served;
    this.#isEstablished = false;
    this.#hasFailed = false;
    this.#isOutdated = false;
    this.#departed = 0;
    this.#wastedBytes = 0;
    const onRetry = (error: HoldfastError) => {
      if (error.code === "rate_limited" && error.message.includes("live readers")) {
        onReaderLimit();
        // Those within the limit on readers must not wait for the others.
        if (served.size > 1) throw error;
      }
      this.#hasFailed = true;
      for (const reader of this.readers) reader.onRetry(error);
      if (this.#isOutdated) request.abort();
    };
    try {
      for await (const items of feed.read({
        select: () => selectionOf([...served]),
        signal: request.signal,
        onRetry,
      })) {
        if (request.signal.aborted) return;
        const hasSettled = this.#dispatch(items) || !this.#isEstablished;
        this.#isEstablished = true;
        this.#hasFailed = false;
        if (hasSettled) onSettled();
        await this.demand.until(() => this.#isOutdated || [...served].some(({ isWaiting }) => isWaiting));
        if (this.#isOutdated) return;
      }
      if (!this.#isOutdated) for (const reader of served) reader.end();
    } catch (error) {
      // A reader that has left may be the cause.
      if (!this.#isOutdated && this.#departed === 0) throw error;
    } finally {
      request.abort();
    }
  }

  #canServe(others: Reader[]): boolean {
    const readers = [...this.readers];
    const all = [...readers, ...others];
    if (all.length > STREAMS_MAX && new Set(all.map(({ stream }) => stream)).size > STREAMS_MAX) return false;
    return others.every((other) => readers.every((reader) => reader.canShareWith(other)));
  }

  /** Returns whether a reader has caught up. */
  #dispatch(items: FeedEvent): boolean {
    const byStream = new Map<string, FeedEvent>();
    for (const item of items) byStream.set(item.stream, [...(byStream.get(item.stream) ?? []), item]);
    const delivered = new Set<string>();
    let hasCaughtUp = false;
    for (const reader of this.#served) {
      const own = byStream.get(reader.stream);
      if (!own) continue;
      const wasBehind = isBehind(reader.position);
      // An application may modify its messages.
      reader.receive(delivered.has(reader.stream) ? copyOf(own) : own);
      delivered.add(reader.stream);
      hasCaughtUp ||= wasBehind && !isBehind(reader.position);
    }
    for (const item of items) {
      if (delivered.has(item.stream) || isAbsence(item) || !item.data) continue;
      this.#wastedBytes += bytesBetween(item.offset, item.streamNextOffset);
    }
    if (this.#wastedBytes > WASTE_BYTES_MAX) this.#outdate();
    return hasCaughtUp;
  }

  #outdate(): void {
    this.#isOutdated = true;
    // Each request delivers an event or fails, so that frequent changes cannot starve the readers.
    if (this.#isEstablished || this.#hasFailed || this.#served.size === 0) this.#request.abort();
    this.demand.notify();
  }
}

/** Each stream is requested from the position of its slowest reader. */
function selectionOf(readers: Reader[]): Selection {
  const streams = new Map<string, Cursor | undefined>();
  for (const { stream, position } of readers) {
    const other = streams.get(stream);
    if (!other || (position && position.next < other.next)) streams.set(stream, position);
  }
  return { start: (readers.find(({ position }) => !position) ?? readers[0])?.start ?? {}, streams: [...streams] };
}

/** JSON would turn `Infinity` into `null`, but React Native has no `structuredClone`. */
function copyOf(event: FeedEvent): FeedEvent {
  return globalThis.structuredClone?.(event) ?? (JSON.parse(JSON.stringify(event)) as FeedEvent);
}
