// The reader of one stream on a shared connection: its position, and the events that its loop has not taken yet.
import { type Cursor, type FeedRequest, isBehind, MISSING, type Selection } from "./feed.js";
import { type FeedEvent, isAbsence, partAfter } from "./item.js";
import { bytesBetween, incarnationOf } from "./message.js";
import { Condition } from "./waiting.js";

/** A reader with a longer queue leaves the connection, and joins again when it has consumed the queue. */
const QUEUE_BYTES = 1 << 20;
const ITEM_BYTES = 256;

/** What a reader needs of the connection that serves it. */
interface Connection {
  readonly demand: Condition;
  add(reader: Reader): void;
  remove(reader: Reader): void;
}

export class Reader {
  readonly stream: string;
  readonly start: Selection["start"];
  readonly onRetry: FeedRequest["onRetry"];
  readonly queue: FeedEvent[] = [];
  readonly changed = new Condition();
  /** After the last item in the queue. */
  position: Cursor | undefined;
  queuedBytes = 0;
  isWaiting = false;
  /** Absent once the reader has ended. */
  connection: Connection | undefined;
  error: unknown;
  readonly #startKey: string;

  constructor({ select, onRetry }: FeedRequest) {
    const { start, streams } = select();
    [this.stream, this.position] = streams[0]!;
    this.start = start;
    this.#startKey = JSON.stringify(start);
    this.onRetry = onRetry;
  }

  /** A request has one position for each stream, and one start for all streams without a position. */
  canShareWith(other: Reader): boolean {
    if ((this.start.offset === "snapshot") !== (other.start.offset === "snapshot")) return false;
    if (!this.position && !other.position) return this.#startKey === other.#startKey;
    if (this.stream !== other.stream) return true;
    // A reader at the tail must not wait while the stream's old data is read, or is unreadable.
    return this.#incarnation() === other.#incarnation() && isBehind(this.position) === isBehind(other.position);
  }

  receive(items: FeedEvent): void {
    if (this.queuedBytes > QUEUE_BYTES) return this.end();
    const event: FeedEvent = [];
    this.queue.push(event);
    this.isWaiting = false;
    this.changed.notify();
    for (const whole of items) {
      if (isAbsence(whole)) {
        if (whole.error === "stream_missing") this.position ??= MISSING;
        this.queuedBytes += ITEM_BYTES;
        event.push(whole);
        continue;
      }
      // An offset without an incarnation, such as `now`, does not sort among the others. It is requested as it is.
      const item = this.position?.next.includes("~") ? partAfter(whole, this.position.next) : whole;
      if (item === "indivisible") return this.end();
      if (!item) continue;
      const { error, data, offset, streamNextOffset: next, streamClosed: closed, upToDate } = item;
      this.position = error === "stream_deleted" ? MISSING : { next, closed, upToDate };
      this.queuedBytes += ITEM_BYTES + (data ? bytesBetween(offset, next) : 0);
      event.push(item);
    }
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
