"""Notices that a tool has finished, because another attempt would repeat its effect. No I/O."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

# The types in a UI message stream of the AI SDK, and in its stream of parts.
_OUTPUTS = ("tool-output-available", "tool-result")
_ERRORS = ("tool-output-error", "tool-error")


@dataclass(frozen=True)
class ToolResult:
    """An adapter whose chunks do not show its tools yields this, which is not stored."""

    output: object
    is_error: bool
    """The tool has raised, possibly after its effect."""


def tool_result_of(fields: Mapping[str, Any]) -> ToolResult | None:
    """Takes the keys of a dict, or the attributes of an object."""
    if fields.get("event_kind") == "function_tool_result":
        return _result_of_pydantic_ai(fields.get("part") or fields.get("result"))
    kind = fields.get("type")
    if kind not in _OUTPUTS and kind not in _ERRORS:
        return None
    call_id = fields.get("toolCallId", fields.get("tool_call_id"))
    if not isinstance(call_id, str) or fields.get("preliminary"):
        return None
    return ToolResult(fields.get("output"), kind in _ERRORS)


def _result_of_pydantic_ai(part: object) -> ToolResult | None:
    outcome = getattr(part, "outcome", "success")
    if outcome in ("denied", "skipped"):
        return None
    if outcome != "success" or getattr(part, "part_kind", None) == "retry-prompt":
        return ToolResult(None, True)
    return ToolResult(getattr(part, "content", None), False)
