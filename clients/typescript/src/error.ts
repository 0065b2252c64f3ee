// The error type of the package.
import { FetchError } from "@durable-streams/client";

interface Details {
  status?: number;
  headers?: Headers;
  json?: object;
  url?: string;
  cause?: unknown;
}

/**
 * An error response of the server, or a failure that the package has detected. `status` is 0 if there was no response.
 */
export class HoldfastError extends FetchError {
  /** A code of docs/reference/errors.md, or one of those in this package's README. */
  readonly code: string;

  constructor(code: string, message: string, { status = 0, headers, json, url = "", cause }: Details = {}) {
    super(status, undefined, json, Object.fromEntries(headers ?? []), url, `${code}: ${message}`);
    this.name = "HoldfastError";
    this.code = code;
    if (cause !== undefined) this.cause = cause;
  }
}

/** The code of an error response that does not come from Holdfast, but from a proxy, for example. */
export const UNEXPECTED_RESPONSE = "unexpected_response";

/** Consumes the body of an error response. */
export async function errorOf(response: Response, url: string, redirect?: string): Promise<HoldfastError> {
  const { status, headers } = response;
  const json = (await response.json().catch(() => undefined)) as
    { error?: { code?: string; message?: string } } | undefined;
  // Some gateways have errors of the same shape, with the status as their code.
  const isOwn = typeof json?.error?.code === "string" && /^[a-z_]+$/i.test(json.error.code);
  const source = redirect ? `${redirect}, to which ${url} redirects` : url;
  const { code = UNEXPECTED_RESPONSE, message = `status ${status} from ${source}` } = isOwn ? json.error! : {};
  return new HoldfastError(code, message, { status, headers, json, url });
}

/** Whether this is a `HoldfastError` with one of these codes. */
export function hasCode(error: unknown, ...codes: string[]): error is HoldfastError {
  return error instanceof HoldfastError && codes.includes(error.code);
}

/** A client without an access token gets 401 for a missing permission. */
export function isAnonymousDenial(error: unknown): boolean {
  return hasCode(error, "unauthorized") && !error.headers["www-authenticate"]?.includes("invalid_token");
}

/** The errors of a read from an incarnation that no longer exists. */
export const DELETED = ["stream_not_found", "stream_gone", "incarnation_mismatch"];

export function unknownOutcome(request: string, cause: unknown): HoldfastError {
  const message = `${request} may or may not have been executed (${messageOf(cause)})`;
  return new HoldfastError("outcome_unknown", message, { url: cause instanceof HoldfastError ? cause.url : "", cause });
}

export function requirePositive(options: Record<string, number>): void {
  for (const [name, value] of Object.entries(options)) {
    if (!(value > 0)) throw new RangeError(`${name} must be positive, not ${value}`);
  }
}

export function messageOf(error: unknown): string {
  return error instanceof Error ? error.message : String(error);
}
