// The suite waits for progress, not for fixed times. The deadline only ends a run that hangs.
import { setTimeout as sleep } from "node:timers/promises";

export const DEADLINE_MS = 180_000;

/** Waits until `condition` returns a truthy value, and returns that. */
export async function until(what, condition, intervalMs = 50) {
  const notice = setTimeout(() => console.log(`still waiting for ${what}`), 20_000);
  for (const deadline = performance.now() + DEADLINE_MS; performance.now() < deadline; await sleep(intervalMs)) {
    const result = await condition();
    if (!result) continue;
    clearTimeout(notice);
    return result;
  }
  throw new Error(`timed out waiting for ${what}`);
}

/** Waits for a promise. */
export async function within(what, promise) {
  let settled = false;
  void Promise.allSettled([promise]).then(() => { settled = true; });
  await until(what, () => settled);
  return promise;
}

/** Waits until each of the named counters has grown. */
export async function growth(owner, counters) {
  await Promise.all(Object.entries(counters).map(([name, count]) => {
    const before = count();
    return until(`progress of ${owner}: ${name}`, () => count() > before);
  }));
}

/** A promise with the method `resolve`. */
export function latch() {
  let resolve;
  const promise = new Promise((settle) => { resolve = settle; });
  return Object.assign(promise, { resolve });
}
