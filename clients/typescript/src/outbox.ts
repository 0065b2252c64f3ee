// Sends the writes of all writers of a client in a bounded number of requests. Each attempt queues in one of three
// lanes:
//   direct   single requests: for the only active stream, and for writes that cannot be items
//   shared   `POST /v1/append`, as often as the pacing allows. The server gives up slow items early, to free the
//            request
//   slow     the same with a long wait, for streams whose group is slow or unavailable, so that they delay no others
// While that route does not work, the last two lanes send single requests too.
import { unreachable } from "./diagnosis.js";
import { type HoldfastError, UNEXPECTED_RESPONSE } from "./error.js";
import { BUSY_INTERVAL_MS, ClockPacing, LoadPacing, type Pacing, type Traffic } from "./pacing.js";
import { outcomeOf } from "./retry.js";
import { AppendRoute } from "./route.js";
import { afterThisTask, afterThisTurn, whenConnectionIsFree } from "./runtime.js";
import type { Call, Origin, Result, Transport } from "./transport.js";
import { onAllAborted, Trigger } from "./waiting.js";
import {
  attemptAlone,
  canBeItem,
  errorOfLine,
  itemOf,
  type Line,
  type Reply,
  type Send,
  type Target,
  type Write,
} from "./write.js";
import { WriteSender } from "./write_sender.js";

interface Entry {
  write: Write;
  call: Call;
  /** It needs a request of its own. */
  isSingle?: boolean;
  resolve: (result: Result<Reply>) => void;
  reject: (reason: unknown) => void;
}

class Lane implements Traffic {
  readonly pacing: Pacing;
  readonly maxRequests: number;
  /** How long the server may work on the items of a request. */
  readonly waitMs: number;
  queue: Entry[] = [];
  requests = 0;
  sentAt = -Infinity;
  sentItems = 0;
  /** The entries of the last request, while that is in flight. */
  last: Entry[] | undefined;
  hasFirst = false;
  hasAwaited = false;
  /** The last request was full. */
  hasBacklog = false;

  constructor(pacing: Pacing, maxRequests: number, waitMs = Infinity) {
    this.pacing = pacing;
    this.maxRequests = maxRequests;
    this.waitMs = waitMs;
  }

  get isLastInFlight(): boolean {
    return this.last !== undefined;
  }

  get isUrgent(): boolean {
    return this.hasFirst || this.hasAwaited;
  }

  get dueAt(): number {
    if (this.hasBacklog || (this.hasAwaited && this.requests === 0)) return 0;
    return this.sentAt + this.pacing.intervalMs(this);
  }
}

const CONNECTIONS_MAX = 7;
/** Single requests can occupy a lane for long, so they must leave a connection for the others. */
const SINGLES_MAX = 4;
const ITEMS_MAX = 1024;
/** A larger append gains nothing from sharing a request. */
const ITEM_BYTES_MAX = 64 << 10;
/** Writes share requests for this long after those of two streams have overlapped. */
const SHARING_MS = 250;
/** Token bucket for requests ahead of the interval, so that many starting responses still share them. */
const EARLY_BURST = 8;
const EARLY_REFILL_MS = 50;
/** A node that has stored an item this recently is not cut off. */
const SERVING_MS = 1000;

export class Outbox {
  readonly #transport: Transport;
  /** Absent if the application has set an interval. */
  readonly #load: LoadPacing | undefined;
  readonly #sharingMs: number;
  readonly #route = new AppendRoute();
  readonly #direct: Lane;
  readonly #shared: Lane;
  readonly #slow: Lane;
  #requests = 0;
  /** Those of the requests, and those that the runtime cannot reuse yet. */
  #connections = 0;
  #lastTarget: Target | undefined;
  #sharingUntil = 0;
  /** When the bucket of early requests is full again. */
  #earlyFullAt = 0;
  #servedAt = -Infinity;
  #isDispatchQueued = false;
  #timer: ReturnType<typeof setTimeout> | undefined;

  constructor(transport: Transport, intervalMs: number | undefined) {
    const clock = new ClockPacing(intervalMs === undefined ? BUSY_INTERVAL_MS : intervalMs);
    this.#transport = transport;
    this.#load =
      intervalMs === undefined ? new LoadPacing(() => new WriteSender(transport).writesWithFetch) : undefined;
    this.#sharingMs = (intervalMs ?? BUSY_INTERVAL_MS) + SHARING_MS;
    // The direct and the slow lane together leave a request for the shared one.
    this.#direct = new Lane(clock, SINGLES_MAX);
    this.#shared = this.#load ? new Lane(this.#load, 5, 500) : new Lane(clock, 4, 500);
    this.#slow = new Lane(clock, 2, 5000);
  }

  /**
   * Whether a stream should send a batch that is not full, although one that it has sent at this time is
   * unacknowledged.
   */
  mayOverlap(sentAt: number): boolean {
    const now = performance.now();
    // Beside other streams, overload must give larger items instead of more.
    return now >= this.#sharingUntil || (this.#load?.mayOverlap(now - sentAt) ?? false);
  }

  /** An aborted write is not sent again, but its promise may settle only with its request. */
  readonly send: Send = (write, call) => {
    const attempt = () =>
      new Promise<Result<Reply>>((resolve, reject) => this.#enqueue({ write, call, resolve, reject }));
    return this.#transport.retry({ method: write.method, path: write.target.path, idempotent: true }, call, attempt);
  };

  #enqueue(entry: Entry): void {
    const { target, batch } = entry.write;
    const now = performance.now();
    const isBusy = this.#requests + this.#direct.queue.length + this.#shared.queue.length > 0;
    if (isBusy && target !== this.#lastTarget) this.#sharingUntil = now + this.#sharingMs;
    this.#lastTarget = target;
    // The requests of a full direct lane may be long uploads, or wait for an unavailable group.
    const isAlone = now >= this.#sharingUntil && this.#direct.requests < this.#direct.maxRequests;
    entry.isSingle = isAlone || !canBeItem(entry.write) || (batch?.bytes ?? 0) > ITEM_BYTES_MAX;
    const usualLane = entry.isSingle ? this.#direct : this.#shared;
    this.#push(target.isSlow ? this.#slow : usualLane, entry);
  }

  #push(lane: Lane, entry: Entry): void {
    const { urgency } = entry.write;
    lane.hasFirst ||= urgency === "first";
    lane.hasAwaited ||= urgency === "awaited";
    lane.queue.push(entry);
    // A lane that was not empty already waits for the timer, or for the end of a request.
    if ((lane.queue.length > 1 && !urgency) || this.#isDispatchQueued) return;
    this.#isDispatchQueued = true;
    const dispatch = () => {
      this.#isDispatchQueued = false;
      this.#dispatch();
    };
    // Without an interval to gather them, the first write of a turn would leave alone, and the others would wait for
    // it.
    if (lane.pacing === this.#load) afterThisTurn(dispatch);
    else afterThisTask(dispatch);
  }

  /** This runs in callbacks that no caller awaits. After an exception, nothing else would settle the queued writes. */
  #dispatch(): void {
    try {
      this.#startDue();
    } catch (error) {
      for (const lane of [this.#shared, this.#slow, this.#direct]) {
        for (const { reject } of lane.queue.splice(0)) reject(error);
      }
    }
  }

  /** Starts the requests that are due, and sets the timer for the next. */
  #startDue(): void {
    let nextMs = Infinity;
    // The direct lane is last, because the shared one may pass entries to it.
    for (const lane of [this.#shared, this.#slow, this.#direct]) {
      while (lane.queue.length > 0 && lane.requests < lane.maxRequests && this.#connections < CONNECTIONS_MAX) {
        if (lane.queue[0]!.isSingle || !this.#route.isUsable) {
          if (lane.requests >= SINGLES_MAX) break;
          const entry = lane.queue.shift()!;
          this.#start(lane, [entry], this.#sendAlone(entry));
          continue;
        }
        const delayMs = lane.dueAt - performance.now();
        if (delayMs >= lane.pacing.toleranceMs && !(lane.hasFirst && this.#takeEarly())) {
          nextMs = Math.min(nextMs, delayMs);
          break;
        }
        const { entries, items } = this.#take(lane);
        if (entries.length > 0) this.#start(lane, entries, this.#sendTogether(lane, entries, items.join(",")));
      }
    }
    clearTimeout(this.#timer);
    if (nextMs < Infinity) this.#timer = setTimeout(() => this.#dispatch(), Math.round(nextMs));
  }

  #takeEarly(): boolean {
    const now = performance.now();
    if (this.#earlyFullAt - now >= EARLY_BURST * EARLY_REFILL_MS) return false;
    this.#earlyFullAt = Math.max(now, this.#earlyFullAt) + EARLY_REFILL_MS;
    return true;
  }

  /** Removes the entries of one request from a lane. */
  #take(lane: Lane): { entries: Entry[]; items: string[] } {
    const entries: Entry[] = [];
    const items: string[] = [];
    const rest: Entry[] = [];
    const { maxCharacters } = this.#route;
    let characters = 0;
    for (const entry of lane.queue) {
      const { write, call } = entry;
      // A request has the access token of one user.
      const isOtherUser = entries.length > 0 && call.session !== entries[0]!.call.session;
      if (call.signal?.aborted) entry.reject(call.signal.reason);
      else if (entry.isSingle || isOtherUser || entries.length === ITEMS_MAX || characters > maxCharacters) {
        rest.push(entry);
      } else {
        // The batch may have grown in the queue.
        const item = (write.batch?.bytes ?? 0) > ITEM_BYTES_MAX ? undefined : itemOf(write);
        if (!item || item.length > maxCharacters) {
          entry.isSingle = true;
          (lane === this.#slow ? rest : this.#direct.queue).push(entry);
          continue;
        }
        characters += item.length;
        if (characters > maxCharacters) rest.push(entry);
        else {
          entries.push(entry);
          items.push(item);
        }
      }
    }
    if (lane.pacing === this.#load) this.#load.recordRequest(items.length);
    lane.queue = rest;
    lane.hasBacklog = rest.length > 0;
    lane.hasFirst = false;
    lane.hasAwaited = false;
    lane.sentAt = performance.now();
    lane.sentItems = items.length;
    return { entries, items };
  }

  #start(lane: Lane, entries: Entry[], request: Promise<void>): void {
    lane.requests++;
    lane.last = entries;
    this.#requests++;
    this.#connections++;
    const release = () => {
      lane.requests--;
      if (lane.last === entries) lane.last = undefined;
      this.#requests--;
      whenConnectionIsFree(() => {
        this.#connections--;
        this.#dispatch();
      });
    };
    request.then(release, (reason: unknown) => {
      for (const { reject } of entries) reject(reason);
      release();
    });
  }

  async #sendAlone({ write, call, resolve }: Entry): Promise<void> {
    const result = await attemptAlone(this.#transport, write, call);
    const { error } = result;
    if (!error || isFromServer(error)) {
      write.target.isSlow = error !== undefined && error.status >= 500;
      if (error?.status !== 401) this.#route.recordSingleReply();
    }
    resolve(result);
  }

  async #sendTogether(lane: Lane, entries: Entry[], items: string): Promise<void> {
    const { urls, timeoutMs: defaultMs } = this.#transport;
    const timeoutMs = entries.reduce((least, { call }) => Math.min(least, call.timeoutMs ?? least), defaultMs);
    const path = `/v1/append?offsets=qualified&wait_ms=${Math.ceil(Math.min(lane.waitMs, timeoutMs / 2))}`;
    const unsettled: (Entry | undefined)[] = [...entries];
    const startedAt = performance.now();
    let hasStored = false;
    const onLine = (text: string, origin: Origin) => {
      const line = JSON.parse(text) as Line;
      // The slow lane would report the length of an outage.
      if (!hasStored && line.status < 300 && lane === this.#shared) {
        this.#load?.recordRoundTrip(performance.now() - startedAt);
      }
      hasStored ||= line.status < 300;
      const entry = unsettled[line.index];
      if (entry) this.#settle(lane, entry, line, origin);
      unsettled[line.index] = undefined;
    };
    const request = { method: "POST", headers: { "content-type": "application/json" }, body: `{"items":[${items}]}` };
    const unwanted = new Trigger();
    const call = {
      persistent: true,
      interruptible: true,
      session: entries[0]!.call.session,
      timeoutMs,
      onLine,
      signal: unwanted,
    };
    const signals = entries.map(({ call }) => call.signal);
    const unlink = onAllAborted(signals, () => {
      if (unsettled.some(Boolean)) unwanted.abort();
    });
    const sender = new WriteSender(this.#transport);
    const { node, token, error } = await sender.attemptWrite(path, request, call).finally(unlink);
    const rest = unsettled.filter((entry) => entry !== undefined);
    if (rest.length === 0) return this.#route.recordSuccess();
    const failure = error ?? unreachable(urls[node!]!, path, new Error("the response is incomplete"));
    const isRejected = outcomeOf(failure) === "permanent" && failure.code !== "user_changed";
    if (failure.status === 413) this.#route.recordTooLarge(items.length);
    else if (isRejected || (node !== undefined && !isFromServer(failure))) this.#route.recordFailure();
    for (const entry of rest) {
      // The rejection concerns the request. Only another attempt can tell what holds for the write.
      if (isRejected) this.#requeue(lane, entry, failure);
      else entry.resolve({ node, token, error: failure });
    }
  }

  #settle(lane: Lane, entry: Entry, line: Line, origin: Origin): void {
    const { target } = entry.write;
    target.isSlow = line.status >= 500;
    if (line.status < 300) {
      this.#servedAt = lane.sentAt;
      return entry.resolve({ response: line });
    }
    const error = errorOfLine(line, this.#transport.urls[origin.node!] + target.path);
    if (line.error?.pending && lane === this.#shared) return this.#requeue(this.#slow, entry, error);
    entry.resolve({ ...origin, error, isNodeServing: performance.now() - this.#servedAt < SERVING_MS });
  }

  /** Repeats an attempt without a backoff or failover. The producer must learn that it may have been executed. */
  #requeue(lane: Lane, entry: Entry, error: HoldfastError): void {
    entry.call.onRetry?.(error);
    this.#push(lane, entry);
  }
}

function isFromServer({ status, code }: HoldfastError): boolean {
  return status !== 0 && code !== UNEXPECTED_RESPONSE;
}
