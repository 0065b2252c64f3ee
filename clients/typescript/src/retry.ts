// Decides which requests may be repeated, as the table "Retries" in docs/reference/errors.md does.
import { isMisconfiguration } from "./diagnosis.js";
import { type HoldfastError, UNEXPECTED_RESPONSE } from "./error.js";
import { isJson } from "./message.js";
import { isEventStream } from "./sse.js";

/** `not-executed`: any request may be repeated. `unknown`: only an idempotent one. */
export type Outcome = "permanent" | "not-executed" | "unknown";

/** The failures to connect that Node.js reports. Browsers do not tell them from a lost response. */
const CONNECT_ERRORS = ["ECONNREFUSED", "ENOTFOUND", "EAI_AGAIN", "UND_ERR_CONNECT_TIMEOUT"];

export function outcomeOf(error: HoldfastError): Outcome {
  const { status, code, cause } = error;
  if (code === "token_unavailable" || code === "body_timeout" || isMisconfiguration(error)) return "not-executed";
  if (code === "user_changed" || code === "redirected") return "permanent";
  if (status === 0) {
    const systemCode = (cause as { cause?: { code?: string } } | undefined)?.cause?.code;
    return CONNECT_ERRORS.includes(systemCode ?? "") ? "not-executed" : "unknown";
  }
  if (status === 429) return code === "quota_exceeded" ? "permanent" : "not-executed";
  // A proxy may respond with 503 after it has forwarded the request.
  if (status === 503) return code === UNEXPECTED_RESPONSE ? "unknown" : "not-executed";
  if (status >= 500 && code === UNEXPECTED_RESPONSE) return "unknown";
  return [500, 502, 504].includes(status) ? "unknown" : "permanent";
}

/** Whether a proxy has responded in place of the cluster. Its 401 and 413 concern the request, and so are final. */
export function isProxyPage({ status, code }: HoldfastError): boolean {
  return code === UNEXPECTED_RESPONSE && status !== 401 && status !== 413;
}

/** Whether a write may have been executed despite this error. */
export function mayHaveExecuted(error: HoldfastError): boolean {
  return outcomeOf(error) === "unknown" || isProxyPage(error);
}

/** Whether a successful response can be the cluster's, as opposed to a maintenance page or a captive portal. */
export function isFromCluster(method: string | undefined, path: string, response: Response): boolean {
  if (path.startsWith("/v1/follow")) return isEventStream(response);
  if (method !== "DELETE" && /^\/v1\/stream\/(?!__ds\/)/.test(path)) return response.headers.has("stream-next-offset");
  return response.status === 204 || isJson(response.headers.get("content-type") ?? "");
}

/** Whether another access token may succeed. */
export function isDenial({ status, code }: HoldfastError): boolean {
  // The response to HEAD has no code.
  return status === 401 || (status === 403 && ["forbidden", UNEXPECTED_RESPONSE].includes(code));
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
