// Stops a response, also one that has not begun or is between two attempts.
//
// A stop also releases the job of the response, which would otherwise keep the later messages of its stream waiting:
//
// 1. A worker records the stage `delayed` in the response just before it reports the delay. If that finds the response
//    closed, it reports none.
// 2. A stop closes the response on the condition that its `Stream-Seq` is unchanged, so it cannot miss that stage.
//    It waits for the report, and then asks the server to end the delay.
import { hasCode } from "./error.js";
import { type Ending, endingOf, Lifecycle } from "./lifecycle.js";
import { readLastSeq } from "./ownership.js";
import { reschedule } from "./reschedule.js";
import { lastAttemptOf } from "./seq.js";
import type { Call, Transport } from "./transport.js";
import type { Send } from "./write.js";

export interface CancelOptions {
  /**
   * A missing stream is created as cancelled, so that its response never begins. Default content type: `text/plain`.
   */
  create?: boolean | { contentType?: string; ttlSeconds?: number };
  signal?: AbortSignal;
}

type Creation = Exclude<CancelOptions["create"], false | undefined>;

/** Each round is lost only to a creation, deletion or attempt of another client. */
const ROUNDS_MAX = 20;

export async function cancel(
  transport: Transport,
  send: Send,
  name: string,
  create: CancelOptions["create"],
  call: Call,
): Promise<Ending> {
  return create
    ? closeOrCreate(send, name, create, call, () => stop(transport, send, name, call))
    : stop(transport, send, name, call);
}

/** For the job of the response, which has no delay to end. */
export function cancelOwn(send: Send, name: string, create: Creation, call: Call): Promise<Ending> {
  return closeOrCreate(send, name, create, call, () => new Lifecycle(send, name).close("cancelled", call));
}

/** Closes an existing response, and releases its job. */
async function stop(transport: Transport, send: Send, name: string, call: Call): Promise<Ending> {
  for (let round = 1; ; round++) {
    const stream = new Lifecycle(send, name);
    try {
      // This obtains the incarnation.
      await stream.keepAlive(call);
      const seq = await readLastSeq(stream, call);
      const last = lastAttemptOf(seq);
      // Sorts before every later write of an attempt.
      if (last?.job) stream.closeSeq = `${seq}!`;
      const ending = await stream.close("cancelled", call);
      // An attempt that has not recorded a delay may have died, in which case its job backs off too.
      if (last?.job && ending.closeReason === "cancelled") {
        await reschedule(transport, last.job, { signal: call.signal, afterWake: last.delayingWake });
      }
      return ending;
    } catch (error) {
      if (hasCode(error, "stream_closed")) return endingOf(error.headers);
      if (round === ROUNDS_MAX || !hasCode(error, "stream_exists")) throw error;
    }
  }
}

async function closeOrCreate(
  send: Send,
  name: string,
  create: Creation,
  call: Call,
  close: () => Promise<Ending>,
): Promise<Ending> {
  const { contentType = "text/plain", ttlSeconds } = create === true ? {} : create;
  const fields = {
    "content-type": contentType,
    "stream-ttl": ttlSeconds?.toString(),
    "stream-closed": "true",
    "stream-close-reason": "cancelled",
  };
  for (let round = 1; ; round++) {
    try {
      return await close().catch(async (error: unknown) => {
        if (!hasCode(error, "stream_not_found")) throw error;
        return endingOf((await new Lifecycle(send, name).request("PUT", fields, call)).headers);
      });
    } catch (error) {
      if (round === ROUNDS_MAX || !hasCode(error, "stream_exists", "incarnation_mismatch")) throw error;
    }
  }
}
