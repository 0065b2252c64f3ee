// The page's requests to the route of chat_route.ts. Each is repeated until it succeeds, is rejected, or has failed for
// `retryMs`.
import type { Decision, Question } from "./chat_layout.js";
import type { RouteEvent, RoutePage } from "./chat_route.js";
import { messageOf, requirePositive } from "./error.js";
import { query } from "./paths.js";
import { isEventStream, serverEvents } from "./sse.js";
import { backoffMs, onAbort, sleep, startTimer, throwIfAborted } from "./waiting.js";

export interface RouteOptions {
  /** Replaces the global `fetch`, for example to add the application's credentials. */
  fetch?: (url: string, init: RequestInit) => Promise<Response>;
  /** How long requests are repeated while the web server fails. Default: 60,000. */
  retryMs?: number;
  /** A connection that is silent for this long is replaced. Default: 20,000, which is four heartbeats. */
  timeoutMs?: number;
}

/** A response that another request would get too. */
export class Rejection extends Error {}

/** What a call of `useChat` adds to its requests. */
export interface RouteCall {
  headers?: HeadersInit;
  signal?: AbortSignal;
}

type Parameters = Record<string, string | undefined>;

/** The route sends its first event at once. A longer wait suggests that the host buffers responses. */
const STALL_MS = 3000;
/** `fetch` reports no progress of an upload, so it gets the time for this many bytes per millisecond. */
const UPLOAD_RATE = 4;

export class RouteClient {
  readonly #url: string;
  readonly #options: Required<RouteOptions>;
  #isPolling = false;

  constructor(
    url: string,
    { fetch = (url, init) => globalThis.fetch(url, init), retryMs = 60_000, timeoutMs = 20_000 }: RouteOptions,
  ) {
    requirePositive({ retryMs, timeoutMs });
    this.#url = url;
    this.#options = { fetch, retryMs, timeoutMs };
  }

  /** The last turns, or those before or after an offset. */
  turns(range: { before?: string; after?: string }, call: RouteCall): Promise<RoutePage> {
    return this.#request<RoutePage>("GET", range, undefined, call);
  }

  async ask({ id, prompt, input = prompt, parent }: Question, call: RouteCall): Promise<void> {
    await this.#request("PUT", { ask: id }, { input, parent }, call);
  }

  /** Returns the question that continues the answer, which may be that of another window. */
  decide(parent: string, decisions: Decision[], input: unknown, call: RouteCall): Promise<Question> {
    return this.#request<Question>("PUT", { decide: parent }, { decisions, input }, call);
  }

  async stop(id: string, call: RouteCall): Promise<void> {
    await this.#request("PUT", { stop: id }, undefined, call);
  }

  async delete(call: RouteCall): Promise<void> {
    await this.#request("DELETE", {}, undefined, call);
  }

  /** Yields each update of the answer to a stored question once, from its beginning to its ending. */
  async *updates(id: string, { headers, signal }: RouteCall): AsyncGenerator<RouteEvent, void> {
    const { retryMs, timeoutMs } = this.#options;
    const outage = new Outage(retryMs);
    for (let cursor: string | undefined; ;) {
      const isPoll = this.#isPolling;
      const connection = new Watchdog(isPoll ? timeoutMs : Math.min(STALL_MS, timeoutMs), signal);
      let hasEvent = false;
      const watch = (read: Promise<string | undefined>) => read.finally(() => connection.renew(timeoutMs));
      try {
        const parameters = { answer: id, cursor, poll: isPoll ? "true" : undefined };
        const response = await this.#send(parameters, { headers, signal: connection.signal });
        if (!isEventStream(response)) throw unexpected(response);
        // An event can have all of the answer so far, and may take long on a slow link.
        for await (const { data } of serverEvents(response, watch)) {
          const event = JSON.parse(data) as RouteEvent;
          connection.renew(timeoutMs);
          // The first heartbeat precedes the route's own reads, which may keep failing.
          if (hasEvent || isPoll) outage.end();
          hasEvent = true;
          cursor = event.cursor ?? cursor;
          yield event;
          if (event.closeReason) return;
        }
        if (!isPoll || !hasEvent) throw new Error("the connection has ended before the answer");
      } catch (error) {
        this.#isPolling ||= connection.hasExpired && !hasEvent;
        await outage.backOff(error, signal);
      } finally {
        connection.end();
      }
    }
  }

  async #request<T>(method: string, parameters: Parameters, value: object | undefined, call: RouteCall): Promise<T> {
    const { retryMs, timeoutMs } = this.#options;
    const headers = new Headers(call.headers);
    if (value) headers.set("content-type", "application/json");
    const body = value && JSON.stringify(value);
    const outage = new Outage(retryMs);
    for (;;) {
      const attempt = new Watchdog(timeoutMs + (body?.length ?? 0) / UPLOAD_RATE, call.signal);
      try {
        const response = await this.#send(parameters, { method, headers, body, signal: attempt.signal });
        if (response.status === 204 && method !== "GET") return undefined as T;
        if (!response.headers.get("content-type")?.startsWith("application/json")) throw unexpected(response);
        return JSON.parse(await textOf(response, () => attempt.renew(timeoutMs))) as T;
      } catch (error) {
        await outage.backOff(error, call.signal);
      } finally {
        attempt.end();
      }
    }
  }

  async #send(parameters: Parameters, init: RequestInit): Promise<Response> {
    // A browser's `fetch` must not be called as a method.
    const { fetch } = this.#options;
    const pairs = query(parameters).slice("?".length);
    const separator = this.#url.includes("?") ? "&" : "?";
    // As a record, the headers survive an application's `fetch` that spreads them.
    const headers = Object.fromEntries(new Headers(init.headers));
    const response = await fetch(pairs ? this.#url + separator + pairs : this.#url, { ...init, headers });
    const { ok, status } = response;
    if (ok) return response;
    if (status >= 500 || status === 408) throw new Error(`status ${status}`);
    // As with the SDK's own transport, the body is the application's message. That includes a 429 for a quota.
    throw new Rejection((await response.text()) || `the request was rejected with status ${status}`);
  }
}

/** Reports each piece of the body, so that a slow download is not taken for a silent one. */
async function textOf(response: Response, onProgress: () => void): Promise<string> {
  // React Native has no streams.
  const reader = response.body?.getReader();
  if (!reader) return response.text();
  const decoder = new TextDecoder();
  for (let text = ""; ;) {
    const { done, value } = await reader.read();
    if (done) return text;
    onProgress();
    text += decoder.decode(value, { stream: true });
  }
}

/** For example a sign-in page, to which an expired session is redirected. */
function unexpected({ status, url }: Response): Rejection {
  return new Rejection(`the response with status ${status} from ${url} is not one of serveChat()`);
}

/** The SDK takes a TypeError that mentions the network for a disconnect, and resumes when the page is next visible. */
export function disconnect(cause: unknown): TypeError {
  return new TypeError(`network error: ${messageOf(cause)}`, { cause });
}

/** Consecutive failures. */
class Outage {
  readonly #retryMs: number;
  #failures = 0;
  #deadline = 0;

  constructor(retryMs: number) {
    this.#retryMs = retryMs;
  }

  end(): void {
    this.#failures = 0;
  }

  /** Waits for the next attempt, or throws if there is none. */
  async backOff(error: unknown, signal: AbortSignal | undefined): Promise<void> {
    throwIfAborted(signal);
    if (error instanceof Rejection) throw error;
    if (this.#failures === 0) this.#deadline = performance.now() + this.#retryMs;
    if (performance.now() >= this.#deadline) throw disconnect(error);
    const delayMs = backoffMs(this.#failures);
    this.#failures++;
    await sleep(delayMs, signal);
    throwIfAborted(signal);
  }
}

/** The signal of one request, which aborts after a silence, or with the caller's signal. */
class Watchdog {
  readonly #controller = new AbortController();
  readonly signal = this.#controller.signal;
  hasExpired = false;
  readonly #unlink: () => void;
  #timer: ReturnType<typeof startTimer> | undefined;

  constructor(ms: number, signal: AbortSignal | undefined) {
    this.#unlink = onAbort(signal, (reason) => this.#controller.abort(reason));
    this.renew(ms);
  }

  renew(ms: number): void {
    clearTimeout(this.#timer);
    if (this.signal.aborted) return;
    this.#timer = startTimer(() => {
      this.hasExpired = true;
      this.#controller.abort(new Error(`no response within ${Math.round(ms)} ms`));
    }, ms);
  }

  /** Also closes a body that has not been read to its end. */
  end(): void {
    clearTimeout(this.#timer);
    this.#unlink();
    this.#controller.abort();
  }
}
