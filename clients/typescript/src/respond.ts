// Writes the output of a source, such as a language model, to a stream that always ends.
import { hasCode } from "./error.js";
import { type CreateOptions, type Ending, endingOf } from "./lifecycle.js";
import { isJson } from "./message.js";
import { abortable, onAbort, throwIfAborted } from "./waiting.js";
import type { Writer, WriterOptions } from "./writer.js";

export type Chunks<T> = Iterable<T> | AsyncIterable<T> | ReadableStream<T>;

/** A function is called once the stream exists. Its signal aborts when the response ends before the source does. */
export type Source<T> = Chunks<T> | ((signal: AbortSignal) => Chunks<T> | PromiseLike<Chunks<T>>);

export interface RespondOptions extends Omit<CreateOptions, "exclusive"> {
  /** Default: `text/plain`. */
  contentType?: string;
  /** The stream closes as `abandoned` when this client has been gone for this long. Default: 60. `null`: never. */
  idleTimeoutSeconds?: number | null;
  /** Aborts the source, and closes the stream as `cancelled`. */
  signal?: AbortSignal;
  /** Called once the stream exists. */
  onCreated?: () => void;
}

/** A silent source learns of a stop button after this time. */
const KEEP_ALIVE_MS = 1000;

export function writerOptionsOf(options: RespondOptions): WriterOptions {
  const { contentType = "text/plain", idleTimeoutSeconds = 60, ttlSeconds, headers } = options;
  const create = { idleTimeoutSeconds, ttlSeconds, headers, exclusive: true };
  return { contentType, create, keepAliveMs: KEEP_ALIVE_MS };
}

export async function respond(writer: Writer, source: Source<unknown>, options: RespondOptions): Promise<Ending> {
  try {
    await copy(source, writer, options);
    return await writer.close();
  } catch (error) {
    const closed = [error, (error as Error | undefined)?.cause].find((cause) => hasCode(cause, "stream_closed"));
    const isCancelled = options.signal?.aborted && !writer.signal.aborted;
    if (isCancelled) return writer.close("cancelled");
    // If this fails too, the idle timeout ends the stream.
    const ending = await writer.close("failed").catch(() => closed && endingOf(closed.headers));
    if (!closed || !ending || ending.closeReason === "abandoned" || ending.closeReason === "failed") throw error;
    // A stop button may close the stream without a reason.
    return { ...ending, closeReason: "cancelled" };
  }
}

async function copy(source: Source<unknown>, writer: Writer, options: RespondOptions): Promise<void> {
  const stop = new AbortController();
  const { signal } = stop;
  const unlinks = [writer.signal, options.signal].map((cause) => onAbort(cause, (reason) => stop.abort(reason)));
  const takesValues = isJson(options.contentType ?? "");
  try {
    const opened = typeof source === "function" ? undefined : open(source, signal);
    await abortable(writer.ready, signal);
    options.onCreated?.();
    const start = async () => opened ?? open(typeof source === "function" ? await source(signal) : source, signal);
    const next = await abortable(start(), signal);
    // The first half of a surrogate pair has no encoding of its own.
    let half = "";
    for (;;) {
      const { done, value } = await abortable(next(), signal);
      // A cancelled source reports its end too.
      throwIfAborted(signal);
      if (done) break;
      let chunk = value;
      if (!takesValues && typeof value === "string") {
        const text = half + value;
        half = /[\ud800-\udbff]/.test(text.slice(-1)) ? text.slice(-1) : "";
        chunk = text.slice(0, text.length - half.length);
      }
      if (takesValues || (chunk as { length?: number } | undefined)?.length !== 0) void writer.append(chunk);
      await abortable(writer.ready, signal);
    }
    if (half) void writer.append(half);
  } catch (error) {
    stop.abort(error);
    throw error;
  } finally {
    for (const unlink of unlinks) unlink();
  }
}

/** Returns a function that reads a chunk. The cancellation is not awaited, because a generator may be suspended. */
function open(chunks: Chunks<unknown>, signal: AbortSignal): () => Promise<{ done?: boolean; value?: unknown }> {
  const cancelWith = (cancel: (reason: unknown) => Promise<unknown>) => {
    onAbort(signal, (reason) => void cancel(reason).catch(() => {}));
  };
  if (typeof chunks === "string") return open([chunks], signal);
  // Unlike its iterator, the reader of a stream can be cancelled during a read.
  if ("getReader" in chunks) {
    const reader = chunks.getReader();
    cancelWith((reason) => reader.cancel(reason));
    return () => reader.read();
  }
  const iterator = Symbol.asyncIterator in chunks ? chunks[Symbol.asyncIterator]() : chunks[Symbol.iterator]();
  cancelWith(async () => iterator.return?.());
  return async () => iterator.next();
}
