// Publishes the snapshot of a stream, and loads the newest as messages.
import { bytesOf, dataOf } from "./batch.js";
import { DELETED, hasCode } from "./error.js";
import { bytesBetween, incarnationOf, isJson, type Message } from "./message.js";
import { query, streamPath } from "./paths.js";
import type { Call, Transport } from "./transport.js";

export interface SnapshotOptions {
  /** Default: `application/octet-stream` for a `Uint8Array`, and otherwise `application/json`. */
  contentType?: string;
  signal?: AbortSignal;
}

const holdsJson = (contentType: string) => isJson(contentType) || /^[^;]*\+json/i.test(contentType);

export async function publishSnapshot(
  transport: Transport,
  stream: string,
  offset: string,
  value: unknown,
  {
    signal,
    contentType = value instanceof Uint8Array ? "application/octet-stream" : "application/json",
  }: SnapshotOptions,
): Promise<void> {
  // Unlike an append, a snapshot may be empty.
  const isEncoded = value instanceof Uint8Array || (typeof value === "string" && !holdsJson(contentType));
  const body = bytesOf(isEncoded ? value : dataOf(value, holdsJson(contentType)));
  const init = { method: "PUT", headers: { "content-type": contentType }, body };
  const { retryMs, session } = transport;
  await transport.request(streamPath(stream, "snapshot") + query({ offset }), {
    init,
    persistent: true,
    retryMs,
    session,
    signal,
  });
}

/** Returns nothing if the incarnation of this qualified offset no longer has a snapshot. */
export async function loadSnapshot(
  transport: Transport,
  stream: string,
  announced: string,
  call: Call,
): Promise<{ messages: Message[]; next: string } | undefined> {
  // The limit applies only to the data that a stream without a snapshot returns instead.
  const path = streamPath(stream) + query({ offset: "snapshot", offsets: "qualified", max_bytes: 1 });
  const init = { headers: { "stream-incarnation": incarnationOf(announced) } };
  const response = await transport.request(path, { ...call, init }).catch((error: unknown) => {
    if (!hasCode(error, "offset_trimmed", "snapshot_not_found", "stream_recreated", ...DELETED)) throw error;
  });
  if (!response?.headers.has("stream-snapshot-offset")) return undefined;
  const next = response.headers.get("stream-next-offset")!;
  return { messages: (await valuesOf(response)).map((value) => ({ value, offset: next, next, time: null })), next };
}

/**
 * Why a read from the beginning has started at a later offset. `snapshot`: the stream has one, or retention has deleted
 * it. `retention`: the data is gone, and no state depends on it. `gap`: the stream still has earlier data.
 */
export async function causeOfLateStart(
  transport: Transport,
  stream: string,
  offset: string,
  call: Call,
): Promise<"snapshot" | "retention" | "gap"> {
  const path = streamPath(stream) + query({ offset: "snapshot", max_bytes: 1 });
  const { response, error } = await transport.send(path, call);
  if (error) {
    if (!hasCode(error, "offset_trimmed", ...DELETED)) throw error;
    return error.code === "offset_trimmed" ? "snapshot" : "retention";
  }
  if (response.headers.has("stream-snapshot-offset")) return "snapshot";
  return bytesBetween(response.headers.get("stream-earliest-offset") ?? offset, offset) > 0 ? "gap" : "retention";
}

async function valuesOf(response: Response): Promise<unknown[]> {
  const type = response.headers.get("content-type") ?? "";
  if (holdsJson(type)) return [await response.json()].flat();
  return [/^text\//i.test(type) ? await response.text() : new Uint8Array(await response.arrayBuffer())];
}
