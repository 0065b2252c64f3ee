// Reads the pending messages of a wake, and passes them to a handler. Workers and webhook receivers share this.
import { DELETED, hasCode, messageOf, requirePositive } from "./error.js";
import { isTimeout } from "./interruption.js";
import { type Failure, failureOf, type Job, runJob, SCOPE } from "./job.js";
import type { Lease, Wake, WakeStream } from "./lease.js";
import { AS_MESSAGES, type CloseReason, closeReasonOf, type Message } from "./message.js";
import { query, streamPath } from "./paths.js";
import { Scope, type Suspension } from "./scope.js";
import type { Transport } from "./transport.js";
import { afterAbort, GRACE_MS, onAbort, sleep } from "./waiting.js";

/** Handles one message of a JSON stream. If it throws, the message is delivered again after a backoff. */
export type Handler<T = unknown> = (message: Message<T>, job: Job) => unknown;

/** `stream` is absent if the error concerns a whole wake. */
export type ErrorListener = (error: unknown, stream?: string) => void;

export interface HandlingOptions {
  /** The time limit of each call of the handler, after which its signal aborts and the attempt has failed. */
  timeoutMs?: number;
  /** How long a wake starts further messages before other streams get a turn. Default: the lease, at most 5,000. */
  turnMs?: number;
  /** With `wake_on_close`: handles the close of a stream after its last message, and is retried as a handler is. */
  onClose?: (close: { closeReason: CloseReason }, job: Job) => unknown;
  /** Called when a handler or a read fails, messages were trimmed, or the lease is lost. Default: `console.error`. */
  onError?: ErrorListener;
}

interface Handling<T> extends HandlingOptions {
  subscription: string;
  handler: Handler<T>;
  lease: Lease;
  /** Ends the wake after the current message. */
  shutdown?: AbortSignal;
}

export interface Handled {
  failed: Failure[];
  /** The other streams with remaining work, as interruptions. */
  unfinished: Failure[];
}

/** A message, trimmed data, or the close. */
interface Step<T> {
  message?: Message<T>;
  closeReason?: CloseReason;
  next: string;
  /** No message of the wake follows. */
  isLast: boolean;
}

const TURN_MAX_MS = 5000;
/** Bounds the memory for a backlog. */
const PAGE_BYTES = 1 << 20;
/** Handlers without I/O would otherwise keep the event loop from renewing the lease. */
const YIELD_INTERVAL_MS = 20;

export const logError: ErrorListener = (error, stream) => console.error(`${stream ?? "wake"}: ${messageOf(error)}`);

export function validateHandling(
  handler: unknown,
  { onClose, timeoutMs = Infinity, turnMs = Infinity }: HandlingOptions,
): void {
  requirePositive({ timeoutMs, turnMs });
  requireHandler("handler", handler);
  if (onClose) requireHandler("onClose", onClose);
}

/** A call of a generator function runs none of its code, so every message would be acknowledged unhandled. */
const isGenerator = (value: unknown) => Object.prototype.toString.call(value).includes("Generator");

function requireHandler(name: string, handler: unknown): void {
  if (typeof handler !== "function" || isGenerator(handler)) {
    throw new TypeError(`${name} must be a function that does not yield`);
  }
}

/** Resolves if the work of a job is done. */
async function complete(result: unknown, scope: Scope): Promise<void> {
  if (isGenerator(await result)) throw new TypeError("the handler has returned a generator, which nothing runs");
  await scope.finish();
}

/** Gives each stream of a wake its share of the turn, and at least one message. Rejects only if `onError` throws. */
export async function handleWake<T>(transport: Transport, wake: Wake, handling: Handling<T>): Promise<Handled> {
  const { subscription, handler, lease, shutdown, onClose, onError = logError } = handling;
  const { timeoutMs = Infinity, turnMs = Math.min(lease.ttlMs, TURN_MAX_MS) } = handling;
  const { signal } = lease;
  const endAt = performance.now() + turnMs;
  let yieldedAt = performance.now();
  let hasProgress = false;
  let responses = 0;
  const nextRank = () => {
    const index = String(responses).padStart(6, "0");
    responses++;
    return `${wake.fence}.${index}`;
  };
  // In an outage, reads must not delay a shutdown for the whole lease.
  const reads = new AbortController();
  const unlinks = [
    onAbort(signal, (reason) => reads.abort(reason)),
    afterAbort(shutdown, GRACE_MS, () => reads.abort()),
  ];
  const isStopped = () => reads.signal.aborted || shutdown?.aborted;
  const failedJobs = new Map<string, { scope: Scope; stage: Suspension }>();

  async function takeTurn(pending: WakeStream, shareMs: number): Promise<Failure | "finished" | "unfinished"> {
    const report = (error: unknown) => onError(error, pending.path);
    const origin = {
      address: { subscription, stream: pending.path },
      nextRank,
      maxAttempts: wake.max_attempts || Infinity,
      confirmDelivery: () => lease.confirmDelivery(),
      onError: report,
    };
    const context = { stream: pending.path, generation: wake.generation, attempt: pending.attempt ?? 1 };
    let scope = new Scope(origin);
    function run(handle: (job: Job) => unknown): Promise<unknown> {
      const own = new Scope(origin);
      scope = own;
      const fields = { ...context, [SCOPE]: own };
      return runJob((signal) => complete(handle({ ...fields, signal }), own), signal, timeoutMs, own);
    }
    let shareEndAt: number | undefined;
    let isReading = true;
    try {
      for await (const { message, closeReason, next, isLast } of readPending<T>(
        transport,
        pending,
        handling,
        reads.signal,
      )) {
        if (signal.aborted) return "unfinished";
        shareEndAt ??= performance.now() + shareMs;
        isReading = false;
        if (message) await run((job) => handler(message, job));
        if (closeReason) await run((job) => onClose!({ closeReason }, job));
        // The handler may have returned early because of its signal.
        if (signal.aborted) return "unfinished";
        // Saves the progress now. Otherwise a death in the next job would add to the failures of this one, and park the
        // stream.
        if (scope.wasRetried && shareMs !== Infinity) shareEndAt = 0;
        isReading = true;
        hasProgress = true;
        context.attempt = 1;
        lease.advance(pending.path, (isLast && scope.handledUpTo) || next);
        if (performance.now() - yieldedAt >= YIELD_INTERVAL_MS) {
          await sleep(0, signal);
          yieldedAt = performance.now();
        }
        if (!isLast && (isStopped() || performance.now() >= shareEndAt)) return "unfinished";
      }
      return "finished";
    } catch (error) {
      if (signal.aborted || (isReading && reads.signal.aborted)) return "unfinished";
      // A deployment is not the fault of the message, and another worker can take it at once.
      const isShutdown = shutdown?.aborted && error === shutdown.reason;
      // A pool with a deadline would repeat a long response for ever.
      failedJobs.set(pending.path, { scope, stage: isShutdown && !isTimeout(error) ? "refunded" : "delayed" });
      if (isShutdown) return interruptionOf(pending.path);
      report(error);
      // `bad_query` means that the stream is not JSON.
      const isOutage = isReading && !hasCode(error, "bad_query", "forbidden");
      return { ...failureOf(pending.path, error), ...(isOutage && { interrupted: true }) };
    }
  }

  /** Runs last, because a response can be stopped while other streams have their turns. */
  async function suspend(failure: Failure): Promise<void> {
    const job = failedJobs.get(failure.stream);
    if (!job || failure.park || signal.aborted) return;
    const hasEnded = await job.scope.suspend(job.stage);
    if (hasEnded) failure.delay_ms = 0;
  }

  const handled: Handled = { failed: [], unfinished: [] };
  const streams = wake.streams.filter(({ has_pending }) => has_pending);
  try {
    for (const [index, pending] of streams.entries()) {
      const shareMs = (endAt - performance.now()) / (streams.length - index);
      const result = isStopped() ? "unfinished" : await takeTurn(pending, shareMs);
      if (typeof result === "object") handled.failed.push(result);
      if (result !== "unfinished") continue;
      // Otherwise the server would count an attempt, or acknowledge a close that was not handled.
      const isReported = isStopped() && (!hasProgress || pending.closed);
      (isReported ? handled.failed : handled.unfinished).push(interruptionOf(pending.path));
    }
    await Promise.all(handled.failed.map(suspend));
  } finally {
    for (const unlink of unlinks) unlink();
  }
  return handled;
}

function interruptionOf(stream: string): Failure {
  return { stream, error: "the wake has ended early", interrupted: true, delay_ms: 0 };
}

/** Yields the steps between the acknowledged offset and the tail. */
async function* readPending<T>(
  transport: Transport,
  { path, acked_offset, tail_offset, incarnation, closed }: WakeStream,
  { onClose, onError = logError }: Handling<T>,
  signal: AbortSignal,
): AsyncGenerator<Step<T>, void> {
  // The offsets in a wake of 0.6.0 do not name their incarnation.
  const qualified = (offset: string) => (incarnation ? `${offset}~${incarnation}` : offset);
  const call = { signal, persistent: true, interruptible: true, retryMs: transport.retryMs };
  const before = qualified(tail_offset);
  try {
    // Offsets sort as text.
    for (let offset = qualified(acked_offset); offset < before;) {
      const page = query({ offset, before, max_bytes: PAGE_BYTES, ...AS_MESSAGES });
      const { response, error } = await transport.send(streamPath(path) + page, call);
      if (error) {
        if (error.code !== "offset_trimmed") throw error;
        onError(error, path);
        offset = error.headers["stream-earliest-offset"]!;
        yield { next: offset, isLast: offset >= before };
        continue;
      }
      for (const message of (await response.json()) as Message<T>[]) {
        yield { message, next: message.next, isLast: message.next >= before };
      }
      offset = response.headers.get("stream-next-offset")!;
    }
    if (!closed || !onClose) return;
    const { headers } = await transport.request(streamPath(path) + query({ offset: before }), call);
    yield { closeReason: closeReasonOf(headers), next: before, isLast: true };
  } catch (error) {
    // A recreated stream comes in a wake of its own.
    if (!hasCode(error, ...DELETED)) throw error;
  }
}
