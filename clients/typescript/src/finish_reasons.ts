// Decides from a provider's finish reason whether its answer is whole. docs/guides/responses.md has the table.
import { HoldfastError } from "./error.js";

/** Only failures are listed, because servers have their own names for a normal end, such as `eos` or `end_turn`. */
export const FAILURES: ReadonlySet<string> = new Set([
  // The provider has failed.
  "error",
  "failed",
  "insufficient_system_resource",
  "network_error",
  // The provider has stopped the request.
  "abort",
  "aborted",
  "canceled",
  "cancelled",
  "time_limit",
  "timeout",
  "user_cancel",
  // The provider has rejected the model's output.
  "malformed_function_call",
  "malformed_model_output",
  "malformed_response",
  "malformed_tool_use",
  "unexpected_tool_call",
  // Placeholders for a missing reason.
  "finish_reason_unspecified",
  "in_progress",
  "interrupted",
  "not_finished",
  "null",
  "unknown",
]);

export function incomplete(message: string): HoldfastError {
  return new HoldfastError("response_incomplete", message);
}

export function failureOfReason(reason: string | null | undefined): HoldfastError | undefined {
  if (!reason) return incomplete("the model's stream has ended without a finish reason");
  return FAILURES.has(String(reason).toLowerCase())
    ? incomplete(`the model has not finished: its finish reason is ${reason}`)
    : undefined;
}

/**
 * Throws `response_incomplete` if the provider's finish reason is missing, or reports a failure. Call it at the end of
 * a source.
 */
export function requireFinished(reason: string | null | undefined): void {
  const failure = failureOfReason(reason);
  if (failure) throw failure;
}
