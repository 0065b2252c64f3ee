// The events of `POST /v1/follow`: from one streaming response, or from long-polls where responses do not stream.
import { hasCode, HoldfastError } from "./error.js";
import { AS_MESSAGES, type CloseReason, incarnationOf, type Message } from "./message.js";
import { query } from "./paths.js";
import { serverEvents } from "./sse.js";
import type { Call, Transport } from "./transport.js";
import { onAbort, sleep } from "./waiting.js";

/** An item of a `data` event. */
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

export interface Cursor {
  readonly next: string;
  readonly closed?: boolean;
}

/** The position in a listed stream that does not exist. */
export const MISSING: Cursor = { next: "-1" };

export interface Selection {
  /** The parameters for streams without a position. */
  start: { offset?: "now" | "snapshot"; tail?: number; since?: string };
  streams: [name: string, position: Cursor | undefined][];
  prefix?: string;
}

export interface FeedRequest {
  /** Called for each HTTP request. The result covers the events that were yielded. */
  select: () => Selection;
  signal: AbortSignal;
  onRetry: (error: HoldfastError) => void;
}

export interface Feed {
  /** Yields events until the caller must reconnect. The first has the start of every stream that exists. */
  read(request: FeedRequest): AsyncIterable<Item[]>;
}

type Mode = "sse" | "long-poll" | "false";

/** The server sends the first event at once, and each event without a pause. A longer wait suggests buffering. */
const STALL_MS = 2000;
const PROBE_INTERVAL_MS = 60_000;
/** Polls end as a streaming response does, after which the caller requests forbidden streams again. */
const POLLING_LIFETIME_MS = 60_000;
/** The interval at which the server batches the events of a streaming response. */
const POLL_INTERVAL_MS = 50;

export class HttpFeed implements Feed {
  readonly #transport: Transport;
  readonly #mayStream: boolean;
  #isPolling: boolean;
  #probeAt = 0;

  constructor(transport: Transport, mayStream: boolean) {
    this.#transport = transport;
    this.#mayStream = mayStream;
    this.#isPolling = !mayStream;
  }

  async *read({ select, signal, onRetry }: FeedRequest): AsyncGenerator<Item[], void> {
    const call = { persistent: true, signal, onRetry };
    if (!this.#isPolling) yield* this.#stream(select(), call);
    const endAt = performance.now() + POLLING_LIFETIME_MS;
    for (let mode: Mode = "false"; this.#isPolling && !signal.aborted; mode = "long-poll") {
      const nextAt = performance.now() + POLL_INTERVAL_MS;
      let hasEvents = false;
      try {
        for await (const items of itemsOf(await this.#request(select(), mode, call))) {
          hasEvents = true;
          yield items;
          void this.#probe(select, signal);
        }
      } catch (error) {
        // A node of 0.3.0 streams in any mode, and accepts `closed` only with a prefix.
        if (mode !== "long-poll" || !hasCode(error, "bad_follow")) throw error;
      }
      if (!hasEvents || nextAt > endAt) return;
      await sleep(Math.max(0, nextAt - performance.now()), signal);
    }
  }

  /** Reads one streaming response. If that stalls, it ends, and the client polls. */
  async *#stream(selection: Selection, call: Call): AsyncGenerator<Item[], void> {
    const connection = new AbortController();
    const unlink = onAbort(call.signal, () => connection.abort());
    const watch = <T>(promise: Promise<T>): Promise<T> => {
      const limit = setTimeout(() => {
        this.#isPolling = true;
        connection.abort();
      }, Math.min(STALL_MS, this.#transport.timeoutMs));
      return promise.finally(() => clearTimeout(limit));
    };
    try {
      yield* itemsOf(await watch(this.#request(selection, "sse", { ...call, signal: connection.signal })), watch);
    } catch (error) {
      if (!connection.signal.aborted) throw error;
    } finally {
      unlink();
      connection.abort();
    }
  }

  /** Tests beside the polls whether responses stream, because an outage looks like buffering too. */
  async #probe(select: () => Selection, signal: AbortSignal): Promise<void> {
    if (!this.#mayStream || !this.#isPolling || signal.aborted || performance.now() < this.#probeAt) return;
    this.#probeAt = performance.now() + PROBE_INTERVAL_MS;
    const events = this.#stream(select(), { retryMs: 0, signal });
    const isStreaming = await events.next().then(({ done }) => !done, () => false);
    await events.return();
    if (isStreaming) this.#isPolling = false;
    if (isStreaming || signal.aborted) this.#probeAt = 0;
  }

  #request({ start, streams, prefix }: Selection, mode: Mode, call: Call): Promise<Response> {
    const open: [string, string | null][] = [];
    const closed: [string, string][] = [];
    // A close that is reported again would end every long-poll at once.
    const omitsClosed = prefix !== undefined || mode === "long-poll";
    for (const [name, position] of streams) {
      if (omitsClosed && position?.closed) closed.push([name, incarnationOf(position.next)]);
      else open.push([name, position?.next ?? null]);
    }
    const json = {
      streams: Object.fromEntries(open),
      closed: closed.length > 0 ? Object.fromEntries(closed) : undefined,
      prefix,
    };
    const path = `/v1/follow${query({ ...start, ...AS_MESSAGES, live: mode === "sse" ? undefined : mode })}`;
    return this.#transport.request(path, { ...call, json, idempotent: true, interruptible: true });
  }
}

async function* itemsOf(...source: Parameters<typeof serverEvents>): AsyncGenerator<Item[], void> {
  for await (const { type, data } of serverEvents(...source)) {
    if (type === "data") yield JSON.parse(data) as Item[];
    if (type === "overflow") {
      throw new HoldfastError("too_many_streams", `the prefix has outgrown the server's limit: ${data}`);
    }
  }
}

/** The listed streams that an error names as forbidden. */
export function forbiddenBy(error: unknown): string[] {
  if (!hasCode(error, "forbidden", "unauthorized")) return [];
  const { streams, permission } = (error.json as { error: { streams?: string[]; permission?: string } }).error;
  // A node of 0.3.0 names only the first.
  return streams ?? /^read:=(.*)/.exec(permission ?? "")?.slice(1) ?? [];
}
