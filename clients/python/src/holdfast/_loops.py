"""The iterators that `history()` and `follow()` return, for both APIs."""

import asyncio
import time
from collections.abc import AsyncIterator, Callable, Iterator
from functools import partial

from typing_extensions import Self

from ._errors import Conflict, NotFound
from ._inbox import Inbox
from ._positions import Position, Update
from ._reader import Reader
from ._runtime import Coro, T, callback_loop, require_application_thread, run_blocking, wake
from ._wire import Message


class _Loop:
    _heartbeat: tuple[float, Update] | None = None
    """How long the loop may be silent, and what it yields then."""

    def __init__(self, reader: Reader) -> None:
        self._reader = reader

    def close(self) -> None:
        """Ends the loop without an error. Any thread or task may call it."""
        self._reader.close()

    def _time_left(self, started_at: float) -> float | None:
        return max(started_at + self._heartbeat[0] - time.monotonic(), 0) if self._heartbeat else None


class _AsyncLoop(_Loop):
    async def __anext__(self) -> Update:
        started_at = time.monotonic()
        while not (update := self._reader.take()):
            if self._reader.is_finished:
                raise StopAsyncIteration
            if self._heartbeat and not self._time_left(started_at):
                return self._heartbeat[1]
            ready: asyncio.Future[None] = asyncio.Future()
            waiter = partial(wake, ready)
            if self._reader.subscribe(waiter, callback_loop()):
                try:
                    if self._heartbeat:
                        await asyncio.wait([ready], timeout=self._time_left(started_at))
                        self._reader.unsubscribe(waiter)
                    else:
                        await ready
                except BaseException:
                    self._reader.disconnect()
                    raise
        return update

    async def __aiter__(self) -> AsyncIterator[Update]:
        try:
            while update := await anext(self, None):
                yield update
        finally:
            self._reader.disconnect()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        self.close()


class _BlockingLoop(_Loop):
    def __next__(self) -> Update:
        require_application_thread()
        started_at = time.monotonic()
        while not (update := self._reader.take()):
            if self._reader.is_finished:
                raise StopIteration
            if self._heartbeat and not self._time_left(started_at):
                return self._heartbeat[1]
            ready: Inbox[bool] = Inbox()
            waiter = partial(ready.put, True)
            if self._reader.subscribe(waiter, None):
                try:
                    if not ready.get(self._time_left(started_at)):
                        self._reader.unsubscribe(waiter)
                except BaseException:
                    self._reader.disconnect()
                    raise
        return update

    def __iter__(self) -> Iterator[Update]:
        try:
            while update := next(self, None):
                yield update
        finally:
            self._reader.disconnect()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _run(self, start: Callable[[], Coro[T]]) -> T:
        return run_blocking(self._reader._transport.operate(start))


class _OneStream(_Loop):
    def __init__(self, reader: Reader, stream: str, heartbeat: tuple[float, Update] | None = None) -> None:
        super().__init__(reader)
        self._heartbeat = heartbeat
        self.stream = stream

    @property
    def position(self) -> Position | None:
        """Covers the last update and the older pages. It is `None` until the start is known."""
        return (self._reader.positions() or {}).get(self.stream)

    @property
    def has_older(self) -> bool:
        return self._reader.has_older(self.stream)


class _ManyStreams(_Loop):
    @property
    def positions(self) -> dict[str, Position] | None:
        """Covers the last update and the older pages. It is `None` until the start is known."""
        return self._reader.positions()

    def add(self, stream: str, position: Position | None = None) -> None:
        """Follows another stream, and retries the forbidden ones."""
        self._reader.select(stream, True, position)

    def remove(self, stream: str) -> None:
        """Forgets a stream and its position. No further update of it is yielded."""
        self._reader.select(stream, False)

    def has_older(self, stream: str) -> bool:
        return self._reader.has_older(stream)


class AsyncHistory(_OneStream, _AsyncLoop):
    async def older(self, count: int | None = None) -> list[Message]:
        """The messages of a JSON stream that precede the oldest one so far."""
        return await AsyncFollow(self._reader).older(self.stream, count)


class AsyncFollow(_ManyStreams, _AsyncLoop):
    async def older(self, stream: str, count: int | None = None) -> list[Message]:
        """The messages of a JSON stream that precede the oldest one so far."""
        page, before, oldest = await self._reader.older(stream, count)
        return self._reader.take_older(stream, page, before, oldest)


class History(_OneStream, _BlockingLoop):
    def older(self, count: int | None = None) -> list[Message]:
        """The messages of a JSON stream that precede the oldest one so far."""
        return Follow(self._reader).older(self.stream, count)


class Follow(_ManyStreams, _BlockingLoop):
    def older(self, stream: str, count: int | None = None) -> list[Message]:
        """The messages of a JSON stream that precede the oldest one so far."""
        return self._run(lambda: AsyncFollow(self._reader).older(stream, count))


async def read_all(reader: Reader, stream: str) -> list[Message]:
    """The messages up to the tail. It raises rather than return a list with a gap, or without its end."""
    messages: list[Message] = []
    reason = None
    async with AsyncHistory(reader, stream) as history:
        async for update in history:
            if update.type == "trimmed":
                raise NotFound("offset_trimmed", f"{stream!r} lacks its beginning; pass snapshot or last")
            if update.type == "deleted":
                raise NotFound("stream_not_found", f"{stream!r} was deleted while it was read")
            if update.type == "snapshot":
                messages.clear()
            messages += update.messages
            reason = update.close_reason
    # A timer is abandoned on purpose, and has one JSON message.
    is_timer = len(messages) == 1 and messages[0].time and messages[0].offset.lstrip("0").startswith("~")
    if reason == "failed" or (reason == "abandoned" and not is_timer):
        raise Conflict("response_incomplete", f"{stream!r} has ended as {reason}; history() reads what it has")
    # The server fixes the start first, so appends may follow before it reaches the tail. Only JSON messages have a
    # time; a run of other data may be a part of an append.
    if reader.last is not None and messages and messages[-1].time:
        del messages[: max(len(messages) - reader.last, 0)]
    return messages
