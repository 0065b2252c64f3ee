"""Decides from a provider's finish reason whether its answer is whole. docs/guides/responses.md has the table."""

from ._errors import CutShort, HoldfastError

# Only failures are listed, because servers have their own names for a normal end, such as `eos` or `end_turn`.
FAILURES = frozenset(
    # The provider has failed.
    {"error", "failed", "image_other", "insufficient_system_resource", "network_error", "no_image"}
    # The provider has stopped the request.
    | {"abort", "aborted", "canceled", "cancelled", "server_timeout", "time_limit", "timeout", "user_cancel"}
    # The provider has rejected the model's output.
    | {"language", "malformed_function_call", "malformed_model_output", "malformed_response", "malformed_tool_use"}
    | {"missing_thought_signature", "schema_enforcement_failed", "too_many_tool_calls", "unexpected_tool_call"}
    # Placeholders for a missing reason.
    | {"finish_reason_unspecified", "in_progress", "interrupted", "not_finished", "null", "unknown"}
)

# Another attempt would end in the same way.
CUTS = frozenset(
    # A limit.
    {"length", "max_messages", "max_output_tokens", "max_tokens", "model_context_window_exceeded", "model_length"}
    | {"reasoning_deadline_exceeded"}
    # The provider expects another request.
    | {"continuation", "pause_turn", "steered"}
    # A filter.
    | {"blocklist", "content-filter", "content_filter", "content_filtered", "escalation", "guardrail_intervened"}
    | {"image_prohibited_content", "image_recitation", "image_safety", "model_armor", "prohibited_content"}
    | {"pup_limited_disabled", "recitation", "refusal", "safety", "sensitive", "spii"}
)


def failure_of_reason(reason: str | None) -> HoldfastError | None:
    if not reason:
        return HoldfastError("source_failed", "the model's stream has ended without a finish reason")
    # That of Gemini's SDK is a member of an enum.
    name = str(getattr(reason, "value", reason)).lower()
    if name in CUTS:
        return CutShort(name)
    if name in FAILURES:
        return HoldfastError("source_failed", f"the model has not finished: its finish reason is {reason}")
    return None


def require_finished(reason: str | None) -> None:
    """Raises `source_failed` if the provider's finish reason is missing, or reports a failure, a limit or a filter.

    Call it at the end of a source.
    """
    if failure := failure_of_reason(reason):
        raise failure
