// The official client's handle of a stream, with failover and idempotent appends.
import { type AppendOptions, BackoffDefaults, DurableStream, type DurableStreamOptions } from "@durable-streams/client";

import type { Call, Result } from "./transport.js";
import { abortable } from "./waiting.js";
import type { Writing } from "./writer.js";

export type StreamOptions = Omit<DurableStreamOptions, "url" | "fetch" | "backoffOptions">;

type Body = Parameters<DurableStream["append"]>[0];

export interface KeyedAppendOptions extends AppendOptions {
  /** The stream stores only the first append with this key, whichever client sends it. */
  key?: string;
}

export interface Stream extends DurableStream {
  append(body: Body, options?: KeyedAppendOptions): Promise<void>;
}

const KEY_PREFIX = "key:";
const PRODUCER_ID_BYTES = 256;

export function openStream({ transport, producers }: Writing, url: string, options: StreamOptions): Stream {
  const open = (send: (path: string, call: Call) => Promise<Result>, overrides?: StreamOptions) => new DurableStream({
    contentType: "application/json",
    ...options,
    ...overrides,
    url,
    fetch: (input, init) => transport.fetch(input, init, send),
    // The official client's own retries would repeat an append whose result is unknown.
    backoffOptions: { ...BackoffDefaults, maxRetries: 0 },
  });
  const stream: Stream = open((path, call) => producers.sendPlain(path, call));
  stream.append = async (body, { key, ...others } = {}) => {
    // The official client would merge an invalid body with concurrent appends, and then fail them too, or store it as text.
    const isPromise = typeof (body as Partial<PromiseLike<unknown>> | null)?.then === "function";
    const data = requireData(isPromise ? await abortable(Promise.resolve(body), others.signal) : body);
    let handle = stream;
    if (key !== undefined) {
      const append = { id: producerIdOf(key), epoch: 0, seq: 0 };
      // A handle merges concurrent appends into one request, but a key must cover only its own.
      handle = open((path, call) => producers.sendRequest(path, append, call), { warnOnHttp: false });
      handle.contentType = stream.contentType;
    }
    // The official client ignores the signal of an append that waits for its predecessor.
    return abortable(DurableStream.prototype.append.call(handle, data, others), others.signal);
  };
  return stream;
}

function requireData(body: unknown): Body {
  // Unlike `instanceof`, the tag also identifies a buffer of another realm, as under Jest.
  const type = Object.prototype.toString.call(body).slice("[object ".length, -1);
  if (typeof body === "string" || ArrayBuffer.isView(body) || type.endsWith("ArrayBuffer")) return body as Body;
  throw new TypeError(`append() takes a string or a Uint8Array, not ${type}; for a JSON stream, pass JSON.stringify(value)`);
}

/** The Python client derives the same id. */
function producerIdOf(key: string): string {
  if (typeof key !== "string" || key === "") throw new TypeError("key must be a string that is not empty");
  const id = KEY_PREFIX + encodeURIComponent(key);
  if (id.length <= PRODUCER_ID_BYTES) return id;
  throw new RangeError(`key exceeds ${PRODUCER_ID_BYTES - KEY_PREFIX.length} bytes when percent-encoded; use a hash of it`);
}
