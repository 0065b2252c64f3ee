"""Follows streams (`POST /v1/follow`) as fast as the application takes the updates."""

import asyncio
import threading
import time
from collections import deque
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field, replace
from datetime import datetime, timezone
from functools import partial
from typing import Any

from . import _json
from ._call import FOREVER, Call
from ._errors import DELETED, UNEXPECTED_RESPONSE, AccessDenied, Conflict, HoldfastError, NotFound, Unavailable, require
from ._events import Events
from ._feeds import Dismissal, Member
from ._positions import UNAVAILABLE, Item, Position, Positions, Update
from ._runtime import Interrupted, Remote, io_loop, log, require_supported_runtime, until
from ._transport import Transport, operation
from ._wire import AS_MESSAGES, QUALIFIED, Message, byte_offset, is_json, joined_run, messages_of, present, stream_path

# What a shared connection buffers for a loop that is not taking its updates.
_MAX_BUFFERED_ITEMS = 256
_MAX_BUFFERED_BYTES = 256 << 10
# A loop that a shared connection could not serve uses its own for at least this long.
_ALONE_PERIOD = 5
# An item that does not continue its stream is requested again this often.
_MAX_DISCONTINUITIES = 3


@dataclass
class _Session:
    """The connections for one selection of streams, and the items that the application has not taken yet."""

    items: deque[Item] = field(default_factory=deque)
    buffered_bytes: int = 0
    waiters: set[Callable[[], None]] = field(default_factory=set)
    drained: asyncio.Event | None = None
    """Exists while the I/O thread waits until the application asks for more."""
    ended: asyncio.Event = field(default_factory=asyncio.Event)
    loop: asyncio.AbstractEventLoop | None = None
    """The I/O loop, once the session has started."""
    error: Exception | None = None
    updates: int = 0


def _is_live_append(item: Item, stream: str) -> bool:
    return item["stream"] == stream and "data" in item and "upToDate" in item and "error" not in item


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
        if snapshot:
            start = {"offset": "snapshot"}
        elif last == 0:
            start = {"offset": "now"}
        self.is_finished = False
        self.last = last
        self._transport = transport
        self._positions = Positions(streams or (), prefix, saved, start)
        self._page_size = last or 50
        self._is_live = live
        self._ends_at_close = ends_at_close
        # Reentrant, because the garbage collector can finalize an abandoned loop at any time.
        self._lock = threading.RLock()
        self._session = _Session()
        self._token_resets = transport.tokens.resets
        self._discontinuities = 0
        self._alone_until = 0.0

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
        """Drops the connection and its items. The next `subscribe` continues at the positions."""
        with self._lock:
            session = self._session
            self._session = _Session()
        if session.loop and session.loop is io_loop():
            session.loop.call_soon_threadsafe(session.ended.set)

    def close(self) -> None:
        self.is_finished = True
        self.disconnect()

    def take(self) -> Update | None:
        with self._lock:
            items = self._session.items
            while items:
                if not self._positions.is_continued_by(items[0]):
                    self._reject(items[0])
                    break
                update = self._positions.gap_before(items[0])
                # For `read()`, the earliest message that retention has left is the beginning.
                is_read = not self._is_live and not self._ends_at_close
                if not update or (is_read and "snapshotOffset" not in items[0]):
                    update = self._positions.advance(items.popleft())
                if update:
                    if items and self._is_live:
                        update = self._extend(update, items)
                    self._session.updates += 1
                    self._discontinuities = 0
                    if (update.closed and self._ends_at_close) or (update.up_to_date and not self._is_live):
                        self.close()
                    return update
        return None

    def _extend(self, update: Update, items: deque[Item]) -> Update:
        """Adds the appends that have arrived since. With an update for each, a slow consumer would never catch up."""
        if update.type != "messages" or not update.up_to_date:
            return update
        messages = update.messages
        is_run = False
        while items and _is_live_append(items[0], update.stream) and self._positions.is_continued_by(items[0]):
            item = items.popleft()
            is_run = isinstance(item["data"], str)
            if following := self._positions.advance(item):
                messages += following.messages
                update = following
        return replace(update, messages=[joined_run(messages)] if is_run and messages else messages)

    def _reject(self, item: Item) -> None:
        """Reads again from the position, where the server reports a trim or a deletion as such."""
        expected = self._positions.of[item["stream"]]["next"]
        problem = f"the response continues {item['stream']!r} at {item['offset']} instead of {expected}"
        self.disconnect()
        self._discontinuities += 1
        if self._discontinuities > _MAX_DISCONTINUITIES:
            raise Unavailable(UNEXPECTED_RESPONSE, f"{problem}; a proxy may be caching or altering it")
        log.warning("%s; reconnecting", problem)

    def subscribe(self, wake: Callable[[], None], application: asyncio.AbstractEventLoop | None) -> bool:
        """Has the I/O thread call `wake` once `take` may have an update. Returns false if that is so already.

        While a shared connection is running, this does not wake the I/O thread, which would cost more than an update.
        """
        with self._lock:
            session = self._session
            if session.items or self.is_finished:
                return False
            if session.error:
                self.disconnect()
                raise session.error
            if not session.loop:
                require_supported_runtime(application)
                session.loop = io_loop()
                Remote(session.loop, self._serve(session), application)
            elif session.loop is not io_loop():
                # The process has forked.
                self.disconnect()
                return False
            elif session.drained:
                session.loop.call_soon_threadsafe(session.drained.set)
                session.drained = None
            session.waiters.add(wake)
            return True

    def unsubscribe(self, wake: Callable[[], None]) -> None:
        with self._lock:
            self._session.waiters.discard(wake)

    @operation
    async def older(self, stream: str, count: int | None) -> tuple[list[Message], str | None, str | None]:
        """Reads the page before the oldest message. Returns the arguments of `take_older`."""
        if before := self._positions.of.get(stream, {}).get("oldest"):
            query = {"tail": count or self._page_size, "before": before, **AS_MESSAGES}
            try:
                response = await self._transport.send(Call("GET", stream_path(stream), query))
                start = response.headers["stream-offset"]
                earliest = response.headers["stream-earliest-offset"]
                return messages_of(_json.parse(response.content)), before, None if start == earliest else start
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

    async def _serve(self, session: _Session) -> None:
        transport = self._transport
        task = asyncio.current_task()
        assert task, "a coroutine runs in a task"
        try:
            transport.enter()
            transport.readers[task] = self.disconnect
            with suppress(Interrupted, asyncio.CancelledError):
                await until(self._run(session), session.ended)
            # Only the close of the client cancels this task, and then this raises.
            transport.enter()
        except Exception as error:  # noqa: BLE001
            session.error = error
        finally:
            transport.readers.pop(task, None)
            self._push(session, [])

    async def _run(self, session: _Session) -> None:
        def request(is_long_poll: bool) -> tuple[dict[str, Any], dict[str, Any]]:
            with self._lock:
                session.items.clear()
                return positions.query(), positions.body(is_long_poll)

        transport = self._transport
        positions = self._positions
        progress_at = time.monotonic()
        events = Events(transport.cluster, request, partial(self._receive, session), self._is_live)
        while True:
            with self._lock:
                if self._token_resets != transport.tokens.resets:
                    self._token_resets = transport.tokens.resets
                    positions.forbidden.clear()
                allowed = positions.of.keys() - positions.forbidden
                # The consumer must not move the position once it has been requested.
                session.items.clear()
                shared = self._shareable()
            if not allowed and positions.prefix is None:
                await asyncio.Event().wait()
            if shared:
                await self._share(session, *shared)
                continue
            updates = session.updates
            try:
                await events.read()
            except AccessDenied as error:
                forbidden = allowed.intersection(error.details.get("streams", ()))
                if not forbidden or forbidden == allowed:
                    raise
                await self._deliver(session, [{"stream": name, "error": "forbidden"} for name in sorted(forbidden)])
            if session.updates > updates:
                progress_at = time.monotonic()
            elif (
                not self._is_live
                and time.monotonic() - progress_at > transport.settings.timeout + transport.settings.retry_time
            ):
                raise Unavailable(UNAVAILABLE, f"the node cannot read {min(allowed)!r}; see its log")
            await events.pause(session.updates > updates)

    def _shareable(self) -> tuple[str, str] | None:
        """The stream and the offset, if this is a live `history()` that a shared connection can serve now."""
        if not (self._ends_at_close and self._is_live) or time.monotonic() < self._alone_until:
            return None
        with self._lock:
            [stream] = self._positions.of
            offset = self._positions.shareable(stream)
        return (stream, offset) if offset else None

    async def _share(self, session: _Session, stream: str, offset: str) -> None:
        def receive(item: Item) -> bool:
            # Its own connection finds out.
            if self._positions.may_be_inherited(item):
                return False
            size = byte_offset(item["streamNextOffset"]) - byte_offset(item["offset"]) if "data" in item else 0
            session.buffered_bytes = size + (session.buffered_bytes if session.items else 0)
            self._push(session, [item])
            return len(session.items) < _MAX_BUFFERED_ITEMS and session.buffered_bytes < _MAX_BUFFERED_BYTES

        with self._lock:
            self._positions.begin([])
        dismissal = await self._transport.feeds.serve(Member(stream, offset, receive))
        await self._drain(session)
        if dismissal is Dismissal.ALONE:
            self._alone_until = time.monotonic() + _ALONE_PERIOD

    async def _receive(self, session: _Session, items: list[Item], is_first: bool) -> bool:
        """Delivers an event. Returns whether to read the rest of the response."""
        error = items[-1].get("error") if items else None
        inherited = [await self._adopt(item["stream"]) for item in items if self._positions.may_be_inherited(item)]
        if any(inherited):
            return False
        with self._lock:
            if session is self._session:
                record = self._positions.begin if is_first else self._positions.record_starts
                record(items)
            if not self._is_live and (error == "stream_deleted" if items else is_first):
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
        if error == UNAVAILABLE:
            # The server would try for ever.
            return self._is_live
        return not (all(item.get("upToDate") for item in items) and self._shareable())

    async def _adopt(self, stream: str) -> bool:
        """Moves a saved position into the current incarnation, if that has inherited it as a fork or a copy."""
        offset = self._positions.of.get(stream, {}).get("next")
        call = Call("GET", stream_path(stream), {"offset": offset, "before": offset, **QUALIFIED})
        call.retry_time = FOREVER if self._is_live else None
        incarnation = None
        try:
            response = await self._transport.send(call)
            incarnation = response.headers["stream-incarnation"]
        except (NotFound, Conflict) as error:
            incarnation = error.headers.get("stream-incarnation") if error.code == "offset_trimmed" else None
        with self._lock:
            if incarnation:
                self._positions.adopt(stream, incarnation)
            self._positions.unconfirmed.discard(stream)
        return bool(incarnation)

    def _push(self, session: _Session, items: list[Item]) -> None:
        with self._lock:
            session.items.extend(items)
            waiters = session.waiters
            session.waiters = set()
        for wake in waiters:
            wake()

    async def _drain(self, session: _Session) -> None:
        """Waits until the application has taken all items, and asks for more."""
        with self._lock:
            if session.waiters:
                assert not session.items, "an item wakes all waiters"
                return
            drained = asyncio.Event()
            session.drained = drained
        await drained.wait()

    async def _deliver(self, session: _Session, items: list[Item]) -> None:
        if items:
            self._push(session, items)
            await self._drain(session)

    async def _load_snapshot(self, item: Item) -> Item | None:
        """Loads the newest snapshot, which may be newer than the item's, or gone."""
        query = {"offset": "snapshot", **QUALIFIED}
        headers = {"stream-incarnation": item["incarnation"]}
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
            state = _json.parse(response.content) if is_json(content_type) else state
        values = state if isinstance(state, list) else [state]
        return {"stream": item["stream"], "streamNextOffset": response.headers["stream-next-offset"], "state": values}
