// Keeps the lease of a claimed wake, and acknowledges its progress.
import { hasCode, HoldfastError } from "./error.js";
import { markInterruption } from "./interruption.js";
import type { Failure } from "./job.js";
import type { Call, Transport } from "./transport.js";
import { sleep, timer } from "./waiting.js";

export interface WakeStream {
  path: string;
  acked_offset: string;
  tail_offset: string;
  has_pending: boolean;
  incarnation?: string;
  /** That of the first pending message. */
  attempt?: number;
  /** Its close is pending. */
  closed?: boolean;
}

export interface Wake {
  wake_id: string;
  generation: number;
  streams: WakeStream[];
  /** Sorts after that of every earlier wake. */
  fence: string;
  max_attempts?: number | null;
}

export interface Claim extends Wake {
  token: string;
  lease_ttl_ms: number;
}

export interface Ack {
  stream: string;
  offset: string;
}

/** Leaves time to try another node when one does not respond. */
const RENEWALS_PER_LEASE = 3;

export class Lease {
  readonly ttlMs: number;
  /** A webhook receiver may still roll back, so its renewals save no progress. */
  readonly #isProvisional: boolean;
  readonly #transport: Transport;
  readonly #path: string;
  readonly #claim: Claim;
  readonly #intervalMs: number;
  /** The offsets that the server has not confirmed, by stream. */
  readonly #progress = new Map<string, string>();
  readonly #lost = new AbortController();
  readonly #renewing = new AbortController();

  constructor(transport: Transport, subscriptionPath: string, route: "ack" | "callback", claim: Claim) {
    this.#transport = transport;
    this.#path = `${subscriptionPath}/${route}`;
    this.#claim = claim;
    this.#isProvisional = route === "callback";
    this.ttlMs = claim.lease_ttl_ms;
    this.#intervalMs = this.ttlMs / RENEWALS_PER_LEASE;
    void this.#renew();
  }

  /** Aborts when the server rejects a renewal, or none has succeeded for the duration of the lease. */
  get signal(): AbortSignal {
    return this.#lost.signal;
  }

  /** Aborts `signal` and stops the renewals, so that a handler that hangs does not keep the lease. */
  abandon(reason: unknown): void {
    [this.signal, reason].forEach(markInterruption);
    if (!this.#renewing.signal.aborted) this.#lost.abort(reason);
    this.#renewing.abort();
  }

  /** The offsets that the server has not confirmed. */
  get progress(): Ack[] {
    return [...this.#progress].map(([stream, offset]) => ({ stream, offset }));
  }

  /** The offset is acknowledged with a worker's next renewal, or at the end of the wake. */
  advance(stream: string, offset: string): void {
    this.#progress.set(stream, offset);
  }

  /** The server blames a lost webhook on its streams only if the receiver is known to work, which a renewal shows. */
  async confirmDelivery(): Promise<void> {
    if (!this.#isProvisional) return;
    // The periodic renewals deal with a failure.
    await this.#acknowledge([], {}, { signal: this.#renewing.signal, retryMs: this.#intervalMs }).catch(() => {});
  }

  /** Acknowledges the progress, and ends the wake. Throws if the lease was lost, or the server does not confirm. */
  async end(failed: Failure[], signal?: AbortSignal): Promise<void> {
    this.#renewing.abort();
    // A lease that has expired by the local clock may have been renewed by a request whose response was lost.
    if (hasCode(this.signal.reason, "FENCED")) throw this.signal.reason;
    await this.#acknowledge(this.progress, { done: true, failed }, { signal, retryMs: this.ttlMs });
    this.signal.throwIfAborted();
  }

  /** Reports the result of a webhook, which takes effect if the receiver responds with `done`. */
  async prepare(failed: Failure[], acks: Ack[], signal?: AbortSignal): Promise<void> {
    this.#renewing.abort();
    if (hasCode(this.signal.reason, "FENCED")) return;
    const fields = { done: true, failed, if_response: "done" };
    const expiresAt = performance.now() + this.ttlMs + this.#intervalMs;
    try {
      await this.#acknowledge(acks, fields, { signal, retryMs: this.#intervalMs }).catch(() =>
        // An offset cannot be checked while its stream is unavailable. Without it, messages are only repeated.
        this.#acknowledge([], fields, { signal, retryMs: this.ttlMs }),
      );
    } catch (error) {
      // Retries may end early, as for a long `Retry-After`. Until the lease has expired, a fixed `done` would
      // acknowledge the unhandled messages.
      const hasEnded = hasCode(error, "FENCED", "SUBSCRIPTION_NOT_FOUND");
      if (!hasEnded && failed.length > 0) await sleep(Math.max(0, expiresAt - performance.now()), signal);
      throw error;
    }
  }

  async #renew(): Promise<void> {
    const { signal } = this.#renewing;
    const lose = (reason: unknown) => this.abandon(reason);
    while (!signal.aborted) {
      const expiry = timer(this.ttlMs);
      void expiry.promise.then(() =>
        lose(new HoldfastError("lease_expired", `wake ${this.#claim.generation} was not renewed in time`)),
      );
      await sleep(this.#intervalMs, signal);
      await this.#acknowledge(this.#isProvisional ? [] : this.progress, {}, { signal }).catch(lose);
      expiry.cancel();
    }
  }

  async #acknowledge(acks: Ack[], fields: object, call: Call): Promise<void> {
    const { wake_id, generation, token } = this.#claim;
    const json = { wake_id, generation, acks, ...fields };
    await this.#transport.request(this.#path, {
      json,
      anonymous: this.#isProvisional,
      // Its rejection tells the server that an expiry of the lease is not the fault of the streams.
      usesLastToken: true,
      amend: (request, access_token) => {
        request.headers.set("authorization", `Bearer ${token}`);
        if (access_token) request.body = JSON.stringify({ ...json, access_token });
      },
      idempotent: true,
      persistent: true,
      timeoutMs: Math.min(this.#intervalMs, this.#transport.timeoutMs),
      ...call,
    });
    for (const { stream, offset } of acks) if (this.#progress.get(stream) === offset) this.#progress.delete(stream);
  }
}
