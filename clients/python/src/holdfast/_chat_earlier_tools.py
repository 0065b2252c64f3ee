"""Keeps the tools of discarded attempts in an answer, so that the user and the next model learn of them. No I/O."""

from typing import Any

from ._chat_tool_calls import OpenCalls
from ._chat_values import canonical_json, type_of

_BOUNDARY = {"type": "start-step"}


def with_earlier_tools(values: list[Any], entries: list[dict[str, Any]]) -> list[Any]:
    """They follow the values, so that a reader of the buffer continues in the record. `entries` are those of steps."""
    if not (missing := _missing_tools(values, entries)):
        return values
    # An output alone belongs to an approved call of the previous turn.
    outputs = [chunks[0] for chunks in missing if len(chunks) == 1]
    calls = []
    for index, chunks in enumerate(chunks for chunks in missing if len(chunks) > 1):
        # The last attempt may have used the same ids.
        calls += [chunk | {"toolCallId": f"{chunk['toolCallId']}-earlier-{index}"} for chunk in chunks]
    # The AI SDK looks for open calls in the last step, and takes finished ones there for a reason to continue.
    open_calls = OpenCalls.after([{"values": values, "closeReason": "complete"}])
    boundary = [_BOUNDARY] if calls and not open_calls.all else []
    return [*values, *outputs, *boundary, *calls, *boundary]


def _missing_tools(values: list[Any], entries: list[dict[str, Any]]) -> list[list[dict[str, Any]]]:
    """The chunks of each stored tool whose output the values lack."""
    if not (tools := {entry["tool"]["key"]: entry["tool"]["chunks"] for entry in entries if "tool" in entry}):
        return []
    reported = [canonical_json(value.get("output")) for value in values if type_of(value) == "tool-output-available"]
    missing = []
    for chunks in tools.values():
        output = canonical_json(chunks[-1].get("output"))
        if output in reported:
            reported.remove(output)
        else:
            missing.append(chunks)
    return missing
