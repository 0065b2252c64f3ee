// Creates a stream, keeps it open, and closes it.
import { hasCode, HoldfastError, unknownOutcome } from "./error.js";
import { bytesBetween, type CloseReason } from "./message.js";
import { query, streamPath } from "./paths.js";
import { mayHaveExecuted, outcomeOf } from "./retry.js";
import type { Call, Result, Transport } from "./transport.js";
import { abortable } from "./waiting.js";
import type { Fields, Reply, Send, Target, Write } from "./write.js";

export interface CreateOptions {
  /** The stream closes as `abandoned` when no writer has been alive for this long. */
  idleTimeoutSeconds?: number | null;
  /** The stream is deleted when it has been neither read nor written for this long. */
  ttlSeconds?: number;
  /** Fails with `stream_exists` if the stream has data, or another exclusive writer appends first. */
  exclusive?: boolean;
  /** Further headers of the `PUT`, such as `Stream-Retention-Age`. */
  headers?: Record<string, string>;
}

export interface Ending {
  /** That of the first close, which may be another client's. */
  closeReason: CloseReason;
  /** The end of the stream. */
  offset: string;
  /** With `failed`: the provider's reason, if a limit or a filter has cut the answer short. */
  finishReason?: string;
}

const IDLE_TIMEOUT = "stream-idle-timeout";

/** The incarnation of a stream that the first response names. No later request affects a successor. */
export class Lifecycle implements Target {
  readonly name: string;
  readonly path: string;
  readonly send: Send;
  isSlow = false;
  incarnation: string | undefined;
  idleTimeoutMs = Infinity;
  /** `create()` is known to have created it. */
  isNew = false;
  /**
   * The `Stream-Seq` of an exclusive writer's first append or close, while none of its data can be in the stream.
   * That header must increase, so the stream accepts this value from only one writer.
   */
  firstSeq: string | undefined;
  /** The `Stream-Seq` of a close, if that must fail once a later attempt has claimed the stream. */
  closeSeq: string | undefined;
  /** The tail at the creation. A fork begins with data. */
  #start = "0";

  constructor(send: Send, name: string) {
    this.send = send;
    this.name = name;
    this.path = streamPath(name) + query({ offsets: "qualified" });
  }

  observe({ headers }: Reply): void {
    this.incarnation ??= headers["stream-incarnation"];
    if (headers[IDLE_TIMEOUT]) this.idleTimeoutMs = Number(headers[IDLE_TIMEOUT]) * 1000;
  }

  /** Returns the tail. */
  async create(contentType: string, options: CreateOptions, call: Call): Promise<string> {
    const { idleTimeoutSeconds, ttlSeconds, exclusive } = options;
    const given = Object.entries(options.headers ?? {}).filter(([, value]) => value !== undefined && value !== null);
    const sent: Fields = {
      "content-type": contentType,
      "stream-ttl": ttlSeconds?.toString(),
      [IDLE_TIMEOUT]: idleTimeoutSeconds?.toString(),
      ...Object.fromEntries(new Headers(given)),
    };
    this.#start = sent["stream-fork-offset"] ?? sent["stream-start-offset"] ?? "0";
    const { status, headers } = await this.request("PUT", sent, call);
    const tail = headers["stream-next-offset"]!;
    // A retry of this client's own request gets 200 too.
    this.isNew = status === 201;
    if (this.isNew) this.#start = tail;
    if (!exclusive) return tail;
    this.firstSeq = "0";
    if (this.#hasForeignData(tail)) throw this.taken();
    return tail;
  }

  async keepAlive(call: Call): Promise<void> {
    await this.request("POST", { "stream-keep-alive": "true" }, call);
  }

  async close(reason: CloseReason, call: Call): Promise<Ending> {
    let ending: Ending;
    try {
      // This obtains the incarnation without the permission to read.
      if (!this.incarnation) await this.keepAlive(call);
      const fields = { "stream-closed": "true", "stream-close-reason": reason === "complete" ? undefined : reason };
      ending = endingOf(
        (await this.request("POST", { ...fields, "stream-seq": this.closeSeq ?? this.firstSeq }, call)).headers,
      );
    } catch (error) {
      if (!hasCode(error, "stream_closed")) throw this.explain(error);
      ending = endingOf(error.headers);
    }
    if (this.#hasForeignData(ending.offset)) throw this.taken();
    return ending;
  }

  /** Replaces a rejection with `stream_exists` if its cause is that another writer was first. */
  explain(error: unknown): unknown {
    if (hasCode(error, "stream_seq_conflict")) return this.taken();
    const isTaken = hasCode(error, "stream_closed") && this.#hasForeignData(error.headers["stream-next-offset"]);
    return isTaken ? this.taken() : error;
  }

  /** Whether a stream with this tail has more than the data that it was created with. */
  hasData(tail: string): boolean {
    return bytesBetween(this.#start, tail) > 0;
  }

  #hasForeignData(tail: string | undefined): boolean {
    return this.firstSeq !== undefined && tail !== undefined && this.hasData(tail);
  }

  taken(): HoldfastError {
    return new HoldfastError("stream_exists", `${this.name} belongs to another writer`, { status: 409 });
  }

  /** Sends a request without a body to this incarnation. */
  async request(method: Write["method"], fields: Fields, call: Call): Promise<Reply> {
    const headers = { ...fields, "stream-incarnation": this.incarnation };
    const urgency = "stream-keep-alive" in fields ? undefined : "first";
    const always = { idempotent: true, persistent: true };
    const sending = this.send({ target: this, method, headers: () => headers, urgency }, { ...call, ...always });
    const { response, error } = await abortable(sending, call.signal);
    if (error) throw error;
    this.observe(response);
    return response;
  }
}

/** Sends a close without data. Once it names its incarnation, a repetition cannot close a recreated stream. */
export async function sendClose(transport: Transport, path: string, call: Call): Promise<Result> {
  const headers = new Headers(call.init?.headers);
  const isConditional = ["if-match", "if-none-match", "stream-seq", "stream-create"].some((name) => headers.has(name));
  if (isConditional) return transport.send(path, call);
  if (!headers.has("stream-incarnation")) {
    const init = { ...call.init, headers: new Headers(headers) };
    for (const name of ["stream-closed", "stream-close-reason"]) init.headers.delete(name);
    init.headers.set("stream-keep-alive", "true");
    const probe = await transport.send(path, { ...call, init, idempotent: true });
    const { response, error } = probe;
    if (error && outcomeOf(error) !== "permanent") return probe;
    const incarnation = response?.headers.get("stream-incarnation");
    // The stream is closed, or the close is rejected too.
    if (!incarnation) return transport.send(path, call);
    headers.set("stream-incarnation", incarnation);
  }
  let mayBeClosed = false;
  const onRetry = (error: HoldfastError) => {
    mayBeClosed ||= mayHaveExecuted(error);
  };
  const result = await transport.send(path, { ...call, init: { ...call.init, headers }, idempotent: true, onRetry });
  if (!result.error || result.error.code === "outcome_unknown") return result;
  const isUnknown = mayBeClosed || outcomeOf(result.error) === "unknown";
  return isUnknown ? { error: unknownOutcome(`POST ${path}`, result.error) } : result;
}

export function endingOf(headers: Fields): Ending {
  const closeReason = (headers["stream-close-reason"] ?? "complete") as CloseReason;
  return { closeReason, offset: headers["stream-next-offset"]! };
}
