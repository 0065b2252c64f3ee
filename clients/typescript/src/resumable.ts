// The interface of the npm package `resumable-stream`, with a JSON stream of chunks in place of Redis.
import { DELETED, errorOf, hasCode, HoldfastError } from "./error.js";
import { type Holdfast, REQUEST_LIMIT_MS } from "./holdfast.js";
import type { Ending } from "./lifecycle.js";
import { bytesBetween, offsetsBefore } from "./message.js";
import { query } from "./paths.js";
import { deliver } from "./respond.js";
import { type RespondOptions, settingsOf } from "./responding.js";
import { Pump } from "./source.js";
import { afterAbort, GRACE_MS, onAbort, startTimer, throwIfAborted } from "./waiting.js";
import { logError } from "./wake.js";
import type { Writer } from "./writer.js";

export interface CreateResumableStreamContextOptions extends Pick<RespondOptions, "idleTimeoutSeconds"> {
  holdfast: Holdfast;
  /** Keeps a serverless function alive until a response is written. */
  waitUntil?: ((promise: Promise<unknown>) => void) | null;
  /** A response is the stream `KEY_PREFIX/ID`. Default: `resumable-stream`. */
  keyPrefix?: string;
  /** Default: one day. */
  ttlSeconds?: number;
  /** Called when a response fails. Default: `console.error`. */
  onError?: (error: unknown, stream: string) => void;
  /** Rejects the calls and the reads of this context, and ends its responses as the signal of `respond()` does. */
  signal?: AbortSignal;
}

type Text = ReadableStream<string>;

/**
 * The signal aborts when the response is cancelled. Cancelling the stream does not stop a model whose output is teed.
 */
type MakeStream = (signal: AbortSignal) => Text;

export interface ResumableStreamContext {
  /** Starts a response, or resumes it if another call has. Null if it has ended. */
  resumableStream(streamId: string, makeStream: MakeStream, skipCharacters?: number): Promise<Text | null>;
  /** Starts a response, and deletes an earlier one with this id. */
  createNewResumableStream(streamId: string, makeStream: MakeStream, skipCharacters?: number): Promise<Text | null>;
  /** Null if the response has ended, and undefined if it does not exist. */
  resumeExistingStream(streamId: string, skipCharacters?: number): Promise<Text | null | undefined>;
  hasExistingStream(streamId: string): Promise<null | true | "DONE">;
}

export function createResumableStreamContext(options: CreateResumableStreamContextOptions): ResumableStreamContext {
  const {
    holdfast,
    waitUntil,
    keyPrefix = "resumable-stream",
    ttlSeconds = 86_400,
    onError = logError,
    signal,
  } = options;
  if (!holdfast) throw new TypeError("the option holdfast is missing; pass new Holdfast({ urls })");
  const settings = {
    contentType: "application/json",
    ttlSeconds,
    idleTimeoutSeconds: options.idleTimeoutSeconds,
    signal,
  };
  const nameOf = (id: string) => `${keyPrefix}/${id}`;

  /** The headers of the response, or nothing if the stream does not exist. */
  async function request(method: string, id: string): Promise<Headers | undefined> {
    const url = holdfast.url(nameOf(id)) + (method === "GET" ? query({ offset: "now", offsets: "qualified" }) : "");
    const response = await holdfast.fetch(url, { method, signal });
    if (response.ok) return response.headers;
    const error = await errorOf(response, url);
    if (!DELETED.includes(error.code)) throw error;
    return undefined;
  }

  async function start(id: string, makeStream: MakeStream): Promise<Text> {
    const name = nameOf(id);
    const givenUp = new AbortController();
    const writer = holdfast.writer(name, { ...settingsOf(settings), signal: givenUp.signal });
    // A writer retries without limit, but the request of a user waits for this call.
    const limitMs = holdfast[REQUEST_LIMIT_MS];
    const expire = () =>
      givenUp.abort(new HoldfastError("unreachable", `${name} was not created within ${limitMs} ms`));
    const limit = startTimer(expire, limitMs);
    const unlink = onAbort(signal, (reason) => givenUp.abort(reason));
    // Of concurrent calls, only one stores this empty chunk, and calls the model.
    const offset = await writer.append("").finally(() => {
      clearTimeout(limit);
      unlink();
    });
    const written = write(writer, makeStream, givenUp).catch((error) => onError(error, name));
    waitUntil?.(written);
    return read(holdfast, name, offset, 0, signal);
  }

  async function write(writer: Writer, makeStream: MakeStream, givenUp: AbortController): Promise<Ending> {
    const pump = new Pump(makeStream, true);
    const unlinks = [
      onAbort(signal, (reason) => pump.stop(reason)),
      afterAbort(signal, GRACE_MS, (reason) => givenUp.abort(reason)),
    ];
    try {
      return await deliver(pump, writer, settings);
    } finally {
      for (const unlink of unlinks) unlink();
    }
  }

  async function resumeExistingStream(id: string, skipCharacters = 0): Promise<Text | null | undefined> {
    const headers = await request("GET", id);
    if (!headers) return undefined;
    if (headers.has("stream-closed")) return null;
    const tail = headers.get("stream-next-offset")!;
    return read(holdfast, nameOf(id), offsetsBefore(tail)(bytesBetween("0", tail)), skipCharacters, signal);
  }

  return {
    resumeExistingStream,
    resumableStream: (id, makeStream, skipCharacters) =>
      start(id, makeStream).catch(async (error: unknown) => {
        if (!hasCode(error, "stream_exists", "stream_closed")) throw error;
        return (await resumeExistingStream(id, skipCharacters)) ?? null;
      }),
    createNewResumableStream: (id, makeStream) =>
      start(id, makeStream).catch(async (error: unknown) => {
        if (!hasCode(error, "stream_exists")) throw error;
        await request("DELETE", id);
        return start(id, makeStream);
      }),
    async hasExistingStream(id) {
      const headers = await request("GET", id);
      if (!headers) return null;
      return headers.has("stream-closed") ? "DONE" : true;
    },
  };
}

/** Connects only when it is read. It fails after the last chunk of a response that has failed or was abandoned. */
function read(holdfast: Holdfast, stream: string, next: string, skip: number, signal: AbortSignal | undefined): Text {
  let isCancelled = false;
  const ended = new AbortController();
  const incomplete = (cause: string) => new HoldfastError("response_incomplete", `${stream} has ended as ${cause}`);
  const chunks = (async function* (): AsyncGenerator<string, void> {
    const history = holdfast.history<string>(stream, { from: { next }, signal: ended.signal });
    for await (const { type, messages, closeReason } of history) {
      if (type !== "messages") throw incomplete(type);
      for (const { value } of messages) {
        if (value.length > skip) yield value.slice(skip);
        skip = Math.max(0, skip - value.length);
      }
      if (closeReason === "failed" || closeReason === "abandoned") throw incomplete(closeReason);
    }
  })();
  return new ReadableStream<string>(
    {
      async pull(controller) {
        const unlink = onAbort(signal, () => ended.abort());
        const { done, value } = await chunks.next().finally(unlink);
        if (isCancelled) return;
        // An aborted read must not pass for the end of the response.
        if (done) throwIfAborted(signal);
        if (done) controller.close();
        else controller.enqueue(value);
      },
      async cancel() {
        isCancelled = true;
        ended.abort();
        await chunks.return();
      },
    },
    { highWaterMark: 0 },
  );
}
