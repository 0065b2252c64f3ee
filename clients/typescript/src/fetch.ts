// A `fetch` with the failover, the retries and the access token of a client.
import { isRead } from "./retry.js";
import type { Transport } from "./transport.js";
import { abortable } from "./waiting.js";

/** Unlike `request()` of the transport, it returns error responses too. */
export async function fetchWith(
  transport: Transport,
  input: RequestInfo | URL,
  init?: RequestInit,
  send = transport.send.bind(transport),
): Promise<Response> {
  const isPath = typeof input === "string" && input.startsWith("/");
  const request = new Request(isPath ? transport.urls[0] + input : input, { ...init, signal: null });
  const base = transport.urls.find((url) => request.url.startsWith(`${url}/`));
  // The access token must not reach other hosts.
  if (!base) throw new TypeError(`${request.url} is not below any of ${transport.urls.join(", ")}`);
  const { method, headers } = request;
  const session = isRead(method) ? undefined : transport.session;
  const signal = init?.signal ?? (input instanceof Request ? input.signal : undefined);
  // A retry needs the body again.
  const body = isRead(method) ? undefined : await abortable(request.arrayBuffer(), signal);
  const call = { init: { ...init, method, headers, body }, signal, session };
  const { response, error } = await send(request.url.slice(base.length), call);
  if (error && !response) throw error;
  return response!;
}
