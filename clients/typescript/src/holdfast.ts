// The entry point: a client of one cluster.
import { cancel, type CancelOptions } from "./cancel.js";
import type { Generate } from "./chat_answering.js";
import { Chat, type ChatOptions } from "./chat.js";
import { Chats } from "./chats.js";
import { answer, type AnswerOptions, type AnswerWebhookOptions, type Receiver } from "./chat_worker.js";
import { fetchWith } from "./fetch.js";
import { fork, type ForkOptions } from "./fork.js";
import { HoldfastReader, TRANSPORT } from "./holdfast_reader.js";
import { SigningKeys } from "./keys.js";
import { type Ending, Lifecycle } from "./lifecycle.js";
import { list, type ListedStream } from "./list.js";
import { Outbox } from "./outbox.js";
import { validateInterval } from "./pacing.js";
import { streamPath } from "./paths.js";
import { Producers } from "./producer.js";
import { respond } from "./respond.js";
import type { RespondOptions } from "./responding.js";
import { canShareRequests } from "./runtime.js";
import { publishSnapshot, type SnapshotOptions } from "./snapshot.js";
import type { Source } from "./source.js";
import { openStream, type Stream, type StreamOptions } from "./stream.js";
import { Subscription } from "./subscription.js";
import type { HoldfastOptions, Transport } from "./transport.js";
import type { Handler } from "./wake.js";
import {
  handleWebhook,
  verifyWebhook,
  type Webhook,
  type WebhookOptions,
  type WebhookRequest,
  type WebhookResult,
} from "./webhook.js";
import { work, type WorkOptions } from "./work.js";
import { sendAlone } from "./write.js";
import { Writer, type WriterOptions, type Writing } from "./writer.js";

/** The key of the time after which a request to an unreachable cluster has failed. */
export const REQUEST_LIMIT_MS = Symbol("holdfast.requestLimitMs");

export class Holdfast extends HoldfastReader {
  readonly #transport: Transport;
  readonly #keys: SigningKeys;
  readonly #writing: Writing;

  constructor(options: HoldfastOptions) {
    super(options);
    const { batchIntervalMs } = options;
    if (batchIntervalMs !== undefined) validateInterval(batchIntervalMs);
    const transport = this[TRANSPORT];
    this.#transport = transport;
    this.#keys = new SigningKeys(transport);
    const producers = new Producers(transport);
    if (canShareRequests()) {
      const outbox = new Outbox(transport, batchIntervalMs);
      this.#writing = { transport, producers, outbox, send: outbox.send, intervalMs: 0 };
    } else {
      this.#writing = { transport, producers, send: sendAlone(transport), intervalMs: batchIntervalMs ?? 0 };
    }
  }

  /** For the other entry points of the package. */
  get [REQUEST_LIMIT_MS](): number {
    return this.#transport.timeoutMs + this.#transport.retryMs;
  }

  /** A `fetch` with failover, retries and the access token. It accepts a path, or a URL below any of `urls`. */
  readonly fetch: typeof fetch = (input, init) => fetchWith(this.#transport, input, init);

  /** The URL of a stream at the first node. */
  url(stream: string): string {
    return this.#transport.urls[0] + streamPath(stream);
  }

  /** The official client's handle of a stream, with failover and idempotent appends. Default content type: JSON. */
  stream(stream: string, options: StreamOptions = {}): Stream {
    return openStream(this.#writing, this.url(stream), options);
  }

  /** Creates a stream that begins with the data of another. Resolves with its tail. */
  fork(source: string, target: string, options: ForkOptions = {}): Promise<{ offset: string }> {
    return fork(this.#transport, source, target, options);
  }

  /** Publishes a value that represents a stream up to an offset. */
  snapshot(stream: string, offset: string, value: unknown, options: SnapshotOptions = {}): Promise<void> {
    return publishSnapshot(this.#transport, stream, offset, value, options);
  }

  /** A writer whose appends are stored exactly once and in order, across outages of any length. */
  writer<T = unknown>(stream: string, options: WriterOptions = {}): Writer<T> {
    return new Writer(this.#writing, new Lifecycle(this.#writing.send, stream), options);
  }

  /** Creates a stream, writes a source to it, and closes it. If another client closes it, the source is aborted. */
  async respond<T>(stream: string, source: Source<T>, options: RespondOptions = {}): Promise<Ending> {
    return respond(this.#writing, stream, source, options);
  }

  /** Closes a stream as `cancelled`, unless it is closed already. */
  async cancel(stream: string, { create, signal }: CancelOptions = {}): Promise<Ending> {
    const { retryMs, session } = this.#transport;
    return cancel(this.#transport, sendAlone(this.#transport), stream, create, { retryMs, session, signal });
  }

  /** The handle of a chat, which need not exist yet. Its name is that of its stream. */
  override chat(name: string, options: ChatOptions = {}): Chat {
    return new Chat(this, this.#transport, name, options);
  }

  /** The handle of all chats below a name, such as `chats/ann`. */
  chats(name: string): Chats {
    return new Chats(this.#transport, this.#writing.send, name);
  }

  /**
   * Subscribes a webhook to the chats that match a pattern, and resolves with its receiver, which answers their
   * questions.
   */
  answer(pattern: string, generate: Generate, options: AnswerWebhookOptions): Promise<Receiver>;
  /** Subscribes to the chats that match a pattern, and answers their questions until `signal` aborts. */
  answer(pattern: string, generate: Generate, options?: AnswerOptions): Promise<void>;
  answer(pattern: string, generate: Generate, options: AnswerOptions = {}): Promise<Receiver | void> {
    return answer(this, this.#writing, pattern, generate, options);
  }

  /** Lists the streams of a bucket, such as `rooms`, or those with a prefix, such as `rooms/a`, by name. */
  list(prefix: string, { signal }: { signal?: AbortSignal } = {}): AsyncIterable<ListedStream> {
    return list(this.#transport, prefix, signal);
  }

  /** The handle of a subscription, which need not exist yet. */
  subscription(id: string): Subscription {
    return new Subscription(this.#transport, id);
  }

  /**
   * Handles the messages of a pull-wake subscription until `signal` aborts. Rejects after a permanent error, once all
   * handlers have returned.
   */
  work<T = unknown>(subscription: string, handler: Handler<T>, options: WorkOptions = {}): Promise<void> {
    return work(this.#transport, subscription, handler, options);
  }

  /**
   * Returns the body of a webhook that the cluster has recently signed for this subscription.
   * @throws HoldfastError with the code `invalid_webhook` for any other request, or with another code if the keys are
   * unavailable.
   */
  verifyWebhook(request: WebhookRequest): Promise<Webhook> {
    return verifyWebhook(this.#keys, request);
  }

  /** Handles the pending messages of a verified webhook, and returns the body for the response. */
  handleWebhook<T = unknown>(
    webhook: Webhook,
    handler: Handler<T>,
    options: WebhookOptions = {},
  ): Promise<WebhookResult> {
    return handleWebhook(this.#transport, webhook, handler, options);
  }
}
