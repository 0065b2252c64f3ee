"""Recognises the events with which SDKs report a failure instead of raising it. No I/O."""

import inspect
import re
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from typing import Any
from weakref import WeakSet

from . import _json
from ._finish_reasons import is_failure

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

PROSE_SOURCES = WeakSet[Callable[[], object]]()
"""The source functions whose strings a model has written. A user can make those look like server-sent events."""


def is_prose(source: object) -> bool:
    # Other sources may not be hashable.
    return inspect.isfunction(source) and source in PROSE_SOURCES


def _events_of(text: str) -> Iterator[Mapping[str, Any]]:
    for data in _SSE_EVENT.findall(text):
        with suppress(ValueError):
            yield _json.parse(data.encode(errors="replace"))


def _is_step_of_sdk(fields: Mapping[str, Any]) -> bool:
    """That of a UI message stream has only its type, and that of `fullStream` has these fields."""
    return len(fields) == 1 or ("request" in fields and "warnings" in fields)


class PartWatcher:
    def __init__(self) -> None:
        self._has_step = False

    def reports_failure(self, chunk: object) -> bool:
        """Takes each chunk of a source, in order: an event, or server-sent events as text or bytes."""
        if isinstance(chunk, bytes | bytearray):
            return chunk.startswith(b"data:") and self.reports_failure(chunk.decode(errors="replace"))
        if not isinstance(chunk, str):
            return self._is_failure(chunk if isinstance(chunk, dict) else getattr(chunk, "__dict__", {}))
        if not chunk.startswith("data:"):
            return False
        return bool(_FAILURE_AS_SSE.search(chunk)) or any(map(self._is_failure, _events_of(chunk)))

    def _is_failure(self, fields: Mapping[str, Any]) -> bool:
        kind = fields.get("type")
        if not isinstance(kind, str):
            return False
        kind = getattr(kind, "value", kind)
        self._has_step |= kind == "start-step" and _is_step_of_sdk(fields)
        # An application may use these two types as well, so they count only after a step of the AI SDK's protocol.
        if self._has_step and kind == "abort":
            return True
        if self._has_step and kind == "finish":
            reason = fields.get("finishReason") or fields.get("finish_reason")
            return isinstance(reason, str) and is_failure(reason)
        return any(name in fields for name in _FAILURES.get(kind, ()))
