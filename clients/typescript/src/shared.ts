// Lets the readers of single streams share a connection, although they start, consume and fail independently.
// A new reader joins a small connection, so its cost does not depend on the number of others. Connections of similar
// size merge, as the runs of an LSM tree do, so there are few.
import { type Bisection, Connection } from "./connection.js";
import { type Feed, type FeedRequest, forbiddenBy } from "./feed.js";
import type { FeedEvent } from "./item.js";
import { Reader } from "./reader.js";
import { onAbort, sleep } from "./waiting.js";

/** A feed for requests of one stream each. Those that cannot share a request connect apart until they can. */
export class SharedFeed implements Feed {
  readonly #feed: Feed;
  readonly #connections = new Set<Connection>();

  constructor(feed: Feed) {
    this.#feed = feed;
  }

  async *read(request: FeedRequest): AsyncGenerator<FeedEvent, void> {
    const reader = new Reader(request);
    this.#place(reader);
    const unlink = onAbort(request.signal, () => reader.end());
    try {
      while (reader.connection || reader.queue.length > 0) {
        reader.isWaiting = reader.queue.length === 0;
        reader.connection?.demand.notify();
        await reader.changed.until(() => !reader.connection || reader.queue.length > 0);
        reader.queuedBytes = 0;
        for (const event of reader.queue.splice(0)) yield event;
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

  /**
   * A reader that joins during a request misses its event, which may move the others to positions that it cannot share.
   */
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
    const listener = {
      onSettled: () => this.#merge(),
      onReaderLimit: () => this.#connections.forEach((each) => each.dropDeparted()),
    };
    for (;;) {
      // Loops that start together cause one request.
      await sleep(0, undefined);
      if (connection.readers.size === 0) break;
      this.#separate(connection);
      await connection.serve(this.#feed, listener).catch((error) => this.#isolate(connection, error));
    }
    this.#connections.delete(connection);
  }

  #merge(): void {
    const kept: Connection[] = [];
    for (const connection of this.#connections) {
      const readers = [...connection.readers];
      if (!connection.isMergeable || readers.length === 0) continue;
      const target = kept.find((other) => other.canAbsorb(connection));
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
