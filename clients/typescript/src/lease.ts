// Keeps the lease of a claimed wake, and acknowledges its progress.
import { hasCode, HoldfastError } from "./error.js";
import type { Call, Transport } from "./transport.js";
import type { Failure, Wake } from "./wake.js";
import { sleep, timer } from "./waiting.js";

export interface Claim extends Wake {
  token: string;
  lease_ttl_ms: number;
}

/** Leaves time to try another node when one does not respond. */
const RENEWALS_PER_LEASE = 3;

export class Lease {
  readonly #transport: Transport;
  readonly #path: string;
  readonly #claim: Claim;
  readonly #intervalMs: number;
  /** The offsets that the server has not confirmed, by stream. */
  readonly #progress = new Map<string, string>();
  readonly #lost = new AbortController();
  readonly #renewing = new AbortController();

  constructor(transport: Transport, subscriptionPath: string, claim: Claim) {
    this.#transport = transport;
    this.#path = `${subscriptionPath}/ack`;
    this.#claim = claim;
    this.#intervalMs = claim.lease_ttl_ms / RENEWALS_PER_LEASE;
    void this.#renew();
  }

  /** Aborts when the server rejects a renewal, or none has succeeded for the duration of the lease. */
  get signal(): AbortSignal {
    return this.#lost.signal;
  }

  /** The offset is acknowledged with the next renewal, or by `end`. */
  advance(stream: string, offset: string): void {
    this.#progress.set(stream, offset);
  }

  /** Acknowledges the progress, and ends the wake. Throws if the lease was lost, or the server does not confirm. */
  async end(failed: Failure[]): Promise<void> {
    this.#renewing.abort();
    // A lease that has expired by the local clock may have been renewed by a request whose response was lost.
    if (hasCode(this.signal.reason, "FENCED")) throw this.signal.reason;
    await this.#acknowledge({ done: true, failed }, { retryMs: this.#claim.lease_ttl_ms });
    this.signal.throwIfAborted();
  }

  async #renew(): Promise<void> {
    const { signal } = this.#renewing;
    const lose = (reason: unknown) => {
      if (!signal.aborted) this.#lost.abort(reason);
      this.#renewing.abort();
    };
    while (!signal.aborted) {
      const expiry = timer(this.#claim.lease_ttl_ms);
      void expiry.promise.then(() => lose(new HoldfastError("lease_expired", `wake ${this.#claim.generation} was not renewed in time`)));
      await sleep(this.#intervalMs, signal);
      await this.#acknowledge({}, { retryMs: Infinity, signal }).catch(lose);
      expiry.cancel();
    }
  }

  async #acknowledge(fields: object, call: Call): Promise<void> {
    const { wake_id, generation, token } = this.#claim;
    const acks = [...this.#progress].map(([stream, offset]) => ({ stream, offset }));
    await this.#transport.request(this.#path, {
      init: { headers: { authorization: `Bearer ${token}` } },
      json: { wake_id, generation, acks, ...fields },
      idempotent: true,
      timeoutMs: Math.min(this.#intervalMs, this.#transport.timeoutMs),
      ...call,
    });
    for (const { stream, offset } of acks) if (this.#progress.get(stream) === offset) this.#progress.delete(stream);
  }
}
