// Appends with the headers of a short-lived producer, which make a repetition harmless.
import { hasCode, HoldfastError, unknownOutcome } from "./error.js";
import { sendClose } from "./lifecycle.js";
import { isFromCluster, isProxyPage, outcomeOf } from "./retry.js";
import type { Call, Result, Transport } from "./transport.js";

const TRANSIENT = "producer-transient";
const UPGRADE_RETRY_MS = 60_000;

/** One append, across all of its attempts. */
export interface Append {
  readonly id: string;
  readonly epoch: number;
  readonly seq: number;
  firstSentAt?: number;
  mayBeStored?: boolean;
}

/** `crypto.randomUUID` is missing on pages without TLS, and all of `crypto` in React Native. */
export function randomId(): string {
  const words = new Uint32Array(4);
  const random = globalThis.crypto?.getRandomValues(words) ?? words.map(() => Math.random() * 2 ** 32);
  return Array.from(random, (word) => word.toString(36)).join("-");
}

/** Whether `Stream-Next-Offset` is the end of the append. The duplicate of an ordinary producer gets the tail. */
export function hasExactOffset({ status, headers }: Response): boolean {
  return status === 200 || headers.has(TRANSIENT);
}

export class Producers {
  readonly #transport: Transport;
  /** Plain appends reuse ids, because a cluster that is not upgraded remembers each for a week. */
  readonly #idle: Append[] = [];
  #transientAt = 0;

  constructor(transport: Transport) {
    this.#transport = transport;
  }

  /** After any error but `outcome_unknown`, the append is not in the stream. */
  async send(path: string, append: Append, call: Call): Promise<Result> {
    const isTransient = performance.now() >= this.#transientAt;
    const headers = new Headers(call.init?.headers);
    for (const field of ["id", "epoch", "seq"] as const) headers.set(`producer-${field}`, String(append[field]));
    if (isTransient) headers.set(TRANSIENT, "true");
    const result = await this.#transport.send(path, {
      ...call,
      init: { ...call.init, method: "POST", headers },
      needsUpgrade: isTransient,
      amend: ({ headers }) => {
        const ageSeconds = Math.ceil(Math.abs(Date.now() - (append.firstSentAt ??= Date.now())) / 1000);
        if (isTransient && append.mayBeStored) headers.set("producer-retry-age", String(ageSeconds));
      },
      onRetry: (error) => { append.mayBeStored ||= outcomeOf(error) === "unknown" || isProxyPage(error); },
    });
    const { error } = result;
    if (!error) return result;
    if (isTransient && error.code === "upgrade_unfinished") {
      this.#transientAt = performance.now() + UPGRADE_RETRY_MS;
      return this.send(path, append, call);
    }
    if (append.mayBeStored && !isConclusive(error)) return { error: unknownOutcome(`POST ${path}`, error) };
    return error.code === "insufficient_scope" ? asForbidden(error) : result;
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
    const result = await this.send(path, append, call).finally(() => this.#idle.push(append));
    const isPage = !result.error && result.response.headers.get("content-type")?.startsWith("text/html");
    if (isPage && !isFromCluster(path, result.response)) {
      return { error: unknownOutcome(`POST ${path}`, "a proxy has responded with a page") };
    }
    return hasCode(result.error, "too_many_producers") ? this.#transport.send(path, call) : result;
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
function asForbidden({ json: original, headers: fields, url }: HoldfastError): Result {
  const { error } = original as { error: { message: string; permission?: string } };
  const code = error.permission ? "forbidden" : "origin_not_allowed";
  const json = { error: { ...error, code } };
  const headers = new Headers(fields);
  headers.delete("content-length");
  return {
    response: new Response(JSON.stringify(json), { status: 403, headers }),
    error: new HoldfastError(code, error.message, { status: 403, headers, json, url }),
  };
}
