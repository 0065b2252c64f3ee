// Decides which requests may be repeated, as the table "Retries" in docs/errors.md does.
import { type HoldfastError, UNEXPECTED_RESPONSE } from "./error.js";

/** `not-executed`: any request may be repeated. `unknown`: only an idempotent one. */
export type Outcome = "permanent" | "not-executed" | "unknown";

/** The failures to connect that Node.js reports. Browsers do not tell them from a lost response. */
const CONNECT_ERRORS = ["ECONNREFUSED", "ENOTFOUND", "EAI_AGAIN", "UND_ERR_CONNECT_TIMEOUT"];

export function outcomeOf({ status, code, cause }: HoldfastError): Outcome {
  if (code === "token_unavailable" || code === "body_timeout") return "not-executed";
  if (status === 0) {
    const systemCode = (cause as { cause?: { code?: string } } | undefined)?.cause?.code;
    return CONNECT_ERRORS.includes(systemCode ?? "") ? "not-executed" : "unknown";
  }
  if (status === 429) return code === "quota_exceeded" ? "permanent" : "not-executed";
  // A proxy may respond with 503 after it has forwarded the request.
  if (status === 503) return code === UNEXPECTED_RESPONSE ? "unknown" : "not-executed";
  return [500, 502, 504].includes(status) ? "unknown" : "permanent";
}

export function isRead(method: string): boolean {
  return method === "GET" || method === "HEAD";
}

/** Whether a repetition has no further effect, and succeeds if the first request did. */
export function isIdempotent(method: string, headers: Headers): boolean {
  if (method === "POST") return headers.has("producer-id");
  if (method === "PUT") return !headers.has("if-match") && !headers.has("if-none-match");
  return isRead(method);
}

/** The delay that a response asks for, or 0. */
export function retryAfterMs({ headers }: HoldfastError): number {
  const value = headers["retry-after"] ?? "";
  return (/^\d+$/.test(value) ? Number(value) * 1000 : Date.parse(value) - Date.now()) || 0;
}
