"""What the operations of one client share: its requests, and the work that its close must end."""

import asyncio
import functools
from collections.abc import Callable
from typing import Any, Concatenate, ParamSpec, Protocol, TypeVar, cast

from ._batcher import Batcher
from ._call import Call, Reply
from ._cluster import Cluster
from ._errors import HoldfastError
from ._feeds import Feeds
from ._request import Response
from ._runtime import Coro, T, cancel, io_loop, run_async, running_loop
from ._settings import Settings
from ._tokens import Author, Tokens, TokenSource


class Transport:
    """The batcher and the feeds share connections among operations. Both send their requests through the cluster."""

    def __init__(self, settings: Settings, token: TokenSource) -> None:
        self.settings = settings
        self.tokens = Tokens(token, settings.timeout)
        self.cluster = Cluster(settings, self.tokens)
        self.is_closed = False
        self._loop: asyncio.AbstractEventLoop | None = None
        self._reset()

    def _reset(self) -> None:
        self.batcher = Batcher(self.cluster)
        self.feeds = Feeds(self.cluster)
        self._operations: set[asyncio.Task[Any]] = set()
        self.readers: dict[asyncio.Task[None], Callable[[], None]] = {}
        """The task of each loop, and a function that makes it reconnect."""
        self.writers: set[Callable[[], Coro[None]]] = set()
        """For each open writer, a function that flushes and closes it."""

    def enter(self) -> None:
        """Precedes every use on the I/O thread."""
        if self.is_closed:
            raise HoldfastError("client_closed", "the client is closed")
        if self._loop not in (None, io_loop()):
            # The process has forked, and the connections and tasks belong to its parent.
            self.cluster.forget_connections()
            self._reset()
            self.tokens.reset()
        self._loop = io_loop()

    async def operate(self, start: Callable[[], Coro[T]]) -> T:
        """Runs a call of the application, which `close` can cancel."""
        self.enter()
        task = cast(asyncio.Task[T], asyncio.current_task())
        self._operations.add(task)
        try:
            return await start()
        except asyncio.CancelledError:
            self.enter()
            raise
        finally:
            self._operations.discard(task)

    async def close(self) -> None:
        if self.is_closed:
            return
        self.enter()
        self.is_closed = True
        try:
            await cancel(*self._operations, *self.readers)
            closing = [close() for close in self.writers.copy()]
            errors = await asyncio.gather(*closing, return_exceptions=True)
            for error in errors:
                if error:
                    raise error
        finally:
            await self.cluster.close()

    def author(self) -> Author:
        return Author(self.tokens.resets)

    async def send(self, call: Call) -> Response:
        """Returns a successful response, and raises any other."""
        assert not call.consume, "a response that is consumed needs `Cluster.receive`"
        return await self.cluster.complete(call, self.cluster.attempt, None)

    async def write(self, call: Call, failure: Exception | None = None) -> Reply:
        """Like `send`, over the connections that writes share. `failure` is that of an attempt by the caller."""
        return await self.cluster.complete(call, self.batcher.attempt, failure)


class _Handle(Protocol):
    _transport: Transport


H = TypeVar("H", bound=_Handle)
P = ParamSpec("P")


def operation(method: Callable[Concatenate[H, P], Coro[T]]) -> Callable[Concatenate[H, P], Coro[T]]:
    """Runs a public method on the I/O thread."""

    @functools.wraps(method)
    async def wrapper(self: H, /, *args: P.args, **kwargs: P.kwargs) -> T:
        if running_loop() is io_loop():
            return await method(self, *args, **kwargs)
        return await run_async(self._transport.operate(lambda: method(self, *args, **kwargs)))

    return wrapper
