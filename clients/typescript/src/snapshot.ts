// Loads the newest snapshot of a stream as messages.
import { DELETED, hasCode } from "./error.js";
import { bytesBetween, incarnationOf, isJson, type Message } from "./message.js";
import { query, streamPath } from "./paths.js";
import type { Transport } from "./transport.js";

/** Returns nothing if the incarnation of this qualified offset no longer has a snapshot. */
export async function loadSnapshot(
  transport: Transport,
  stream: string,
  announced: string,
  signal: AbortSignal,
): Promise<{ messages: Message[]; next: string } | undefined> {
  const path = streamPath(stream) + query({ offset: "snapshot", offsets: "qualified" });
  const init = { headers: { "stream-incarnation": incarnationOf(announced) } };
  const response = await transport.request(path, { init, persistent: true, signal }).catch((error: unknown) => {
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
  signal: AbortSignal,
): Promise<"snapshot" | "retention" | "gap"> {
  const path = streamPath(stream) + query({ offset: "snapshot", max_bytes: 1 });
  const { response, error } = await transport.send(path, { persistent: true, signal });
  if (error) {
    if (!hasCode(error, "offset_trimmed", ...DELETED)) throw error;
    return error.code === "offset_trimmed" ? "snapshot" : "retention";
  }
  if (response.headers.has("stream-snapshot-offset")) return "snapshot";
  return bytesBetween(response.headers.get("stream-earliest-offset") ?? offset, offset) > 0 ? "gap" : "retention";
}

async function valuesOf(response: Response): Promise<unknown[]> {
  const type = response.headers.get("content-type") ?? "";
  if (isJson(type) || /^[^;]*\+json/i.test(type)) return [await response.json()].flat();
  return [/^text\//i.test(type) ? await response.text() : new Uint8Array(await response.arrayBuffer())];
}
