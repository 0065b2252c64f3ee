"""Fills the silences of a sequence of events."""

import asyncio
from collections.abc import AsyncGenerator
from typing import Any

from ._runtime import spawn

Event = dict[str, Any]


async def with_heartbeat(events: AsyncGenerator[Event, None], seconds: float) -> AsyncGenerator[Event, None]:
    """Yields the events, and an empty one after each silence of this length. It closes `events`."""

    async def advance() -> Event | None:
        return await anext(events, None)

    pending: asyncio.Task[Event | None] | None = None
    try:
        while True:
            pending = spawn(advance())
            while not pending.done():
                await asyncio.wait([pending], timeout=seconds)
                if not pending.done():
                    yield {}
            event = pending.result()
            if event is None:
                return
            yield event
    finally:
        # A cancellation ends the generator too. It is not awaited, because AnyIO would cancel that wait as well.
        if not (pending and pending.cancel()):
            await events.aclose()
