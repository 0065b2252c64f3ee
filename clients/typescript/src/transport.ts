// Sends requests to the current node with the current token, and moves to the next node when one fails.
import { Attempt } from "./attempt.js";
import { isMisconfiguration, reasonOf, redirectError, unreachable } from "./diagnosis.js";
import { DirectPath, type Dispatcher, Exchange, needsFetch, plainHeaders } from "./dispatcher.js";
import { errorOf, HoldfastError, UNEXPECTED_RESPONSE, unknownOutcome } from "./error.js";
import { Lines } from "./lines.js";
import { Nodes } from "./nodes.js";
import { headersOf, type PlainRequest, type Reply } from "./plain.js";
import { isDenial, isFromCluster, isIdempotent, isProxyPage, isRead, outcomeOf, retryAfterMs } from "./retry.js";
import { isEventStream } from "./sse.js";
import { Session, type Token, type TokenSource } from "./token.js";
import { Uplink } from "./uplink.js";
import { backoffMs, sleep, throwIfAborted } from "./waiting.js";

export interface HoldfastOptions {
  /** The URLs of nodes or proxies of one cluster, without `/v1/…`. */
  urls: string | readonly string[];
  token?: TokenSource;
  /** How long a node may take to respond, or pause within a response. Default: 10,000. */
  timeoutMs?: number;
  /** The same for a live read. It must exceed the server's `http.long_poll_timeout` and `http.sse_heartbeat`. Default: 45,000. */
  liveTimeoutMs?: number;
  /** `auto`, the default: live reads poll only while responses do not stream. `poll`: they always do. */
  live?: "auto" | "poll";
  /** How long a request is retried after its first failure. Loops and writers have no limit. Default: 30,000. */
  retryMs?: number;
  /** How long writes to different streams may wait to share a request, up to 1,000; twice as long if there are many. Default: by load. */
  batchIntervalMs?: number;
  /** Called with each failure that is followed by a retry. Default: long retries go to `console.warn`. */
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
  /** Gets the lines of a successful NDJSON response, whose body is then consumed. */
  onLine?: (line: string, origin: Origin) => void;
  signal?: AbortSignal | null;
  /** Ends the retries in place of `signal`, but lets an attempt finish. */
  retrySignal?: AbortSignal;
}

/** Where an attempt went, and with which access token. */
export interface Origin {
  node?: number;
  token?: Token;
  /** The node serves other streams, so its other requests should continue. */
  isNodeServing?: boolean;
}

/** The end of an attempt. After an error status, it has both a response and an error. */
export type Result<R = Response> = Origin & ({ response: R; error?: undefined } | { response?: R; error: HoldfastError });

/** The access token for an attempt. */
interface Authorization {
  /** The token must not be sent once this is no longer the current session. */
  session?: Session;
  token?: Token;
  /** With a token, this applies only if the server rejects that. */
  failure?: Result<never>;
}

/** An election or a restart of a node is shorter. */
const WARN_AFTER_MS = 10_000;
const WARN_INTERVAL_MS = 30_000;
/** A long-poll that is denied after this time had been accepted at first. */
const ACCEPTED_AFTER_MS = 1000;

const isLongPoll = (path: string) => /[?&]live=long-poll(&|$)/.test(path);
const hasLines = (contentType: string | null | undefined) => contentType?.startsWith("application/x-ndjson");

export class Transport {
  readonly urls: readonly [string, ...string[]];
  readonly timeoutMs: number;
  readonly retryMs: number;
  readonly #options: HoldfastOptions;
  readonly #nodes: Nodes;
  readonly #uplink = new Uplink();
  readonly #direct = new DirectPath();
  readonly #resetListeners = new Set<() => void>();
  #session: Session;
  #warnAt = 0;
  /** After a 307 or 308, Node.js 20 can send a `Blob` again, but not bytes. Blobs are slower, so it must fail once. */
  #needsBlobs = false;

  constructor(options: HoldfastOptions) {
    this.#nodes = new Nodes(options.urls);
    this.urls = this.#nodes.urls;
    this.timeoutMs = options.timeoutMs ?? 10_000;
    this.#options = options;
    this.retryMs = options.retryMs ?? 30_000;
    this.#session = new Session(options.token);
  }

  get session(): Session {
    return this.#session;
  }

  /** Whether the next write goes through `fetch`. */
  get writesWithFetch(): boolean {
    return !this.#dispatcher();
  }

  resetToken(): void {
    this.#session = new Session(this.#options.token);
    for (const listener of this.#resetListeners) listener();
    for (const attempt of this.#nodes.interruptible.keys()) attempt.abort(new Error("the access token was reset"));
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
    const { json } = call;
    const init = json ? { method: "POST", ...call.init, body: JSON.stringify(json) } : (call.init ?? {});
    const { method = "GET" } = init;
    const headers = json || !(init.headers instanceof Headers) ? new Headers(init.headers) : init.headers;
    if (json) headers.set("content-type", "application/json");
    const idempotent = call.idempotent ?? isIdempotent(method, headers);
    const isOnlyAttempt = !idempotent || (call.retryMs ?? (call.persistent ? Infinity : this.retryMs)) === 0;
    const attempt = () => this.attempt(path, { ...init, headers }, { ...call, isOnlyAttempt });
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
      if (error.code === "unauthorized" && (wasAccepted || (token && token.expiresAt <= Date.now()))) isTokenRenewed = false;
      if (isDenial(error) && token && this.#session.reject(token, error.code === "unauthorized") && !isTokenRenewed) {
        isTokenRenewed = true;
        continue;
      }
      // The new token may expire in turn during a long outage.
      isTokenRenewed = false;
      const isPage = persistent && isProxyPage(error);
      const outcome = isPage ? "unknown" : outcomeOf(error);
      if (outcome === "permanent" || (call.needsUpgrade && error.code === "upgrade_unfinished")) return result;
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
      if ((mayBeExecuted && !idempotent) || misconfigured >= this.urls.length || performance.now() + delayMs >= deadline) {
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

  /** Sends a request once, to the current node. Rejects only if the call is aborted. */
  async attempt(path: string, init: RequestInit, call: Call & { isOnlyAttempt?: boolean }): Promise<Result> {
    const nodes = this.#nodes;
    const node = nodes.current;
    const { signal, timeoutMs = this.timeoutMs, isOnlyAttempt, onLine } = call;
    const { fetch = globalThis.fetch, liveTimeoutMs = 45_000 } = this.#options;
    const url = this.urls[node] + path;
    const headers = new Headers(init.headers);
    throwIfAborted(signal);

    const needsToken = !call.anonymous && !headers.has("authorization");
    const { session, token, failure }: Authorization = needsToken ? await this.#authorize(url, call) : {};
    if (needsToken && session !== this.#session) return this.attempt(path, init, call);
    if (failure && !token) return failure;
    if (token?.value) headers.set("authorization", `Bearer ${token.value}`);
    const request = { ...init, headers };
    call.amend?.(request, token?.value);

    throwIfAborted(signal);
    const attempt = this.#begin(node, path, call);
    const startedAt = performance.now();
    const { body } = request;
    const hasBytes = body instanceof ArrayBuffer || body instanceof Uint8Array;
    const isBlob = hasBytes && this.#needsBlobs;
    if (isBlob) request.body = new Blob([body as BlobPart]);
    try {
      const waitMs = isLongPoll(path) ? liveTimeoutMs : timeoutMs;
      // The duration of a long-poll says nothing about the link.
      const upload = { body: isLongPoll(path) ? undefined : body, timeoutMs: waitMs, isOnlyAttempt };
      const head = await this.#uplink.wait(attempt, fetch(url, { ...request, signal: attempt.createSignal() }), upload);
      if (!isRead(init.method ?? "GET")) this.#direct.recordFetch(node, head);
      if (onLine && head.ok && hasLines(head.headers.get("content-type"))) {
        nodes.hasReachedCluster = true;
        const origin = { node, token };
        await attempt.lines(head, waitMs, (line) => onLine(line, origin));
        nodes.recordResponse(node);
        return { response: head, node };
      }
      const onFailure = () => attempt.isInterrupted || nodes.leave(node, attempt.isStopped);
      const response = isEventStream(head) && head.body?.getReader
        ? attempt.stream(head, liveTimeoutMs, onFailure)
        : await attempt.buffer(head, waitMs);
      nodes.recordResponse(node);
      const redirected = redirectError(url, request, head);
      if (redirected) return { error: redirected };
      return await this.#judge(response, { node, path, method: init.method, call, token, failure }, head.redirected ? head.url : undefined);
    } catch (cause) {
      if (signal?.aborted && !isLongPoll(path)) nodes.recordAbort(node, startedAt);
      throwIfAborted(signal);
      if (hasBytes && !isBlob && reasonOf(cause).includes("detached ArrayBuffer")) {
        this.#needsBlobs = true;
        return this.attempt(path, init, call);
      }
      return { node, error: unreachable(this.urls[node]!, path, cause) };
    }
  }

  /** As `attempt`, for a write whose headers are all the protocol's. It bypasses `fetch` where the result is the same. */
  attemptWrite(path: string, request: PlainRequest, call: Call): Promise<Result<Reply>> {
    const dispatcher = this.#dispatcher();
    return dispatcher ? this.#dispatchWrite(dispatcher, path, request, call) : this.fetchWrite(path, request, call);
  }

  /** As `attempt`, for any write. */
  async fetchWrite(path: string, request: PlainRequest, call: Call): Promise<Result<Reply>> {
    return replyOf(await this.attempt(path, { ...request, headers: headersOf(request.headers) }, call));
  }

  #dispatcher(): Dispatcher | undefined {
    return this.#options.fetch ? undefined : this.#direct.dispatcherFor(this.#nodes.current);
  }

  async #dispatchWrite(dispatcher: Dispatcher, path: string, request: PlainRequest, call: Call): Promise<Result<Reply>> {
    const nodes = this.#nodes;
    const node = nodes.current;
    const { signal, timeoutMs = this.timeoutMs, onLine } = call;
    const { method, body } = request;
    const url = this.urls[node] + path;
    throwIfAborted(signal);
    const { session, token, failure } = await this.#authorize(url, call);
    if (session !== this.#session) return this.attemptWrite(path, request, call);
    if (failure && !token) return failure;
    const headers = plainHeaders(request.headers, token?.value);
    if (!headers) return this.fetchWrite(path, request, call);

    throwIfAborted(signal);
    const attempt = this.#begin(node, path, call);
    const startedAt = performance.now();
    try {
      const exchange = new Exchange(dispatcher, url, { method, headers, body }, attempt);
      const reply = await this.#uplink.wait(attempt, exchange.head, { body, timeoutMs });
      const { status, headers: fields } = reply;
      if (!needsFetch(reply)) {
        if ((fields["content-encoding"] ?? "identity") !== "identity") {
          // The write may have been executed, so only the caller may repeat it.
          this.#direct.requireFetch(node);
          throw new Error("the response is compressed, although the request did not accept that");
        }
        const origin = { node, token };
        const lines = onLine && status < 300 && hasLines(fields["content-type"]) && new Lines((line) => onLine(line, origin));
        const isStored = lines || (!onLine && status < 300 && fields["stream-next-offset"] !== undefined);
        if (isStored) nodes.hasReachedCluster = true;
        const chunks: BlobPart[] = [];
        await attempt.receive(exchange, timeoutMs, (chunk) => (lines ? lines.addBytes(chunk) : chunks.push(chunk)));
        nodes.recordResponse(node);
        if (isStored) return { response: reply, node };
        const response = new Response(chunks.length > 0 ? new Blob(chunks) : null, { status, headers: headersOf(fields) });
        return replyOf(await this.#judge(response, { node, path, method, call, token, failure }));
      }
    } catch (cause) {
      // This frees the connection if the body is unread.
      attempt.abort(cause);
      if (signal?.aborted) nodes.recordAbort(node, startedAt);
      throwIfAborted(signal);
      return { node, error: unreachable(this.urls[node]!, path, cause) };
    }
    attempt.abort(new Error("the request is repeated with fetch"));
    this.#direct.requireFetch(node);
    return this.fetchWrite(path, request, call);
  }

  async #authorize(url: string, call: Call): Promise<Authorization> {
    const { signal, timeoutMs = this.timeoutMs } = call;
    const session = this.#session;
    const authorization: Authorization = { session };
    try {
      authorization.token = await session.token(timeoutMs, signal);
    } catch (cause) {
      throwIfAborted(signal);
      const message = `the token function failed: ${reasonOf(cause)}`;
      authorization.failure = { error: new HoldfastError("token_unavailable", message, { url, cause }) };
      if (!session.last || !call.usesLastToken) return authorization;
      authorization.token = session.last;
    }
    if (call.session && !session.hasUserOf(call.session)) {
      return { session, failure: { error: new HoldfastError("user_changed", "the user who began this write has signed out", { url }) } };
    }
    return authorization;
  }

  #begin(node: number, path: string, { signal, interruptible }: Call): Attempt {
    const attempts = this.#nodes.interruptible;
    const attempt: Attempt = new Attempt(signal, () => attempts.delete(attempt));
    if (interruptible || isLongPoll(path)) attempts.set(attempt, node);
    return attempt;
  }

  /** Tells a success from an error, and from a response that is not the cluster's. */
  async #judge(
    response: Response,
    { node, path, method, call, token, failure }: Authorization & { node: number; path: string; method?: string; call: Call },
    redirect?: string,
  ): Promise<Result> {
    const isGenuine = response.ok && !call.onLine && isFromCluster(method, path, response);
    const isSuccess = call.persistent ? isGenuine : response.ok;
    const error = isSuccess ? undefined : await errorOf(response.clone(), this.urls[node] + path, redirect);
    this.#nodes.hasReachedCluster ||= error ? error.code !== UNEXPECTED_RESPONSE : isGenuine;
    if (failure && error?.status === 401) return failure;
    return error ? { response, node, token, error } : { response };
  }
}

function replyOf(result: Result): Result<Reply> {
  if (result.error) return { ...result, response: undefined };
  const { status, headers } = result.response;
  return { node: result.node, response: { status, headers: Object.fromEntries(headers) } };
}
