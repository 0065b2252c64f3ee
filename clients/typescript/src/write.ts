// A write to a stream, and its two encodings: as a request of its own, and as an item of `POST /v1/append`.
import { toBase64 } from "./base64.js";
import { type Batch, bytesOf } from "./batch.js";
import { HoldfastError, UNEXPECTED_RESPONSE } from "./error.js";
import { type Fields, headersOf, type Reply } from "./plain.js";
import type { Call, Result, Transport } from "./transport.js";
import { WriteSender } from "./write_sender.js";

export type { Fields, Reply };

export interface Target {
  readonly name: string;
  readonly path: string;
  /** Its last write has found its group unavailable or slow. */
  isSlow: boolean;
}

/** Every write is idempotent. */
export interface Write {
  target: Target;
  method: "POST" | "PUT" | "DELETE";
  /** Called for each attempt. */
  headers: () => Fields;
  /** It grows until it is first sent. */
  batch?: Batch;
  /**
   * `first`: a reader waits for the response to begin or end. `awaited`: the application waits before it appends more.
   */
  urgency?: "first" | "awaited";
}

export type Send = (write: Write, call: Call) => Promise<Result<Reply>>;

/** A line of the response to `POST /v1/append`. */
export interface Line extends Reply {
  index: number;
  error?: { code: string; message: string; pending?: boolean };
}

const ITEM_HEADER = /^(content-type$|if-match$|if-none-match$|stream-|producer-)/;

/** Only a creation has headers of the application, which may be meant for a proxy. */
export function canBeItem({ method, headers }: Write): boolean {
  return method !== "PUT" || Object.keys(headers()).every((name) => ITEM_HEADER.test(name));
}

export function itemOf({ target, method, headers, batch }: Write): string {
  const data = batch?.seal();
  return JSON.stringify({
    stream: target.name,
    method: method === "POST" ? undefined : method,
    headers: headers(),
    body: typeof data === "string" ? data : undefined,
    base64: typeof data === "object" ? toBase64(data) : undefined,
  });
}

export function errorOfLine({ status, headers, error }: Line, url: string): HoldfastError {
  const { code = UNEXPECTED_RESPONSE, message = `status ${status} from ${url}` } = error ?? {};
  return new HoldfastError(code, message, { status, headers: headersOf(headers ?? {}), json: { error }, url });
}

/** Makes one attempt in a request of its own. */
export async function attemptAlone(transport: Transport, write: Write, call: Call): Promise<Result<Reply>> {
  const { target, method, headers, batch } = write;
  const request = { method, headers: headers(), body: batch && bytesOf(batch.seal()) };
  const sender = new WriteSender(transport);
  // `fetch` has rules for headers such as `Host`, which the application may have set.
  return canBeItem(write)
    ? sender.attemptWrite(target.path, request, call)
    : sender.fetchWrite(target.path, request, call);
}

/** For calls with a deadline, which must not queue behind writers. */
export function sendAlone(transport: Transport): Send {
  return (write, call) => {
    const request = { method: write.method, path: write.target.path, idempotent: true };
    return transport.retry(request, call, () => attemptAlone(transport, write, call));
  };
}
