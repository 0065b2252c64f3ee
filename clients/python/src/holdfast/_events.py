"""One request of `POST /v1/follow`, and the choice between an event stream and polls."""

import asyncio
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import Any

import aiohttp

from . import _json
from ._call import FOREVER, Call, backoff, is_outage
from ._cluster import Cluster
from ._errors import InvalidRequest
from ._positions import UNAVAILABLE, Item
from ._request import Response, chunks
from ._runtime import Coro, Interrupted, cancel, spawn
from ._wire import AS_MESSAGES, EventParser

# The server sends the first event at once. If nothing arrives for this long, a proxy may be buffering the response.
STALL_TIMEOUT = 2
# That time is counted in ticks, so that a pause of this process is not taken for a stall.
_TICKS = 4
# The client then polls for this long before it tries an event stream again.
_POLL_PERIOD = 60
# A response without progress that ends earlier than this has failed.
_MIN_LIFETIME = 1
_FAILURES_BEFORE_WARNING = 5
_QUERY = {**AS_MESSAGES, "compact": "true", "errors": "inline"}


class Stalled(Exception):
    """An event that is due does not arrive, and one of the streams may be the cause."""


def _by_stream(events: list[list[Item]]) -> list[Item]:
    """Puts the items of each stream next to each other, in their order."""
    if len(events) == 1:
        return events[0]
    streams: dict[str, list[Item]] = {}
    for items in events:
        for item in items:
            streams.setdefault(item["stream"], []).append(item)
    return [item for items in streams.values() for item in items]


class Events:
    """The successive responses for a selection of streams.

    `request` returns the query and the body, given whether they are for a long-poll. `receive` gets the items of one
    or more events and whether they begin their response, and returns whether to read on.
    """

    def __init__(
        self,
        cluster: Cluster,
        request: Callable[[bool], tuple[dict[str, Any], dict[str, Any]]],
        receive: Callable[[list[Item], bool], Coro[bool]],
        is_live: bool = True,
    ) -> None:
        self.has_started = False
        self._cluster = cluster
        self._request = request
        self._receive = receive
        self._is_live = is_live
        self._mode = "sse"
        self._failures = 0
        self._started_at = 0.0

    async def read(self, is_behind: Callable[[], bool] | None = None) -> None:
        """Delivers one response. With `is_behind`, it raises `Stalled` instead of waiting for a stream."""
        self._started_at = time.monotonic()
        silent_ticks = 0
        rejected_ticks = 0
        # The first poll returns at once, and so tells whether the reader is up to date.
        is_waiting = self._mode != "sse" and self.has_started and self._is_live
        poll_mode = "long-poll" if is_waiting else "false"
        mode = "sse" if self._started_at >= self._cluster.poll_until else poll_mode
        self._mode = mode
        is_streaming = False

        def prepare(_: object) -> None:
            nonlocal silent_ticks
            silent_ticks = 0
            query, call.body = self._request(mode == "long-poll")
            call.query = {**query, **_QUERY, "live": mode}

        async def consume(response: Response) -> None:
            nonlocal is_streaming, silent_ticks
            parser = EventParser()
            async for chunk in chunks(response):
                silent_ticks = 0
                for items in self._deliveries(parser.feed(chunk), is_streaming):
                    is_first = not is_streaming
                    is_streaming = True
                    self.has_started = True
                    # If this response fails, the caller begins anew, with a fresh backoff.
                    stop.set()
                    if not await self._receive(items, is_first):
                        return

        stop = asyncio.Event()
        call = Call("POST", "/v1/follow", is_live=mode != "false", prepare=prepare, consume=consume, stop=stop)
        call.retry_time = FOREVER if self._is_live else None
        request = spawn(self._cluster.receive(call))
        try:
            while not request.done():
                is_watched = is_behind or not is_streaming
                await asyncio.wait([request], timeout=STALL_TIMEOUT / _TICKS if is_watched else None)
                if request.done() or not call.node or is_outage(call.error):
                    continue
                silent_ticks += not call.error and mode != "long-poll"
                rejected_ticks += bool(call.error)
                is_silent = silent_ticks >= _TICKS
                is_rejected = call.error and rejected_ticks >= _TICKS
                is_buffered = is_silent and mode == "sse" and not is_streaming
                if is_buffered:
                    self._cluster.poll_until = time.monotonic() + _POLL_PERIOD
                if is_behind and (is_silent or is_rejected) and (not is_streaming or is_behind()):
                    raise Stalled
                if is_buffered:
                    return
            with suppress(Interrupted):
                request.result()
            if is_behind and not is_streaming:
                raise Stalled
        finally:
            await cancel(request)

    async def pause(self, has_progress: bool) -> None:
        """Backs off if responses keep ending at once."""
        if has_progress or time.monotonic() - self._started_at >= _MIN_LIFETIME:
            self._failures = 0
            return
        if self._failures >= _FAILURES_BEFORE_WARNING:
            self._cluster.warn("follow", "responses of /v1/follow keep ending early; see the logs of node and proxy")
        await asyncio.sleep(backoff(self._failures))
        self._failures += 1

    def _deliveries(self, events: Iterator[tuple[bytes, bytes]], is_streaming: bool) -> Iterator[list[Item]]:
        """Combines the live events that have arrived together, so that a reader that is behind handles fewer."""
        combined: list[list[Item]] = []
        failure: Exception | None = None
        try:
            for kind, data in events:
                if kind == b"overflow":
                    raise InvalidRequest("too_many_streams", f"the prefix has outgrown its limit: {data.decode()}")
                if kind != b"data":
                    continue
                if is_streaming and self._is_live:
                    combined.append(self._parse(data))
                else:
                    # The first event of a response determines where each stream starts.
                    is_streaming = True
                    yield self._parse(data)
        except (InvalidRequest, aiohttp.ClientPayloadError) as error:
            failure = error
        if combined:
            yield _by_stream(combined)
        if failure:
            raise failure

    def _parse(self, data: bytes) -> list[Item]:
        try:
            items: list[Item] = _json.parse(data)
        except ValueError as error:
            raise aiohttp.ClientPayloadError(f"an event is not JSON: {error}") from None
        for item in items:
            if item.get("error") == UNAVAILABLE:
                self._cluster.warn(UNAVAILABLE, f"waiting for {item['stream']!r}: {item.get('message')}")
        return items
