"""Notices that a tool runs or has finished, because another attempt would repeat its effect. No I/O."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from typing import Any

# The types in a UI message stream of the AI SDK, and in its stream of parts.
_OUTPUTS = ("tool-output-available", "tool-result")
_ERRORS = ("tool-output-error", "tool-error")
# The last is an event of Pydantic AI.
_CALLS = ("tool-input-available", "tool-call", "function_tool_call")
_NOT_RUN = ("tool-approval-request", "tool-output-denied")


@dataclass(frozen=True)
class ToolResult:
    """An adapter whose chunks do not show its tools yields this, which is not stored."""

    output: object
    is_error: bool
    """The tool has raised, possibly after its effect."""
    call_id: str | None = None
    chunk: Mapping[str, Any] | None = None
    """The chunk of a UI message stream that has the output."""
    call: Mapping[str, Any] | None = None
    """The chunk of a UI message stream that has the input, if this source has had it."""


class RunningTools:
    """The calls that may be running."""

    def __init__(self) -> None:
        self._calls: dict[str | None, Mapping[str, Any] | None] = {}

    def __len__(self) -> int:
        return len(self._calls)

    def expect(self, call_ids: Iterable[str]) -> None:
        """The source runs these approved calls without announcing them."""
        self._calls |= dict.fromkeys(call_ids)

    def observe(self, fields: Mapping[str, Any]) -> None:
        kind = fields.get("event_kind") or fields.get("type")
        if kind in _CALLS:
            if call_id := _call_id_of(fields):
                self._calls[call_id] = _ui_chunk_of(fields, "tool-input-available")
        elif kind in _NOT_RUN or (kind == "function_tool_result" and not tool_result_of(fields)):
            self._calls.pop(_call_id_of(fields), None)

    def with_call(self, result: ToolResult) -> ToolResult:
        return replace(result, call=self._calls.get(result.call_id))

    def finish(self, results: list[ToolResult]) -> None:
        """Follows their report to the attempt, so that an interruption finds each tool either running or finished."""
        for result in results:
            self._calls.pop(result.call_id, None)

    def clear(self) -> None:
        self._calls.clear()


def fields_of_chunk(chunk: object) -> Mapping[str, Any]:
    """The keys of a dict, or the attributes of an object."""
    return chunk if isinstance(chunk, dict) else getattr(chunk, "__dict__", {})


def _call_id_of(fields: Mapping[str, Any]) -> str | None:
    nested = fields_of_chunk(fields.get("part") or fields.get("result") or fields.get("toolCall"))
    ids = (each.get(name) for each in (fields, nested) for name in ("toolCallId", "tool_call_id"))
    return next((id for id in ids if isinstance(id, str)), None)


def _ui_chunk_of(fields: Mapping[str, Any], kind: str) -> Mapping[str, Any] | None:
    return dict(fields) if fields.get("type") == kind and "toolCallId" in fields else None


def tool_result_of(fields: Mapping[str, Any]) -> ToolResult | None:
    if fields.get("event_kind") == "function_tool_result":
        return _result_of_pydantic_ai(fields.get("part") or fields.get("result"), _call_id_of(fields))
    kind = fields.get("type")
    if kind not in _OUTPUTS and kind not in _ERRORS:
        return None
    call_id = fields.get("toolCallId", fields.get("tool_call_id"))
    if not isinstance(call_id, str) or fields.get("preliminary"):
        return None
    return ToolResult(fields.get("output"), kind in _ERRORS, call_id, _ui_chunk_of(fields, "tool-output-available"))


def _result_of_pydantic_ai(part: object, call_id: str | None) -> ToolResult | None:
    outcome = getattr(part, "outcome", "success")
    if outcome in ("denied", "skipped"):
        return None
    if outcome != "success" or getattr(part, "part_kind", None) == "retry-prompt":
        return ToolResult(None, True, call_id)
    return ToolResult(getattr(part, "content", None), False, call_id)
