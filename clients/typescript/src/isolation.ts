// Keeps an unreadable stream from stalling the others of a list. A first poll (`live=false`) waits for a quorum of
// every group, and then fails as a whole. So when a response stalls, its suspects leave it. Each is polled by itself
// until it is up to date, and then returns. The polls deliver their data, so a false suspicion costs only requests.
import { hasCode, HoldfastError } from "./error.js";
import { type Cursor, type Feed, type FeedRequest, type HttpFeed, isBehind, type Selection } from "./feed.js";
import { type FeedEvent, isAbsence } from "./item.js";
import { isProxyPage, outcomeOf } from "./retry.js";
import type { Transport } from "./transport.js";
import { backoffMs, Condition, onAbort, sleep } from "./waiting.js";

/** Longer than a feed takes to replace a buffered response with polls. */
const STALL_MS = 3000;
const POLLS_MAX = 3;
/** Streams that recover together cause one reconnect. */
const RETURN_DELAY_MS = 250;
const SUSPICION_MS = 60_000;

const keyOf = (stream: string, position: Cursor | undefined) => `${position?.next} ${stream}`;

export class IsolatingFeed implements Feed {
  readonly transport: Transport;
  readonly feed: HttpFeed;
  /** The positions that were not readable, and when. Without them, each reconnect would stall again. */
  readonly suspects = new Map<string, number>();
  readonly #pollEnded = new Condition();
  #polls = 0;

  constructor(transport: Transport, feed: HttpFeed) {
    this.transport = transport;
    this.feed = feed;
  }

  read(request: FeedRequest): AsyncIterable<FeedEvent> {
    for (const [key, at] of this.suspects) if (performance.now() - at > SUSPICION_MS) this.suspects.delete(key);
    const { prefix, streams } = request.select();
    return prefix !== undefined || streams.length < 2 ? this.feed.read(request) : new Reading(this, request).events();
  }

  async poll(selection: Selection, signal: AbortSignal): Promise<FeedEvent> {
    // Several waiters wake at once.
    while (this.#polls === POLLS_MAX) await this.#pollEnded.until(() => this.#polls < POLLS_MAX);
    this.#polls++;
    return this.feed.poll(selection, signal).finally(() => {
      this.#polls--;
      this.#pollEnded.notify();
    });
  }
}

/** Merges the events of the main response and of the polls. A stream has one of these sources at a time. */
class Reading {
  readonly #owner: IsolatingFeed;
  readonly #request: FeedRequest;
  readonly #isolated = new Set<string>();
  readonly #recovered: string[] = [];
  readonly #queue: FeedEvent[] = [];
  readonly #changed = new Condition();
  readonly #ended = new AbortController();
  #main = new AbortController();
  #isMainEmpty = false;
  #error: unknown;

  constructor(owner: IsolatingFeed, request: FeedRequest) {
    this.#owner = owner;
    this.#request = request;
  }

  async *events(): AsyncGenerator<FeedEvent, void> {
    const unlink = onAbort(this.#request.signal, () => this.#end());
    this.#isolate((position, stream) => this.#owner.suspects.has(keyOf(stream, position)));
    this.#readMain().then(
      () => this.#end(),
      (error: unknown) => this.#end(error),
    );
    try {
      for (;;) {
        await this.#changed.until(() => this.#queue.length > 0 || this.#ended.signal.aborted);
        if (this.#ended.signal.aborted) break;
        yield this.#queue[0]!;
        this.#queue.shift();
        this.#changed.notify();
      }
      if (this.#error) throw this.#error;
    } finally {
      unlink();
      this.#end();
    }
  }

  #end(error?: unknown): void {
    if (!this.#ended.signal.aborted) this.#error = error;
    this.#ended.abort();
    this.#main.abort();
    this.#changed.notify();
  }

  /** Resolves once the positions cover the event, so that its source can make the next request. */
  #deliver(event: FeedEvent): Promise<void> {
    this.#queue.push(event);
    this.#changed.notify();
    return this.#changed.until(() => !this.#queue.includes(event) || this.#ended.signal.aborted);
  }

  #select(includes: (stream: string) => boolean): Selection {
    const { start, streams } = this.#request.select();
    return { start, streams: streams.filter(([stream]) => includes(stream)) };
  }

  /** Must not be called while an event of the main response is being delivered. */
  #isolate(isSuspect: (position: Cursor | undefined, stream: string) => boolean): void {
    for (const [stream, position] of this.#request.select().streams) {
      if (this.#isolated.has(stream) || !isSuspect(position, stream)) continue;
      this.#isolated.add(stream);
      this.#main.abort();
      this.#catchUp(stream).catch((error: unknown) => this.#end(error));
    }
  }

  /** Reconnects whenever a stream leaves or returns, until a response ends by itself. */
  async #readMain(): Promise<void> {
    const select = () => this.#select((stream) => !this.#isolated.has(stream));
    while (!this.#ended.signal.aborted) {
      this.#main = new AbortController();
      const { signal } = this.#main;
      this.#isMainEmpty = select().streams.length === 0;
      await (this.#isMainEmpty ? sleep(Infinity, signal) : this.#readResponse(select, signal)).catch(
        (error: unknown) => {
          if (!signal.aborted) throw error;
        },
      );
      if (!signal.aborted) return;
    }
  }

  async #readResponse(select: () => Selection, signal: AbortSignal): Promise<void> {
    const watch = () => setTimeout(() => this.#isolate(isBehind), STALL_MS);
    const stuck = new Set<string>();
    let stall = watch();
    let quorumFailures = 0;
    const onRetry = (error: HoldfastError) => {
      // The error now explains the delay.
      clearTimeout(stall);
      if (hasCode(error, "cold_unreachable", "read_failed")) this.#isolate(isBehind);
      // Any stream may be in the group without a quorum. The first failure may be that of the node.
      if (error.code === "no_leader") {
        quorumFailures++;
        if (quorumFailures > 1) this.#isolate(() => true);
      }
      this.#request.onRetry(error);
    };
    try {
      for await (const event of this.#owner.feed.read({ select, signal, onRetry })) {
        clearTimeout(stall);
        if (signal.aborted) return;
        await this.#deliver(event);
        // Each poll has another empty item for a stream whose read fails.
        if (event.some((item) => stuck.has(item.stream) && isStuck(item) && !isAbsence(item))) break;
        for (const item of event) {
          if (isStuck(item) && !isAbsence(item)) stuck.add(item.stream);
          else stuck.delete(item.stream);
        }
        stall = watch();
      }
      // A streaming response ends after that item.
      if (!signal.aborted) this.#isolate((_, stream) => stuck.has(stream));
    } finally {
      clearTimeout(stall);
    }
  }

  async #catchUp(stream: string): Promise<void> {
    const { signal } = this.#ended;
    const { suspects, transport } = this.#owner;
    let failures = 0;
    let progressedAt = performance.now();
    while (!signal.aborted) {
      const selection = this.#select((name) => name === stream);
      if (selection.streams.length === 0) return;
      const key = keyOf(...selection.streams[0]!);
      suspects.set(key, performance.now());
      try {
        const event = await this.#owner.poll(selection, signal);
        if (event.every(isStuck)) {
          throw new HoldfastError("stream_unavailable", `${stream} cannot be read`, { status: 503 });
        }
        suspects.delete(key);
        await this.#deliver(event);
        if (event.some((item) => isAbsence(item) || item.upToDate || item.streamClosed)) break;
        failures = 0;
        progressedAt = performance.now();
      } catch (error) {
        if (!(error instanceof HoldfastError) || (outcomeOf(error) === "permanent" && !isProxyPage(error))) throw error;
        transport.reportRetry(error, performance.now() - progressedAt);
        if (this.#isMainEmpty) this.#request.onRetry(error);
        await sleep(backoffMs(failures), signal);
        failures++;
      }
    }
    this.#recovered.push(stream);
    if (this.#recovered.length > 1) return;
    await sleep(RETURN_DELAY_MS, signal);
    for (const name of this.#recovered.splice(0)) this.#isolated.delete(name);
    this.#main.abort();
  }
}

/** Whether an item leaves its reader behind without moving it. */
function isStuck(item: FeedEvent[number]): boolean {
  if (isAbsence(item)) return item.error === "stream_unavailable";
  return item.data?.length === 0 && !item.upToDate && !item.streamClosed;
}
