"""Recognises the events with which SDKs report a failure instead of raising it, or a finished tool. No I/O."""

import inspect
import re
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from typing import Any
from weakref import WeakSet

from . import _json
from ._errors import HoldfastError
from ._finish_reasons import failure_of_reason
from ._tool_results import ToolResult, fields_of_chunk, tool_result_of

# By type. One of the fields must be present, which distinguishes them from an application's own events. They are those
# of OpenAI's Responses API, of the AI SDK's protocol, and of AG-UI.
_FAILURES = {
    "response.failed": ("response",),
    "error": ("sequence_number", "errorText", "error_text"),
    "RUN_ERROR": ("message",),
}
_SSE_EVENT = re.compile(r'^data: ?(\{"type": ?"(?:start-step|finish|abort|error|RUN_ERROR)".*)', re.MULTILINE)
# These need no parser, so they also count if the rest of the event is in another chunk.
_FAILURE_AS_SSE = re.compile(r'^data: ?\{"type": ?"(error", ?"errorText"|RUN_ERROR")', re.MULTILINE)
_TOOL_AS_SSE = re.compile(r'^data: ?(\{"type": ?"tool-output-(available|error)".*)', re.MULTILINE)
# The types that a stream has even if the model writes nothing.
_FRAMING = re.compile("start|finish|(start|finish)-step|text-(start|end)|message-metadata|error|abort")
# An application's own events of those types have other fields.
_FRAMING_FIELDS = re.compile("type|id|reason|(?i:message_?id|(message|provider)_?metadata|finish_?reason|error_?text)")

PROSE_SOURCES = WeakSet[Callable[[], object]]()
"""The source functions whose strings a model has written. A user can make those look like server-sent events."""


def is_prose(source: object) -> bool:
    # Other sources may not be hashable.
    return inspect.isfunction(source) and source in PROSE_SOURCES


def is_framing(chunk: object) -> bool:
    fields = fields_of_chunk(chunk)
    kind = fields.get("type")
    if not isinstance(kind, str) or not _FRAMING.fullmatch(kind):
        return False
    return all(value is None or _FRAMING_FIELDS.fullmatch(str(name)) for name, value in fields.items())


def _events_of(text: str) -> Iterator[Mapping[str, Any]]:
    for data in _SSE_EVENT.findall(text):
        with suppress(ValueError):
            yield _json.parse(data.encode(errors="replace"))


def _is_step_of_sdk(fields: Mapping[str, Any]) -> bool:
    """That of a UI message stream has only its type, and that of `fullStream` has these fields."""
    return len(fields) == 1 or ("request" in fields and "warnings" in fields)


def _tool_results_of(text: str) -> Iterator[ToolResult]:
    for data, kind in _TOOL_AS_SSE.findall(text):
        try:
            result = tool_result_of(_json.parse(data.encode(errors="replace")))
        except ValueError:
            # The rest of the event is in another chunk.
            result = ToolResult(None, kind == "error")
        if result:
            yield result


def _reported(chunk: object) -> HoldfastError:
    return HoldfastError("source_failed", f"the source has reported an error: {chunk!r:.500}")


class PartWatcher:
    def __init__(self) -> None:
        self.failure: HoldfastError | None = None
        """The first that a chunk has reported."""
        self._has_step = False

    def observe(self, chunk: object) -> list[ToolResult]:
        """Takes each chunk of a source, in order: an event, or server-sent events as text or bytes.

        Returns the results of the tools that it reports.
        """
        if isinstance(chunk, bytes | bytearray):
            return self._observe_events(chunk.decode(errors="replace")) if chunk.startswith(b"data:") else []
        if isinstance(chunk, str):
            return self._observe_events(chunk) if chunk.startswith("data:") else []
        fields = fields_of_chunk(chunk)
        self.failure = self.failure or self._failure_of(fields, chunk)
        result = tool_result_of(fields)
        return [result] if result else []

    def _observe_events(self, text: str) -> list[ToolResult]:
        if not self.failure and _FAILURE_AS_SSE.search(text):
            self.failure = _reported(text)
        for fields in _events_of(text):
            self.failure = self.failure or self._failure_of(fields, text)
        return list(_tool_results_of(text))

    def _failure_of(self, fields: Mapping[str, Any], chunk: object) -> HoldfastError | None:
        kind = fields.get("type")
        if not isinstance(kind, str):
            return None
        kind = getattr(kind, "value", kind)
        self._has_step |= kind == "start-step" and _is_step_of_sdk(fields)
        # An application may use these two types as well, so they count only after a step of the AI SDK's protocol.
        if self._has_step and kind == "abort":
            return _reported(chunk)
        if self._has_step and kind == "finish":
            reason = fields.get("finishReason") or fields.get("finish_reason")
            # The reason is optional in a UI message stream.
            return failure_of_reason(reason) if reason and isinstance(reason, str) else None
        return _reported(chunk) if any(name in fields for name in _FAILURES.get(kind, ())) else None
