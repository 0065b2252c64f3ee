// Verifies the Webhook-Signature header: `t=SECONDS,kid=KEY,ed25519=SIGNATURE`, signed over `SECONDS.BODY`.
import { createPublicKey, verify } from "node:crypto";

/** Bounds the time in which a captured request can be replayed. */
const TOLERANCE_SECONDS = 300;
/** A new key is published 10 minutes before its first use, so an unknown `kid` needs no earlier refresh. */
const KEYS_MAX_AGE_MS = 300_000;

export class Verifier {
  /** @type {Promise<import("node:crypto").JsonWebKey[]> | undefined} */
  #keys;
  #fetchedAt = 0;

  /** @param {string} jwksUrl From your configuration. Never take it from the request. */
  constructor(jwksUrl) {
    this.jwksUrl = jwksUrl;
  }

  /**
   * Whether the cluster has signed this body recently. Rejects if the keys are unavailable.
   * @param {string | undefined} header
   * @param {Buffer} body The bytes as received: JSON that was parsed and serialized again may differ.
   */
  async isAuthentic(header, body) {
    const [, time, kid, signature] = header?.match(/^t=(\d+),kid=([^,]+),ed25519=([\w-]+)$/) ?? [];
    if (!time || Math.abs(Date.now() / 1000 - Number(time)) > TOLERANCE_SECONDS) return false;
    const key = (await this.#currentKeys()).find((key) => key.kid === kid);
    if (!key) return false;
    const signed = Buffer.concat([Buffer.from(`${time}.`), body]);
    return verify(null, signed, createPublicKey({ key, format: "jwk" }), Buffer.from(signature, "base64url"));
  }

  #currentKeys() {
    if (Date.now() - this.#fetchedAt > KEYS_MAX_AGE_MS) {
      this.#fetchedAt = Date.now();
      this.#keys = this.#fetchKeys();
      this.#keys.catch(() => { this.#fetchedAt = 0; });
    }
    return this.#keys;
  }

  async #fetchKeys() {
    const response = await fetch(this.jwksUrl, { signal: AbortSignal.timeout(10_000) });
    if (!response.ok) throw new Error(`${this.jwksUrl} returned ${response.status}`);
    return (await response.json()).keys;
  }
}
