// Keeps the incoming requests of workerd apart. There, a timer, a connection or a promise belongs to the request that
// has created it. When that request ends or is cancelled, its code stops without running `finally`, so whoever waits
// for it waits for ever. Requests may share facts, such as a token or the current node, but no work in progress.
// In other runtimes, all code counts as one request.

interface Workerd {
  WebSocketPair?: new () => { 0: { readyState: number } };
}

/** The items of cancelled requests are never deleted, so beyond this number the oldest of another request is. */
const ITEMS_MAX = 256;

const always = () => true;

/** Returns a function that tells whether it is called in the same request as this one. */
export function captureRequest(): () => boolean {
  const { WebSocketPair } = globalThis as Workerd;
  if (!WebSocketPair) return always;
  // workerd has no API for the identity of a request. But an I/O object throws if another request uses it, and a socket
  // that is never accepted has no other effect.
  const socket = new WebSocketPair()[0];
  return () => {
    try {
      return socket.readyState !== undefined;
    } catch {
      return false;
    }
  };
}

/** A set in which each request sees only its own items. */
export class RequestSet<T> implements Iterable<T> {
  readonly #items = new Map<T, () => boolean>();

  add(item: T): void {
    const isOwn = captureRequest();
    if (isOwn !== always && this.#items.size >= ITEMS_MAX) this.#evict();
    this.#items.set(item, isOwn);
  }

  delete(item: T): void {
    this.#items.delete(item);
  }

  /** The first item of this request, which is added if there is none. */
  firstOr(create: () => T): T {
    for (const item of this) return item;
    const item = create();
    this.add(item);
    return item;
  }

  *[Symbol.iterator](): Generator<T, void> {
    for (const [item, isOwn] of this.#items) {
      if (isOwn()) yield item;
    }
  }

  #evict(): void {
    for (const [item, isOwn] of this.#items) {
      if (!isOwn()) return this.delete(item);
    }
  }
}
