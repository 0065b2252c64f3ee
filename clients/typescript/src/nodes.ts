// Chooses the node that gets the requests.
import type { Attempt } from "./attempt.js";
import { RequestSet } from "./request_scope.js";

/** Leaving a healthy node costs only a new connection, so little evidence is enough. */
const SILENCE_MAX_MS = 500;

export class Nodes {
  readonly urls: readonly [string, ...string[]];
  /** The interruptible attempts in flight, and their nodes. */
  readonly interruptible = new RequestSet<{ attempt: Attempt; node: number }>();
  current = 0;
  /** Until then, a proxy's page or an untrusted certificate may mean that the client is misconfigured. */
  hasReachedCluster = false;
  /** How long callers have waited in vain for the current node since its last response. */
  #silenceMs = 0;
  #respondedAt = 0;

  constructor(urls: string | readonly string[]) {
    const [first, ...others] = [urls].flat().map(baseUrl);
    if (!first) throw new TypeError("urls is empty");
    this.urls = [first, ...others];
  }

  recordResponse(node: number): void {
    if (node !== this.current) return;
    this.#silenceMs = 0;
    this.#respondedAt = performance.now();
  }

  /** Callers whose deadlines are shorter than `timeoutMs` would otherwise stay at a frozen node for ever. */
  recordAbort(node: number, startedAt: number): void {
    if (node !== this.current) return;
    this.#silenceMs += performance.now() - Math.max(startedAt, this.#respondedAt);
    if (this.#silenceMs >= SILENCE_MAX_MS) this.leave(node, false);
  }

  /** Concurrent requests that fail at one node advance by only one node. */
  leave(node: number, isUnresponsive: boolean): void {
    if (this.current === node) {
      this.current = (node + 1) % this.urls.length;
      this.#silenceMs = 0;
    }
    if (!isUnresponsive || this.urls.length === 1) return;
    for (const { attempt, node: at } of this.interruptible) {
      if (at === node) attempt.abort(new Error("another request to this node has failed"));
    }
  }
}

function baseUrl(text: string): string {
  const url = new URL(text);
  if (!["http:", "https:"].includes(url.protocol)) {
    throw new TypeError(`${text} does not begin with http:// or https://`);
  }
  return url.origin + url.pathname.replace(/\/+$/, "");
}
