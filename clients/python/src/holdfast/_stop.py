"""The graceful stop of a worker."""

import asyncio
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from ._runtime import Coro, T, spawn, until

# The application's stop event belongs to another thread or event loop, so it is polled.
_POLL_INTERVAL = 0.1


@contextmanager
def watch_stop(is_stopping: Callable[[], bool], stopping: asyncio.Event) -> Iterator[None]:
    """Sets `stopping`, an event of the I/O loop, once the application has set its own."""

    async def poll() -> None:
        while not is_stopping():
            await asyncio.sleep(_POLL_INTERVAL)
        stopping.set()

    # Also checked at once, so that a call that is stopped already sends no request.
    if is_stopping():
        stopping.set()
    poller = spawn(poll())
    try:
        yield
    finally:
        poller.cancel()


async def until_overdue(coroutine: Coro[T], stopping: asyncio.Event, grace: float) -> T:
    """Raises `Interrupted` once the coroutine has run for `grace` seconds while `stopping` was set."""
    overdue = asyncio.Event()

    async def expire() -> None:
        await stopping.wait()
        await asyncio.sleep(grace)
        overdue.set()

    timer = spawn(expire())
    try:
        return await until(coroutine, overdue)
    finally:
        timer.cancel()
