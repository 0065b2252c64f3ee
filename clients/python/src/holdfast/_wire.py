"""Paths, messages and server-sent events. Nothing here performs I/O."""

import base64
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import datetime, timedelta, timezone
from typing import Any
from urllib.parse import quote

from . import _json
from ._errors import invalid, require

JSON = "application/json"
EVENT_STREAM = "text/event-stream"
# Nodes of 0.6.0 name the incarnation in an offset only on request.
QUALIFIED = {"offsets": "qualified"}
AS_MESSAGES = {"envelope": "true", **QUALIFIED}

_EPOCH = datetime.fromtimestamp(0, timezone.utc)


@dataclass(frozen=True, slots=True)
class Message:
    """A message of a JSON stream. In other streams, it is a run of data: `str` for `text/*`, otherwise `bytes`."""

    value: Any
    offset: str
    """The qualified offset at which the message starts. It identifies the message within its stream."""
    next: str
    time: datetime | None = None
    """The commit time, in a JSON stream."""


def messages_of(envelopes: list[dict[str, Any]]) -> list[Message]:
    # Python 3.10 does not parse the suffix Z.
    return [
        Message(e["value"], e["offset"], e["next"], e["time"] and datetime.fromisoformat(e["time"][:-1] + "+00:00"))
        for e in envelopes
    ]


def compact_messages(offset: str, values: list[Any], sizes: list[int], times: list[int | None]) -> list[Message]:
    """The messages of a compact item. Each time is in milliseconds since the previous one."""
    messages = []
    position = byte_offset(offset)
    incarnation = incarnation_of(offset)
    time = _EPOCH
    for value, size, elapsed in zip(values, sizes, times, strict=True):
        position += size
        if elapsed:
            time += timedelta(milliseconds=elapsed)
        start = offset
        offset = f"{position:020}~{incarnation}"
        messages.append(Message(value, start, offset, None if elapsed is None else time))
    return messages


def joined_run(runs: list[Message]) -> Message:
    """Consecutive runs of a stream that is not JSON, as one."""
    values = [run.value for run in runs]
    return Message("".join(values) if isinstance(values[0], str) else b"".join(values), runs[0].offset, runs[-1].next)


def media_type(content_type: str) -> str:
    return content_type.partition(";")[0].strip().lower()


def is_json(content_type: str) -> bool:
    return media_type(content_type) == JSON or media_type(content_type).endswith("+json")


def encode(value: object, as_json: bool) -> bytes:
    try:
        if as_json:
            return _json.serialize(value)
        if isinstance(value, str):
            return value.encode()
    except (TypeError, ValueError) as error:
        raise invalid(f"the value cannot be encoded as {JSON if as_json else 'UTF-8'}: {error}") from error
    if isinstance(value, bytes | bytearray | memoryview):
        return bytes(value)
    raise invalid(f"a value must be str or bytes, not {type(value).__name__}, unless content_type is {JSON}")


def join(values: list[bytes], as_json: bool) -> bytes:
    """The body of an append. The server flattens one level, so a value that is a list stays one message."""
    return b"[%b]" % b",".join(values) if as_json else b"".join(values)


def body_of(value: bytes, as_json: bool) -> bytes:
    """The body of an append of one value. An object is not wrapped, because the array counts as a level of depth."""
    return value if value.startswith(b"{") else join([value], as_json)


def well_formed(text: str) -> str:
    """Joins surrogate pairs, and replaces lone surrogates with U+FFFD, so that UTF-8 can encode the text."""
    return text.encode("utf-16-le", "surrogatepass").decode("utf-16-le", "replace")


def segment(text: str) -> str:
    require(text not in ("", ".", ".."), f"{text!r} is not a valid segment of a name")
    return quote(encode(text, as_json=False), safe="")


def stream_path(name: str, route: str = "stream") -> str:
    is_valid = isinstance(name, str) and "" not in name.split("/") and not name.startswith("__ds/")
    require(is_valid, f"{name!r} is not a stream name such as 'rooms/lobby'")
    return f"/v1/{route}/" + "/".join(map(segment, name.split("/")))


def subscription_path(name: str) -> str:
    return f"/v1/stream/__ds/subscriptions/{segment(name)}"


def byte_offset(offset: str) -> int:
    return int(offset.partition("~")[0])


def incarnation_of(offset: str) -> str:
    return offset.partition("~")[2]


def from_base64url(text: str) -> bytes:
    return base64.urlsafe_b64decode(text + "==")


def present(fields: dict[str, Any]) -> dict[str, Any]:
    return {name: value for name, value in fields.items() if value is not None}


class EventParser:
    """Splits server-sent events. Parsers that use `splitlines` would also split at U+2028, which JSON may contain."""

    def __init__(self) -> None:
        self._line = bytearray()
        self._type = b""
        self._data: list[bytes] = []

    def feed(self, chunk: bytes) -> Iterator[tuple[bytes, bytes]]:
        """Yields the type and the data of each event that the chunk completes."""
        *ends, rest = chunk.split(b"\n")
        for end in ends:
            line = b"".join((self._line, end)).removesuffix(b"\r")
            self._line.clear()
            name, _, value = line.partition(b":")
            if name == b"event":
                self._type = value.strip()
            elif name == b"data":
                self._data.append(value.removeprefix(b" "))
            elif not line:
                if self._data:
                    yield self._type, b"\n".join(self._data)
                self._type = b""
                self._data = []
        self._line += rest
