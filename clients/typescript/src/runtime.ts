// What differs between the runtimes of the package.

/** In workerd, a connection or timer ends with the incoming request that has started it, so calls cannot share one. */
export function canShareRequests(): boolean {
  // With an early compatibility date, it has no `navigator`.
  return globalThis.navigator?.userAgent !== "Cloudflare-Workers" && !("WebSocketPair" in globalThis);
}

/** Calls `listener` when a browser comes online or a page becomes visible. Returns a function that removes it. */
export function onResume(listener: () => void): () => void {
  const { document } = globalThis as { document?: Document };
  const onVisibility = () => {
    if (document?.visibilityState === "visible") listener();
  };
  // Only browsers report whether they are online. workerd warns of listeners that are added during a request.
  const network = globalThis.navigator?.onLine === undefined && !document ? undefined : globalThis;
  network?.addEventListener?.("online", listener);
  document?.addEventListener?.("visibilitychange", onVisibility);
  return () => {
    network?.removeEventListener?.("online", listener);
    document?.removeEventListener?.("visibilitychange", onVisibility);
  };
}

const { setImmediate, process } = globalThis as {
  setImmediate?: (task: () => void) => void;
  process?: { versions?: Record<string, string | undefined> };
};

/** The Edge runtime of Next.js has no versions. Its `setImmediate` logs a warning and throws. */
const hasImmediates = setImmediate !== undefined && process?.versions?.node !== undefined;
const IMMEDIATE_FALLBACK_MS = 10;

/** Runs a task once, even if `setImmediate` is a stub that throws or does nothing, such as that of fake timers. */
function runImmediate(task: () => void): void {
  let fallback: ReturnType<typeof setTimeout> | undefined;
  let hasRun = false;
  const run = () => {
    if (hasRun) return;
    hasRun = true;
    clearTimeout(fallback);
    task();
  };
  try {
    fallback = setTimeout(run, IMMEDIATE_FALLBACK_MS);
    setImmediate!(run);
  } catch {
    afterThisTask(run);
  }
}

/** Runs a microtask. Unlike `queueMicrotask`, a promise is not replaced by fake timers or a sandbox. */
export function afterThisTask(task: () => void): void {
  void Promise.resolve().then(task);
}

/** Node.js reuses a connection only one turn of the event loop after its response. An earlier request opens another. */
export const whenConnectionIsFree: (task: () => void) => void = hasImmediates ? runImmediate : (task) => task();

/** Runs a task after the timers and the input that are ready now, or after the current task in other runtimes. */
export const afterThisTurn: (task: () => void) => void = hasImmediates ? runImmediate : afterThisTask;

/** Bun and Deno imitate `process`, and parts of what it promises. */
const nodeVersions = process?.versions?.bun || process?.versions?.deno ? undefined : process?.versions;

/** workerd imitates them too, but has no undici. */
export const isNode = Boolean(nodeVersions?.undici) && canShareRequests();

/** In Node.js, the milliseconds for which the event loop has not been idle. Elsewhere, zero. */
export function eventLoopActiveMs(): number {
  if (!isNode) return 0;
  const measured = performance as { eventLoopUtilization?: () => { active: number } | undefined };
  // The stub of fake timers returns nothing, and that of a polyfill throws.
  try {
    return measured.eventLoopUtilization?.()?.active ?? 0;
  } catch {
    return 0;
  }
}
