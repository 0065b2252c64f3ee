// One call of a handler: its time limit, and what its exception means for the stream.
import { HoldfastError, messageOf } from "./error.js";
import { markInterruption } from "./interruption.js";
import type { Scope } from "./scope.js";
import { abortable, onAbort, timer, withGrace } from "./waiting.js";

/** The context of one call of a handler. */
export interface Job {
  stream: string;
  /** Higher in each later wake: a fencing token for the handler's effects on this stream. */
  generation: number;
  /** 1 at first, and higher after each failure of this message that counts towards `max_attempts`. */
  attempt: number;
  /** Aborts at the time limit or when the lease is lost, after which another worker may get this message. */
  signal: AbortSignal;
}

/** A symbol survives a copy of the context, and stays out of its JSON. */
export const SCOPE = Symbol("holdfast.job");

export function scopeOf(job: Job): Scope {
  const scope = (job as { [SCOPE]?: Scope })[SCOPE];
  if (!scope) throw new TypeError("job must be the context that work() or handleWebhook() passes to a handler");
  return scope;
}

export interface Failure {
  stream: string;
  error: string;
  delay_ms?: number;
  park?: boolean;
  /** The stream is not the cause, so this does not count as an attempt. */
  interrupted?: boolean;
}

const DELAY_MAX_MS = 86_400_000;
/** The server keeps no more of an error message. */
const ERROR_BYTES = 256;

/** Thrown by a handler: the message is delivered again after this delay. It counts as an attempt. */
export class RetryLater extends Error {
  override readonly name = "RetryLater";
  readonly delayMs: number;

  constructor(delayMs: number, message = `retry after ${delayMs} ms`) {
    super(message);
    if (!(delayMs >= 0 && delayMs <= DELAY_MAX_MS)) {
      throw new RangeError(`delayMs must be from 0 to ${DELAY_MAX_MS}, not ${delayMs}`);
    }
    this.delayMs = Math.ceil(delayMs);
  }
}

/** Thrown by a handler: the stream is parked at this message, without further attempts. */
export class Park extends Error {
  override readonly name = "Park";

  constructor(message = "parked by the handler") {
    super(message);
  }
}

export function failureOf(stream: string, cause: unknown): Failure {
  // Cut as bytes, because half of a surrogate pair would make the request invalid.
  const error = new TextDecoder().decode(new TextEncoder().encode(messageOf(cause)).subarray(0, ERROR_BYTES));
  if (cause instanceof RetryLater) return { stream, error, delay_ms: cause.delayMs };
  return cause instanceof Park ? { stream, error, park: true } : { stream, error };
}

/** At the time limit, this aborts the job's signal and stops waiting for it. */
export async function runJob(
  job: (signal: AbortSignal) => unknown,
  lease: AbortSignal,
  ms: number,
  scope: Scope,
): Promise<unknown> {
  if (ms === Infinity) return job(lease);
  const controller = new AbortController();
  markInterruption(controller.signal);
  const unlink = onAbort(lease, (reason) => controller.abort(reason));
  const limit = timer(ms);
  try {
    const running = Promise.resolve(job(controller.signal));
    const expired = limit.promise.then(async () => {
      const error = new HoldfastError("job_timeout", `the handler has not returned within ${ms} ms`);
      if (!scope.hasLastAttempt) throw error;
      // The response now closes as failed, and the handler returns. A failure of the job could park its stream.
      controller.abort(error);
      return withGrace(controller.signal, (late) => abortable(running, late));
    });
    return await Promise.race([expired, running]);
  } catch (error) {
    controller.abort(error);
    throw error;
  } finally {
    limit.cancel();
    unlink();
  }
}
