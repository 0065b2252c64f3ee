// The requests that a follower needs before it can continue in one stream, such as for its snapshot.
// One that takes long continues in the background. The follower skips that stream meanwhile, and then reconnects.
import type { Call } from "./transport.js";
import { abortable, timer } from "./waiting.js";

export const DEFERRED = Symbol("deferred");

interface Lookup {
  key: string;
  result: Promise<unknown>;
  abort: AbortController;
  isDeferred: boolean;
}

export class Lookups {
  readonly #byStream = new Map<string, Lookup>();
  readonly #onFinished: () => void;

  constructor(onFinished: () => void) {
    this.#onFinished = onFinished;
  }

  isDeferred(stream: string): boolean {
    return this.#byStream.get(stream)?.isDeferred ?? false;
  }

  /** A result that was not awaited is kept for the next call with the same key. */
  async run<T>(
    { stream, key, waitMs, signal }: { stream: string; key: string; waitMs: number; signal: AbortSignal },
    request: (call: Call) => Promise<T>,
  ): Promise<T | typeof DEFERRED> {
    if (this.#byStream.get(stream)?.key !== key) this.#start(stream, key, request);
    const lookup = this.#byStream.get(stream)!;
    const limit = timer(waitMs);
    const deferred = limit.promise.then((): typeof DEFERRED => {
      lookup.isDeferred = true;
      return DEFERRED;
    });
    try {
      return await abortable(Promise.race([lookup.result as Promise<T>, deferred]), signal);
    } finally {
      limit.cancel();
      if (!lookup.isDeferred) this.forget(stream);
    }
  }

  forget(stream: string): void {
    this.#byStream.get(stream)?.abort.abort();
    this.#byStream.delete(stream);
  }

  clear(): void {
    for (const stream of this.#byStream.keys()) this.forget(stream);
  }

  #start(stream: string, key: string, request: (call: Call) => Promise<unknown>): void {
    this.forget(stream);
    const abort = new AbortController();
    const lookup = { key, result: request({ persistent: true, signal: abort.signal }), abort, isDeferred: false };
    const finish = () => {
      if (lookup.isDeferred && !abort.signal.aborted) this.#onFinished();
      lookup.isDeferred = false;
    };
    lookup.result.then(finish, finish);
    this.#byStream.set(stream, lookup);
  }
}
