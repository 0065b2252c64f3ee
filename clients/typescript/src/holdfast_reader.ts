// A client that only reads. A page that imports nothing else is spared the code of writers and workers.
import { ChatReader } from "./chat_reader.js";
import { type Feed, HttpFeed } from "./feed.js";
import { Follow, type FollowOptions } from "./follow.js";
import { History, type HistoryOptions } from "./history.js";
import { IsolatingFeed } from "./isolation.js";
import type { Message } from "./message.js";
import { read, type ReadOnceOptions } from "./read.js";
import { canShareRequests } from "./runtime.js";
import { SharedFeed } from "./shared.js";
import { type HoldfastOptions, Transport } from "./transport.js";

/** The key of a client's transport, for the other modules of the package. */
export const TRANSPORT = Symbol("holdfast.transport");

export class HoldfastReader {
  readonly #transport: Transport;
  readonly #httpFeed: HttpFeed;
  /** Absent where loops cannot share anything. */
  readonly #sharedFeeds: { follow: Feed; history: Feed } | undefined;

  constructor(options: HoldfastOptions) {
    const { live = "auto" } = options;
    if (live !== "auto" && live !== "poll") throw new TypeError(`live must be "auto" or "poll", not ${live}`);
    this.#transport = new Transport(options);
    this.#httpFeed = new HttpFeed(this.#transport, live === "auto");
    if (canShareRequests()) {
      const feed = this.#newFeed();
      this.#sharedFeeds = { follow: feed, history: new SharedFeed(feed) };
    }
  }

  get [TRANSPORT](): Transport {
    return this.#transport;
  }

  /** Discards the cached access token, and reconnects live reads. Call it when a user signs in or out. */
  resetToken(): void {
    this.#transport.resetToken();
  }

  /** The messages that a stream has now. */
  read<T = unknown>(stream: string, options: ReadOnceOptions = {}): Promise<Message<T>[]> {
    return read(this.#transport, stream, options) as Promise<Message<T>[]>;
  }

  /** Reads a stream from its last messages on, and its older ones on demand. */
  history<T = unknown>(stream: string, options: HistoryOptions = {}): History<T> {
    return new History(this.#transport, this.#sharedFeeds?.history ?? this.#newFeed(), stream, options);
  }

  /** Reads a list of streams, or all with a prefix, over one connection. */
  follow<T = unknown>(options: FollowOptions): Follow<T> {
    return new Follow(this.#transport, this.#sharedFeeds?.follow ?? this.#newFeed(), options);
  }

  /** The handle of a chat, which need not exist yet. Its name is that of its stream. */
  chat(name: string): ChatReader {
    return new ChatReader(this, this.#transport, name);
  }

  #newFeed(): Feed {
    return new IsolatingFeed(this.#transport, this.#httpFeed);
  }
}
