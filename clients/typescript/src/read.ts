// Reads the messages that a stream has, without following it.
import { hasCode, HoldfastError } from "./error.js";
import { type ReadOptions, validateStart } from "./follow.js";
import { isBeginning, isJson, type Message } from "./message.js";
import { query, streamPath } from "./paths.js";
import { causeOfLateStart, loadSnapshot } from "./snapshot.js";
import type { Transport } from "./transport.js";

export interface ReadOnceOptions extends Pick<ReadOptions, "last" | "since" | "snapshot"> {
  /** Rejects the call. */
  signal?: AbortSignal;
}

/** Each restart needs another deletion or trim during the read. */
const RESTARTS_MAX = 3;

export async function read(transport: Transport, stream: string, options: ReadOnceOptions): Promise<Message[]> {
  validateStart(options);
  for (let restarts = 0; ; restarts++) {
    try {
      return await readIncarnation(transport, stream, options);
    } catch (error) {
      if (restarts === RESTARTS_MAX || !hasCode(error, "incarnation_mismatch", "stream_recreated", "offset_trimmed")) {
        throw error;
      }
    }
  }
}

async function readIncarnation(transport: Transport, stream: string, options: ReadOnceOptions): Promise<Message[]> {
  const { last, since, signal } = options;
  const call = { persistent: true, retryMs: transport.retryMs, signal };
  const get = (parameters: Parameters<typeof query>[0]) =>
    transport.request(streamPath(stream) + query({ offsets: "qualified", ...parameters }), call);
  // This fixes the end, so that a fast writer cannot prolong the read, and tells whether the stream has envelopes.
  const { headers } = await get({ offset: "now" });
  const before = headers.get("stream-next-offset")!;
  const type = headers.get("content-type") ?? "";
  const envelope = isJson(type) || headers.get("stream-mode") === "json" || undefined;
  const decoder = /^text\//i.test(type) ? new TextDecoder("utf-8", { ignoreBOM: true }) : undefined;
  const snapshot = options.snapshot ? await loadSnapshot(transport, stream, before, call) : undefined;
  const pages = [snapshot?.messages ?? []];
  // Offsets sort as text.
  for (let next = last === 0 ? before : snapshot?.next; next === undefined || next < before;) {
    const isFromBeginning = !next && last === undefined && !since;
    const response = await get({
      ...(next ? { offset: next } : { tail: last, since: since?.toISOString() }),
      before,
      envelope,
    }).catch((error: unknown) => {
      throw isFromBeginning && hasCode(error, "offset_trimmed") ? lacksBeginning(stream, options) : error;
    });
    const offset = response.headers.get("stream-offset")!;
    // A node of 0.6.0 omits what a snapshot covers.
    const startsLate = isFromBeginning && !isBeginning(offset);
    if (startsLate && (await causeOfLateStart(transport, stream, offset, call)) !== "retention") {
      throw lacksBeginning(stream, options);
    }
    next = response.headers.get("stream-next-offset")!;
    if (envelope) pages.push((await response.json()) as Message[]);
    else if (next !== offset) {
      const bytes = new Uint8Array(await response.arrayBuffer());
      pages.push([{ value: decoder?.decode(bytes, { stream: next < before }) ?? bytes, offset, next, time: null }]);
    }
    if (response.headers.has("stream-up-to-date")) break;
  }
  const messages = pages.flat();
  const reason = headers.get("stream-close-reason");
  // A timer is abandoned on purpose, and has one JSON message.
  const isTimer = reason === "abandoned" && envelope && messages.length === 1 && isBeginning(messages[0]!.offset);
  if (reason === "failed" || (reason === "abandoned" && !isTimer)) {
    throw new HoldfastError("response_incomplete", `${stream} has ended as ${reason}; history() reads what it has`);
  }
  return messages;
}

function lacksBeginning(stream: string, { snapshot }: ReadOnceOptions): HoldfastError {
  const remedy = snapshot
    ? ", and it has no snapshot; publish one, or pass last or since"
    : "; pass snapshot, last or since";
  return new HoldfastError("offset_trimmed", `the beginning of ${stream} is trimmed${remedy}`, { status: 410 });
}
