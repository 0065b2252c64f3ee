// The interface of the npm package `resumable-stream`, with a JSON stream of chunks in place of Redis.
import { DELETED, errorOf, hasCode, HoldfastError } from "./error.js";
import type { Holdfast } from "./holdfast.js";
import { bytesBetween, offsetsBefore } from "./message.js";
import { query } from "./paths.js";
import { deliver, type RespondOptions, settingsOf } from "./respond.js";
import { Pump } from "./source.js";
import { logError } from "./wake.js";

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
}

type Text = ReadableStream<string>;

/** The signal aborts when the response is cancelled. Cancelling the stream does not stop a model whose output is teed. */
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
  const { holdfast, waitUntil, keyPrefix = "resumable-stream", ttlSeconds = 86_400, onError = logError } = options;
  if (!holdfast) throw new TypeError("the option holdfast is missing; pass new Holdfast({ urls })");
  const settings = { contentType: "application/json", ttlSeconds, idleTimeoutSeconds: options.idleTimeoutSeconds };
  const nameOf = (id: string) => `${keyPrefix}/${id}`;

  /** The headers of the response, or nothing if the stream does not exist. */
  async function request(method: string, id: string): Promise<Headers | undefined> {
    const url = holdfast.url(nameOf(id)) + (method === "GET" ? query({ offset: "now", offsets: "qualified" }) : "");
    const response = await holdfast.fetch(url, { method });
    if (response.ok) return response.headers;
    const error = await errorOf(response, url);
    if (!DELETED.includes(error.code)) throw error;
    return undefined;
  }

  async function start(id: string, makeStream: MakeStream): Promise<Text> {
    const writer = holdfast.writer(nameOf(id), settingsOf(settings));
    // Of concurrent calls, only one stores this empty chunk, and calls the model.
    const offset = await writer.append("");
    const written = deliver(new Pump(makeStream, true), writer, settings).catch((error) => onError(error, nameOf(id)));
    waitUntil?.(written);
    return read(holdfast, nameOf(id), offset, 0);
  }

  async function resumeExistingStream(id: string, skipCharacters = 0): Promise<Text | null | undefined> {
    const headers = await request("GET", id);
    if (!headers) return undefined;
    if (headers.has("stream-closed")) return null;
    const tail = headers.get("stream-next-offset")!;
    return read(holdfast, nameOf(id), offsetsBefore(tail)(bytesBetween("0", tail)), skipCharacters);
  }

  return {
    resumeExistingStream,
    resumableStream: (id, makeStream, skipCharacters) => start(id, makeStream).catch(async (error: unknown) => {
      if (!hasCode(error, "stream_exists", "stream_closed")) throw error;
      return (await resumeExistingStream(id, skipCharacters)) ?? null;
    }),
    createNewResumableStream: (id, makeStream) => start(id, makeStream).catch(async (error: unknown) => {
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
function read(holdfast: Holdfast, stream: string, next: string, skip: number): Text {
  const cancelled = new AbortController();
  const incomplete = (cause: string) => new HoldfastError("response_incomplete", `${stream} has ended as ${cause}`);
  const chunks = (async function* (): AsyncGenerator<string, void> {
    const history = holdfast.history<string>(stream, { from: { next }, signal: cancelled.signal });
    for await (const { type, messages, closeReason } of history) {
      if (type !== "messages") throw incomplete(type);
      for (const { value } of messages) {
        if (value.length > skip) yield value.slice(skip);
        skip = Math.max(0, skip - value.length);
      }
      if (closeReason === "failed" || closeReason === "abandoned") throw incomplete(closeReason);
    }
  })();
  return new ReadableStream<string>({
    async pull(controller) {
      const { done, value } = await chunks.next();
      if (cancelled.signal.aborted) return;
      if (done) controller.close();
      else controller.enqueue(value);
    },
    async cancel() {
      cancelled.abort();
      await chunks.return();
    },
  }, { highWaterMark: 0 });
}
