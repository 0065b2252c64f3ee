"""Follows streams over one connection (`POST /v1/follow`), as fast as the application takes the updates."""

import asyncio
import json
import threading
import time
from collections import deque
from collections.abc import Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import datetime, timezone

import httpx

from ._errors import DELETED, AccessDenied, Conflict, HoldfastError, InvalidRequest, NotFound, require
from ._positions import Item, Position, Positions, Update
from ._runtime import Interrupted, cancel, io_loop, spawn, until
from ._transport import FOREVER, Call, Transport, backoff, operation
from ._wire import AS_MESSAGES, QUALIFIED, EventParser, Message, is_json, messages_of, present, stream_path

# The server sends the first event at once. If it takes longer, a proxy may be buffering the response.
_FIRST_EVENT_TIMEOUT = 2
# The client then polls for this long before it tries an event stream again.
_POLL_PERIOD = 60
# A response without updates that ends earlier than this has failed.
_MIN_LIFETIME = 1


@dataclass
class _Session:
    """The connections for one selection of streams, and the items that the application has not taken yet."""

    items: deque[Item] = field(default_factory=deque)
    filled: asyncio.Event = field(default_factory=asyncio.Event)
    drained: asyncio.Event = field(default_factory=asyncio.Event)
    ended: asyncio.Event = field(default_factory=asyncio.Event)
    task: asyncio.Task[None] | None = None
    events: int = 0
    updates: int = 0


class Reader:
    """The I/O thread receives items, but only `take` moves a position, so a cancellation loses no update."""

    def __init__(
        self,
        transport: Transport,
        streams: Iterable[str] | None,
        prefix: str | None,
        saved: Mapping[str, Position] | None,
        last: int | None = None,
        since: datetime | None = None,
        snapshot: bool = False,
        live: bool = True,
        ends_at_close: bool = False,
    ) -> None:
        require((streams is None) != (prefix is None), "follow() needs either streams or prefix")
        require(not isinstance(streams, str), "streams must be a list of names")
        require(not snapshot or (last is None and since is None), "snapshot excludes last and since")
        start = present({"tail": last, "since": since and since.astimezone(timezone.utc).isoformat()})
        start = {"offset": "snapshot"} if snapshot else {"offset": "now"} if last == 0 else start
        self.is_finished = False
        self._transport = transport
        self._positions = Positions(streams or (), prefix, saved, start)
        self._page_size, self._is_live, self._ends_at_close = last or 50, live, ends_at_close
        # Reentrant, because the garbage collector can finalize an abandoned loop at any time.
        self._lock = threading.RLock()
        self._session = _Session()
        self._token_resets = transport.tokens.resets

    def positions(self) -> dict[str, Position] | None:
        with self._lock:
            known = {name: position.copy() for name, position in self._positions.of.items() if position}
            return known if self._positions.has_started else None

    def has_older(self, stream: str) -> bool:
        return bool(self._positions.of.get(stream, {}).get("oldest"))

    def select(self, stream: str, is_followed: bool, position: Position | None = None) -> None:
        require(self._positions.prefix is None, "streams cannot be added to or removed from a prefix")
        with self._lock:
            if is_followed:
                self._positions.add(stream, position)
            else:
                self._positions.remove(stream)
            self.disconnect()

    def disconnect(self) -> None:
        """Drops the connection and its items. The next `fill` continues at the positions."""
        with self._lock:
            session, self._session = self._session, _Session()
        io_loop().call_soon_threadsafe(session.ended.set)

    def close(self) -> None:
        self.is_finished = True
        self.disconnect()

    def take(self) -> Update | None:
        with self._lock:
            items = self._session.items
            while items:
                if update := self._positions.gap_before(items[0]) or self._positions.advance(items.popleft()):
                    self._session.updates += 1
                    if (update.closed and self._ends_at_close) or (update.up_to_date and not self._is_live):
                        self.close()
                    return update
        return None

    @operation
    async def fill(self) -> None:
        """Waits until `take` may have an update."""
        session = self._session
        if session.items or self.is_finished:
            return
        if not session.task:
            session.task = spawn(until(self._run(session), session.ended))
            self._transport.readers[session.task] = self.disconnect
            session.task.add_done_callback(self._transport.readers.pop)
            session.task.add_done_callback(lambda _: session.filled.set())
        try:
            if not session.task.done():
                session.filled.clear()
                session.drained.set()
                await session.filled.wait()
            if session.task.done() and session is self._session:
                session.task.result()
        except BaseException:
            self.disconnect()
            raise

    @operation
    async def older(self, stream: str, count: int | None) -> tuple[list[Message], str | None, str | None]:
        """Reads the page before the oldest message. Returns the arguments of `take_older`."""
        if before := self._positions.of.get(stream, {}).get("oldest"):
            query = {"tail": count or self._page_size, "before": before, **AS_MESSAGES}
            try:
                response = await self._transport.send(Call("GET", stream_path(stream), query))
                start, earliest = response.headers["stream-offset"], response.headers["stream-earliest-offset"]
                return messages_of(response.json()), before, None if start == earliest else start
            except HoldfastError as error:
                if error.code not in ("offset_trimmed", *DELETED):
                    raise
        return [], before, None

    def take_older(self, stream: str, page: list[Message], before: str | None, oldest: str | None) -> list[Message]:
        with self._lock:
            # The stream may have been deleted, trimmed, removed or paged meanwhile.
            if not before or self._positions.of.get(stream, {}).get("oldest") != before:
                return []
            self._positions.of[stream] = {**self._positions.of[stream], "oldest": oldest}
            return page

    async def _run(self, session: _Session) -> None:
        positions, failures, mode = self._positions, 0, "sse"
        while True:
            with self._lock:
                if self._token_resets != self._transport.tokens.resets:
                    self._token_resets = self._transport.tokens.resets
                    positions.forbidden.clear()
                allowed = positions.of.keys() - positions.forbidden
            if not allowed and positions.prefix is None:
                await asyncio.Event().wait()
            started_at, updates = time.monotonic(), session.updates
            # The first poll returns at once, and so tells whether the reader is up to date.
            is_waiting = mode != "sse" and session.events and self._is_live
            mode = "sse" if started_at >= self._transport.poll_until else "long-poll" if is_waiting else "false"
            try:
                await self._connect(session, mode)
            except AccessDenied as error:
                forbidden = allowed.intersection(error.details.get("streams", ()))
                if not forbidden or forbidden == allowed:
                    raise
                await self._deliver(session, [{"stream": name, "error": "forbidden"} for name in sorted(forbidden)])
            except InvalidRequest as error:
                if error.code != "bad_follow" or mode != "long-poll":
                    raise
                # A node of 0.3.0 cannot be polled.
                self._transport.poll_until = 0
            except (ValueError, RecursionError) as error:
                raise HoldfastError("invalid_json", f"Python cannot parse a message: {error}") from error
            if session.updates > updates or time.monotonic() - started_at >= _MIN_LIFETIME:
                failures = 0
            else:
                await asyncio.sleep(backoff(failures))
                failures += 1

    async def _connect(self, session: _Session, mode: str) -> None:
        """Delivers the events of one response, and of its repetitions after failures."""
        is_streaming = False

        def prepare(_: object) -> None:
            with self._lock:
                session.items.clear()
                call.query = {**self._positions.query(), **AS_MESSAGES, "live": mode}
                call.body = self._positions.body(mode == "long-poll")

        async def consume(response: httpx.Response) -> None:
            nonlocal is_streaming
            parser = EventParser()
            async for chunk in response.aiter_bytes():
                for kind, data in parser.feed(chunk):
                    if kind == b"overflow":
                        raise InvalidRequest("too_many_streams", f"the prefix has outgrown its limit: {data.decode()}")
                    if kind == b"data":
                        is_first, is_streaming = not is_streaming, True
                        # If this response fails, `_run` begins anew, with a fresh backoff.
                        stop.set()
                        if not await self._receive(session, json.loads(data), is_first):
                            return

        stop = asyncio.Event()
        call = Call("POST", "/v1/follow", is_live=mode != "false", prepare=prepare, consume=consume, stop=stop)
        call.retry_time = FOREVER if self._is_live else None
        request = spawn(self._transport.send(call))
        try:
            await asyncio.wait([request], timeout=_FIRST_EVENT_TIMEOUT)
            if mode == "sse" and not is_streaming and not request.done():
                self._transport.poll_until = time.monotonic() + _POLL_PERIOD
            else:
                with suppress(Interrupted):
                    await request
        finally:
            await cancel(request)

    async def _receive(self, session: _Session, items: list[Item], is_first: bool) -> bool:
        """Delivers an event. Returns whether the rest of the response is still valid."""
        session.events += 1
        with self._lock:
            if is_first and session is self._session:
                self._positions.begin(items)
            if not self._is_live and (items[-1].get("error") == "stream_deleted" if items else is_first):
                raise NotFound("stream_not_found", f"the stream {next(iter(self._positions.of))!r} does not exist")
        start = 0
        for index, item in enumerate(items):
            if item.get("snapshot"):
                loaded = await self._load_snapshot(item)
                await self._deliver(session, items[start:index] + ([loaded] if loaded else []))
                if not loaded or loaded["streamNextOffset"] != item["streamNextOffset"]:
                    return False
                start = index + 1
        await self._deliver(session, items[start:])
        return True

    async def _deliver(self, session: _Session, items: list[Item]) -> None:
        if items:
            session.items.extend(items)
            session.drained.clear()
            session.filled.set()
            await session.drained.wait()

    async def _load_snapshot(self, item: Item) -> Item | None:
        """Loads the newest snapshot, which may be newer than the item's, or gone."""
        query, headers = {"offset": "snapshot", **QUALIFIED}, {"stream-incarnation": item["incarnation"]}
        try:
            response = await self._transport.send(Call("GET", stream_path(item["stream"]), query, headers))
        except (NotFound, Conflict, AccessDenied):
            return None
        if "stream-snapshot-offset" not in response.headers:
            return None
        content_type = response.headers.get("content-type", "")
        state: object = response.text if content_type.startswith("text/") else response.content
        # The server does not validate a snapshot.
        with suppress(ValueError):
            state = response.json() if is_json(content_type) else state
        values = state if isinstance(state, list) else [state]
        return {"stream": item["stream"], "streamNextOffset": response.headers["stream-next-offset"], "state": values}
