// Caches the public keys with which the cluster signs webhooks.
import { RequestSet } from "./request_scope.js";
import type { Transport } from "./transport.js";

const JWKS_PATH = "/v1/stream/__ds/jwks.json";
/** Bounds the time for which a withdrawn key is accepted. */
const MAX_AGE_MS = 300_000;
/** Anyone can send an unknown key id, so fetches start at least this far apart, also after a failure. */
const FETCH_INTERVAL_MS = 10_000;

export class SigningKeys {
  readonly #transport: Transport;
  #keys = new Map<string, CryptoKey>();
  #loadedAt = -Infinity;
  readonly #fetches = new RequestSet<Promise<void>>();
  /** The start of the last fetch that has finished, and its error. */
  #last: { startedAt: number; error?: unknown } = { startedAt: -Infinity };

  constructor(transport: Transport) {
    this.#transport = transport;
  }

  /** Rejects if the key set is needed and cannot be fetched. */
  async get(kid: string): Promise<CryptoKey | undefined> {
    if (this.#keys.has(kid) && isWithin(this.#loadedAt, MAX_AGE_MS)) return this.#keys.get(kid);
    if (!isWithin(this.#last.startedAt, FETCH_INTERVAL_MS)) {
      const fetching = this.#fetches.firstOr(() => this.#load());
      await fetching;
      this.#fetches.delete(fetching);
    }
    if (this.#last.error) throw this.#last.error;
    return this.#keys.get(kid);
  }

  async #load(): Promise<void> {
    const startedAt = Date.now();
    try {
      const response = await this.#transport.request(JWKS_PATH, { anonymous: true });
      const { keys } = (await response.json()) as { keys: (JsonWebKey & { kid: string })[] };
      const imported = keys
        .filter(({ crv }) => crv === "Ed25519")
        .map(async ({ kid, kty, crv, x }) => {
          return [kid, await crypto.subtle.importKey("jwk", { kty, crv, x }, "Ed25519", false, ["verify"])] as const;
        });
      this.#keys = new Map(await Promise.all(imported));
      this.#loadedAt = Date.now();
      this.#last = { startedAt };
    } catch (error) {
      this.#last = { startedAt, error };
    }
  }
}

/** The clock may have been set back since. */
function isWithin(time: number, ms: number): boolean {
  return Math.abs(Date.now() - time) < ms;
}
