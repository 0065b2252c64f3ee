// The events of `POST /v1/follow`: from one streaming response, or from long-polls where responses do not stream.
import { hasCode, HoldfastError } from "./error.js";
import { type FeedEvent, parseEvent } from "./item.js";
import { AS_MESSAGES, incarnationOf } from "./message.js";
import { query } from "./paths.js";
import { serverEvents } from "./sse.js";
import type { Call, Transport } from "./transport.js";
import { onAbort, sleep } from "./waiting.js";

export interface Cursor {
  readonly next: string;
  readonly closed?: boolean;
  readonly upToDate?: boolean;
}

/** The position in a listed stream that does not exist. */
export const MISSING: Cursor = { next: "-1" };

/** Whether a reader needs stored data, which may be in an unreachable object store, as opposed to only new data. */
export function isBehind(position: Cursor | undefined): boolean {
  return !position || !(position.upToDate || position.closed || position.next === MISSING.next);
}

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
  /** Yields events until the caller must reconnect. The first item of a stream is its start. */
  read(request: FeedRequest): AsyncIterable<FeedEvent>;
}

type Mode = "sse" | "long-poll" | "false";

/** The server sends the first event at once, and each event without a pause. A longer wait suggests buffering. */
const STALL_MS = 2000;
const PROBE_INTERVAL_MS = 60_000;
/** Polls end as a streaming response does, after which the caller requests forbidden streams again. */
const POLLING_LIFETIME_MS = 60_000;
/** A poll is a request with the positions of all streams, so a busy stream must not cause one for each token. */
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

  async *read({ select, signal, onRetry }: FeedRequest): AsyncGenerator<FeedEvent, void> {
    const call = { persistent: true, signal, onRetry };
    if (!this.#isPolling) yield* this.#stream(select(), call);
    const endAt = performance.now() + POLLING_LIFETIME_MS;
    for (let mode: Mode = "false"; this.#isPolling && !signal.aborted; mode = "long-poll") {
      const nextAt = performance.now() + POLL_INTERVAL_MS;
      let hasEvents = false;
      const selection = select();
      for await (const items of this.#events(selection, mode, await this.#request(selection, mode, call))) {
        hasEvents = true;
        yield items;
        void this.#probe(select, signal);
      }
      if (!hasEvents || nextAt > endAt) return;
      await sleep(Math.max(0, nextAt - performance.now()), signal);
    }
  }

  /** Makes one attempt to read one event. */
  async poll(selection: Selection, signal: AbortSignal): Promise<FeedEvent> {
    const connection = new AbortController();
    const unlink = onAbort(signal, () => connection.abort());
    try {
      const response = await this.#request(selection, "false", {
        persistent: true,
        retryMs: 0,
        signal: connection.signal,
      });
      return (await this.#events(selection, "false", response).next()).value ?? [];
    } finally {
      unlink();
      connection.abort();
    }
  }

  /** Reads one streaming response. If that stalls, it ends, and the client polls. */
  async *#stream(selection: Selection, call: Call): AsyncGenerator<FeedEvent, void> {
    const connection = new AbortController();
    const unlink = onAbort(call.signal, () => connection.abort());
    const watch = <T>(promise: Promise<T>): Promise<T> => {
      const limit = setTimeout(
        () => {
          this.#isPolling = true;
          connection.abort();
        },
        Math.min(STALL_MS, this.#transport.timeoutMs),
      );
      return promise.finally(() => clearTimeout(limit));
    };
    try {
      const response = await watch(this.#request(selection, "sse", { ...call, signal: connection.signal }));
      yield* this.#events(selection, "sse", response, watch);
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
    const isStreaming = await events.next().then(
      ({ done }) => !done,
      () => false,
    );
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
    const live = mode === "sse" ? undefined : mode;
    const path = `/v1/follow${query({ ...start, ...AS_MESSAGES, compact: true, errors: "inline", live })}`;
    return this.#transport.request(path, { ...call, json, idempotent: true, interruptible: true });
  }

  async *#events(
    { streams }: Selection,
    mode: Mode,
    ...source: Parameters<typeof serverEvents>
  ): AsyncGenerator<FeedEvent, void> {
    // A long-poll follows a request that has reported the streams at `MISSING`.
    const mayBeMissing = (position?: Cursor) => !position || (position.next === MISSING.next && mode !== "long-poll");
    const unseen = new Set(streams.flatMap(([name, position]) => (mayBeMissing(position) ? name : [])));
    for await (const { type, data } of serverEvents(...source)) {
      if (type === "overflow") {
        throw new HoldfastError("too_many_streams", `the prefix has outgrown the server's limit: ${data}`);
      }
      if (type !== "data") continue;
      const items = parseEvent(data);
      for (const item of items) {
        unseen.delete(item.stream);
        if (item.error !== "stream_unavailable") continue;
        // The server retries by itself, and reports that only once.
        const error = new HoldfastError(item.code ?? item.error, `${item.stream}: ${item.message}`, { status: 503 });
        this.#transport.reportRetry(error, Infinity);
      }
      for (const stream of unseen) items.push({ stream, error: "stream_missing" });
      unseen.clear();
      yield items;
    }
  }
}

/** The listed streams that an error names as forbidden. */
export function forbiddenBy(error: unknown): string[] {
  if (!hasCode(error, "forbidden", "unauthorized")) return [];
  return (error.json as { error: { streams?: string[] } }).error.streams ?? [];
}
