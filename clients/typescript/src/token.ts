// Caches the access token of the current user, and renews it.
import { fromBase64 } from "./base64.js";
import { RequestSet } from "./request_scope.js";
import { abortable, type Signal, timer } from "./waiting.js";

/** An access token, or a function that obtains a new one. The function returns `undefined` if there is none. */
export type TokenSource = string | (() => string | undefined | Promise<string | undefined>);

/** Times are those of `Date.now()`, which continues while a device sleeps. */
export interface Token {
  value: string | undefined;
  renewAt: number;
  expiresAt: number;
  /** It has lacked a permission that a new one may have. */
  isInsufficient?: boolean;
}

/** The longest wait for the renewal of a token that is still valid. */
const RENEWAL_WAIT_MS = 1000;
const RENEWAL_RETRY_MS = 5000;

/** The tokens between two calls of `resetToken()`. A late result of the source stays in the session that asked. */
export class Session {
  /** The newest token, even if it has expired or was rejected. */
  last: Token | undefined;
  readonly #source: TokenSource | undefined;
  readonly #pending = new RequestSet<Promise<Token>>();
  #token: Token | undefined;
  /** The subject of the first token, or that token itself if it has none. */
  #user: string | undefined;

  constructor(source: TokenSource | undefined) {
    this.#source = source;
  }

  /** Concurrent requests share one call of the source. While it fails, a token is used until it expires. */
  async token(timeoutMs: number, signal: Signal | null | undefined): Promise<Token> {
    const cached = this.#valid();
    if (cached && Date.now() < cached.renewAt && !cached.isInsufficient) return cached;
    const pending = this.#pending.firstOr(() => this.#obtain());
    const waitMs = cached && !cached.isInsufficient ? Math.min(timeoutMs / 2, RENEWAL_WAIT_MS) : timeoutMs;
    const limit = timer(waitMs);
    try {
      const token = await abortable(Promise.race([pending, limit.promise]), signal);
      if (!token) throw new Error(`no token within ${waitMs} ms`);
      return token;
    } catch (error) {
      const valid = this.#valid();
      if (!valid || signal?.aborted) throw error;
      return Object.assign(valid, { renewAt: Date.now() + RENEWAL_RETRY_MS, isInsufficient: false });
    } finally {
      limit.cancel();
      // Also after a timeout: a call that hangs must not block later requests.
      this.#pending.delete(pending);
    }
  }

  /** Records that the server has rejected a token. Returns whether the source can provide another. */
  reject(token: Token, isInvalid: boolean): boolean {
    token.isInsufficient = true;
    if (isInvalid && this.#token === token) this.#token = undefined;
    return typeof this.#source === "function";
  }

  hasUserOf(other: Session): boolean {
    return this === other || (this.#user !== undefined && this.#user === other.#user);
  }

  #valid(): Token | undefined {
    return this.#token && Date.now() < this.#token.expiresAt ? this.#token : undefined;
  }

  async #obtain(): Promise<Token> {
    const value = typeof this.#source === "function" ? await this.#source() : this.#source;
    const { exp = 0, sub } = claimsOf(value);
    const now = Date.now();
    // If the local clock says that a new token has expired, only the server can tell when it does.
    const expiresAt = exp * 1000 > now ? exp * 1000 : Infinity;
    this.#user ||= sub ?? value ?? "";
    this.#token = { value, expiresAt, renewAt: (now + expiresAt) / 2 };
    this.last = this.#token;
    return this.#token;
  }
}

/** The claims of a JWT. Any other token has none. */
function claimsOf(token: string | undefined): { exp?: number; sub?: string } {
  try {
    return { ...(JSON.parse(new TextDecoder().decode(fromBase64(token?.split(".")[1] ?? ""))) as object) };
  } catch {
    return {};
  }
}
