// Creates a stream that begins with the data of another.
import { Lifecycle } from "./lifecycle.js";
import { query, streamPath } from "./paths.js";
import type { Transport } from "./transport.js";
import { sendAlone } from "./write.js";

export interface ForkOptions {
  /** The fork shares the data before this offset, such as the `offset` or `next` of a message. Default: the tail. */
  offset?: string;
  /** Default: the lifetime of the source. */
  ttlSeconds?: number;
  /** Further headers of the `PUT`. */
  headers?: Record<string, string>;
  signal?: AbortSignal;
}

export async function fork(
  transport: Transport,
  source: string,
  target: string,
  options: ForkOptions,
): Promise<{ offset: string }> {
  // An offset in this place would be ignored, and the fork would get all data.
  if (typeof options !== "object") {
    throw new TypeError("the third argument of fork() must be an object, such as { offset }");
  }
  const call = { persistent: true, retryMs: transport.retryMs, session: transport.session, signal: options.signal };
  // The tail is fixed first: if the source grows, a retry would otherwise ask for another fork, and conflict.
  const tail = async () => {
    const { headers } = await transport.request(
      streamPath(source) + query({ offset: "now", offsets: "qualified" }),
      call,
    );
    return headers.get("stream-next-offset")!;
  };
  const fields = {
    "stream-forked-from": streamPath(source),
    "stream-fork-offset": options.offset ?? (await tail()),
    "stream-ttl": options.ttlSeconds?.toString(),
    ...Object.fromEntries(new Headers(options.headers)),
  };
  const { headers } = await new Lifecycle(sendAlone(transport), target).request("PUT", fields, call);
  return { offset: headers["stream-next-offset"]! };
}
