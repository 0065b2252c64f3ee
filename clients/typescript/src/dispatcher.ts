// In Node.js, requests go through undici, and writes straight to its dispatcher. That skips `Request`, `Response` and the
// web streams, which take most of the CPU time of a small request. Whatever else `fetch` does is left to it.
import type { Attempt, BodyReader } from "./attempt.js";
import type { Fields, PlainRequest, Reply } from "./plain.js";
import { isNode } from "./runtime.js";

type ParsedHeaders = Record<string, string | string[] | undefined>;

interface Handler {
  onRequestStart(controller: { abort(reason: Error): void }): void;
  onResponseStart(controller: unknown, status: number, headers: ParsedHeaders): void;
  onResponseData(controller: unknown, chunk: Uint8Array): void;
  onResponseEnd(): void;
  onResponseError(controller: unknown, error: unknown): void;
}

export interface NodeHttp {
  fetch: (url: string, init: RequestInit) => Promise<Response>;
  dispatch(options: PlainRequest & { origin: string; path: string }, handler: Handler): unknown;
}

/** Set once `loadNodeHttp` has finished in Node.js. */
export let nodeHttp: NodeHttp | undefined;
let isLoaded = !isNode;

/** Returns nothing once there is nothing to wait for. The import is dynamic, because a page without a bundler lacks it. */
export function loadNodeHttp(): Promise<void> | undefined {
  if (isLoaded) return undefined;
  return import("#node-http").then((module) => {
    nodeHttp = module.nodeHttp;
    isLoaded = true;
  });
}

/** `fetch` follows, repeats or fails a request that gets one of these. */
const FETCH_STATUSES = [301, 302, 303, 307, 308, 407, 421];
/** A header value that `fetch` neither trims, recodes nor rejects. */
const PLAIN_VALUE = /^[!-~](?:[ -~]*[!-~])?$/;

/** Whether `fetch` would act on this response before returning it. */
export function needsFetch({ status }: Reply): boolean {
  return FETCH_STATUSES.includes(status);
}

/** The headers to dispatch, or nothing if only `fetch` can tell what becomes of one. */
export function plainHeaders(fields: Fields, accessToken: string | undefined): Fields | undefined {
  // Firewalls reject requests without the first two, which `fetch` sends too. Decompression is left to `fetch`.
  const headers: Fields = { "user-agent": "undici", accept: "*/*", "accept-encoding": "identity" };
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

/** One request, which fails with the errors of `fetch`. */
export class Exchange implements BodyReader {
  readonly head: Promise<Reply>;
  #resolveHead!: (reply: Reply) => void;
  #rejectHead!: (error: unknown) => void;
  #hasHead = false;
  /** The responses to writes are small, and are read without a pause, so this needs no backpressure. */
  readonly #chunks: Uint8Array<ArrayBuffer>[] = [];
  #end: { error?: unknown } | undefined;
  #wake: (() => void) | undefined;

  constructor(http: NodeHttp, url: string, { method, headers, body }: PlainRequest, attempt: Attempt) {
    this.head = new Promise((resolve, reject) => {
      this.#resolveHead = resolve;
      this.#rejectHead = reject;
    });
    const { origin, pathname, search } = new URL(url);
    const options = { origin, path: pathname + search, method, headers, body };
    try {
      http.dispatch(options, this.#handler(attempt));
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

  #handler(attempt: Attempt): Handler {
    return {
      // Called once there is a connection. If the attempt was aborted before that, nothing is sent.
      onRequestStart: (controller) =>
        attempt.onAbort((cause) => {
          // The dispatcher expects an error, but an application may abort with any value.
          if (!this.#end) controller.abort(new Error("aborted", { cause }));
        }),
      onResponseStart: (_, status, headers) => {
        // An informational response precedes the real one.
        if (status < 200) return;
        this.#hasHead = true;
        this.#resolveHead({ status, headers: fieldsOf(headers) });
      },
      onResponseData: (_, chunk) => {
        this.#chunks.push(chunk as Uint8Array<ArrayBuffer>);
        this.#wake?.();
      },
      onResponseEnd: () => this.#onEnd({}),
      onResponseError: (_, error) => this.#onError(error),
    };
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

function fieldsOf(parsed: ParsedHeaders): Fields {
  const fields = Object.create(null) as Fields;
  for (const name in parsed) {
    const value = parsed[name];
    fields[name] = Array.isArray(value) ? value.join(", ") : value?.trim();
  }
  return fields;
}
