// Makes one attempt at a request: to the current node, with the current access token, through `fetch` or the
// dispatcher of undici.
import { Attempt } from "./attempt.js";
import type { Call, Result } from "./call.js";
import { reasonOf, redirectError, unreachable } from "./diagnosis.js";
import { Exchange, loadNodeHttp, needsFetch, type NodeHttp, nodeHttp, plainHeaders } from "./dispatcher.js";
import { errorOf, HoldfastError, UNEXPECTED_RESPONSE } from "./error.js";
import { Lines } from "./lines.js";
import type { Nodes } from "./nodes.js";
import { headersOf, type PlainRequest, type Reply } from "./plain.js";
import { isFromCluster, isRead } from "./retry.js";
import { isEventStream } from "./sse.js";
import type { Session, Token } from "./token.js";
import { Uplink } from "./uplink.js";
import { throwIfAborted } from "./waiting.js";

interface Client {
  readonly session: Session;
  readonly timeoutMs: number;
}

interface Options {
  fetch?: typeof fetch;
  liveTimeoutMs?: number;
}

/** The access token for an attempt. */
interface Authorization {
  /** The token must not be sent once this is no longer the current session. */
  session?: Session;
  token?: Token;
  /** With a token, this applies only if the server rejects that. */
  failure?: Result<never>;
}

/** An attempt that has been sent. */
interface Sent extends Authorization {
  node: number;
  path: string;
  method?: string;
  call: Call;
}

/** How long a node gets all writes through `fetch` after one has needed it. */
const FETCH_FOR_MS = 60_000;

export const isLongPoll = (path: string) => /[?&]live=long-poll(&|$)/.test(path);
const hasLines = (contentType: string | null | undefined) => contentType?.startsWith("application/x-ndjson");

export class Sender {
  readonly #client: Client;
  readonly #nodes: Nodes;
  readonly #options: Options;
  readonly #uplink = new Uplink();
  /** By node: until when its writes need `fetch`. */
  readonly #fetchUntil: number[] = [];

  constructor(client: Client, nodes: Nodes, options: Options) {
    this.#client = client;
    this.#nodes = nodes;
    this.#options = options;
    // It is usually ready before the first request, which reports a failure.
    this.#load()?.catch(() => {});
  }

  /** Whether the next write goes through `fetch`. */
  get writesWithFetch(): boolean {
    return !this.#dispatcher();
  }

  /** Sends a request once, to the current node. Rejects only if the call is aborted. */
  async attempt(path: string, init: RequestInit, call: Call & { isOnlyAttempt?: boolean }): Promise<Result> {
    const loading = this.#load();
    if (loading) await loading;
    const nodes = this.#nodes;
    const node = nodes.current;
    const { signal, timeoutMs = this.#client.timeoutMs, isOnlyAttempt, onLine } = call;
    const { fetch = nodeHttp?.fetch ?? globalThis.fetch, liveTimeoutMs = 45_000 } = this.#options;
    const url = nodes.urls[node] + path;
    const headers = new Headers(init.headers);
    throwIfAborted(signal);

    const needsToken = !call.anonymous && !headers.has("authorization");
    const { session, token, failure }: Authorization = needsToken ? await this.#authorize(url, call) : {};
    if (needsToken && session !== this.#client.session) return this.attempt(path, init, call);
    if (failure && !token) return failure;
    if (token?.value) headers.set("authorization", `Bearer ${token.value}`);
    const request = { ...init, headers };
    call.amend?.(request, token?.value);

    throwIfAborted(signal);
    const attempt = this.#begin(node, path, call);
    const startedAt = performance.now();
    const { body } = request;
    try {
      const waitMs = isLongPoll(path) ? liveTimeoutMs : timeoutMs;
      // The duration of a long-poll says nothing about the link.
      const upload = { body: isLongPoll(path) ? undefined : body, timeoutMs: waitMs, isOnlyAttempt };
      const head = await this.#uplink.wait(attempt, fetch(url, { ...request, signal: attempt.createSignal() }), upload);
      if (head.redirected && !isRead(init.method ?? "GET")) this.#requireFetch(node);
      if (onLine && head.ok && hasLines(head.headers.get("content-type"))) {
        nodes.hasReachedCluster = true;
        const origin = { node, token };
        await attempt.lines(head, waitMs, (line) => onLine(line, origin));
        nodes.recordResponse(node);
        return { response: head, node };
      }
      const onFailure = () => {
        if (!attempt.isInterrupted) nodes.leave(node, attempt.isStopped);
      };
      const response =
        isEventStream(head) && head.body?.getReader
          ? attempt.stream(head, liveTimeoutMs, onFailure)
          : await attempt.buffer(head, waitMs);
      nodes.recordResponse(node);
      const redirected = redirectError(url, request, head);
      if (redirected) return { error: redirected };
      const sent = { node, path, method: init.method, call, token, failure };
      return await this.#judge(response, sent, head.redirected ? head.url : undefined);
    } catch (cause) {
      if (signal?.aborted && !isLongPoll(path)) nodes.recordAbort(node, startedAt);
      throwIfAborted(signal);
      return { node, error: unreachable(nodes.urls[node]!, path, cause) };
    }
  }

  /**
   * As `attempt`, for a write whose headers are all the protocol's. It bypasses `fetch` where the result is the same.
   */
  attemptWrite(path: string, request: PlainRequest, call: Call): Promise<Result<Reply>> {
    const loading = this.#load();
    if (loading) return loading.then(() => this.attemptWrite(path, request, call));
    const dispatcher = this.#dispatcher();
    return dispatcher ? this.#dispatchWrite(dispatcher, path, request, call) : this.fetchWrite(path, request, call);
  }

  /** As `attempt`, for any write. */
  async fetchWrite(path: string, request: PlainRequest, call: Call): Promise<Result<Reply>> {
    return replyOf(await this.attempt(path, { ...request, headers: headersOf(request.headers) }, call));
  }

  #load(): Promise<void> | undefined {
    return this.#options.fetch ? undefined : loadNodeHttp();
  }

  #dispatcher(): NodeHttp | undefined {
    const needsFetch = this.#options.fetch ?? performance.now() < (this.#fetchUntil[this.#nodes.current] ?? 0);
    return needsFetch ? undefined : nodeHttp;
  }

  #requireFetch(node: number): void {
    this.#fetchUntil[node] = performance.now() + FETCH_FOR_MS;
  }

  async #dispatchWrite(dispatcher: NodeHttp, path: string, request: PlainRequest, call: Call): Promise<Result<Reply>> {
    const nodes = this.#nodes;
    const node = nodes.current;
    const { signal, timeoutMs = this.#client.timeoutMs } = call;
    const { method, body } = request;
    const url = nodes.urls[node] + path;
    throwIfAborted(signal);
    const { session, token, failure } = await this.#authorize(url, call);
    if (session !== this.#client.session) return this.attemptWrite(path, request, call);
    if (failure && !token) return failure;
    const headers = plainHeaders(request.headers, token?.value);
    if (!headers) return this.fetchWrite(path, request, call);

    throwIfAborted(signal);
    const attempt = this.#begin(node, path, call);
    const startedAt = performance.now();
    try {
      const exchange = new Exchange(dispatcher, url, { method, headers, body }, attempt);
      const reply = await this.#uplink.wait(attempt, exchange.head, { body, timeoutMs });
      if (!needsFetch(reply)) {
        return await this.#receive(attempt, exchange, reply, { node, path, method, call, token, failure });
      }
    } catch (cause) {
      // This frees the connection if the body is unread.
      attempt.abort(cause);
      if (signal?.aborted) nodes.recordAbort(node, startedAt);
      throwIfAborted(signal);
      return { node, error: unreachable(nodes.urls[node]!, path, cause) };
    }
    // Every write is idempotent, and `fetch` gets the same response.
    attempt.abort(new Error("the request is repeated with fetch"));
    this.#requireFetch(node);
    return this.fetchWrite(path, request, call);
  }

  /** Reads the body of a dispatched write. Only a response that is not an obvious success becomes a `Response`. */
  async #receive(attempt: Attempt, body: Exchange, reply: Reply, sent: Sent): Promise<Result<Reply>> {
    const { status, headers } = reply;
    const { node, token } = sent;
    const { timeoutMs = this.#client.timeoutMs, onLine } = sent.call;
    if ((headers["content-encoding"] ?? "identity") !== "identity") {
      // The write may have been executed, so only the caller may repeat it.
      this.#requireFetch(node);
      throw new Error("the response is compressed, although the request did not accept that");
    }
    const isSuccess = status < 300 && (onLine ? hasLines(headers["content-type"]) : "stream-next-offset" in headers);
    if (isSuccess) this.#nodes.hasReachedCluster = true;
    const origin = { node, token };
    const lines = isSuccess && onLine && new Lines((line) => onLine(line, origin));
    const chunks: BlobPart[] = [];
    await attempt.receive(body, timeoutMs, (chunk) => (lines ? lines.addBytes(chunk) : chunks.push(chunk)));
    this.#nodes.recordResponse(node);
    if (isSuccess) return { response: reply, node };
    const response = new Response(chunks.length > 0 ? new Blob(chunks) : null, { status, headers: headersOf(headers) });
    return replyOf(await this.#judge(response, sent));
  }

  async #authorize(url: string, call: Call): Promise<Authorization> {
    const { signal, timeoutMs = this.#client.timeoutMs } = call;
    const session = this.#client.session;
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
      return {
        session,
        failure: { error: new HoldfastError("user_changed", "the user who began this write has signed out", { url }) },
      };
    }
    return authorization;
  }

  #begin(node: number, path: string, { signal, interruptible }: Call): Attempt {
    const attempts = this.#nodes.interruptible;
    const entry: { attempt: Attempt; node: number } = {
      attempt: new Attempt(signal, () => attempts.delete(entry)),
      node,
    };
    if (interruptible || isLongPoll(path)) attempts.add(entry);
    return entry.attempt;
  }

  /** Tells a success from an error, and from a response that is not the cluster's. */
  async #judge(
    response: Response,
    { node, path, method, call, token, failure }: Sent,
    redirect?: string,
  ): Promise<Result> {
    const isGenuine = response.ok && !call.onLine && isFromCluster(method, path, response);
    const isSuccess = call.persistent ? isGenuine : response.ok;
    const error = isSuccess ? undefined : await errorOf(response.clone(), this.#nodes.urls[node] + path, redirect);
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
