// Tells an interruption (a deadline, a lost lease, a shutdown) from a user's stop. Both arrive as an aborted signal.

/** Signals and their reasons. A signal that is derived from another, as by `AbortSignal.any`, keeps only the reason. */
const INTERRUPTIONS = new WeakSet<object>();
/** Reasons such as `"SIGTERM"`, which a `WeakSet` cannot hold. The oldest is forgotten first. */
const PRIMITIVE_REASONS = new Set<unknown>();
const PRIMITIVE_REASONS_MAX = 64;

export function markInterruption(signalOrReason: unknown): void {
  if (typeof signalOrReason === "object" && signalOrReason !== null) INTERRUPTIONS.add(signalOrReason);
  else if (signalOrReason) PRIMITIVE_REASONS.add(signalOrReason);
  if (PRIMITIVE_REASONS.size > PRIMITIVE_REASONS_MAX) PRIMITIVE_REASONS.delete([...PRIMITIVE_REASONS][0]);
}

export function isTimeout(reason: unknown): boolean {
  const { name, code } = (reason ?? {}) as { name?: string; code?: string };
  return name === "TimeoutError" || code === "job_timeout";
}

export function isStop(signal: AbortSignal | undefined): boolean {
  if (!signal?.aborted || PRIMITIVE_REASONS.has(signal.reason)) return false;
  return !INTERRUPTIONS.has(signal) && !INTERRUPTIONS.has(signal.reason) && !isTimeout(signal.reason);
}
