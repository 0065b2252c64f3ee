// The requests with which a chat and the streams of its answers are changed.
import { DELETED, hasCode } from "./error.js";
import { Lifecycle } from "./lifecycle.js";
import { LINEARIZABLE } from "./message.js";
import { query, streamPath } from "./paths.js";
import { headersOf } from "./plain.js";
import { Producers } from "./producer.js";
import { randomId } from "./random_id.js";
import { producerIdOf } from "./stream.js";
import type { Call } from "./transport.js";
import type { Fields, Send } from "./write.js";
import type { ChatCall } from "./chat_log.js";

/** What serves an open question is removed after this time without use, also if its chat and its worker are gone. */
export const SCRATCH_TTL_SECONDS = 7 * 86_400;
/** The most deletions in flight. */
const DELETIONS_MAX = 256;

export function callOf({ transport, signal }: ChatCall): Call {
  return { retryMs: transport.retryMs, session: transport.session, signal };
}

/** Appends a message at most once. With a key, `next` is the offset after the first message with that key. */
export async function appendValue(
  call: ChatCall,
  stream: string,
  value: object,
  { key, headers }: { key?: string; headers?: Fields } = {},
): Promise<{ next: string; isDuplicate: boolean }> {
  const path = streamPath(stream) + query({ offsets: "qualified" });
  const append = { id: key === undefined ? randomId() : producerIdOf(key), epoch: 0, seq: 0 };
  const fields = headersOf({ "content-type": "application/json", ...headers });
  const init = { method: "POST", headers: fields, body: new TextEncoder().encode(JSON.stringify(value)) };
  const { response, error } = await new Producers(call.transport).sendRequest(path, append, { ...callOf(call), init });
  if (error) throw error;
  return { next: response.headers.get("stream-next-offset")!, isDuplicate: response.status === 204 };
}

/** Deletes those of the streams that exist. */
export async function deleteStreams(
  call: ChatCall,
  send: Send,
  streams: string[],
  incarnation?: string,
): Promise<void> {
  async function remove(name: string): Promise<void> {
    const stream = new Lifecycle(send, name);
    stream.incarnation = incarnation;
    await stream.request("DELETE", {}, callOf(call)).catch((error: unknown) => {
      if (!hasCode(error, ...DELETED)) throw error;
    });
  }
  for (let start = 0; start < streams.length; start += DELETIONS_MAX) {
    await Promise.all(streams.slice(start, start + DELETIONS_MAX).map(remove));
  }
}

/** Returns nothing if the stream does not exist. Unlike a read, this does not renew its TTL. */
export async function headOf(call: ChatCall, stream: string): Promise<Headers | undefined> {
  const request = { ...callOf(call), init: { method: "HEAD" } };
  const { response, error } = await call.transport.send(streamPath(stream) + query(LINEARIZABLE), request);
  if (!error) return response.headers;
  // The response to this method has no code.
  if (error.status !== 404 && error.status !== 410) throw error;
  return undefined;
}
