// Names the failures that no retry removes: certificates, redirects and proxy variables.
import { HoldfastError, messageOf } from "./error.js";

/** Runtimes have different codes for these failures, but similar messages. */
const REMEDIES: [RegExp, string][] = [
  [/certificate/i, "check its names and dates, and trust its issuer, for example with NODE_EXTRA_CA_CERTS"],
  [/wrong version number|packet length too long/i, "the port does not use TLS, so use http://"],
  [/redirect count|too many redirects/i, "set urls to the final address"],
  [/^bad port$/, "fetch blocks this port, so use another"],
];

/** Node.js says only "fetch failed", and has the reason in `cause`. */
export function reasonOf(cause: unknown): string {
  return messageOf((cause instanceof TypeError && cause.cause) || cause).trim() || messageOf(cause);
}

function remedyFor(cause: unknown): string | undefined {
  return REMEDIES.find(([pattern]) => pattern.test(reasonOf(cause)))?.[1];
}

/** Whether the request has not reached a node, and none will until a person intervenes. */
export function isMisconfiguration({ code, cause }: HoldfastError): boolean {
  return code === "unreachable" && remedyFor(cause) !== undefined;
}

export function unreachable(base: string, path: string, cause: unknown): HoldfastError {
  const parts = [`${base} is unreachable: ${reasonOf(cause)}`, remedyFor(cause) ?? proxyHint(base)];
  return new HoldfastError("unreachable", parts.filter(Boolean).join("; "), { url: base + path, cause });
}

interface Runtime {
  process?: { env?: Record<string, string | undefined> };
  Deno?: { permissions?: { querySync?: (permission: { name: "env" }) => { state: string } } };
}

/** The value is omitted, because it may contain a password. */
function proxyHint(base: string): string | undefined {
  const { process, Deno } = globalThis as Runtime;
  // Deno would prompt for the permission.
  if (Deno && Deno.permissions?.querySync?.({ name: "env" }).state !== "granted") return undefined;
  const names = [`${base.split(":")[0]}_proxy`, "all_proxy"].flatMap((name) => [name, name.toUpperCase()]);
  const name = names.find((name) => process?.env?.[name]);
  return name && `${name} is set: check NO_PROXY, and whether the fetch of this runtime uses the proxy`;
}

/**
 * `fetch` follows 301, 302 and 303 with a GET, whose success would pass for that of an append. It also drops the access
 * token on the way to another origin. Returns an error if a redirect has had one of these effects.
 */
export function redirectError(
  url: string,
  { method, headers }: RequestInit & { headers: Headers },
  response: Response,
): HoldfastError | undefined {
  if (!response.redirected) return undefined;
  const { status } = response;
  const isWrite = method !== undefined && !["GET", "HEAD"].includes(method);
  // Only the response to a read has `Stream-Offset`, and `GET /v1/follow` needs other parameters.
  const isRead =
    response.headers.has("stream-offset") || status === 405 || (status === 400 && url.includes("/v1/follow"));
  const hasLostToken =
    status === 401 && headers.has("authorization") && new URL(url).origin !== new URL(response.url).origin;
  if (!(isWrite && isRead) && !hasLostToken) return undefined;
  const effect = hasLostToken ? "drops the access token" : `turns ${method} into GET`;
  const message = `the redirect from ${url} to ${response.url} ${effect}; set urls to the final address`;
  return new HoldfastError("redirected", message, { url });
}
