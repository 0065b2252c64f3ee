// Timers and abort signals. React Native has no `AbortSignal.any`, and before 0.86 no `Promise.withResolvers`.

/**
 * An `AbortController` and its signal in one, for the paths that every token takes. In Node.js, it takes microseconds
 * to create a real one or to listen to it. Only the functions of this file accept it, so it must not reach an
 * application.
 */
export class Trigger {
  aborted = false;
  reason: unknown;
  readonly listeners = new Set<() => void>();

  abort(reason: unknown = new Error("aborted")): void {
    if (this.aborted) return;
    this.aborted = true;
    this.reason = reason;
    for (const listener of this.listeners) listener();
    this.listeners.clear();
  }
}

export type Signal = AbortSignal | Trigger;

/** Node.js warns of a leak if a signal has more than ten listeners, so the calls that share a signal share one. */
const LISTENERS = new WeakMap<AbortSignal, { all: Set<() => void>; notifyAll: () => void }>();

/** Calls `listener` when the signal aborts, or at once if it has. Returns a function that removes the listener. */
export function onAbort(signal: Signal | null | undefined, listener: (reason: unknown) => void): () => void {
  if (!signal || signal.aborted) {
    if (signal) listener(signal.reason);
    return () => {};
  }
  const notify = () => listener(signal.reason);
  if (signal instanceof Trigger) {
    signal.listeners.add(notify);
    return () => void signal.listeners.delete(notify);
  }
  const { all = new Set<() => void>(), notifyAll = () => all.forEach((each) => each()) } = LISTENERS.get(signal) ?? {};
  if (all.size === 0) {
    LISTENERS.set(signal, { all, notifyAll });
    signal.addEventListener("abort", notifyAll, { once: true });
  }
  all.add(notify);
  return () => {
    if (all.delete(notify) && all.size === 0) signal.removeEventListener("abort", notifyAll);
  };
}

/** The same for when all signals have aborted. It listens to only one at a time, so many cost no more than one. */
export function onAllAborted(signals: (Signal | null | undefined)[], listener: () => void): () => void {
  let unlink: (() => void) | undefined;
  const check = () => {
    const index = signals.findIndex((signal) => !signal?.aborted);
    if (index < 0) listener();
    else unlink = onAbort(signals[index], check);
  };
  check();
  return () => unlink?.();
}

/** Settles as the promise does, or rejects when the signal aborts. */
export async function abortable<T>(promise: Promise<T>, signal: Signal | null | undefined): Promise<T> {
  let unlink: (() => void) | undefined;
  const aborted = new Promise<never>((_, reject) => {
    unlink = onAbort(signal, reject);
  });
  try {
    return await Promise.race([aborted, promise]);
  } finally {
    unlink?.();
  }
}

/** Resolves after this time, or earlier when the signal aborts. */
export async function sleep(ms: number, signal: Signal | null | undefined): Promise<void> {
  const { promise, cancel } = timer(ms);
  await abortable(promise, signal).catch(cancel);
}

/** How long an aborted call waits for the server to record its end. */
export const GRACE_MS = 5000;

/** Calls `listener` this long after the signal aborts. Returns a function that cancels that. */
export function afterAbort(
  signal: AbortSignal | undefined,
  ms: number,
  listener: (reason: unknown) => void,
): () => void {
  let limit: ReturnType<typeof timer> | undefined;
  const unlink = onAbort(signal, (reason) => {
    limit = timer(ms);
    void limit.promise.then(() => listener(reason));
  });
  return () => {
    unlink();
    limit?.cancel();
  };
}

/** Runs a task with a signal that aborts `GRACE_MS` after `signal` does, or after the start if it has already. */
export async function withGrace<T>(
  signal: AbortSignal | undefined,
  task: (late: AbortSignal) => Promise<T>,
): Promise<T> {
  const late = new AbortController();
  const unlink = afterAbort(signal, GRACE_MS, (reason) => late.abort(reason));
  try {
    return await task(late.signal);
  } finally {
    unlink();
  }
}

/** Larger delays overflow in `setTimeout`, which then fires at once. */
const DELAY_MAX_MS = 2 ** 31 - 1;

/** As `setTimeout`, for a delay of any length. */
export function startTimer(task: () => void, ms: number): ReturnType<typeof setTimeout> {
  return setTimeout(task, Math.min(ms, DELAY_MAX_MS));
}

export function timer(ms: number): { promise: Promise<void>; cancel: () => void } {
  let fire!: () => void;
  const promise = new Promise<void>((resolve) => {
    fire = resolve;
  });
  // Outside the executor, so that a failure is thrown. A rejection would pass for an abort, and retries would spin.
  const handle = startTimer(fire, ms);
  return { promise, cancel: () => clearTimeout(handle) };
}

/** Exponential backoff with jitter, from 100 ms to 5 s. */
export function backoffMs(failures: number): number {
  return Math.min(100 * 2 ** failures, 5000) * (0.5 + Math.random() / 2);
}

/** React Native's signals have neither `throwIfAborted` nor `reason`. */
export function throwIfAborted(signal: Signal | null | undefined): void {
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
