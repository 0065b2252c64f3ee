// Makes one attempt at a request: to the current node, with the current access token, through `fetch`.
import { Attempt } from "./attempt.js";
import type { Call, Origin, Result } from "./call.js";
import { reasonOf, redirectError, unreachable } from "./diagnosis.js";
import { loadNodeHttp, nodeHttp } from "./dispatcher.js";
import { errorOf, HoldfastError, UNEXPECTED_RESPONSE } from "./error.js";
import type { Nodes } from "./nodes.js";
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

export interface AttemptCall extends Call {
  isOnlyAttempt?: boolean;
  /** Consumes the body of a response as it arrives. It returns nothing for a response that it does not take. */
  receive?: (head: Response, attempt: Attempt, idleMs: number, origin: Origin) => Promise<void> | undefined;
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
export interface Sent extends Authorization {
  node: number;
  path: string;
  method?: string;
  call: Call;
}

/** How long a node gets all writes through `fetch` after one has needed it. */
const FETCH_FOR_MS = 60_000;

export const isLongPoll = (path: string) => /[?&]live=long-poll(&|$)/.test(path);

export class Sender {
  readonly client: Client;
  readonly nodes: Nodes;
  readonly #options: Options;
  readonly uplink = new Uplink();
  /** By node: until when its writes need `fetch`. */
  readonly #fetchUntil: number[] = [];

  constructor(client: Client, nodes: Nodes, options: Options) {
    this.client = client;
    this.nodes = nodes;
    this.#options = options;
    // It is usually ready before the first request, which reports a failure.
    this.load()?.catch(() => {});
  }

  /** Sends a request once, to the current node. Rejects only if the call is aborted. */
  async attempt(path: string, init: RequestInit, call: AttemptCall): Promise<Result> {
    const loading = this.load();
    if (loading) await loading;
    const nodes = this.nodes;
    const node = nodes.current;
    const { signal, timeoutMs = this.client.timeoutMs, isOnlyAttempt } = call;
    const { fetch = nodeHttp?.fetch ?? globalThis.fetch, liveTimeoutMs = 45_000 } = this.#options;
    const url = nodes.urls[node] + path;
    const headers = new Headers(init.headers);
    throwIfAborted(signal);

    const needsToken = !call.anonymous && !headers.has("authorization");
    const { session, token, failure }: Authorization = needsToken ? await this.authorize(url, call) : {};
    if (needsToken && session !== this.client.session) return this.attempt(path, init, call);
    if (failure && !token) return failure;
    if (token?.value) headers.set("authorization", `Bearer ${token.value}`);
    const request = { ...init, headers };
    call.amend?.(request, token?.value);

    throwIfAborted(signal);
    const attempt = this.begin(node, path, call);
    const startedAt = performance.now();
    const { body } = request;
    try {
      const waitMs = isLongPoll(path) ? liveTimeoutMs : timeoutMs;
      // The duration of a long-poll says nothing about the link.
      const upload = { body: isLongPoll(path) ? undefined : body, timeoutMs: waitMs, isOnlyAttempt };
      const head = await this.uplink.wait(attempt, fetch(url, { ...request, signal: attempt.createSignal() }), upload);
      if (head.redirected && !isRead(init.method ?? "GET")) this.requireFetch(node);
      const receiving = call.receive?.(head, attempt, waitMs, { node, token });
      if (receiving) {
        nodes.hasReachedCluster = true;
        await receiving;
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
      return await this.judge(response, sent, head.redirected ? head.url : undefined);
    } catch (cause) {
      if (signal?.aborted && !isLongPoll(path)) nodes.recordAbort(node, startedAt);
      throwIfAborted(signal);
      return { node, error: unreachable(nodes.urls[node]!, path, cause) };
    }
  }

  load(): Promise<void> | undefined {
    return this.#options.fetch ? undefined : loadNodeHttp();
  }

  /** Whether the next write must go through `fetch`. */
  get needsFetch(): boolean {
    return Boolean(this.#options.fetch) || performance.now() < (this.#fetchUntil[this.nodes.current] ?? 0);
  }

  requireFetch(node: number): void {
    this.#fetchUntil[node] = performance.now() + FETCH_FOR_MS;
  }

  async authorize(url: string, call: Call): Promise<Authorization> {
    const { signal, timeoutMs = this.client.timeoutMs } = call;
    const session = this.client.session;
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

  begin(node: number, path: string, { signal, interruptible }: Call): Attempt {
    const attempts = this.nodes.interruptible;
    const entry: { attempt: Attempt; node: number } = {
      attempt: new Attempt(signal, () => attempts.delete(entry)),
      node,
    };
    if (interruptible || isLongPoll(path)) attempts.add(entry);
    return entry.attempt;
  }

  /** Tells a success from an error, and from a response that is not the cluster's. */
  async judge(
    response: Response,
    { node, path, method, call, token, failure }: Sent,
    redirect?: string,
  ): Promise<Result> {
    const isGenuine = response.ok && !call.onLine && isFromCluster(method, path, response);
    const isSuccess = call.persistent ? isGenuine : response.ok;
    const error = isSuccess ? undefined : await errorOf(response.clone(), this.nodes.urls[node] + path, redirect);
    this.nodes.hasReachedCluster ||= error ? error.code !== UNEXPECTED_RESPONSE : isGenuine;
    if (failure && error?.status === 401) return failure;
    return error ? { response, node, token, error } : { response };
  }
}
