// Gives uploads time on a slow link. `fetch` does not report their progress, so a slow link looks like a frozen node.
// The first timeout is blamed on the node. After it, requests get time for all bytes in flight, until an upload is
// fast.
import type { Attempt } from "./attempt.js";
import { RequestSet } from "./request_scope.js";

const SLOW_BYTES_PER_MS = 4;
const SLOW_FOR_MS = 60_000;

export class Uplink {
  readonly #uploads = new RequestSet<{ bytes: number }>();
  #slowUntil = 0;

  /** Waits for the head of a response. A request that cannot be repeated gets the longer time at once. */
  async wait<T>(
    attempt: Attempt,
    head: Promise<T>,
    { body, timeoutMs, isOnlyAttempt }: { body: unknown; timeoutMs: number; isOnlyAttempt?: boolean },
  ): Promise<T> {
    const bytes = typeof body === "string" ? body.length : ((body as ArrayBuffer | undefined)?.byteLength ?? 0);
    // Several uploads share the link, so each may take only a part of the timeout.
    const isLarge = bytes / SLOW_BYTES_PER_MS > timeoutMs / 8;
    const startedAt = performance.now();
    const upload = { bytes };
    if (bytes > 0) this.#uploads.add(upload);
    const isSlow = startedAt < this.#slowUntil || (isLarge && isOnlyAttempt);
    try {
      return await attempt.within(timeoutMs + (isSlow ? this.#bytesInFlight / SLOW_BYTES_PER_MS : 0), head);
    } finally {
      this.#uploads.delete(upload);
      const now = performance.now();
      if (isLarge && now - startedAt > timeoutMs / 2) this.#slowUntil = now + SLOW_FOR_MS;
      else if (isLarge && !attempt.isStopped && this.#bytesInFlight === 0) this.#slowUntil = 0;
    }
  }

  get #bytesInFlight(): number {
    return [...this.#uploads].reduce((sum, { bytes }) => sum + bytes, 0);
  }
}
