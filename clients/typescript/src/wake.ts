// Reads the pending messages of a wake, and passes them to a handler. Workers and webhook receivers share this.
import { DELETED, hasCode, messageOf } from "./error.js";
import { AS_MESSAGES, type Message } from "./message.js";
import { query, streamPath } from "./paths.js";
import type { Transport } from "./transport.js";
import { sleep } from "./waiting.js";

export interface WakeStream {
  path: string;
  acked_offset: string;
  tail_offset: string;
  has_pending: boolean;
  incarnation?: string;
}

export interface Wake {
  wake_id: string;
  generation: number;
  streams: WakeStream[];
}

export interface HandlerContext {
  stream: string;
  /** Higher in each later wake: a fencing token for the handler's effects on this stream. */
  generation: number;
  /** Aborts when the lease is lost, after which another worker may get this message. */
  signal: AbortSignal;
}

/** Handles one message of a JSON stream. If it throws, the message is delivered again after a backoff. */
export type Handler<T = unknown> = (message: Message<T>, context: HandlerContext) => unknown;

/** `stream` is absent if the error concerns a whole wake. */
export type ErrorListener = (error: unknown, stream?: string) => void;

export interface Failure {
  stream: string;
  error: string;
}

interface Handling<T> {
  handler: Handler<T>;
  signal: AbortSignal;
  onError: ErrorListener;
  /** Called with the offset before which a stream needs no more work. Returns whether to continue with the wake. */
  onProgress?: (stream: string, offset: string) => boolean;
}

/** Bounds the memory for a backlog. */
const PAGE_BYTES = 1 << 20;
/** The server keeps no more of an error message. */
const ERROR_BYTES = 256;
/** Handlers without I/O would otherwise keep the event loop from renewing the lease. */
const YIELD_INTERVAL_MS = 20;

export const logError: ErrorListener = (error, stream) => console.error(`${stream ?? "wake"}: ${messageOf(error)}`);

/** Handles the streams of a wake one after another, until `signal` aborts. Returns those that have failed. */
export async function handleWake<T>(transport: Transport, { streams, generation }: Wake, handling: Handling<T>): Promise<Failure[]> {
  const { handler, signal, onError, onProgress = () => true } = handling;
  const failed: Failure[] = [];
  let yieldedAt = performance.now();
  for (const pending of streams.filter(({ has_pending }) => has_pending)) {
    const stream = pending.path;
    try {
      for await (const { message, next } of readPending<T>(transport, pending, handling)) {
        signal.throwIfAborted();
        if (message) await handler(message, { stream, generation, signal });
        if (!onProgress(stream, next)) return failed;
        if (performance.now() - yieldedAt < YIELD_INTERVAL_MS) continue;
        await sleep(0, signal);
        yieldedAt = performance.now();
      }
    } catch (error) {
      if (signal.aborted) break;
      // Cut as bytes, because half of a surrogate pair would make the request invalid.
      failed.push({ stream, error: new TextDecoder().decode(new TextEncoder().encode(messageOf(error)).subarray(0, ERROR_BYTES)) });
      onError(error, stream);
    }
  }
  return failed;
}

/** Yields each message between the acknowledged offset and the tail, and a step without a message for trimmed data. */
async function* readPending<T>(
  transport: Transport,
  { path, acked_offset, tail_offset, incarnation }: WakeStream,
  { signal, onError }: Handling<T>,
): AsyncGenerator<{ message?: Message<T>; next: string }, void> {
  const qualified = (offset: string) => (incarnation ? `${offset}~${incarnation}` : offset);
  const before = qualified(tail_offset);
  // Offsets sort as text.
  for (let offset = qualified(acked_offset); offset < before;) {
    let response: Response;
    try {
      response = await transport.request(streamPath(path) + query({ offset, before, max_bytes: PAGE_BYTES, ...AS_MESSAGES }), { signal });
    } catch (error) {
      // A recreated stream comes in a wake of its own.
      if (hasCode(error, ...DELETED)) return;
      if (!hasCode(error, "offset_trimmed")) throw error;
      onError(error, path);
      offset = error.headers["stream-earliest-offset"]!;
      yield { next: offset };
      continue;
    }
    for (const message of (await response.json()) as Message<T>[]) yield { message, next: message.next };
    offset = response.headers.get("stream-next-offset")!;
  }
}
