"""Converts the chunks of a source to the data of a stream. No I/O."""

from collections.abc import Callable
from typing import Any

from ._errors import HoldfastError, InvalidRequest, invalid
from ._parts import PartWatcher, is_framing
from ._provider_streams import ProviderWatcher, has_content, json_of_provider, text_of_provider
from ._tool_results import RunningTools, ToolResult, fields_of_chunk
from ._wire import encode, well_formed

Encode = Callable[[Any], object]


class Chunks:
    def __init__(self, as_json: bool, convert: Encode | None, is_prose: bool = False) -> None:
        self.has_output = False
        """The source has yielded more than the chunks that frame an answer."""
        self.tools = RunningTools()
        self._as_json = as_json
        self._convert = convert
        self._is_prose = is_prose
        self._high_surrogate = ""
        self._parts = PartWatcher()
        self._provider = ProviderWatcher()
        self._is_of_provider = False
        """The chunk that was observed last is an event of a provider."""

    def observe(self, chunk: object) -> list[ToolResult]:
        """Precedes `data_of`, which may fail. Returns the results of the tools that the chunk reports."""
        if isinstance(chunk, ToolResult):
            return [chunk]
        self._is_of_provider = self._provider.observe(chunk)
        if self._is_prose and isinstance(chunk, str):
            return []
        self.tools.observe(fields_of_chunk(chunk))
        return [self.tools.with_call(result) for result in self._parts.observe(chunk)]

    def data_of(self, chunk: object) -> bytes:
        """The result is empty if there is nothing to store."""
        data = self._encode(chunk)
        if data and not self.has_output:
            # An encoder may derive its output from any event of a provider.
            is_raw_event = self._is_of_provider and not self._convert
            self.has_output = has_content(chunk) if is_raw_event else not is_framing(chunk)
        return data

    def require_finished(self) -> None:
        """Call it when the source has ended, after `rest`."""
        if self._parts.failure:
            raise self._parts.failure
        self._provider.require_finished()
        if not self.has_output:
            raise HoldfastError("source_failed", "the source has ended without any output")

    def _encode(self, chunk: object) -> bytes:
        if isinstance(chunk, ToolResult):
            return b""
        if self._convert and chunk is not None:
            chunk = self._convert(chunk)
            if chunk is None:
                return b""
        elif self._is_of_provider:
            chunk = json_of_provider(chunk) if self._as_json else text_of_provider(chunk)
        if isinstance(chunk, str) and not self._as_json:
            return self._text(chunk)
        if chunk is None and not self._as_json:
            return b""
        try:
            return self.rest() + encode(chunk, self._as_json)
        except InvalidRequest as error:
            raise invalid(f"{error.message}; pass encode= to convert the chunks") from error

    def rest(self) -> bytes:
        """What remains to be stored if no more text follows."""
        held = self._high_surrogate
        self._high_surrogate = ""
        self.has_output |= bool(held)
        return "\ufffd".encode() if held else b""

    def _text(self, chunk: str) -> bytes:
        text = self._high_surrogate + chunk
        try:
            return text.encode()
        except UnicodeEncodeError:
            # A provider that counts in UTF-16 can split a character between two chunks.
            self._high_surrogate = text[-1] if "\ud800" <= text[-1] < "\udc00" else ""
            text = text.removesuffix(self._high_surrogate)
            return well_formed(text).encode()
