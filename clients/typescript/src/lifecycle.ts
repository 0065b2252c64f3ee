// Creates a stream, keeps it open, and closes it.
import { hasCode, HoldfastError, unknownOutcome, unsupported } from "./error.js";
import { bytesBetween, type CloseReason, closeReasonOf } from "./message.js";
import { query, streamPath } from "./paths.js";
import { isProxyPage, outcomeOf } from "./retry.js";
import type { Call, Result, Transport } from "./transport.js";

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
}

const IDLE_TIMEOUT = "stream-idle-timeout";

/** The incarnation of a stream that the first response names. No later request affects a successor. */
export class Lifecycle {
  readonly path: string;
  incarnation: string | undefined;
  idleTimeoutMs = Infinity;
  /**
   * The `Stream-Seq` of an exclusive writer's first append or close, while none of its data can be in the stream.
   * That header must increase, so the stream accepts this value from only one writer.
   */
  claim: string | undefined;
  readonly #transport: Transport;
  readonly #stream: string;
  /** The tail at the creation. A fork begins with data. */
  #start = "0";

  constructor(transport: Transport, stream: string) {
    this.#transport = transport;
    this.#stream = stream;
    this.path = streamPath(stream) + query({ offsets: "qualified" });
  }

  /** These headers, without the undefined ones, and with the incarnation. */
  headers(fields: Record<string, string | number | null | undefined>): [string, string][] {
    const entries = Object.entries({ ...fields, "stream-incarnation": this.incarnation });
    return entries.flatMap(([name, value]) => (value === undefined || value === null ? [] : [[name, String(value)]]));
  }

  observe({ headers }: Response): void {
    this.incarnation ??= headers.get("stream-incarnation") ?? undefined;
    if (headers.has(IDLE_TIMEOUT)) this.idleTimeoutMs = Number(headers.get(IDLE_TIMEOUT)) * 1000;
  }

  async create(contentType: string, options: CreateOptions, call: Call): Promise<void> {
    const { idleTimeoutSeconds, ttlSeconds, exclusive } = options;
    const fields = { "content-type": contentType, "stream-ttl": ttlSeconds, [IDLE_TIMEOUT]: idleTimeoutSeconds };
    const { status, headers } = await this.#request("PUT", { ...fields, ...options.headers }, call);
    if (idleTimeoutSeconds && !headers.has(IDLE_TIMEOUT)) throw unsupported("idleTimeoutSeconds");
    if (!exclusive) return;
    this.claim = "0";
    const [tail, sent] = [headers.get("stream-next-offset")!, new Headers(options.headers)];
    // A retry of this client's own request gets 200 too.
    this.#start = status === 201 ? tail : (sent.get("stream-fork-offset") ?? sent.get("stream-start-offset") ?? "0");
    if (this.#hasForeignData(tail)) throw this.#taken();
  }

  /** Returns whether the cluster supports keep-alives. */
  async keepAlive(call: Call): Promise<boolean> {
    try {
      await this.#request("POST", { "stream-keep-alive": "true" }, call);
      return true;
    } catch (error) {
      if (hasCode(error, "empty_body", "upgrade_unfinished")) return false;
      throw error;
    }
  }

  async close(reason: CloseReason, call: Call): Promise<Ending> {
    let ending: Ending;
    try {
      // This obtains the incarnation without the permission to read.
      const isOutdated = !this.incarnation && !(await this.keepAlive(call));
      if (isOutdated && reason !== "complete") throw unsupported(`the close reason ${reason}`);
      const fields = { "stream-closed": "true", "stream-close-reason": reason === "complete" ? undefined : reason };
      ending = endingOf((await this.#request("POST", { ...fields, "stream-seq": this.claim }, call)).headers);
    } catch (error) {
      if (!hasCode(error, "stream_closed")) throw this.explain(error);
      ending = endingOf(new Headers(error.headers));
    }
    if (this.#hasForeignData(ending.offset)) throw this.#taken();
    return ending;
  }

  /** Replaces a rejection with `stream_exists` if its cause is that another writer was first. */
  explain(error: unknown): unknown {
    if (hasCode(error, "stream_seq_conflict")) return this.#taken();
    const isTaken = hasCode(error, "stream_closed") && this.#hasForeignData(error.headers["stream-next-offset"]);
    return isTaken ? this.#taken() : error;
  }

  #hasForeignData(tail: string | undefined): boolean {
    return this.claim !== undefined && tail !== undefined && bytesBetween(this.#start, tail) > 0;
  }

  #taken(): HoldfastError {
    return new HoldfastError("stream_exists", `another writer has appended to ${this.#stream}`, { status: 409 });
  }

  async #request(method: string, fields: Parameters<Lifecycle["headers"]>[0], call: Call): Promise<Response> {
    const init = { method, headers: this.headers(fields) };
    const always = { idempotent: true, needsUpgrade: true, persistent: true };
    const response = await this.#transport.request(this.path, { ...call, ...always, init });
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
    const probe = await transport.send(path, { ...call, init, idempotent: true, needsUpgrade: true });
    const { response, error } = probe;
    if (error && outcomeOf(error) !== "permanent" && error.code !== "upgrade_unfinished") return probe;
    const incarnation = response?.headers.get("stream-incarnation");
    // The cluster has no keep-alives, or the close is rejected too.
    if (!incarnation) return transport.send(path, call);
    headers.set("stream-incarnation", incarnation);
  }
  let mayBeClosed = false;
  const onRetry = (error: HoldfastError) => { mayBeClosed ||= outcomeOf(error) === "unknown" || isProxyPage(error); };
  const result = await transport.send(path, { ...call, init: { ...call.init, headers }, idempotent: true, onRetry });
  if (!result.error || result.error.code === "outcome_unknown") return result;
  const isUnknown = mayBeClosed || outcomeOf(result.error) === "unknown";
  return isUnknown ? { error: unknownOutcome(`POST ${path}`, result.error) } : result;
}

export function endingOf(headers: Headers): Ending {
  return { closeReason: closeReasonOf(headers), offset: headers.get("stream-next-offset")! };
}
