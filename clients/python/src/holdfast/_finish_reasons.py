"""Decides from a provider's finish reason whether its answer is whole. docs/guides/responses.md has the table."""

from ._errors import HoldfastError

# Only failures are listed, because servers have their own names for a normal end, such as `eos` or `end_turn`.
FAILURES = frozenset(
    # The provider has failed.
    {"error", "failed", "insufficient_system_resource", "network_error"}
    # The provider has stopped the request.
    | {"abort", "aborted", "canceled", "cancelled", "time_limit", "timeout", "user_cancel"}
    # The provider has rejected the model's output.
    | {"malformed_function_call", "malformed_model_output", "malformed_response", "malformed_tool_use"}
    | {"unexpected_tool_call"}
    # Placeholders for a missing reason.
    | {"finish_reason_unspecified", "in_progress", "interrupted", "not_finished", "null", "unknown"}
)


def is_failure(reason: str) -> bool:
    return reason.lower() in FAILURES


def require_finished(reason: str | None) -> None:
    """Raises `source_failed` if the provider's finish reason is missing, or reports a failure.

    Call it at the end of a source.
    """
    if not reason:
        raise HoldfastError("source_failed", "the model's stream has ended without a finish reason")
    if is_failure(reason):
        raise HoldfastError("source_failed", f"the model has not finished: its finish reason is {reason}")
