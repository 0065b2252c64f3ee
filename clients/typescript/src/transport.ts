// Sends requests to the current node with the current token, and moves to the next node when one fails.
import type { Call, Result } from "./call.js";
import { isMisconfiguration } from "./diagnosis.js";
import { type HoldfastError, unknownOutcome } from "./error.js";
import { Nodes } from "./nodes.js";
import { RequestSet } from "./request_scope.js";
import { isDenial, isIdempotent, isProxyPage, isRead, outcomeOf, retryAfterMs } from "./retry.js";
import { isLongPoll, Sender } from "./sender.js";
import { Session, type TokenSource } from "./token.js";
import { backoffMs, sleep, throwIfAborted } from "./waiting.js";

export type { Call, Origin, Result } from "./call.js";

export interface HoldfastOptions {
  /** The URLs of nodes or proxies of one cluster, without `/v1/…`. */
  urls: string | readonly string[];
  token?: TokenSource;
  /** How long a node may take to respond, or pause within a response. Default: 10,000. */
  timeoutMs?: number;
  /**
   * The same for a live read. It must exceed the server's `http.long_poll_timeout` and `http.sse_heartbeat`. Default:
   * 45,000.
   */
  liveTimeoutMs?: number;
  /** `auto`, the default: live reads poll only while responses do not stream. `poll`: they always do. */
  live?: "auto" | "poll";
  /** How long a request is retried after its first failure. Loops and writers have no limit. Default: 30,000. */
  retryMs?: number;
  /**
   * A fixed interval for the requests that writes share, up to 1,000; twice as long if there are many. Default: it
   * follows the load. In workerd, it is the interval of each writer, up to 10,000. Default: none.
   */
  batchIntervalMs?: number;
  /** Called with each failure that is followed by a retry. Default: long retries go to `console.warn`. */
  onRetry?: (error: HoldfastError) => void;
  /** Replaces undici in Node.js, and the global `fetch` elsewhere, for example to set `credentials`. */
  fetch?: typeof fetch;
}

/** An election or a restart of a node is shorter. */
const WARN_AFTER_MS = 10_000;
const WARN_INTERVAL_MS = 30_000;
/** A long-poll that is denied after this time had been accepted at first. */
const ACCEPTED_AFTER_MS = 1000;

export class Transport {
  readonly urls: readonly [string, ...string[]];
  readonly timeoutMs: number;
  readonly retryMs: number;
  readonly sender: Sender;
  readonly #options: HoldfastOptions;
  readonly #nodes: Nodes;
  readonly #resetListeners = new RequestSet<() => void>();
  #session: Session;
  #warnAt = 0;

  constructor(options: HoldfastOptions) {
    this.#nodes = new Nodes(options.urls);
    this.urls = this.#nodes.urls;
    this.timeoutMs = options.timeoutMs ?? 10_000;
    this.#options = options;
    this.retryMs = options.retryMs ?? 30_000;
    this.#session = new Session(options.token);
    this.sender = new Sender(this, this.#nodes, options);
  }

  get session(): Session {
    return this.#session;
  }

  resetToken(): void {
    this.#session = new Session(this.#options.token);
    for (const listener of this.#resetListeners) listener();
    for (const { attempt } of this.#nodes.interruptible) attempt.abort(new Error("the access token was reset"));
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

  async send(path: string, call: Call): Promise<Result> {
    const { json } = call;
    const init = json ? { method: "POST", ...call.init, body: JSON.stringify(json) } : (call.init ?? {});
    const { method = "GET" } = init;
    const headers = json || !(init.headers instanceof Headers) ? new Headers(init.headers) : init.headers;
    if (json) headers.set("content-type", "application/json");
    const idempotent = call.idempotent ?? isIdempotent(method, headers);
    const isOnlyAttempt = !idempotent || (call.retryMs ?? (call.persistent ? Infinity : this.retryMs)) === 0;
    const attempt = () => this.sender.attempt(path, { ...init, headers }, { ...call, isOnlyAttempt });
    return this.retry({ method, path, idempotent }, call, attempt);
  }

  /** Repeats an attempt until it succeeds, or its error is final. */
  async retry<R>(
    { method, path, idempotent }: { method: string; path: string; idempotent: boolean },
    call: Call,
    attempt: () => Promise<Result<R>>,
  ): Promise<Result<R>> {
    const { signal, retrySignal = signal, persistent, retryMs = persistent ? Infinity : this.retryMs } = call;
    let failedAt: number | undefined;
    let failures = 0;
    let misconfigured = 0;
    let isTokenRenewed = false;
    let mayBeExecuted = false;

    for (;;) {
      const session = this.#session;
      const startedAt = performance.now();
      const result = await attempt();
      const { error, token, node } = result;
      if (!error) return result;
      // An idle long-poll can outlast one token after another. That is no reason to doubt the next.
      const wasAccepted = isLongPoll(path) && performance.now() - startedAt >= ACCEPTED_AFTER_MS;
      if (error.code === "unauthorized" && (wasAccepted || (token && token.expiresAt <= Date.now()))) {
        isTokenRenewed = false;
      }
      if (isDenial(error) && token && this.#session.reject(token, error.code === "unauthorized") && !isTokenRenewed) {
        isTokenRenewed = true;
        continue;
      }
      // The new token may expire in turn during a long outage.
      isTokenRenewed = false;
      const isPage = persistent && isProxyPage(error);
      const outcome = isPage ? "unknown" : outcomeOf(error);
      if (outcome === "permanent") return result;
      mayBeExecuted ||= outcome === "unknown" && !isRead(method) && !call.idempotent;

      // Another node is tried at once, unless all have failed or the node is not the cause.
      const isNodeFailure = error.status !== 429 && node !== undefined && session === this.#session;
      const isUnresponsive = ["unreachable", "no_leader"].includes(error.code) && !result.isNodeServing;
      if (isNodeFailure) this.#nodes.leave(node, isUnresponsive);
      failures++;
      const isNextUntried = isNodeFailure && failures % this.urls.length !== 0;
      const delayMs = isNextUntried ? 0 : Math.max(retryAfterMs(error), backoffMs(failures / this.urls.length - 1));
      failedAt ??= performance.now();
      // A certificate that has worked before may be renewed, so running calls outlast that.
      misconfigured = isMisconfiguration(error) && !this.#nodes.hasReachedCluster ? misconfigured + 1 : 0;
      const mayBeWrongUrl = isPage && !this.#nodes.hasReachedCluster && outcomeOf(error) === "permanent";
      if (mayBeWrongUrl && error.status < 300 && !isNextUntried) return result;
      const deadline = failedAt + (mayBeWrongUrl ? Math.min(retryMs, this.retryMs) : retryMs);
      if (
        (mayBeExecuted && !idempotent) ||
        misconfigured >= this.urls.length ||
        performance.now() + delayMs >= deadline
      ) {
        if (!mayBeExecuted || error.code === "outcome_unknown") return result;
        return { error: unknownOutcome(`${method} ${path}`, error) };
      }
      this.reportRetry(error, performance.now() + delayMs - (wasAccepted ? failedAt : Math.min(startedAt, failedAt)));
      call.onRetry?.(error);
      await sleep(delayMs, retrySignal);
      throwIfAborted(retrySignal);
    }
  }

  /** Tells the application of a failure that has lasted this long, and is retried. */
  reportRetry(error: HoldfastError, lastedMs: number): void {
    if (this.#options.onRetry) return this.#options.onRetry(error);
    if (lastedMs < WARN_AFTER_MS || performance.now() < this.#warnAt) return;
    this.#warnAt = performance.now() + WARN_INTERVAL_MS;
    console.warn(`holdfast: still retrying after ${error.message}`);
  }
}
