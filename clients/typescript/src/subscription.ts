// Creates and controls a subscription. Fields have the names of the HTTP API.
import { hasCode } from "./error.js";
import { requireKnown } from "./known_options.js";
import { Lifecycle } from "./lifecycle.js";
import { subscriptionPath } from "./paths.js";
import type { Transport } from "./transport.js";
import { sendAlone } from "./write.js";

/** The fields that can be changed. `null` restores a default. */
export interface SubscriptionSettings {
  webhook?: { url: string };
  lease_ttl_ms?: number | null;
  concurrency?: number | null;
  max_streams?: number | null;
  max_attempts?: number | null;
  description?: string | null;
}

export interface SubscriptionConfig extends SubscriptionSettings {
  /** Default: `webhook` if that field is present, and otherwise `pull-wake`. */
  type?: "pull-wake" | "webhook";
  pattern?: string;
  streams?: string[];
  wake_stream?: string;
  /** `earliest`: the messages that exist already are handled too. `now`: they never are. */
  start: "now" | "earliest";
  /** `earliest`: the messages that a fork inherits are handled again. Default: `fork_offset`. */
  fork_start?: "earliest" | "fork_offset";
  wake_on_close?: boolean;
  start_paused?: boolean;
}

export interface StreamStatus {
  path: string;
  acked_offset: string;
  tail_offset: string;
  failed_attempts: number;
  last_error: string | null;
  parked: boolean;
  [field: string]: unknown;
}

export interface SubscriptionStatus {
  status: string;
  pending_streams: number;
  parked_streams: number;
  wakes_in_flight: number;
  oldest_streams: StreamStatus[];
  deferred_streams: StreamStatus[];
  [field: string]: unknown;
}

/** The protocol has the server ignore any other, so a misspelled one would have no effect. */
const FIELDS = `type pattern streams wake_stream webhook start fork_start wake_on_close start_paused
  lease_ttl_ms concurrency max_streams max_attempts description`;

/** Workers read only new wake events. */
const WAKE_STREAM = { headers: { "stream-retention-age": "3600" } };

export class Subscription {
  readonly #transport: Transport;
  readonly #path: string;
  readonly #signal: AbortSignal | undefined;

  constructor(transport: Transport, id: string, signal?: AbortSignal) {
    this.#signal = signal;
    this.#transport = transport;
    this.#path = subscriptionPath(id);
  }

  /** Succeeds also if it exists with this configuration. Creates a missing wake stream, if the access token may. */
  async create(config: SubscriptionConfig): Promise<this> {
    const { type = config.webhook ? "webhook" : "pull-wake", wake_stream, start } = config;
    requireKnown("a subscription", config, FIELDS);
    if (start !== "now" && start !== "earliest") {
      throw new TypeError(
        'start must be "earliest", to handle the messages that exist already, or "now", to skip them',
      );
    }
    if (wake_stream) {
      const call = { retryMs: this.#transport.retryMs, signal: this.#signal };
      await new Lifecycle(sendAlone(this.#transport), wake_stream)
        .create("application/json", WAKE_STREAM, call)
        .catch((error) => {
          if (!hasCode(error, "stream_exists", "forbidden")) throw error;
        });
    }
    await this.#request("PUT", "", { ...config, type });
    return this;
  }

  async update(settings: SubscriptionSettings): Promise<void> {
    await this.#request("PATCH", "", settings);
  }

  async status(): Promise<SubscriptionStatus> {
    const response = await this.#request("GET", "/status");
    return (await response.json()) as SubscriptionStatus;
  }

  /** Stops new wakes. Those in flight continue. */
  async pause(): Promise<void> {
    await this.#request("POST", "/pause");
  }

  async resume(): Promise<void> {
    await this.#request("POST", "/resume");
  }

  /** Retries these parked or delayed streams, or all. */
  async retry(streams?: string[]): Promise<void> {
    await this.#request("POST", "/retry", { streams });
  }

  /** Sets the acknowledged offset. `now` skips the pending messages, and `-1` replays the stream. */
  async seek(stream: string, offset: string): Promise<void> {
    // A repetition could skip newer messages.
    await this.#transport.request(`${this.#path}/seek`, { json: { stream, offset }, signal: this.#signal });
  }

  async delete(): Promise<void> {
    await this.#request("DELETE", "");
  }

  #request(method: string, route: string, json?: object): Promise<Response> {
    const call = { idempotent: true, persistent: true, retryMs: this.#transport.retryMs };
    return this.#transport.request(this.#path + route, { ...call, init: { method }, json, signal: this.#signal });
  }
}
