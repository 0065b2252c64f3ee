// The page's requests to the route of chat_route.ts. Each is repeated until it succeeds, is rejected, or has failed for
// `retryMs`.
import type { Question } from "./chat_layout.js";
import type { RouteEvent, RouteTurn } from "./chat_route.js";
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

type Parameters = Record<string, string | undefined>;

export class RouteClient {
  readonly #url: string;
  readonly #options: Required<RouteOptions>;

  constructor(
    url: string,
    { fetch = (url, init) => globalThis.fetch(url, init), retryMs = 60_000, timeoutMs = 20_000 }: RouteOptions,
  ) {
    requirePositive({ retryMs, timeoutMs });
    this.#url = url;
    this.#options = { fetch, retryMs, timeoutMs };
  }

  turns(signal?: AbortSignal): Promise<RouteTurn[]> {
    return this.#repeat(signal, async (attempt) => {
      const response = await this.#send({}, { signal: attempt });
      if (!response.headers.get("content-type")?.startsWith("application/json")) throw unexpected(response);
      return (await response.json()) as RouteTurn[];
    });
  }

  ask({ id, prompt }: Question, signal?: AbortSignal): Promise<void> {
    return this.#put({ ask: id }, prompt, signal);
  }

  stop(id: string): Promise<void> {
    return this.#put({ stop: id }, undefined, undefined);
  }

  /** Yields each update of the answer to a stored question once, from its beginning to its ending. */
  async *updates(id: string, signal: AbortSignal): AsyncGenerator<RouteEvent, void> {
    const outage = new Outage(this.#options.retryMs);
    for (let offset: string | undefined; ;) {
      const connection = new Watchdog(this.#options.timeoutMs, signal);
      try {
        const response = await this.#send({ answer: id, stored: "true", offset }, { signal: connection.signal });
        if (!isEventStream(response)) throw unexpected(response);
        // The first event has all of the answer so far, and may take long on a slow link.
        for await (const { data } of serverEvents(response, (read) => read.finally(() => connection.renew()))) {
          const event = JSON.parse(data) as RouteEvent;
          connection.renew();
          outage.end();
          offset = event.offset ?? offset;
          yield event;
          if (event.closeReason) return;
        }
        throw new Error("the connection has ended before the answer");
      } catch (error) {
        await outage.backOff(error, signal);
      } finally {
        connection.end();
      }
    }
  }

  #put(parameters: Parameters, body: string | undefined, signal: AbortSignal | undefined): Promise<void> {
    return this.#repeat(signal, async (attempt) => {
      const response = await this.#send(parameters, { method: "PUT", body, signal: attempt });
      if (response.status !== 204) throw unexpected(response);
    });
  }

  async #repeat<T>(signal: AbortSignal | undefined, request: (attempt: AbortSignal) => Promise<T>): Promise<T> {
    const outage = new Outage(this.#options.retryMs);
    for (;;) {
      const attempt = new Watchdog(this.#options.timeoutMs, signal);
      try {
        return await request(attempt.signal);
      } catch (error) {
        await outage.backOff(error, signal);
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
    const response = await fetch(pairs ? this.#url + separator + pairs : this.#url, init);
    const { ok, status } = response;
    if (ok) return response;
    if (status >= 500 || status === 408) throw new Error(`status ${status}`);
    // As with the SDK's own transport, the body is the application's message. That includes a 429 for a quota.
    throw new Rejection((await response.text()) || `the request was rejected with status ${status}`);
  }
}

/** For example a sign-in page, to which an expired session is redirected. */
function unexpected({ status, url }: Response): Rejection {
  return new Rejection(`the response with status ${status} from ${url} is not one of serveChat()`);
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
    // The SDK takes a TypeError that mentions the network for a disconnect, and resumes when the page is next visible.
    if (performance.now() >= this.#deadline) {
      throw new TypeError(`network error: ${messageOf(error)}`, { cause: error });
    }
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
  readonly #ms: number;
  readonly #unlink: () => void;
  #timer: ReturnType<typeof startTimer> | undefined;

  constructor(ms: number, signal: AbortSignal | undefined) {
    this.#ms = ms;
    this.#unlink = onAbort(signal, (reason) => this.#controller.abort(reason));
    this.renew();
  }

  renew(): void {
    clearTimeout(this.#timer);
    this.#timer = startTimer(() => this.#controller.abort(new Error(`no response within ${this.#ms} ms`)), this.#ms);
  }

  /** Also closes a body that has not been read to its end. */
  end(): void {
    clearTimeout(this.#timer);
    this.#unlink();
    this.#controller.abort();
  }
}
