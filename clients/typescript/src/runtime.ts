// What differs between the runtimes of the package.

/** In workerd, a connection or timer ends with the incoming request that has started it, so calls cannot share one. */
export function canShareRequests(): boolean {
  return globalThis.navigator?.userAgent !== "Cloudflare-Workers";
}

/** Calls `listener` when a browser comes online or a page becomes visible. Returns a function that removes it. */
export function onResume(listener: () => void): () => void {
  const { document } = globalThis as { document?: Document };
  const onVisibility = () => document?.visibilityState === "visible" && listener();
  // Only browsers report whether they are online. workerd warns of listeners that are added during a request.
  const network = globalThis.navigator?.onLine === undefined && !document ? undefined : globalThis;
  network?.addEventListener?.("online", listener);
  document?.addEventListener?.("visibilitychange", onVisibility);
  return () => {
    network?.removeEventListener?.("online", listener);
    document?.removeEventListener?.("visibilitychange", onVisibility);
  };
}

/** Node.js reuses a connection only one turn of the event loop after its response. An earlier request opens another. */
export const whenConnectionIsFree: (task: () => void) => void =
  (globalThis as { setImmediate?: (task: () => void) => void }).setImmediate ?? ((task) => task());
