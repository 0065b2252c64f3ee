// Sends requests to the current node with the current token, and moves to the next node when one fails.
import { Attempt } from "./attempt.js";
import { errorOf, HoldfastError, messageOf } from "./error.js";
import { isIdempotent, isRead, outcomeOf, retryAfterMs } from "./retry.js";
import { isEventStream } from "./sse.js";
import { type Token, TokenCache, type TokenSource } from "./token.js";
import { backoffMs, sleep } from "./waiting.js";

export interface HoldfastOptions {
  /** The URLs of nodes or proxies of one cluster, without `/v1/…`. */
  urls: string | readonly string[];
  token?: TokenSource;
  /** How long a node may take to respond, including the upload, or pause within a response. Default: 10,000. */
  timeoutMs?: number;
  /** The same for a live read. It must exceed the server's `http.long_poll_timeout` and `http.sse_heartbeat`. Default: 45,000. */
  liveTimeoutMs?: number;
  /** How long a request is retried after its first failure. Live reads and workers retry without limit. Default: 30,000. */
  retryMs?: number;
  /** Called with each failure that is followed by a retry. */
  onRetry?: (error: HoldfastError) => void;
  /** Replaces the global `fetch`, for example to set `credentials`. */
  fetch?: typeof fetch;
}

export interface Call extends Pick<HoldfastOptions, "timeoutMs" | "retryMs" | "onRetry"> {
  init?: RequestInit;
  /** The body of a POST. */
  json?: object;
  /** Overrides what the method and the headers imply. */
  idempotent?: boolean;
  /** The request needs no access token. */
  anonymous?: boolean;
  signal?: AbortSignal | null;
  /** Ends the retries in place of `signal`, but lets an attempt finish. */
  retrySignal?: AbortSignal;
}

/** The end of an attempt. After an error status, it has both a response and an error. */
type Result = { token?: Token } & ({ response: Response; error?: undefined } | { response?: Response; error: HoldfastError });

export class Transport {
  readonly urls: readonly [string, ...string[]];
  readonly timeoutMs: number;
  readonly #options: HoldfastOptions;
  readonly #tokens: TokenCache;
  #current = 0;

  constructor(options: HoldfastOptions) {
    const [first, ...others] = [options.urls].flat().map(baseUrl);
    if (!first) throw new TypeError("urls is empty");
    this.urls = [first, ...others];
    this.timeoutMs = options.timeoutMs ?? 10_000;
    this.#options = options;
    this.#tokens = new TokenCache(options.token);
  }

  /** Returns a successful response, and throws any other as a `HoldfastError`. */
  async request(path: string, call: Call = {}): Promise<Response> {
    const { response, error } = await this.#send(path, call);
    if (error) throw error;
    return response;
  }

  /** Has the contract of `fetch`: it returns error responses too. */
  async fetch(input: RequestInfo | URL, init?: RequestInit): Promise<Response> {
    const isPath = typeof input === "string" && input.startsWith("/");
    const request = new Request(isPath ? this.urls[0] + input : input, { ...init, signal: null });
    const base = this.urls.find((url) => request.url.startsWith(`${url}/`));
    // The access token must not reach other hosts.
    if (!base) throw new TypeError(`${request.url} is not below any of ${this.urls.join(", ")}`);
    const { method, headers } = request;
    // A retry needs the body again.
    const body = isRead(method) ? undefined : await request.arrayBuffer();
    const signal = init?.signal ?? (input instanceof Request ? input.signal : undefined);
    const { response, error } = await this.#send(request.url.slice(base.length), { init: { ...init, method, headers, body }, signal });
    if (error && !response) throw error;
    return response!;
  }

  async #send(path: string, call: Call): Promise<Result> {
    const { json, signal, retrySignal = signal, retryMs = this.#options.retryMs ?? 30_000 } = call;
    const init = json ? { ...call.init, method: "POST", body: JSON.stringify(json) } : (call.init ?? {});
    const { method = "GET" } = init;
    const headers = new Headers(init.headers);
    if (json) headers.set("content-type", "application/json");
    const idempotent = call.idempotent ?? isIdempotent(method, headers);
    let deadline: number | undefined;
    let failures = 0;
    let isTokenRenewed = false;
    let mayBeExecuted = false;

    for (;;) {
      const node = this.#current;
      const result = await this.#attempt(node, path, { ...init, headers }, call);
      const { error, token } = result;
      if (!error) return result;
      if (error.status === 401 && token && this.#tokens.reject(token) && !isTokenRenewed) {
        isTokenRenewed = true;
        continue;
      }
      // The new token may expire in turn during a long outage.
      isTokenRenewed = false;
      const outcome = outcomeOf(error);
      if (outcome === "permanent") return result;
      mayBeExecuted ||= outcome === "unknown" && !isRead(method) && !call.idempotent;

      // Another node is tried at once, unless all have failed or the node is not the cause.
      const isNodeFailure = error.status !== 429 && error.code !== "token_unavailable";
      if (isNodeFailure) this.#leave(node);
      failures++;
      const isNextUntried = isNodeFailure && failures % this.urls.length !== 0;
      const delayMs = isNextUntried ? 0 : Math.max(retryAfterMs(error), backoffMs(failures / this.urls.length - 1));
      deadline ??= performance.now() + retryMs;
      if ((mayBeExecuted && !idempotent) || performance.now() + delayMs >= deadline) {
        if (!mayBeExecuted || error.code === "outcome_unknown") return result;
        const message = `${method} ${path} may or may not have been executed (${error.message})`;
        return { error: new HoldfastError("outcome_unknown", message, { url: error.url, cause: error }) };
      }
      this.#options.onRetry?.(error);
      call.onRetry?.(error);
      await sleep(delayMs, retrySignal);
      retrySignal?.throwIfAborted();
    }
  }

  async #attempt(node: number, path: string, init: RequestInit, call: Call): Promise<Result> {
    const { signal, timeoutMs = this.timeoutMs } = call;
    const { fetch = globalThis.fetch, liveTimeoutMs = 45_000 } = this.#options;
    const url = this.urls[node] + path;
    const headers = new Headers(init.headers);
    signal?.throwIfAborted();
    const attempt = new Attempt(signal);
    const failure = (code: string, message: string, cause: unknown): Result => {
      signal?.throwIfAborted();
      // Node.js says only "fetch failed", and has the reason in `cause`.
      const reason = messageOf((cause instanceof TypeError && cause.cause) || cause) || messageOf(cause);
      return { error: new HoldfastError(code, `${message}: ${reason}`, { url, cause }) };
    };

    let token: Token | undefined;
    try {
      if (!call.anonymous && !headers.has("authorization")) token = await attempt.within(timeoutMs, this.#tokens.get(attempt.signal));
    } catch (cause) {
      return failure("token_unavailable", "the token function failed", cause);
    }
    if (token?.value) headers.set("authorization", `Bearer ${token.value}`);

    try {
      const waitMs = new URL(url).searchParams.get("live") === "long-poll" ? liveTimeoutMs : timeoutMs;
      const head = await attempt.within(waitMs, fetch(url, { ...init, headers, signal: attempt.signal }));
      if (isEventStream(head)) return { response: attempt.stream(head, liveTimeoutMs, () => signal?.aborted || this.#leave(node)) };
      const response = await attempt.buffer(head, timeoutMs);
      return response.ok ? { response } : { response, token, error: await errorOf(response.clone(), url) };
    } catch (cause) {
      return failure("unreachable", `${this.urls[node]} is unreachable`, cause);
    }
  }

  /** Concurrent requests that fail at one node advance by only one node. */
  #leave(node: number): void {
    if (this.#current === node) this.#current = (node + 1) % this.urls.length;
  }
}

function baseUrl(text: string): string {
  const url = new URL(text);
  if (!["http:", "https:"].includes(url.protocol)) throw new TypeError(`${text} does not begin with http:// or https://`);
  return url.origin + url.pathname.replace(/\/+$/, "");
}
