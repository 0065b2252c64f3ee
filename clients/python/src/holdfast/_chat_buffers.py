"""Reads the streams of many answers in few requests, without waiting for those that are missing or open."""

from dataclasses import dataclass, field
from typing import Any

from . import _json
from ._call import Call
from ._chat_writes import LINEARIZABLE
from ._errors import UNEXPECTED_RESPONSE, Unavailable
from ._positions import UNAVAILABLE, Item
from ._transport import Transport
from ._wire import QUALIFIED, byte_offset, incarnation_of

# Below the default of `http.follow_streams`.
_MAX_STREAMS = 200


@dataclass
class Buffered:
    values: list[Any] = field(default_factory=list)
    """A stream that is trimmed has none, because the rest of an answer can say the opposite of the whole."""
    offset: str | None = None
    """Where it continues, unless it is missing."""
    close_reason: str | None = None
    """It is `failed` for a closed stream that is trimmed."""
    is_trimmed: bool = False

    @property
    def attempt(self) -> str | None:
        """The incarnation that has the values."""
        return incarnation_of(self.offset) if self.offset and not self.is_trimmed else None

    def add(self, item: Item) -> None:
        starts_late = not self.offset and byte_offset(item["offset"]) > 0
        self.is_trimmed |= starts_late or item.get("error") == "offset_trimmed"
        data = item.get("data")
        if self.is_trimmed:
            self.values = []
        elif data:
            self.values += [data] if isinstance(data, str) else data
        self.offset = item["streamNextOffset"]
        if item.get("streamClosed"):
            self.close_reason = "failed" if self.is_trimmed else item.get("closeReason", "complete")


async def load_buffers(transport: Transport, streams: list[str]) -> dict[str, Buffered]:
    buffers = {stream: Buffered() for stream in streams}
    unread = list(buffers)
    while unread:
        items = await _poll(transport, {stream: buffers[stream].offset for stream in unread[:_MAX_STREAMS]})
        # A stream without an item does not exist, so it is not requested again.
        behind: set[str] = set()
        for item in items:
            stream = item["stream"]
            error = item.get("error")
            if error == UNAVAILABLE:
                raise Unavailable(UNAVAILABLE, f"{stream!r}: {item['message']}")
            if item.get("upToDate") or item.get("streamClosed"):
                behind.discard(stream)
            else:
                behind.add(stream)
            if error == "stream_deleted":
                # Another attempt has begun since the previous request.
                buffers[stream] = Buffered()
            else:
                buffers[stream].add(item)
        unread = [*unread[_MAX_STREAMS:], *behind]
    return buffers


async def _poll(transport: Transport, offsets: dict[str, str | None]) -> list[Item]:
    """Reads one event. Unlike `follow()`, this tells which streams are missing."""
    query = {"live": "false", "errors": "inline", **QUALIFIED, **LINEARIZABLE}
    # The transport expects JSON unless the call is raw.
    response = await transport.send(Call("POST", "/v1/follow", query, body={"streams": offsets}, is_raw=True))
    # The bytes after the last line break are incomplete.
    for line in response.content.split(b"\n")[:-1]:
        if line.startswith(b"data:"):
            return list(_json.parse(line.removeprefix(b"data:")))
    raise Unavailable(UNEXPECTED_RESPONSE, "the response of /v1/follow has no event")
