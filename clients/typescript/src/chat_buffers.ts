// Reads the streams of many answers in few requests, without waiting for those that are missing or open.
import { HoldfastError, UNEXPECTED_RESPONSE } from "./error.js";
import { type CloseReason, isBeginning, LINEARIZABLE } from "./message.js";
import { query } from "./paths.js";
import type { Transport } from "./transport.js";
import { backoffMs, sleep, throwIfAborted } from "./waiting.js";
import type { ChatCall } from "./chat_log.js";

export interface Buffered {
  /** A stream that is trimmed has none, because the rest of an answer can say the opposite of the whole. */
  values: unknown[];
  /** Where it continues, unless it is missing. */
  offset?: string;
  /** It is `failed` for a closed stream that is trimmed. */
  closeReason?: CloseReason;
  isTrimmed?: boolean;
}

/** An item of `POST /v1/follow`, without envelopes. */
interface PlainItem {
  stream: string;
  offset: string;
  streamNextOffset: string;
  data?: string | unknown[];
  upToDate?: boolean;
  streamClosed?: boolean;
  closeReason?: CloseReason;
  error?: string;
  message?: string;
}

/** Below the default of `http.follow_streams`. */
const STREAMS_MAX = 200;

export async function loadBuffers({ transport, signal }: ChatCall, streams: string[]): Promise<Map<string, Buffered>> {
  const buffers = new Map<string, Buffered>(streams.map((stream) => [stream, { values: [] }]));
  for (const unread = [...buffers.keys()]; unread.length > 0;) {
    const requested = unread.splice(0, STREAMS_MAX);
    const offsets = Object.fromEntries(requested.map((stream) => [stream, buffers.get(stream)!.offset ?? null]));
    // A stream without an item does not exist, so it is not requested again.
    const behind = new Set<string>();
    for (const item of await poll(transport, offsets, signal)) {
      const { stream, error, data = [] } = item;
      if (error === "stream_unavailable") throw new HoldfastError(error, `${stream}: ${item.message}`, { status: 503 });
      if (item.upToDate || item.streamClosed) behind.delete(stream);
      else behind.add(stream);
      if (error === "stream_deleted") {
        // Another attempt has begun since the previous request.
        buffers.set(stream, { values: [] });
        continue;
      }
      const buffer = buffers.get(stream)!;
      buffer.isTrimmed ||= error === "offset_trimmed" || (!buffer.offset && !isBeginning(item.offset));
      buffer.values = buffer.isTrimmed ? [] : buffer.values.concat(data.length > 0 ? data : []);
      buffer.offset = item.streamNextOffset;
      if (item.streamClosed) buffer.closeReason = buffer.isTrimmed ? "failed" : (item.closeReason ?? "complete");
    }
    unread.push(...behind);
  }
  return buffers;
}

/** Reads one event. Unlike `follow()`, this fails once the cluster has been unreachable for `retryMs`. */
async function poll(
  transport: Transport,
  streams: Record<string, string | null>,
  signal?: AbortSignal,
): Promise<PlainItem[]> {
  const path = `/v1/follow${query({ live: "false", offsets: "qualified", errors: "inline", ...LINEARIZABLE })}`;
  const { retryMs } = transport;
  const deadline = performance.now() + retryMs;
  for (let failures = 0; ; failures++) {
    const response = await transport.request(path, {
      json: { streams },
      idempotent: true,
      persistent: true,
      retryMs,
      signal,
    });
    // The transport does not repeat a request whose events are cut off.
    const text = await response.text().catch(() => "");
    throwIfAborted(signal);
    // The text after the last line break is incomplete.
    const data = text
      .split("\n")
      .slice(0, -1)
      .find((line) => line.startsWith("data:"));
    if (data) return JSON.parse(data.slice("data:".length)) as PlainItem[];
    if (performance.now() >= deadline) {
      throw new HoldfastError(UNEXPECTED_RESPONSE, "the responses of /v1/follow end before their event");
    }
    await sleep(backoffMs(failures), signal);
  }
}
