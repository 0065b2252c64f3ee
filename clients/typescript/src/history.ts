// One stream as a sequence that grows at both ends: live messages at one, and older pages at the other.
import type { Feed } from "./feed.js";
import { Follow, type Position, type ReadOptions, type Update } from "./follow.js";
import type { Message } from "./message.js";
import type { Transport } from "./transport.js";

export interface HistoryOptions extends ReadOptions {
  /** The `position` of an earlier `history()`. */
  from?: Position;
}

/**
 * The updates of one stream. The iteration waits for a stream that does not exist, and ends after the last message of a
 * closed one.
 */
export class History<T = unknown> implements AsyncIterable<Update<T>> {
  readonly #stream: string;
  readonly #follow: Follow<T>;
  #hasEnded = false;

  constructor(transport: Transport, feed: Feed, stream: string, { from, ...options }: HistoryOptions) {
    this.#stream = stream;
    const positions = from ? { [stream]: from } : undefined;
    this.#follow = new Follow(transport, feed, { ...options, streams: [stream], from: positions });
  }

  /** The position after the last update and the last older page, for `from`. Undefined until the start is known. */
  get position(): Position | undefined {
    return this.#follow.positions?.[this.#stream];
  }

  /** Whether `older()` may return messages. */
  get hasOlder(): boolean {
    return this.#follow.hasOlder(this.#stream);
  }

  /**
   * The messages of a JSON stream that precede the oldest one delivered, in stream order.
   * The result is empty if there are none, before the first update, and while another call is in flight.
   */
  older(count?: number): Promise<Message<T>[]> {
    return this.#follow.older(this.#stream, count);
  }

  async *[Symbol.asyncIterator](): AsyncGenerator<Update<T>, void> {
    if (this.#hasEnded) return;
    for await (const update of this.#follow) {
      this.#hasEnded = update.closed;
      yield update;
      if (update.closed) return;
    }
  }
}
