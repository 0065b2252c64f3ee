// Follows many streams over one connection (`POST /v1/follow`), and keeps the position in each.
import { fromBase64 } from "./base64.js";
import { DELETED, hasCode, HoldfastError, UNEXPECTED_RESPONSE } from "./error.js";
import { type Feed, forbiddenBy, MISSING, type Selection } from "./feed.js";
import { type FeedEvent, isAbsence, type Item } from "./item.js";
import { DEFERRED, Lookups } from "./lookups.js";
import { AS_MESSAGES, type CloseReason, incarnationOf, isBeginning, isGap, type Message } from "./message.js";
import { query, streamPath } from "./paths.js";
import { onResume } from "./runtime.js";
import { causeOfLateStart, loadSnapshot } from "./snapshot.js";
import type { Call, Transport } from "./transport.js";
import { backoffMs, onAbort, sleep } from "./waiting.js";

/** The part of a stream that has been delivered. It can be stored as JSON. */
export interface Position {
  /** The offset at which reading continues. */
  readonly next: string;
  /** The offset of the oldest delivered message, unless it is known that none precedes it. */
  readonly oldest?: string;
  readonly closed?: boolean;
}

export type Positions = Readonly<Record<string, Position>>;

export interface Update<T = unknown> {
  /**
   * `deleted`: discard what you have of this stream. `snapshot`: replace it with `messages`.
   * `trimmed`: messages were removed before they could be delivered. `forbidden`: the access token may not read it.
   */
  type: "messages" | "deleted" | "snapshot" | "trimmed" | "forbidden";
  stream: string;
  /** Empty for `deleted`, `trimmed` and `forbidden`, and if only `upToDate` or `closed` is new. */
  messages: Message<T>[];
  upToDate: boolean;
  closed: boolean;
  /** How a closed stream has ended. */
  closeReason?: CloseReason;
}

export interface ReadOptions {
  /** A stream without a position starts at its last N messages, or at its tail if N is 0. Default: at its beginning. */
  last?: number;
  /** A stream without a position starts at this commit time. With `last`, the later start applies. */
  since?: Date;
  /** A stream starts at its snapshot, if it has no position or that was trimmed. Excludes `last` and `since`. */
  snapshot?: boolean;
  /** Ends the iteration without an error. */
  signal?: AbortSignal;
  /** Called with true when the first event arrives, with false when an attempt to connect fails, and so on. */
  onConnection?: (connected: boolean) => void;
  /** Called when a connection finds that a stream does not exist. The loop waits for it. */
  onMissing?: (stream: string) => void;
}

export type FollowOptions = ReadOptions & {
  /** The `positions` of an earlier `follow()`. */
  from?: Positions;
} & ({ streams: Iterable<string>; prefix?: undefined } | { prefix: string; streams?: undefined });

/** One incarnation of a selected stream. */
interface Followed {
  /** Absent until the server has chosen the start. */
  position?: Position;
  /** The position is a saved one, which may be that of the stream's source or original. */
  isUnconfirmed?: boolean;
  /** As of the last update. */
  upToDate?: boolean;
  isLoadingOlder?: boolean;
  /** It has been reported as forbidden, and not been read since. */
  isForbidden?: boolean;
}

const PAGE_DEFAULT = 50;
/** How long the other streams wait for a lookup. */
const LOOKUP_WAIT_MS = 500;
/** The server ends every response after at least this time. One that ends earlier has failed. */
const LIFETIME_MIN_MS = 1000;
/** More of those in a row are reported: the stream is unreadable, or a proxy cuts the responses. */
const SHORT_RESPONSES_MAX = 5;

/** An endless sequence of updates. An iteration that follows a `break` or an error continues at the same positions. */
export class Follow<T = unknown> implements AsyncIterable<Update<T>> {
  readonly #transport: Transport;
  readonly #feed: Feed;
  readonly #options: FollowOptions;
  readonly #streams = new Map<string, Followed>();
  /** The forbidden streams, which are requested again after the next response or `add()`. */
  readonly #omitted = new Set<string>();
  readonly #lookups = new Lookups(() => this.#connection?.abort());
  /** Under a prefix: any stream without a position was created after the start, and is read from its beginning. */
  #hasStarted: boolean;
  #isConnected: boolean | undefined;
  #lastGap: string | undefined;
  /** Present during an iteration. Aborting it causes a reconnect. */
  #connection: AbortController | undefined;

  constructor(transport: Transport, feed: Feed, options: FollowOptions) {
    const { streams, prefix, from } = options;
    if ((streams === undefined) === (prefix === undefined)) {
      throw new TypeError("follow() needs either streams or prefix");
    }
    if (typeof streams === "string") throw new TypeError("streams must be a list of names");
    validateStart(options);
    this.#transport = transport;
    this.#feed = feed;
    this.#options = options;
    // Storage returns null for positions that were never saved.
    this.#hasStarted = from !== undefined && from !== null;
    const saved = new Map(Object.entries(requirePositions(from ?? {})));
    const names = streams ?? [...saved.keys()].filter((name) => name.startsWith(prefix));
    for (const name of names) this.#streams.set(name, followedAt(saved.get(name)));
  }

  /** A copy of the positions after the last update that was yielded, for `from`. Undefined until the start is known. */
  get positions(): Positions | undefined {
    if (!this.#hasStarted) return undefined;
    return Object.fromEntries(
      [...this.#streams].flatMap(([name, { position }]) => (position ? [[name, position]] : [])),
    );
  }

  /**
   * Follows another stream: from a saved position, or else as `last` and `since` say. Has no effect if it is followed
   * already.
   */
  add(stream: string, from?: Position): void {
    this.#requireList();
    if (this.#streams.has(stream) && !this.#omitted.has(stream)) return;
    if (!this.#streams.has(stream)) this.#streams.set(stream, followedAt(from));
    this.#omitted.delete(stream);
    this.#connection?.abort();
  }

  /** Stops following a stream, and forgets its position. No further update of it is yielded. */
  remove(stream: string): void {
    this.#requireList();
    this.#omitted.delete(stream);
    this.#lookups.forget(stream);
    if (this.#streams.delete(stream)) this.#connection?.abort();
  }

  /** Whether `older()` may return messages. */
  hasOlder(stream: string): boolean {
    return this.#streams.get(stream)?.position?.oldest !== undefined;
  }

  /**
   * The messages of a JSON stream that precede the oldest one delivered, in stream order.
   * The result is empty if there are none, before the stream's first update, and while another call for the stream is
   * in flight.
   */
  async older(stream: string, count = this.#options.last || PAGE_DEFAULT): Promise<Message<T>[]> {
    const followed = this.#streams.get(stream);
    const before = followed?.position?.oldest;
    if (!followed || !before || followed.isLoadingOlder) return [];
    followed.isLoadingOlder = true;
    try {
      const { messages, oldest } = await this.#page(stream, before, count);
      // The stream may have been deleted, trimmed or removed meanwhile.
      if (this.#streams.get(stream) !== followed || followed.position?.oldest !== before) return [];
      followed.position = { ...followed.position, oldest };
      return messages;
    } finally {
      followed.isLoadingOlder = false;
    }
  }

  async *[Symbol.asyncIterator](): AsyncGenerator<Update<T>, void> {
    if (this.#connection) throw new TypeError("another iteration is in progress");
    const { signal } = this.#options;
    const unlink = onAbort(signal, () => this.#connection?.abort());
    const unlinkReset = this.#transport.onTokenReset(() => {
      this.#omitted.clear();
      this.#lookups.clear();
      this.#connection?.abort();
    });
    // After a sleep or a change of network, the connection may be dead without an error, or in a long backoff.
    const unlinkResume = onResume(() => this.#connection?.abort());
    try {
      let failures = 0;
      let failingSince = performance.now();
      while (!signal?.aborted) {
        const connection = new AbortController();
        this.#connection = connection;
        const startedAt = performance.now();
        try {
          yield* this.#read(connection.signal);
          if (!connection.signal.aborted) this.#omitted.clear();
        } catch (error) {
          if (!connection.signal.aborted) yield* this.#omitForbidden(error);
        }
        if (performance.now() - startedAt >= LIFETIME_MIN_MS) {
          failures = 0;
          failingSince = performance.now();
        } else if (!connection.signal.aborted) {
          if (failures >= SHORT_RESPONSES_MAX) {
            const error = new HoldfastError("stream_unavailable", "the responses of /v1/follow keep ending at once");
            this.#transport.reportRetry(error, performance.now() - failingSince);
          }
          await sleep(backoffMs(failures), connection.signal);
          failures++;
        }
        connection.abort();
      }
    } finally {
      unlink();
      unlinkReset();
      unlinkResume();
      this.#lookups.clear();
      this.#omitted.clear();
      this.#connection?.abort();
      this.#connection = undefined;
    }
  }

  /** Yields the updates of one response. */
  async *#read(signal: AbortSignal): AsyncGenerator<Update<T>, void> {
    const isEmpty = () => this.#options.prefix === undefined && this.#streams.size === this.#omitted.size;
    while (isEmpty() && !signal.aborted) await sleep(Infinity, signal);
    const onRetry = () => this.#setConnected(false);
    for await (const items of this.#feed.read({ select: () => this.#selection(), signal, onRetry })) {
      if (signal.aborted) return;
      // The response continues at the beginning of those streams. The abort skips the pause before the next one.
      if (await this.#adopt(items, signal)) return this.#connection?.abort();
      if (signal.aborted) return;
      this.#recordStarts(items);
      for (const item of items) {
        // The positions cover only what was yielded, so the next response repeats the remaining items.
        if (signal.aborted) return;
        if (item.error === "stream_missing") this.#options.onMissing?.(item.stream);
        if (isAbsence(item) || this.#lookups.isDeferred(item.stream)) continue;
        const { stream, offset, streamNextOffset } = item;
        if (item.snapshot) {
          const load = (call: Call) => loadSnapshot(this.#transport, stream, streamNextOffset, call);
          const snapshot = await this.#lookUp(stream, incarnationOf(streamNextOffset), signal, load);
          if (snapshot === DEFERRED) continue;
          if (!snapshot || signal.aborted) return;
          this.#streams.set(stream, { position: { next: snapshot.next } });
          yield { ...notice("snapshot", stream), messages: snapshot.messages as Message<T>[] };
          if (snapshot.next !== streamNextOffset) return;
          continue;
        }
        const { next } = this.#streams.get(stream)?.position ?? MISSING;
        if (next !== MISSING.next && !item.error && isGap(next, offset)) return this.#rejectGap(item);
        if (next === MISSING.next && !item.error && !isBeginning(offset)) {
          const explain = (call: Call) => causeOfLateStart(this.#transport, stream, offset, call);
          const cause = item.snapshotOffset ? "snapshot" : await this.#lookUp(stream, offset, signal, explain);
          if (cause === DEFERRED) continue;
          if (signal.aborted) return;
          if (cause === "gap") return this.#rejectGap(item);
          this.#streams.set(stream, { position: { next: offset } });
          // Without a snapshot, the earliest message that retention has left is the beginning.
          if (cause === "snapshot") yield notice("trimmed", stream);
          if (signal.aborted) return;
        }
        const update = this.#apply(item);
        if (update) yield update;
      }
    }
  }

  #lookUp<R>(
    stream: string,
    key: string,
    signal: AbortSignal,
    request: (call: Call) => Promise<R>,
  ): Promise<R | typeof DEFERRED> {
    const isAlone = this.#options.prefix === undefined && this.#streams.size === 1;
    return this.#lookups.run({ stream, key, signal, waitMs: isAlone ? Infinity : LOOKUP_WAIT_MS }, request);
  }

  /** The next request asks for the missing data. If the response skips it again, the loop fails. */
  #rejectGap({ stream, offset }: Item): void {
    const gap = `${stream} from ${this.#streams.get(stream)?.position?.next ?? MISSING.next}`;
    if (gap === this.#lastGap) {
      throw new HoldfastError(UNEXPECTED_RESPONSE, `a read of ${gap} has skipped to ${offset}`);
    }
    this.#lastGap = gap;
  }

  /** Reports the streams that an error names as forbidden. Throws it if it names none, or no other stream remains. */
  *#omitForbidden(error: unknown): Generator<Update<T>, void> {
    const names = forbiddenBy(error).filter((name) => this.#streams.has(name) && !this.#omitted.has(name));
    for (const name of names) this.#omitted.add(name);
    const isList = this.#options.prefix === undefined;
    if (!isList || names.length === 0 || this.#omitted.size === this.#streams.size) throw error;
    this.#connection?.abort();
    for (const name of names) {
      const followed = this.#streams.get(name);
      if (!followed || followed.isForbidden) continue;
      followed.isForbidden = true;
      followed.upToDate = undefined;
      yield notice("forbidden", name);
    }
  }

  #start(): Selection["start"] {
    const { prefix, last, since, snapshot } = this.#options;
    if (snapshot) return { offset: "snapshot" };
    if (prefix !== undefined && this.#hasStarted) return {};
    return last === 0 ? { offset: "now" } : { tail: last, since: since?.toISOString() };
  }

  #selection(): Selection {
    const streams: Selection["streams"] = [];
    for (const [name, { position, upToDate }] of this.#streams) {
      if (!this.#omitted.has(name)) streams.push([name, position && { ...position, upToDate }]);
    }
    return { start: this.#start(), streams, prefix: this.#options.prefix };
  }

  /** Records the starts in an event before any of it is yielded, so that they are not chosen a second time. */
  #recordStarts(items: FeedEvent): void {
    for (const item of items) {
      const followed = this.#streams.get(item.stream);
      if (followed) followed.isForbidden = false;
      if (followed?.position || item.error === "stream_unavailable") continue;
      const start = this.#start();
      const skipsData = start.offset === "now" || start.tail !== undefined || start.since !== undefined;
      if (skipsData && !item.error) {
        const { stream, offset } = item;
        this.#streams.set(stream, { position: { next: offset, oldest: isBeginning(offset) ? undefined : offset } });
      } else if (followed) followed.position = MISSING;
    }
    this.#hasStarted = true;
    this.#setConnected(true);
  }

  /** Advances the position past an item. Returns an update, unless the item has nothing new. */
  #apply(item: Item): Update<T> | undefined {
    const { stream, streamNextOffset: next, error, upToDate = false, streamClosed: closed = false } = item;
    if (error === "stream_deleted") {
      if (this.#options.prefix === undefined) this.#streams.set(stream, { position: MISSING });
      else this.#streams.delete(stream);
      return { type: "deleted", stream, messages: [], upToDate, closed };
    }
    const followed = this.#streams.get(stream) ?? {};
    const messages = messagesOf<T>(item);
    const isNew =
      messages.length > 0 || upToDate !== followed.upToDate || closed !== (followed.position?.closed ?? false);
    followed.position = { next, oldest: error ? undefined : followed.position?.oldest, closed };
    followed.upToDate = upToDate;
    followed.isUnconfirmed = false;
    this.#streams.set(stream, followed);
    if (!error && !isNew) return undefined;
    const ending = closed && { closeReason: item.closeReason ?? "complete" };
    return { type: error ? "trimmed" : "messages", stream, messages, upToDate, closed, ...ending };
  }

  /** Moves saved positions into the forks and copies that have inherited them. Returns whether there was any. */
  async #adopt(items: FeedEvent, signal: AbortSignal): Promise<boolean> {
    let isAdopted = false;
    for (const { stream, error } of items) {
      const followed = this.#streams.get(stream);
      if (error !== "stream_deleted" || !followed?.position || !followed.isUnconfirmed || signal.aborted) continue;
      const saved = followed.position;
      const next = await this.#lookUp(stream, saved.next, signal, (call) => this.#inherited(stream, saved.next, call));
      if (!next || next === DEFERRED) continue;
      // A fork of a closed stream goes on.
      Object.assign(followed, { position: { ...saved, next, closed: false }, isUnconfirmed: false });
      isAdopted = true;
    }
    return isAdopted;
  }

  /** The same offset in the current incarnation of a stream, if that has inherited it as a fork or a copy. */
  async #inherited(stream: string, offset: string, call: Call): Promise<string | undefined> {
    const { response, error } = await this.#transport.send(
      streamPath(stream) + query({ offset, before: offset }),
      call,
    );
    if (error && !hasCode(error, "offset_trimmed", ...DELETED)) throw error;
    if (error && error.code !== "offset_trimmed") return undefined;
    return `${offset.split("~")[0]}~${response!.headers.get("stream-incarnation")}`;
  }

  async #page(stream: string, before: string, tail: number): Promise<{ messages: Message<T>[]; oldest?: string }> {
    try {
      const path = streamPath(stream) + query({ tail, before, ...AS_MESSAGES });
      const response = await this.#transport.request(path, { signal: this.#options.signal });
      const start = response.headers.get("stream-offset") ?? undefined;
      const oldest = start === response.headers.get("stream-earliest-offset") ? undefined : start;
      return { messages: (await response.json()) as Message<T>[], oldest };
    } catch (error) {
      if (hasCode(error, "offset_trimmed", ...DELETED)) return { messages: [] };
      throw error;
    }
  }

  #setConnected(isConnected: boolean): void {
    if (this.#isConnected === isConnected) return;
    this.#isConnected = isConnected;
    this.#options.onConnection?.(isConnected);
  }

  #requireList(): void {
    if (this.#options.prefix !== undefined) throw new TypeError("streams cannot be added to or removed from a prefix");
  }
}

export function validateStart({ snapshot, last, since }: ReadOptions): void {
  if (snapshot && (last !== undefined || since)) throw new TypeError("snapshot excludes last and since");
}

/** A value of another shape would match no stream, and every message would be delivered again. */
function requirePositions(from: Positions): Positions {
  const isRecord =
    typeof from === "object" && !(Symbol.iterator in from) && !("then" in from && typeof from.then === "function");
  if (isRecord && typeof from.next !== "string") return from;
  throw new TypeError("from must be the positions of an earlier follow(): an object with a position for each stream");
}

function followedAt(position: Position | undefined): Followed {
  if (!position || typeof position.next === "string") return { position, isUnconfirmed: Boolean(position) };
  throw new TypeError(`${JSON.stringify(position)} is not a position; pass a saved one, or { next: offset }`);
}

function notice(type: Update["type"], stream: string): Update<never> {
  return { type, stream, messages: [], upToDate: false, closed: false };
}

function messagesOf<T>({ data, encoding, offset, streamNextOffset: next }: Item): Message<T>[] {
  if (!data?.length) return [];
  if (Array.isArray(data)) return data as Message<T>[];
  const value = typeof data === "string" && encoding === "base64" ? fromBase64(data) : data;
  return [{ value: value as T, offset, next, time: null }];
}
