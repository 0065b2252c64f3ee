// The entry point: a client of one cluster.
import { BackoffDefaults, DurableStream, type DurableStreamOptions } from "@durable-streams/client";

import { Follow, type FollowOptions } from "./follow.js";
import { History, type HistoryOptions } from "./history.js";
import { SigningKeys } from "./keys.js";
import { streamPath } from "./paths.js";
import { type HoldfastOptions, Transport } from "./transport.js";
import type { Handler } from "./wake.js";
import { handleWebhook, verifyWebhook, type Webhook, type WebhookOptions, type WebhookRequest, type WebhookResult } from "./webhook.js";
import { work, type WorkOptions } from "./work.js";

export class Holdfast {
  readonly #transport: Transport;
  readonly #keys: SigningKeys;

  constructor(options: HoldfastOptions) {
    this.#transport = new Transport(options);
    this.#keys = new SigningKeys(this.#transport);
  }

  /** A `fetch` with failover, retries and the access token. It accepts a path, or a URL below any of `urls`. */
  readonly fetch: typeof fetch = (input, init) => this.#transport.fetch(input, init);

  /** The URL of a stream at the first node. */
  url(stream: string): string {
    return this.#transport.urls[0] + streamPath(stream);
  }

  /** The official client's handle of a stream, with this client's `fetch`. The content type is JSON by default. */
  stream(stream: string, options: Omit<DurableStreamOptions, "url" | "fetch" | "backoffOptions"> = {}): DurableStream {
    // The official client's own retries would repeat an append whose result is unknown.
    const backoffOptions = { ...BackoffDefaults, maxRetries: 0 };
    return new DurableStream({ contentType: "application/json", ...options, url: this.url(stream), fetch: this.fetch, backoffOptions });
  }

  /** Reads a stream from its last messages on, and its older ones on demand. */
  history<T = unknown>(stream: string, options: HistoryOptions = {}): History<T> {
    return new History(this.#transport, stream, options);
  }

  /** Reads a list of streams, or all with a prefix, over one connection. */
  follow<T = unknown>(options: FollowOptions): Follow<T> {
    return new Follow(this.#transport, options);
  }

  /** Handles the messages of a pull-wake subscription until `signal` aborts. Rejects after a permanent error, once all handlers have returned. */
  work<T = unknown>(subscription: string, handler: Handler<T>, options: WorkOptions = {}): Promise<void> {
    return work(this.#transport, subscription, handler, options);
  }

  /**
   * Returns the body of a webhook that the cluster has recently signed for this subscription.
   * @throws HoldfastError with the code `invalid_webhook` for any other request, or with another code if the keys are unavailable.
   */
  verifyWebhook(request: WebhookRequest): Promise<Webhook> {
    return verifyWebhook(this.#keys, request);
  }

  /** Handles the pending messages of a verified webhook, and returns the body for the response. */
  handleWebhook<T = unknown>(webhook: Webhook, handler: Handler<T>, options: WebhookOptions = {}): Promise<WebhookResult> {
    return handleWebhook(this.#transport, webhook, handler, options);
  }
}
