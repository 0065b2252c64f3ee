// Appends with the headers of a short-lived producer, which make a repetition harmless.
import { hasCode, HoldfastError, unknownOutcome } from "./error.js";
import { sendClose } from "./lifecycle.js";
import { type Fields, headersOf } from "./plain.js";
import { randomId } from "./random_id.js";
import { isFromCluster, mayHaveExecuted } from "./retry.js";
import type { Call, Result, Transport } from "./transport.js";

const TRANSIENT = "producer-transient";

/** One append, across all of its attempts. */
export interface Append {
  readonly id: string;
  readonly epoch: number;
  readonly seq: number;
  firstSentAt?: number;
  mayBeStored?: boolean;
}

/** Sends an append, with the result of `headers` added to each attempt. */
type Transmit<R> = (headers: () => Fields, onRetry: Call["onRetry"]) => Promise<Result<R>>;

export class Producers {
  readonly #transport: Transport;
  /** Plain appends reuse ids, so that a stream has few producers to remember. */
  readonly #idle: Append[] = [];

  constructor(transport: Transport) {
    this.#transport = transport;
  }

  /** After any error but `outcome_unknown`, the append is not in the stream. */
  async send<R>(path: string, append: Append, transmit: Transmit<R>): Promise<Result<R>> {
    const headers = () => {
      const now = Date.now();
      append.firstSentAt ??= now;
      const ageSeconds = Math.ceil(Math.abs(now - append.firstSentAt) / 1000);
      return {
        "producer-id": append.id,
        "producer-epoch": String(append.epoch),
        "producer-seq": String(append.seq),
        [TRANSIENT]: "true",
        "producer-retry-age": append.mayBeStored ? String(ageSeconds) : undefined,
      };
    };
    const onRetry = (error: HoldfastError) => {
      append.mayBeStored ||= mayHaveExecuted(error);
    };
    const result = await transmit(headers, onRetry);
    const { error } = result;
    if (!error) return result;
    if (append.mayBeStored && !isConclusive(error)) return { error: unknownOutcome(`POST ${path}`, error) };
    return error.code === "insufficient_scope" ? { error: asForbidden(error) } : result;
  }

  /** Sends any request, and makes it idempotent if it is an append or a close without a producer. */
  async sendPlain(path: string, call: Call): Promise<Result> {
    const { method, body } = call.init!;
    const headers = new Headers(call.init!.headers);
    if (method !== "POST" || headers.has("producer-id")) return this.#transport.send(path, call);
    if ((body as ArrayBuffer).byteLength === 0) {
      return headers.has("stream-closed") ? sendClose(this.#transport, path, call) : this.#transport.send(path, call);
    }
    // A new epoch is valid in every stream, whatever became of the previous append.
    const { id, epoch } = this.#idle.pop() ?? { id: randomId(), epoch: -1 };
    const append = { id, epoch: epoch + 1, seq: 0 };
    const result = await this.sendRequest(path, append, call).finally(() => this.#idle.push(append));
    return hasCode(result.error, "too_many_producers") ? this.#transport.send(path, call) : result;
  }

  /** Sends a request of the official client as this append. */
  async sendRequest(path: string, append: Append, call: Call): Promise<Result> {
    const result = await this.send(path, append, (fields, onRetry) => {
      const headers = new Headers(call.init?.headers);
      // With this header, the transport knows that it may repeat the request.
      headers.set("producer-id", append.id);
      const amend: Call["amend"] = (request) =>
        headersOf(fields()).forEach((value, name) => request.headers.set(name, value));
      return this.#transport.send(path, { ...call, onRetry, init: { ...call.init, headers }, amend });
    });
    const { response, error } = result;
    if (error?.status === 403) {
      return {
        error,
        response: response ?? new Response(JSON.stringify(error.json), { status: 403, headers: error.headers }),
      };
    }
    const isPage =
      !error && response.headers.get("content-type")?.startsWith("text/html") && !isFromCluster("POST", path, response);
    return isPage ? { error: unknownOutcome(`POST ${path}`, "a proxy has responded with a page") } : result;
  }
}

/** Whether the error of the last attempt describes the earlier ones too. */
function isConclusive(error: HoldfastError): boolean {
  const { status, code, headers } = error;
  if (code === "stream_closed") return TRANSIENT in headers;
  if (code === "producer_forgotten" || code === "unexpected_response") return false;
  return [400, 404, 409, 410, 412, 413].includes(status) || code === "quota_exceeded" || code === "outcome_unknown";
}

/** The server responds to producers with 401 in place of 403, which the official ones take for a stale epoch. */
function asForbidden({ json: original, headers: fields, url }: HoldfastError): HoldfastError {
  const { error } = original as { error: { message: string; permission?: string; cause?: string } };
  // Nodes of 0.6.0 do not name the cause.
  const code = error.cause ?? (error.permission ? "forbidden" : "origin_not_allowed");
  const json = { error: { ...error, code } };
  const headers = new Headers(fields);
  headers.delete("content-length");
  return new HoldfastError(code, error.message, { status: 403, headers, json, url });
}
