// Decides from a provider's finish reason whether its answer is whole. docs/guides/responses.md has the table.
import { HoldfastError } from "./error.js";
import { CutShort } from "./failure.js";

/** Only failures are listed, because servers have their own names for a normal end, such as `eos` or `end_turn`. */
export const FAILURES: ReadonlySet<string> = new Set([
  // The provider has failed.
  "error",
  "failed",
  "image_other",
  "insufficient_system_resource",
  "network_error",
  "no_image",
  // The provider has stopped the request.
  "abort",
  "aborted",
  "canceled",
  "cancelled",
  "server_timeout",
  "time_limit",
  "timeout",
  "user_cancel",
  // The provider has rejected the model's output.
  "language",
  "malformed_function_call",
  "malformed_model_output",
  "malformed_response",
  "malformed_tool_use",
  "missing_thought_signature",
  "schema_enforcement_failed",
  "too_many_tool_calls",
  "unexpected_tool_call",
  // Placeholders for a missing reason.
  "finish_reason_unspecified",
  "in_progress",
  "interrupted",
  "not_finished",
  "null",
  "unknown",
]);

/** Another attempt would end in the same way. */
export const CUTS: ReadonlySet<string> = new Set([
  // A limit.
  "length",
  "max_messages",
  "max_output_tokens",
  "max_tokens",
  "model_context_window_exceeded",
  "model_length",
  "reasoning_deadline_exceeded",
  // The provider expects another request.
  "continuation",
  "pause_turn",
  "steered",
  // A filter.
  "blocklist",
  "content-filter",
  "content_filter",
  "content_filtered",
  "escalation",
  "guardrail_intervened",
  "image_prohibited_content",
  "image_recitation",
  "image_safety",
  "model_armor",
  "prohibited_content",
  "pup_limited_disabled",
  "recitation",
  "refusal",
  "safety",
  "sensitive",
  "spii",
]);

export function incomplete(message: string): HoldfastError {
  return new HoldfastError("response_incomplete", message);
}

export function failureOfReason(reason: string | null | undefined): Error | undefined {
  if (!reason) return incomplete("the model's stream has ended without a finish reason");
  const name = String(reason).toLowerCase();
  if (CUTS.has(name)) return new CutShort(name);
  return FAILURES.has(name) ? incomplete(`the model has not finished: its finish reason is ${reason}`) : undefined;
}

/**
 * Throws `response_incomplete` if the provider's finish reason is missing, or reports a failure, a limit or a filter.
 * Call it at the end of a source.
 */
export function requireFinished(reason: string | null | undefined): void {
  const failure = failureOfReason(reason);
  if (failure) throw failure;
}
