// The official client's handle of a stream, with failover and idempotent appends.
import { type AppendOptions, BackoffDefaults, DurableStream, type DurableStreamOptions } from "@durable-streams/client";

import { AppendQueue, type Post } from "./appends.js";
import type { Data } from "./batch.js";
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
    batching: false,
    fetch: (input, init) => transport.fetch(input, init, send),
    // The official client's own retries would repeat an append whose result is unknown.
    backoffOptions: { ...BackoffDefaults, maxRetries: 0 },
  });
  const sendPlain = (path: string, call: Call) => producers.sendPlain(path, call);
  const poster = (send: typeof sendPlain): Post => (data, { session, ...fields }) =>
    open((path, call) => send(path, { ...call, session }), { warnOnHttp: false }).append(data, fields);
  const stream: Stream = open(sendPlain);
  const queue = new AppendQueue(poster(sendPlain), options.signal);
  const defaultType = "contentType" in options ? options.contentType : "application/json";
  stream.append = async (body, { key, contentType = defaultType ?? stream.contentType, seq, signal } = {}) => {
    // The user may change while the append waits.
    const fields = { contentType, seq, signal, session: transport.session };
    const isPromise = typeof (body as Partial<PromiseLike<unknown>> | null)?.then === "function";
    const data = requireData(isPromise ? await abortable(Promise.resolve(body), signal) : body);
    if (key === undefined && options.batching !== false) return queue.append(data, fields);
    // A key must cover only its own append.
    const append = key === undefined ? undefined : { id: producerIdOf(key), epoch: 0, seq: 0 };
    const post = poster(append ? (path, call) => producers.sendRequest(path, append, call) : sendPlain);
    return new AppendQueue(post, options.signal).append(data, fields);
  };
  return stream;
}

function requireData(body: unknown): Data {
  if (typeof body === "string") return body;
  if (ArrayBuffer.isView(body)) return new Uint8Array(body.buffer, body.byteOffset, body.byteLength);
  // Unlike `instanceof`, the tag also identifies a buffer of another realm, as under Jest.
  const type = Object.prototype.toString.call(body).slice("[object ".length, -1);
  if (type.endsWith("ArrayBuffer")) return new Uint8Array(body as ArrayBuffer);
  throw new TypeError(`append() takes a string or a Uint8Array, not ${type}; for a JSON stream, pass JSON.stringify(value)`);
}

/** The Python client derives the same id. */
function producerIdOf(key: string): string {
  if (typeof key !== "string" || key === "") throw new TypeError("key must be a string that is not empty");
  const id = KEY_PREFIX + encodeURIComponent(key);
  if (id.length <= PRODUCER_ID_BYTES) return id;
  throw new RangeError(`key exceeds ${PRODUCER_ID_BYTES - KEY_PREFIX.length} bytes when percent-encoded; use a hash of it`);
}
