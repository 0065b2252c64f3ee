// Lets the readers of single streams share a connection, although they start, consume and fail independently.
import { fromBase64 } from "./base64.js";
import type { HoldfastError } from "./error.js";
import { type Cursor, type Feed, type FeedRequest, forbiddenBy, type Item, MISSING, type Selection } from "./feed.js";
import { bytesBetween, incarnationOf } from "./message.js";
import { Condition, onAbort, sleep } from "./waiting.js";

/** A reader with a longer queue leaves the connection, and joins again when it has consumed the queue. */
const QUEUE_BYTES = 1 << 20;
const ITEM_BYTES = 256;

class Reader {
  readonly stream: string;
  readonly start: Selection["start"];
  readonly onRetry: FeedRequest["onRetry"];
  readonly queue: Item[][] = [];
  readonly changed = new Condition();
  /** After the last item in the queue. */
  position: Cursor | undefined;
  queuedBytes = 0;
  isWaiting = false;
  /** Absent once the reader has ended. */
  connection: Connection | undefined;
  error: unknown;

  constructor({ select, onRetry }: FeedRequest) {
    const { start, streams } = select();
    [this.stream, this.position] = streams[0]!;
    this.start = start;
    this.onRetry = onRetry;
  }

  /** A request has one position for each stream, and one start for all streams without a position. */
  canShareWith(other: Reader): boolean {
    if ((this.start.offset === "snapshot") !== (other.start.offset === "snapshot")) return false;
    if (!this.position && !other.position) return JSON.stringify(this.start) === JSON.stringify(other.start);
    return this.stream !== other.stream || this.#incarnation() === other.#incarnation();
  }

  receive(items: Item[]): void {
    if (this.queuedBytes > QUEUE_BYTES) return this.end();
    const event: Item[] = [];
    this.queue.push(event);
    this.isWaiting = false;
    this.changed.notify();
    for (const whole of items) {
      const item = this.position ? partAfter(whole, this.position.next) : whole;
      if (item === "indivisible") return this.end();
      if (!item) continue;
      const { error, data, offset, streamNextOffset: next, streamClosed: closed } = item;
      this.position = error === "stream_deleted" ? MISSING : { next, closed };
      this.queuedBytes += ITEM_BYTES + (data ? bytesBetween(offset, next) : 0);
      event.push(item);
    }
    this.position ??= MISSING;
  }

  moveTo(connection: Connection | undefined): void {
    this.connection?.remove(this);
    this.connection = connection;
    connection?.add(this);
  }

  end(error?: unknown): void {
    this.error ??= error;
    this.moveTo(undefined);
    this.changed.notify();
  }

  #incarnation(): string | undefined {
    return this.position && incarnationOf(this.position.next);
  }
}

/**
 * Readers whose request was rejected are halved until the cause is alone. If no single reader fails, they have exceeded
 * a limit together, and stay apart.
 */
interface Bisection {
  hasFoundCause: boolean;
}

class Connection {
  readonly readers = new Set<Reader>();
  readonly demand = new Condition();
  bisection: Bisection | undefined;
  #request = new AbortController();
  #isEstablished = false;
  #isOutdated = false;

  get isMergeable(): boolean {
    return !this.bisection || (this.bisection.hasFoundCause && this.#isEstablished);
  }

  accepts(reader: Reader): boolean {
    return this.isMergeable && [...this.readers].every((other) => reader.canShareWith(other));
  }

  add(reader: Reader): void {
    this.readers.add(reader);
    this.#outdate();
  }

  remove(reader: Reader): void {
    this.readers.delete(reader);
    this.#outdate();
  }

  /** Serves the current readers until they change, or the response ends. */
  async serve(feed: Feed, onEstablished: () => void): Promise<void> {
    if (this.isMergeable) this.bisection = undefined;
    const request = (this.#request = new AbortController());
    this.#isEstablished = this.#isOutdated = false;
    const readers = [...this.readers];
    const onRetry = (error: HoldfastError) => {
      // Those within the limit on readers must not wait for the others.
      if (error.code === "rate_limited" && error.message.includes("live readers") && readers.length > 1) throw error;
      for (const reader of this.readers) reader.onRetry(error);
      if (this.#isOutdated) request.abort();
    };
    try {
      for await (const items of feed.read({ select: () => selectionOf(readers), signal: request.signal, onRetry })) {
        if (request.signal.aborted) return;
        this.#dispatch(items, readers);
        if (!this.#isEstablished) {
          this.#isEstablished = true;
          onEstablished();
        }
        await this.demand.until(() => this.#isOutdated || readers.some(({ isWaiting }) => isWaiting));
        if (this.#isOutdated) return;
      }
      if (!this.#isOutdated) for (const reader of readers) reader.end();
    } catch (error) {
      if (!this.#isOutdated) throw error;
    } finally {
      request.abort();
    }
  }

  #dispatch(items: Item[], readers: Reader[]): void {
    const byStream = new Map<string, Item[]>();
    for (const item of items) byStream.set(item.stream, [...(byStream.get(item.stream) ?? []), item]);
    const delivered = new Set<string>();
    for (const reader of readers) {
      const own = byStream.get(reader.stream) ?? [];
      if (reader.connection !== this || (own.length === 0 && this.#isEstablished)) continue;
      // An application may modify its messages.
      reader.receive(delivered.has(reader.stream) ? (JSON.parse(JSON.stringify(own)) as Item[]) : own);
      delivered.add(reader.stream);
    }
  }

  #outdate(): void {
    this.#isOutdated = true;
    // Each request delivers an event, so that frequent changes cannot starve the readers.
    if (this.#isEstablished || this.readers.size === 0) this.#request.abort();
    this.demand.notify();
  }
}

/** A feed for requests of one stream each. Those that cannot share a request connect apart until their first event. */
export class SharedFeed implements Feed {
  readonly #feed: Feed;
  readonly #connections = new Set<Connection>();

  constructor(feed: Feed) {
    this.#feed = feed;
  }

  async *read(request: FeedRequest): AsyncGenerator<Item[], void> {
    const reader = new Reader(request);
    this.#place(reader);
    const unlink = onAbort(request.signal, () => reader.end());
    try {
      while (reader.connection || reader.queue.length > 0) {
        reader.isWaiting = reader.queue.length === 0;
        reader.connection?.demand.notify();
        await reader.changed.until(() => !reader.connection || reader.queue.length > 0);
        reader.queuedBytes = 0;
        yield* reader.queue.splice(0);
      }
      if (reader.error) throw reader.error;
    } finally {
      unlink();
      reader.end();
    }
  }

  #place(reader: Reader): void {
    reader.moveTo([...this.#connections].find((connection) => connection.accepts(reader)) ?? this.#open());
  }

  /** A reader that joins during a request misses its event, which may move the others to positions that it cannot share. */
  #separate(connection: Connection): void {
    const kept: Reader[] = [];
    for (const reader of [...connection.readers]) {
      if (kept.every((other) => reader.canShareWith(other))) kept.push(reader);
      else this.#place(reader);
    }
  }

  #open(bisection?: Bisection): Connection {
    const connection = new Connection();
    connection.bisection = bisection;
    this.#connections.add(connection);
    void this.#run(connection);
    return connection;
  }

  async #run(connection: Connection): Promise<void> {
    for (;;) {
      // Loops that start together cause one request.
      await sleep(0, undefined);
      if (connection.readers.size === 0) break;
      this.#separate(connection);
      await connection.serve(this.#feed, () => this.#merge()).catch((error) => this.#isolate(connection, error));
    }
    this.#connections.delete(connection);
  }

  #merge(): void {
    const kept: Connection[] = [];
    for (const connection of this.#connections) {
      const readers = [...connection.readers];
      if (!connection.isMergeable || readers.length === 0) continue;
      const target = kept.find((other) => readers.every((reader) => other.accepts(reader)));
      if (target) for (const reader of readers) reader.moveTo(target);
      else kept.push(connection);
    }
  }

  /** Passes an error to the readers that have caused it. */
  #isolate(connection: Connection, error: unknown): void {
    const readers = [...connection.readers];
    const forbidden = forbiddenBy(error);
    const causes = readers.filter(({ stream }) => readers.length === 1 || forbidden.includes(stream));
    const bisection = connection.bisection ?? { hasFoundCause: false };
    if (causes.length > 0) {
      bisection.hasFoundCause = true;
      for (const reader of causes) reader.end(error);
      return this.#merge();
    }
    const halves = [this.#open(bisection), this.#open(bisection)];
    readers.forEach((reader, index) => reader.moveTo(halves[index % 2]));
  }
}

/** Each stream is requested from the position of its slowest reader. */
function selectionOf(readers: Reader[]): Selection {
  const streams = new Map<string, Cursor | undefined>();
  for (const { stream, position } of readers) {
    const other = streams.get(stream);
    if (!other || (position && position.next < other.next)) streams.set(stream, position);
  }
  return { start: (readers.find(({ position }) => !position) ?? readers[0]!).start, streams: [...streams] };
}

/** What a reader at this offset lacks of an item. */
function partAfter(item: Item, offset: string): Item | "indivisible" | undefined {
  const { data, encoding, error, streamNextOffset: next } = item;
  if (error === "stream_deleted" || offset === MISSING.next || offset <= item.offset) return item;
  if (data === undefined) return offset < next ? item : undefined;
  if (next < offset) return undefined;
  if (Array.isArray(data)) return { ...item, offset, data: data.filter((message) => offset <= message.offset) };
  const bytes = encoding ? fromBase64(data as string) : new TextEncoder().encode(data as string);
  // The server has replaced invalid UTF-8.
  if (bytes.length !== bytesBetween(item.offset, next) && offset !== next) return "indivisible";
  const rest = bytes.slice(bytes.length - bytesBetween(offset, next));
  return { ...item, offset, data: encoding ? rest : new TextDecoder("utf-8", { ignoreBOM: true }).decode(rest) };
}
