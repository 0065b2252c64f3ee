// The suite waits for progress, not for fixed times. The deadline only ends a run that hangs.
import { setTimeout as sleep } from "node:timers/promises";

export const DEADLINE_MS = 180_000;

/** Waits until `condition` returns a truthy value, and returns that. Each growth of `progress` renews the deadline. */
export async function until(what, condition, intervalMs = 50, progress = () => 0) {
  const notice = setTimeout(() => console.log(`still waiting for ${what}`), 20_000);
  let reached = progress();
  for (let deadline = performance.now() + DEADLINE_MS; performance.now() < deadline; await sleep(intervalMs)) {
    const result = await condition();
    if (result) {
      clearTimeout(notice);
      return result;
    }
    if (progress() > reached) deadline = performance.now() + DEADLINE_MS;
    reached = progress();
  }
  clearTimeout(notice);
  throw new Error(`timed out waiting for ${what}`);
}

/** Waits for a promise. */
export async function within(what, promise, progress) {
  let settled = false;
  void Promise.allSettled([promise]).then(() => { settled = true; });
  await until(what, () => settled, undefined, progress);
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
