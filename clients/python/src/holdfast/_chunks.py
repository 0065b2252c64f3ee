"""Converts the chunks of a source to the data of a stream. No I/O."""

from collections.abc import Callable
from typing import Any

from ._errors import HoldfastError, InvalidRequest, invalid
from ._parts import PartWatcher
from ._wire import encode, well_formed

Encode = Callable[[Any], object]


class Chunks:
    def __init__(self, as_json: bool, convert: Encode | None, is_prose: bool = False) -> None:
        self.failure: HoldfastError | None = None
        """The first failure that a chunk has reported."""
        self._as_json = as_json
        self._convert = convert
        self._is_prose = is_prose
        self._high_surrogate = ""
        self._parts = PartWatcher()

    def data_of(self, chunk: object) -> bytes:
        """The result is empty if there is nothing to store."""
        may_report = not (self._is_prose and isinstance(chunk, str))
        if may_report and not self.failure and self._parts.reports_failure(chunk):
            self.failure = HoldfastError("source_failed", f"the source has reported an error: {chunk!r:.500}")
        if self._convert and chunk is not None:
            chunk = self._convert(chunk)
            if chunk is None:
                return b""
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
