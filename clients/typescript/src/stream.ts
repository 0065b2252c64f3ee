// The official client's handle of a stream, with failover and idempotent appends.
import { type AppendOptions, BackoffDefaults, DurableStream, type DurableStreamOptions } from "@durable-streams/client";

import { AppendQueue, type Post } from "./appends.js";
import type { Data } from "./batch.js";
import { fetchWith } from "./fetch.js";
import { requireKnown } from "./known_options.js";
import { randomId } from "./random_id.js";
import { RequestSet } from "./request_scope.js";
import type { Session } from "./token.js";
import type { Call, Result } from "./transport.js";
import { abortable } from "./waiting.js";
import { writableOf } from "./writable.js";
import type { Writing } from "./writer.js";

export type StreamOptions = Omit<DurableStreamOptions, "url" | "fetch" | "backoffOptions">;

type Body = Parameters<DurableStream["append"]>[0];
type Send = (path: string, call: Call) => Promise<Result>;

export interface KeyedAppendOptions extends AppendOptions {
  /** The stream stores only the first append with this key, whichever client sends it. */
  key?: string;
  /** The append fails with status 412 unless the stream ends at this offset. An empty one ends at `-1`. */
  ifOffset?: string;
  /** @deprecated Ignored, as by the official client. Use `key`. */
  producerId?: string;
  /** @deprecated Ignored, as by the official client. Use `key`. */
  producerEpoch?: number;
  /** @deprecated Ignored, as by the official client. Use `key`. */
  producerSeq?: number;
}

export interface Stream extends DurableStream {
  append(body: Body, options?: KeyedAppendOptions): Promise<void>;
}

/** The appends of a handle, while some are unsettled. */
interface Appends {
  queue: AppendQueue;
  unsettled: Set<Promise<void>>;
}

const KEY_PREFIX = "key:";
const PRODUCER_ID_BYTES = 256;

export function openStream({ transport, producers }: Writing, url: string, options: StreamOptions): Stream {
  const open = (send: Send, overrides?: StreamOptions) =>
    new DurableStream({
      contentType: "application/json",
      ...options,
      ...overrides,
      url,
      batching: false,
      fetch: (input, init) => fetchWith(transport, input, init, send),
      // The official client's own retries would repeat an append whose result is unknown.
      backoffOptions: { ...BackoffDefaults, maxRetries: 0 },
    });
  const sendPlain: Send = (path, call) => producers.sendPlain(path, call);
  /** The user may change while a call waits, so each is bound to the session in which it began. */
  const bound =
    (send: Send, session: Session): Send =>
    (path, call) =>
      send(path, { ...call, session });
  const poster =
    (send: Send): Post =>
    (data, { session, ...fields }) =>
      open(bound(send, session), { warnOnHttp: false }).append(data, fields);
  const stream: Stream = open(sendPlain);
  const active = new RequestSet<Appends>();
  let defaultType = "contentType" in options ? options.contentType : "application/json";

  function queueFor(key: string | undefined, condition: string | undefined, shared: AppendQueue): AppendQueue {
    if (key === undefined && condition === undefined && options.batching !== false) return shared;
    // A key or a condition must cover only its own append. A conditional one is never sent without a producer, because
    // its retry would conflict with its first attempt.
    const id = key === undefined ? condition && randomId() : producerIdOf(key);
    const append = id === undefined ? undefined : { id, epoch: 0, seq: 0 };
    const send: Send = (path, call) => {
      const headers = new Headers(call.init?.headers);
      if (condition) headers.set("if-match", condition);
      return append
        ? producers.sendRequest(path, append, { ...call, init: { ...call.init, headers } })
        : sendPlain(path, call);
    };
    return new AppendQueue(poster(send), options.signal);
  }

  /** Waits for the appends so far, and returns a handle for a write that must not overtake them. */
  async function afterAppends(signal: AbortSignal | undefined): Promise<DurableStream> {
    const handle = open(bound(sendPlain, transport.session), { warnOnHttp: false, contentType: defaultType });
    handle.contentType = stream.contentType;
    const unsettled = [...active].flatMap((appends) => [...appends.unsettled]);
    // After an abort, the official client reports it in its own way.
    await abortable(Promise.allSettled(unsettled), signal).catch(() => {});
    return handle;
  }

  const create = stream.create.bind(stream);
  stream.create = async (given) => {
    await create(given);
    defaultType = stream.contentType;
    return stream;
  };
  stream.append = async (body, given) => {
    requireKnown("append()", given, "key ifOffset contentType seq signal producerId producerEpoch producerSeq");
    const { key, contentType, seq, signal } = given ?? {};
    const condition = given && "ifOffset" in given ? conditionOf(given.ifOffset) : undefined;
    const fields = {
      contentType: contentType ?? defaultType ?? stream.contentType,
      seq,
      signal,
      session: transport.session,
    };
    const isPromise = typeof (body as Partial<PromiseLike<unknown>> | null)?.then === "function";
    const data = requireData(isPromise ? await abortable(Promise.resolve(body), signal ?? options.signal) : body);
    const appends = active.firstOr(() => ({
      queue: new AppendQueue(poster(sendPlain), options.signal),
      unsettled: new Set(),
    }));
    const stored = queueFor(key, condition, appends.queue).append(data, fields);
    appends.unsettled.add(stored);
    return stored.finally(() => {
      appends.unsettled.delete(stored);
      if (appends.unsettled.size === 0) active.delete(appends);
    });
  };
  stream.appendStream = async (source, given) => (await afterAppends(given?.signal)).appendStream(source, given);
  stream.close = async (given) => {
    requireKnown("close()", given, "body contentType signal");
    const body = ArrayBuffer.isView(given?.body) ? requireData(given.body) : given?.body;
    return (await afterAppends(given?.signal)).close({ ...given, body });
  };
  stream.writable = (given) => {
    const send = bound((path, call) => transport.send(path, call), transport.session);
    return writableOf(stream, (input, init) => fetchWith(transport, input, init, send), {
      ...given,
      signal: given?.signal ?? options.signal,
    });
  };
  return stream;
}

/** Copies bytes, because the caller may reuse its buffer while the append waits. */
function requireData(body: unknown): Data {
  if (typeof body === "string") return body;
  if (ArrayBuffer.isView(body)) return new Uint8Array(body.buffer, body.byteOffset, body.byteLength).slice();
  // Unlike `instanceof`, the tag also identifies a buffer of another realm, as under Jest.
  const type = Object.prototype.toString.call(body).slice("[object ".length, -1);
  if (type.endsWith("ArrayBuffer")) return new Uint8Array(body as ArrayBuffer).slice();
  throw new TypeError(
    `append() takes a string or a Uint8Array, not ${type}; for a JSON stream, pass JSON.stringify(value)`,
  );
}

/** The `If-Match` of an append. `undefined` is an error, because it would silently remove the condition. */
function conditionOf(offset: unknown): string {
  if (typeof offset === "string" && /^(-1|\d+(~\d+)?)$/.test(offset)) return `"${offset}"`;
  throw new TypeError(
    `ifOffset must be an offset such as message.next, or "-1" for an empty stream, not ${String(offset)}`,
  );
}

/** The Python client derives the same id. */
export function producerIdOf(key: string): string {
  if (typeof key !== "string" || key === "") throw new TypeError("key must be a string that is not empty");
  const id = KEY_PREFIX + encodeURIComponent(key);
  if (id.length <= PRODUCER_ID_BYTES) return id;
  throw new RangeError(
    `key exceeds ${PRODUCER_ID_BYTES - KEY_PREFIX.length} bytes when percent-encoded; use a hash of it`,
  );
}
