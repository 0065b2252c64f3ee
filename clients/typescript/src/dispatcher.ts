// Sends writes through the dispatcher that the `fetch` of Node.js uses. That skips `Request`, `Response` and the web
// streams, which take most of the CPU time of a small request. Connections, proxies and TLS settings belong to the
// dispatcher, so they are the same for both. Whatever else `fetch` does is left to it: see `DirectPath`.
import type { Attempt, BodyReader } from "./attempt.js";
import type { Fields, PlainRequest, Reply } from "./plain.js";
import { undiciVersion } from "./runtime.js";

export interface Dispatcher {
  dispatch(options: object, handler: object): unknown;
}

/** The global dispatcher, by the major version of the undici in Node.js. Other versions use `fetch`. */
const GLOBAL_DISPATCHERS: Record<number, 1 | 2> = { 5: 1, 6: 1, 7: 1, 8: 2 };
const API_VERSION = GLOBAL_DISPATCHERS[undiciVersion() ?? 0];
const GLOBAL_DISPATCHER = Symbol.for(`undici.globalDispatcher.${API_VERSION}`);

/** `fetch` follows, repeats or fails a request that gets one of these. */
const FETCH_STATUSES = [301, 302, 303, 307, 308, 407, 421];
/** How long a node gets all requests through `fetch` after one has needed it. */
const FETCH_FOR_MS = 60_000;
/** A header value that `fetch` neither trims, recodes nor rejects. */
const PLAIN_VALUE = /^[!-~](?:[ -~]*[!-~])?$/;

/** Knows whether a request to a node may bypass `fetch`. */
export class DirectPath {
  /** By node. There is no entry until `fetch` has reached it, because `fetch` blocks some ports. */
  readonly #usableAt: number[] = [];
  #knownFetch: unknown;
  #isBuiltIn = false;

  dispatcherFor(node: number): Dispatcher | undefined {
    if (!API_VERSION || performance.now() < (this.#usableAt[node] ?? Infinity) || !this.#hasBuiltInFetch()) {
      return undefined;
    }
    return (globalThis as { [GLOBAL_DISPATCHER]?: Dispatcher })[GLOBAL_DISPATCHER];
  }

  recordFetch(node: number, { redirected }: Response): void {
    if (redirected) this.requireFetch(node);
    else this.#usableAt[node] ??= 0;
  }

  requireFetch(node: number): void {
    this.#usableAt[node] = performance.now() + FETCH_FOR_MS;
  }

  /**
   * A mock or an instrumented `fetch` must see every request. It may be installed before this module is loaded, or at
   * any later time.
   */
  #hasBuiltInFetch(): boolean {
    const { fetch } = globalThis;
    if (fetch !== this.#knownFetch) {
      this.#knownFetch = fetch;
      // The source of a wrapper, a proxy or a bound function does not name this internal module.
      this.#isBuiltIn =
        typeof fetch === "function" && Function.prototype.toString.call(fetch).includes("internal/deps/undici/undici");
    }
    return this.#isBuiltIn;
  }
}

/** Whether `fetch` would act on this response before returning it. */
export function needsFetch({ status }: Reply): boolean {
  return FETCH_STATUSES.includes(status);
}

/** The headers to dispatch, or nothing if only `fetch` can tell what becomes of one. */
export function plainHeaders(fields: Fields, accessToken: string | undefined): Fields | undefined {
  // Firewalls reject requests without the first two, which `fetch` sends too. Decompression is left to `fetch`.
  const headers: Fields = { "user-agent": "node", accept: "*/*", "accept-encoding": "identity" };
  if (accessToken) headers.authorization = `Bearer ${accessToken}`;
  if (accessToken && !PLAIN_VALUE.test(accessToken)) return undefined;
  for (const name in fields) {
    const value = fields[name];
    if (value === undefined) continue;
    if (!PLAIN_VALUE.test(value)) return undefined;
    headers[name] = value;
  }
  return headers;
}

type RawHeaders = { toString(encoding: "latin1"): string }[];
type ParsedHeaders = Record<string, string | string[] | undefined>;

/**
 * One request. It is the handler for both versions of the dispatcher's interface, and fails with the errors of `fetch`.
 */
export class Exchange implements BodyReader {
  readonly head: Promise<Reply>;
  #resolveHead!: (reply: Reply) => void;
  #rejectHead!: (error: unknown) => void;
  #hasHead = false;
  /** The responses to writes are small, and are read without a pause, so this needs no backpressure. */
  readonly #chunks: Uint8Array<ArrayBuffer>[] = [];
  #end: { error?: unknown } | undefined;
  #wake: (() => void) | undefined;

  constructor(dispatcher: Dispatcher, url: string, { method, headers, body }: PlainRequest, attempt: Attempt) {
    this.head = new Promise((resolve, reject) => {
      this.#resolveHead = resolve;
      this.#rejectHead = reject;
    });
    const { origin, pathname, search } = new URL(url);
    const options = { origin, path: pathname + search, method, headers, body, maxRedirections: 0 };
    try {
      dispatcher.dispatch(options, API_VERSION === 1 ? this.#handler1(attempt) : this.#handler2(attempt));
    } catch (error) {
      this.#onError(error);
    }
  }

  async read(): Promise<{ done: false; value: Uint8Array<ArrayBuffer> } | { done: true }> {
    while (this.#chunks.length === 0 && !this.#end) {
      await new Promise<void>((resolve) => {
        this.#wake = resolve;
      });
    }
    const value = this.#chunks.shift();
    if (value) return { done: false, value };
    if (this.#end!.error) throw this.#end!.error;
    return { done: true };
  }

  #handler1(attempt: Attempt): object {
    return {
      onConnect: (abort: (reason: unknown) => void) => this.#onStart(attempt, abort),
      onHeaders: (status: number, raw: RawHeaders) => this.#onHead(status, fieldsOfRaw(raw)),
      onData: (chunk: Uint8Array<ArrayBuffer>) => this.#onData(chunk),
      onComplete: () => this.#onEnd({}),
      onError: (error: unknown) => this.#onError(error),
    };
  }

  #handler2(attempt: Attempt): object {
    return {
      onRequestStart: (controller: { abort(reason: unknown): void }) =>
        this.#onStart(attempt, (reason) => controller.abort(reason)),
      onResponseStart: (_: unknown, status: number, parsed: ParsedHeaders) =>
        this.#onHead(status, fieldsOfParsed(parsed)),
      onResponseData: (_: unknown, chunk: Uint8Array<ArrayBuffer>) => this.#onData(chunk),
      onResponseEnd: () => this.#onEnd({}),
      onResponseError: (_: unknown, error: unknown) => this.#onError(error),
    };
  }

  /** Called once there is a connection. If the attempt was aborted before that, nothing is sent. */
  #onStart(attempt: Attempt, abort: (reason: unknown) => void): void {
    // The dispatcher expects an error, but an application may abort with any value.
    attempt.onAbort((cause) => {
      if (!this.#end) abort(new Error("aborted", { cause }));
    });
  }

  /** In version 1, a result of false would pause the response. */
  #onHead(status: number, headers: Fields): true {
    // An informational response precedes the real one.
    if (status < 200) return true;
    this.#hasHead = true;
    this.#resolveHead({ status, headers });
    return true;
  }

  #onData(chunk: Uint8Array<ArrayBuffer>): true {
    this.#chunks.push(chunk);
    this.#wake?.();
    return true;
  }

  #onError(cause: unknown): void {
    const error = new TypeError(this.#hasHead ? "terminated" : "fetch failed", { cause });
    this.#rejectHead(error);
    this.#onEnd({ error });
  }

  #onEnd(end: { error?: unknown }): void {
    this.#end ??= end;
    this.#wake?.();
  }
}

function fieldsOfRaw(raw: RawHeaders): Fields {
  const fields = Object.create(null) as Fields;
  for (let at = 0; at < raw.length; at += 2) {
    const name = raw[at]!.toString("latin1").toLowerCase();
    const value = raw[at + 1]!.toString("latin1").trim();
    fields[name] = fields[name] === undefined ? value : `${fields[name]}, ${value}`;
  }
  return fields;
}

function fieldsOfParsed(parsed: ParsedHeaders): Fields {
  const fields = Object.create(null) as Fields;
  for (const name in parsed) {
    const value = parsed[name];
    fields[name] = Array.isArray(value) ? value.join(", ") : value?.trim();
  }
  return fields;
}
