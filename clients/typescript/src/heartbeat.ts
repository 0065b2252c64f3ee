// Fills the silences of a sequence, so that proxies keep its connection open.
import { onAbort, timer } from "./waiting.js";

/**
 * Yields the items of a generator, and `heartbeat` after each `ms` without one. The generator must end when its signal
 * aborts.
 */
export async function* withHeartbeat<T>(
  open: (signal: AbortSignal) => AsyncGenerator<T, void>,
  heartbeat: T,
  ms: number,
  signal: AbortSignal | undefined,
): AsyncGenerator<T, void> {
  const ended = new AbortController();
  const unlink = onAbort(signal, (reason) => ended.abort(reason));
  const items = open(ended.signal);
  try {
    for (let next = items.next(); ;) {
      const silence = timer(ms);
      const step = await Promise.race([next, silence.promise]).finally(silence.cancel);
      if (step?.done) return;
      yield step ? step.value : heartbeat;
      if (step) next = items.next();
    }
  } finally {
    unlink();
    // `return` waits for a pending `next`, which the abort ends.
    ended.abort();
    await items.return();
  }
}
