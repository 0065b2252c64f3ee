"""The operations on one stream."""

from collections.abc import Mapping
from dataclasses import dataclass
from types import EllipsisType
from typing import Any, Literal

from ._call import Call
from ._errors import close_reason_of
from ._loops import read_all
from ._reader import Reader
from ._runtime import running_loop
from ._transport import Transport, operation
from ._wire import QUALIFIED, body_of, byte_offset, encode, is_json, stream_path
from ._writer import MAX_BATCH_BYTES, MAX_BUFFER_BYTES, AsyncWriter, Pipeline
from ._writes import Append, Ending, Target, condition_of, producer_of


@dataclass(frozen=True)
class StreamInfo:
    name: str
    content_type: str
    closed: bool
    close_reason: str | None
    size: int
    """The number of bytes that were ever appended."""


class AsyncStream:
    def __init__(self, transport: Transport, name: str, content_type: str) -> None:
        self.name = name
        self._transport = transport
        self._path = stream_path(name)
        self._content_type = content_type

    @operation
    async def create(
        self, *, ttl: int | None = None, idle_timeout: int | None = None, headers: Mapping[str, str] | None = None
    ) -> None:
        """Creates the stream, unless it exists with this configuration. `headers` can set retention, or fork."""
        created = await self._target().create(ttl, idle_timeout, headers)
        # The headers may have named another, or a source.
        self._content_type = created.headers.get("content-type", self._content_type)

    @operation
    async def append(
        self, value: object, *, seq: str | None = None, key: str | None = None, if_offset: str | EllipsisType = ...
    ) -> str:
        """Stores one message exactly once, and returns the offset after it.

        Of several calls with the same `key`, only the first is stored. `seq` must sort after the previous one.
        With `if_offset`, it raises `Conflict` unless the stream ends there; an empty one ends at "-1".
        """
        as_json = is_json(self._content_type)
        body = body_of(encode(value, as_json), as_json)
        append = Append(self._target(), body, producer_of(key), 0, seq)
        if if_offset is not ...:
            append.call.headers["if-match"] = condition_of(if_offset)
        return await append.send()

    def writer(
        self, *, max_buffer_bytes: int = MAX_BUFFER_BYTES, max_batch_bytes: int = MAX_BATCH_BYTES
    ) -> AsyncWriter:
        """Opens a writer, for many appends."""
        return AsyncWriter(Pipeline(self._target(), running_loop(), max_buffer_bytes, max_batch_bytes))

    @operation
    async def read(self, *, last: int | None = None) -> list[Any]:
        """Returns all values, or the last ones. Use `history()` for a long stream."""
        reader = Reader(self._transport, [self.name], None, None, last, live=False)
        messages = await read_all(reader, self.name)
        return [message.value for message in messages]

    @operation
    async def info(self) -> StreamInfo:
        """Returns the stream's metadata. Like any read, it renews a TTL."""
        # The error response to a HEAD request has no code, and cannot be told from that of a proxy.
        tail = await self._transport.send(Call("GET", self._path, {"offset": "now", **QUALIFIED}))
        headers = tail.headers
        closed = "stream-closed" in headers
        size = byte_offset(headers["stream-next-offset"])
        return StreamInfo(
            self.name, headers["content-type"], closed, close_reason_of(headers) if closed else None, size
        )

    @operation
    async def close(self, reason: Literal["complete", "failed", "cancelled"] = "complete") -> Ending:
        """Closes the stream for good. If it is closed already, the result has the earlier reason."""
        return await self._target().close(reason)

    @operation
    async def delete(self) -> None:
        """Is not repeated if its outcome is unknown, because that could delete a recreated stream."""
        await self._transport.send(Call("DELETE", self._path, author=self._transport.author(), is_idempotent=False))

    def _target(self) -> Target:
        return Target(self._transport, self.name, self._content_type)
