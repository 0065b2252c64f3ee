// Stops a response, also one that has not begun or is between two attempts.
import { hasCode } from "./error.js";
import { type Ending, endingOf, Lifecycle } from "./lifecycle.js";
import type { Call } from "./transport.js";
import type { Send } from "./write.js";

export interface CancelOptions {
  /** A missing stream is created as cancelled, so that its response never begins. Default content type: `text/plain`. */
  create?: boolean | { contentType?: string; ttlSeconds?: number };
  signal?: AbortSignal;
}

/** Each round is lost only to a creation or deletion by another client. */
const ROUNDS_MAX = 20;

export async function cancel(send: Send, name: string, create: CancelOptions["create"], call: Call): Promise<Ending> {
  if (!create) return new Lifecycle(send, name).close("cancelled", call);
  const { contentType = "text/plain", ttlSeconds } = create === true ? {} : create;
  const fields = {
    "content-type": contentType,
    "stream-ttl": ttlSeconds?.toString(),
    "stream-closed": "true",
    "stream-close-reason": "cancelled",
  };
  for (let round = 1; ; round++) {
    try {
      return await new Lifecycle(send, name).close("cancelled", call).catch(async (error: unknown) => {
        if (!hasCode(error, "stream_not_found")) throw error;
        return endingOf((await new Lifecycle(send, name).request("PUT", fields, call)).headers);
      });
    } catch (error) {
      if (round === ROUNDS_MAX || !hasCode(error, "stream_exists", "incarnation_mismatch")) throw error;
    }
  }
}
