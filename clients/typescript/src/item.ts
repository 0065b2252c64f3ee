// The items of `/v1/follow`: what one event says about one stream.
import { fromBase64 } from "./base64.js";
import { bytesBetween, type CloseReason, type Message, offsetsBefore } from "./message.js";

/** An item that moves the position. */
export interface Item {
  stream: string;
  offset: string;
  streamNextOffset: string;
  data?: Message[] | string | Uint8Array;
  encoding?: "base64";
  upToDate?: boolean;
  streamClosed?: boolean;
  closeReason?: CloseReason;
  /** The snapshot at `streamNextOffset` replaces the data before it. */
  snapshot?: boolean;
  /** The item skips data that the snapshot at this offset covers. */
  snapshotOffset?: string;
  error?: "offset_trimmed" | "stream_deleted";
}

/** `stream_missing` is this package's own: the server says that by omitting a stream from its first event. */
export interface Absence {
  stream: string;
  error: "stream_missing" | "stream_unavailable";
  code?: string;
  message?: string;
}

export type FeedEvent = (Item | Absence)[];

export function isAbsence(item: Item | Absence): item is Absence {
  return item.error === "stream_missing" || item.error === "stream_unavailable";
}

/** With `compact=true`, `data` has plain values. Each time is relative to the previous one. */
interface Compact {
  sizes?: number[];
  times?: (number | null)[];
}

export function parseEvent(json: string): FeedEvent {
  const items = JSON.parse(json) as (Item & Compact)[];
  for (const item of items) if (item.sizes) item.data = expand(item, item.sizes);
  return items;
}

function expand({ data, times, offset: start }: Item & Compact, sizes: number[]): Message[] {
  const offsetBefore = offsetsBefore(start);
  let next = start;
  let bytes = 0;
  let ms = 0;
  return (data as unknown[]).map((value, index) => {
    const offset = next;
    const elapsedMs = times?.[index] ?? null;
    bytes += sizes[index]!;
    ms += elapsedMs ?? 0;
    next = offsetBefore(-bytes);
    return { offset, time: elapsedMs === null ? null : formatTime(ms), value, next };
  });
}

let lastSecond = { startMs: NaN, prefix: "" };

/**
 * As `toISOString`, which costs as much as all other work for a message. Most messages share their second with the
 * previous one.
 */
function formatTime(ms: number): string {
  const startMs = Math.floor(ms / 1000) * 1000;
  if (startMs !== lastSecond.startMs) {
    lastSecond = { startMs, prefix: new Date(startMs).toISOString().slice(0, -"000Z".length) };
  }
  return lastSecond.prefix + `${ms - startMs}Z`.padStart("000Z".length, "0");
}

/** What a reader at this offset lacks of an item. */
export function partAfter(item: Item, offset: string): Item | "indivisible" | undefined {
  const { data, encoding, error, streamNextOffset: next } = item;
  if (error === "stream_deleted" || offset <= item.offset) return item;
  if (data === undefined) return offset < next ? item : undefined;
  if (next < offset) return undefined;
  if (Array.isArray(data)) return { ...item, offset, data: data.filter((message) => offset <= message.offset) };
  const bytes = encoding ? fromBase64(data as string) : new TextEncoder().encode(data as string);
  // The server has replaced invalid UTF-8.
  if (bytes.length !== bytesBetween(item.offset, next) && offset !== next) return "indivisible";
  const rest = bytes.slice(bytes.length - bytesBetween(offset, next));
  return { ...item, offset, data: encoding ? rest : new TextDecoder("utf-8", { ignoreBOM: true }).decode(rest) };
}
