// Loads the newest snapshot of a stream as messages.
import { DELETED, hasCode } from "./error.js";
import { incarnationOf, isJson, type Message } from "./message.js";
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

/** Whether a trimmed stream has a snapshot, or retention has deleted one. */
export async function hasHadSnapshot(transport: Transport, stream: string, signal: AbortSignal): Promise<boolean> {
  const path = streamPath(stream) + query({ offset: "snapshot", max_bytes: 1 });
  const { response, error } = await transport.send(path, { persistent: true, signal });
  if (!error) return response.headers.has("stream-snapshot-offset");
  if (!hasCode(error, "offset_trimmed", ...DELETED)) throw error;
  return error.code === "offset_trimmed";
}

async function valuesOf(response: Response): Promise<unknown[]> {
  const type = response.headers.get("content-type") ?? "";
  if (isJson(type) || /^[^;]*\+json/i.test(type)) return [await response.json()].flat();
  return [/^text\//i.test(type) ? await response.text() : new Uint8Array(await response.arrayBuffer())];
}
