// Timers and abort signals. `AbortSignal.any` is avoided: in Node.js 20, a long-lived signal retains an entry for each use of it.

/** Calls `listener` when the signal aborts, or at once if it has. Returns a function that removes the listener. */
export function onAbort(signal: AbortSignal | null | undefined, listener: (reason: unknown) => void): () => void {
  const notify = () => listener(signal?.reason);
  if (signal?.aborted) notify();
  else signal?.addEventListener("abort", notify, { once: true });
  return () => signal?.removeEventListener("abort", notify);
}

/** Settles as the promise does, or rejects when the signal aborts. */
export async function abortable<T>(promise: Promise<T>, signal: AbortSignal | null | undefined): Promise<T> {
  let unlink: (() => void) | undefined;
  const aborted = new Promise<never>((_, reject) => { unlink = onAbort(signal, reject); });
  try {
    return await Promise.race([aborted, promise]);
  } finally {
    unlink?.();
  }
}

/** Resolves after this time, or earlier when the signal aborts. */
export async function sleep(ms: number, signal: AbortSignal | null | undefined): Promise<void> {
  const { promise, cancel } = timer(ms);
  await abortable(promise, signal).catch(cancel);
}

/** Larger delays overflow in `setTimeout`, which then fires at once. */
const DELAY_MAX_MS = 2 ** 31 - 1;

export function timer(ms: number): { promise: Promise<void>; cancel: () => void } {
  let handle: ReturnType<typeof setTimeout>;
  const promise = new Promise<void>((resolve) => { handle = setTimeout(resolve, Math.min(ms, DELAY_MAX_MS)); });
  return { promise, cancel: () => clearTimeout(handle) };
}

/** Exponential backoff with jitter, from 100 ms to 5 s. */
export function backoffMs(failures: number): number {
  return Math.min(100 * 2 ** failures, 5000) * (0.5 + Math.random() / 2);
}

/** React Native's signals have neither `throwIfAborted` nor `reason`. */
export function throwIfAborted(signal: AbortSignal | null | undefined): void {
  if (signal?.aborted) throw signal.reason ?? new Error("aborted");
}

/** A condition variable. */
export class Condition {
  readonly #waiters: (() => void)[] = [];

  async until(holds: () => boolean): Promise<void> {
    while (!holds()) await new Promise<void>((resolve) => this.#waiters.push(resolve));
  }

  notify(): void {
    for (const resolve of this.#waiters.splice(0)) resolve();
  }
}
