"""The iterators that `history()` and `follow()` return, for both APIs."""

from collections.abc import AsyncIterator, Callable, Iterator

from typing_extensions import Self

from ._positions import Position, Update
from ._reader import Reader
from ._runtime import Coro, T, run_blocking
from ._wire import Message


class _Loop:
    def __init__(self, reader: Reader) -> None:
        self._reader = reader

    def close(self) -> None:
        """Ends the loop without an error. Any thread or task may call it."""
        self._reader.close()


class _AsyncLoop(_Loop):
    async def __anext__(self) -> Update:
        while not (update := self._reader.take()):
            if self._reader.is_finished:
                raise StopAsyncIteration
            await self._reader.fill()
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
        while not (update := self._reader.take()):
            if self._reader.is_finished:
                raise StopIteration
            self._run(self._reader.fill)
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
    def __init__(self, reader: Reader, stream: str) -> None:
        super().__init__(reader)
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
        return self._reader.take_older(stream, *await self._reader.older(stream, count))


class History(_OneStream, _BlockingLoop):
    def older(self, count: int | None = None) -> list[Message]:
        """The messages of a JSON stream that precede the oldest one so far."""
        return Follow(self._reader).older(self.stream, count)


class Follow(_ManyStreams, _BlockingLoop):
    def older(self, stream: str, count: int | None = None) -> list[Message]:
        """The messages of a JSON stream that precede the oldest one so far."""
        return self._run(lambda: AsyncFollow(self._reader).older(stream, count))
