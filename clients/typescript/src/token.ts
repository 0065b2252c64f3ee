// Caches the access token, and renews it.
import { fromBase64 } from "./base64.js";
import { abortable } from "./waiting.js";

/** An access token, or a function that obtains a new one. The function returns `undefined` if there is none, as after a sign-out. */
export type TokenSource = string | (() => string | undefined | Promise<string | undefined>);

export interface Token {
  value: string | undefined;
  /** In the time of `Date.now()`, which continues while a device sleeps. */
  renewAt: number;
}

export class TokenCache {
  readonly #source: TokenSource | undefined;
  #token: Token | undefined;
  #pending: Promise<Token> | undefined;

  constructor(source: TokenSource | undefined) {
    this.#source = source;
  }

  /** Concurrent requests share one call of the source. */
  async get(signal: AbortSignal): Promise<Token> {
    if (this.#token && Date.now() < this.#token.renewAt) return this.#token;
    const pending: Promise<Token> = (this.#pending ??= this.#obtain().finally(() => this.#forget(pending)));
    try {
      return await abortable(pending, signal);
    } catch (error) {
      // A call that hangs must not block later requests.
      if (error instanceof DOMException && error.name === "TimeoutError") this.#forget(pending);
      throw error;
    }
  }

  /** Discards a token that the server has rejected. Returns whether the source can provide another. */
  reject(token: Token): boolean {
    if (this.#token === token) this.#token = undefined;
    return typeof this.#source === "function";
  }

  async #obtain(): Promise<Token> {
    const value = typeof this.#source === "function" ? await this.#source() : this.#source;
    const now = Date.now();
    const remainingMs = expiryOf(value) - now;
    // If the local clock says that a new token has expired, only the server can tell when it does.
    this.#token = { value, renewAt: remainingMs > 0 ? now + remainingMs / 2 : Infinity };
    return this.#token;
  }

  #forget(pending: Promise<Token>): void {
    if (this.#pending === pending) this.#pending = undefined;
  }
}

/** The `exp` claim of a JWT in milliseconds, or NaN for any other token. */
function expiryOf(token: string | undefined): number {
  try {
    const claims = new TextDecoder().decode(fromBase64(token?.split(".")[1] ?? ""));
    return (JSON.parse(claims) as { exp: number }).exp * 1000;
  } catch {
    return NaN;
  }
}
