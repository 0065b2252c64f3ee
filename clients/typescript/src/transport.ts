// Sends requests to the current node with the current token, and moves to the next node when one fails.
import { Attempt } from "./attempt.js";
import { errorOf, HoldfastError, messageOf, UNEXPECTED_RESPONSE, unknownOutcome } from "./error.js";
import { isDenial, isFromCluster, isIdempotent, isProxyPage, isRead, outcomeOf, retryAfterMs } from "./retry.js";
import { isEventStream } from "./sse.js";
import { Session, type Token, type TokenSource } from "./token.js";
import { backoffMs, sleep, throwIfAborted } from "./waiting.js";

export interface HoldfastOptions {
  /** The URLs of nodes or proxies of one cluster, without `/v1/…`. */
  urls: string | readonly string[];
  token?: TokenSource;
  /** How long a node may take to respond, including the upload, or pause within a response. Default: 10,000. */
  timeoutMs?: number;
  /** The same for a live read. It must exceed the server's `http.long_poll_timeout` and `http.sse_heartbeat`. Default: 45,000. */
  liveTimeoutMs?: number;
  /** `auto`, the default: live reads poll only while responses do not stream. `poll`: they always do. */
  live?: "auto" | "poll";
  /** How long a request is retried after its first failure. Loops and writers have no limit. Default: 30,000. */
  retryMs?: number;
  /** Called with each failure that is followed by a retry. */
  onRetry?: (error: HoldfastError) => void;
  /** Replaces the global `fetch`, for example to set `credentials`. */
  fetch?: typeof fetch;
}

export interface Call extends Pick<HoldfastOptions, "timeoutMs" | "retryMs" | "onRetry"> {
  init?: RequestInit;
  /** The body. It makes POST the default method. */
  json?: object;
  /** Overrides what the method and the headers imply. */
  idempotent?: boolean;
  /** The request needs no access token. */
  anonymous?: boolean;
  /** While the token function fails, it is sent with the last access token. */
  usesLastToken?: boolean;
  /** It is retried also after a proxy's page, and by default without limit. */
  persistent?: boolean;
  /** An attempt ends when another request finds its node unresponsive, or the token is reset. */
  interruptible?: boolean;
  /** `upgrade_unfinished` is not retried. */
  needsUpgrade?: boolean;
  /** It is sent only for the user of this session. */
  session?: Session;
  /** Changes the request before each attempt. */
  amend?: (request: RequestInit & { headers: Headers }, accessToken: string | undefined) => void;
  signal?: AbortSignal | null;
  /** Ends the retries in place of `signal`, but lets an attempt finish. */
  retrySignal?: AbortSignal;
}

/** The end of an attempt. After an error status, it has both a response and an error. */
export type Result = { token?: Token } & (
  { response: Response; error?: undefined } | { response?: Response; error: HoldfastError }
);

/** The rate that an upload is given time for, once it has timed out at every node. */
const SLOW_BYTES_PER_MS = 4;

export class Transport {
  readonly urls: readonly [string, ...string[]];
  readonly timeoutMs: number;
  readonly retryMs: number;
  readonly #options: HoldfastOptions;
  /** The interruptible attempts in flight, and their nodes. */
  readonly #interruptible = new Map<Attempt, number>();
  readonly #resetListeners = new Set<() => void>();
  #session: Session;
  #current = 0;
  /** Until then, a proxy's page may mean that `urls` is wrong. */
  #hasReachedCluster = false;

  constructor(options: HoldfastOptions) {
    const [first, ...others] = [options.urls].flat().map(baseUrl);
    if (!first) throw new TypeError("urls is empty");
    this.urls = [first, ...others];
    this.timeoutMs = options.timeoutMs ?? 10_000;
    this.#options = options;
    this.retryMs = options.retryMs ?? 30_000;
    this.#session = new Session(options.token);
  }

  get session(): Session {
    return this.#session;
  }

  resetToken(): void {
    this.#session = new Session(this.#options.token);
    for (const listener of this.#resetListeners) listener();
    for (const attempt of this.#interruptible.keys()) attempt.abort(new Error("the access token was reset"));
  }

  /** Returns a function that removes the listener. */
  onTokenReset(listener: () => void): () => void {
    this.#resetListeners.add(listener);
    return () => this.#resetListeners.delete(listener);
  }

  /** Returns a successful response, and throws any other as a `HoldfastError`. */
  async request(path: string, call: Call = {}): Promise<Response> {
    const { response, error } = await this.send(path, call);
    if (error) throw error;
    return response;
  }

  /** Has the contract of `fetch`: it returns error responses too. */
  async fetch(input: RequestInfo | URL, init?: RequestInit, send = this.send.bind(this)): Promise<Response> {
    const isPath = typeof input === "string" && input.startsWith("/");
    const request = new Request(isPath ? this.urls[0] + input : input, { ...init, signal: null });
    const base = this.urls.find((url) => request.url.startsWith(`${url}/`));
    // The access token must not reach other hosts.
    if (!base) throw new TypeError(`${request.url} is not below any of ${this.urls.join(", ")}`);
    const { method, headers } = request;
    const session = isRead(method) ? undefined : this.#session;
    // A retry needs the body again.
    const body = isRead(method) ? undefined : await request.arrayBuffer();
    const signal = init?.signal ?? (input instanceof Request ? input.signal : undefined);
    const call = { init: { ...init, method, headers, body }, signal, session };
    const { response, error } = await send(request.url.slice(base.length), call);
    if (error && !response) throw error;
    return response!;
  }

  async send(path: string, call: Call): Promise<Result> {
    const { json, signal, retrySignal = signal, persistent, retryMs = persistent ? Infinity : this.retryMs } = call;
    const init = json ? { method: "POST", ...call.init, body: JSON.stringify(json) } : (call.init ?? {});
    const { method = "GET" } = init;
    const headers = json || !(init.headers instanceof Headers) ? new Headers(init.headers) : init.headers;
    if (json) headers.set("content-type", "application/json");
    const idempotent = call.idempotent ?? isIdempotent(method, headers);
    const uploadMs = persistent ? ((init.body as { length?: number } | undefined)?.length ?? 0) / SLOW_BYTES_PER_MS : 0;
    let failedAt: number | undefined;
    let timeouts = 0;
    let failures = 0;
    let isTokenRenewed = false;
    let mayBeExecuted = false;

    for (;;) {
      const node = this.#current;
      const session = this.#session;
      const timeoutMs = (call.timeoutMs ?? this.timeoutMs) + (timeouts >= this.urls.length ? uploadMs : 0);
      const result = await this.#attempt(node, path, { ...init, headers }, { ...call, timeoutMs });
      const { error, token } = result;
      if (!error) return result;
      if (isDenial(error) && token && this.#session.reject(token, error.code === "unauthorized") && !isTokenRenewed) {
        isTokenRenewed = true;
        continue;
      }
      // The new token may expire in turn during a long outage.
      isTokenRenewed = false;
      const isPage = persistent && isProxyPage(error);
      const outcome = isPage ? "unknown" : outcomeOf(error);
      if (outcome === "permanent" || (call.needsUpgrade && error.code === "upgrade_unfinished")) return result;
      if ((error.cause as Error | undefined)?.name === "TimeoutError") timeouts++;
      mayBeExecuted ||= outcome === "unknown" && !isRead(method) && !call.idempotent;

      // Another node is tried at once, unless all have failed or the node is not the cause.
      const isNodeFailure = error.status !== 429 && error.code !== "token_unavailable" && session === this.#session;
      if (isNodeFailure) this.#leave(node, ["unreachable", "no_leader"].includes(error.code));
      failures++;
      const isNextUntried = isNodeFailure && failures % this.urls.length !== 0;
      const delayMs = isNextUntried ? 0 : Math.max(retryAfterMs(error), backoffMs(failures / this.urls.length - 1));
      failedAt ??= performance.now();
      const mayBeWrongUrl = isPage && !this.#hasReachedCluster && outcomeOf(error) === "permanent";
      if (mayBeWrongUrl && error.status < 300 && !isNextUntried) return result;
      const deadline = failedAt + (mayBeWrongUrl ? Math.min(retryMs, this.retryMs) : retryMs);
      if ((mayBeExecuted && !idempotent) || performance.now() + delayMs >= deadline) {
        if (!mayBeExecuted || error.code === "outcome_unknown") return result;
        return { error: unknownOutcome(`${method} ${path}`, error) };
      }
      this.#options.onRetry?.(error);
      call.onRetry?.(error);
      await sleep(delayMs, retrySignal);
      throwIfAborted(retrySignal);
    }
  }

  async #attempt(node: number, path: string, init: RequestInit, call: Call): Promise<Result> {
    const { signal, timeoutMs = this.timeoutMs } = call;
    const { fetch = globalThis.fetch, liveTimeoutMs = 45_000 } = this.#options;
    const url = this.urls[node] + path;
    const headers = new Headers(init.headers);
    throwIfAborted(signal);
    const failure = (code: string, message: string, cause: unknown): Result => {
      throwIfAborted(signal);
      // Node.js says only "fetch failed", and has the reason in `cause`.
      const reason = messageOf((cause instanceof TypeError && cause.cause) || cause) || messageOf(cause);
      return { error: new HoldfastError(code, `${message}: ${reason}`, { url, cause }) };
    };

    let token: Token | undefined;
    let tokenFailure: Result | undefined;
    if (!call.anonymous && !headers.has("authorization")) {
      const session = this.#session;
      try {
        token = await session.token(timeoutMs, signal);
      } catch (cause) {
        tokenFailure = failure("token_unavailable", "the token function failed", cause);
        token = session.last;
        if (!token || !call.usesLastToken) return tokenFailure;
      }
      if (session !== this.#session) return this.#attempt(node, path, init, call);
      if (call.session && !session.hasUserOf(call.session)) {
        return { error: new HoldfastError("user_changed", "the user who began this write has signed out", { url }) };
      }
    }
    if (token?.value) headers.set("authorization", `Bearer ${token.value}`);
    const request = { ...init, headers };
    call.amend?.(request, token?.value);

    throwIfAborted(signal);
    const attempt: Attempt = new Attempt(signal, () => this.#interruptible.delete(attempt));
    const isLongPoll = /[?&]live=long-poll(&|$)/.test(path);
    if (call.interruptible || isLongPoll) this.#interruptible.set(attempt, node);
    try {
      const waitMs = isLongPoll ? liveTimeoutMs : timeoutMs;
      const head = await attempt.within(waitMs, fetch(url, { ...request, signal: attempt.signal }));
      const onFailure = () => attempt.isInterrupted || this.#leave(node, attempt.signal.aborted);
      const response = isEventStream(head) && head.body?.getReader
        ? attempt.stream(head, liveTimeoutMs, onFailure)
        : await attempt.buffer(head, waitMs);
      const isGenuine = response.ok && isFromCluster(path, response);
      const isSuccess = call.persistent ? isGenuine : response.ok;
      const error = isSuccess ? undefined : await errorOf(response.clone(), url);
      this.#hasReachedCluster ||= error ? error.code !== UNEXPECTED_RESPONSE : isGenuine;
      if (tokenFailure && error?.status === 401) return tokenFailure;
      return error ? { response, token, error } : { response };
    } catch (cause) {
      return failure("unreachable", `${this.urls[node]} is unreachable`, cause);
    }
  }

  /** Concurrent requests that fail at one node advance by only one node. */
  #leave(node: number, isUnresponsive: boolean): void {
    if (this.#current === node) this.#current = (node + 1) % this.urls.length;
    if (!isUnresponsive || this.urls.length === 1) return;
    for (const [attempt, at] of this.#interruptible) {
      if (at === node) attempt.abort(new Error("another request to this node has failed"));
    }
  }
}

function baseUrl(text: string): string {
  const url = new URL(text);
  if (!["http:", "https:"].includes(url.protocol)) throw new TypeError(`${text} does not begin with http:// or https://`);
  return url.origin + url.pathname.replace(/\/+$/, "");
}
