"""Shares connections among the live `history()` loops of a client.

A feed is one connection, and a member is a loop that it serves. These rules keep the loops independent:

- A loop never joins a running response, whose earlier items it would miss. New loops get a new feed, which requests
  their positions. Two loops on one stream share a feed only if their positions are equal.
- Feeds merge only once they are up to date, and with feeds of a similar size. The start of a loop therefore rarely
  reconnects the others.
- A feed waits for no consumer. It dismisses a member whose buffer is full.
- A feed that stalls is divided, until the stream that causes it is alone.

A feed handles only the common case. It dismisses a member with any other, which then uses a connection of its own.
"""

import asyncio
import contextvars
import enum
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any

from . import _json
from ._cluster import Cluster
from ._errors import HoldfastError
from ._events import STALL_TIMEOUT, Events, Stalled
from ._positions import BEGINNING, UNAVAILABLE, Item
from ._runtime import spawn

# The default of `http.follow_streams`.
_MAX_STREAMS = 256
# Starts and polls are spaced the further, the more loops there are.
_MAX_SPACING = 0.05
_SPACING_PER_STREAM = 0.001
_MAX_STARTING = 2
# So few feeds are not worth a reconnection, and a feed with so few streams is cheap to reconnect.
_FEW_FEEDS = 2
_FEW_STREAMS = 16
_PARTS = 4


class Dismissal(enum.Enum):
    SLOW = enum.auto()
    """The member may return once its consumer has emptied the buffer."""
    ALONE = enum.auto()
    """The member needs a connection of its own for a while."""


@dataclass(eq=False)
class Member:
    stream: str
    next: str
    """The offset after the items that it has received. Its consumer may be behind that."""
    receive: Callable[[Item], bool]
    """Buffers an item, and returns whether there is space for more."""
    feed: "_Feed | None" = None
    context: contextvars.Context = field(default_factory=contextvars.copy_context)
    dismissed: asyncio.Future[Dismissal] = field(default_factory=asyncio.Future)

    def dismiss(self, reason: Dismissal) -> None:
        if self.feed:
            self.feed.remove(self)
        if not self.dismissed.done():
            self.dismissed.set_result(reason)


# The members of each stream, which all have the same position.
_Streams = dict[str, list[Member]]


class _Feed:
    def __init__(self, feeds: "Feeds", streams: _Streams) -> None:
        self.streams = streams
        self.created_at = time.monotonic()
        self.events = Events(feeds.cluster, self._request, self._receive)
        self._feeds = feeds
        self._behind: set[str] = set()
        self._unwanted: set[str] = set()
        self._has_progress = False
        members = self._members()
        for member in members:
            member.feed = self
        feeds.running.add(self)
        self._task = members[0].context.copy().run(spawn, self._run())

    @property
    def is_up_to_date(self) -> bool:
        return self.events.has_started and not self._behind

    def _members(self) -> list[Member]:
        return [member for members in self.streams.values() for member in members]

    def remove(self, member: Member) -> None:
        member.feed = None
        self.streams[member.stream].remove(member)
        if not self.streams[member.stream]:
            del self.streams[member.stream]
            self._behind.discard(member.stream)
        if not self.streams:
            self.end()

    def end(self) -> _Streams:
        """Gives up the members. An event that is still being read reaches none of them."""
        streams = self.streams
        self.streams = {}
        self._task.cancel()
        self._feeds.running.discard(self)
        self._feeds.schedule()
        return streams

    def _request(self, is_long_poll: bool) -> tuple[dict[str, Any], dict[str, Any]]:
        self._unwanted.clear()
        return {}, {"streams": {name: members[0].next for name, members in self.streams.items()}}

    async def _run(self) -> None:
        try:
            while True:
                self._has_progress = False
                await self.events.read(is_behind=lambda: bool(self._behind))
                await self.events.pause(self._has_progress)
                await asyncio.sleep(_spacing(len(self.streams)))
        except Stalled:
            self._divide(self._behind)
        except HoldfastError as error:
            if error.code == "too_many_streams":
                self._feeds.max_streams = min(self._feeds.max_streams, max(len(self.streams) // 2, 1))
            if error.status in (400, 403, 413):
                self._divide(set(error.details.get("streams", ())))
        finally:
            # Each loop repeats the request, and raises the error itself.
            for member in self._members():
                member.dismiss(Dismissal.ALONE)

    def _divide(self, suspects: set[str]) -> None:
        """Separates the suspects from the other streams, and from each other. Without any, all are suspect."""
        names = [name for name in self.streams if name in suspects] or list(self.streams)
        if len(names) == 1:
            for member in self.streams[names.pop()].copy():
                member.dismiss(Dismissal.ALONE)
        streams = self.end()
        parts = [{name: streams.pop(name) for name in names[index::_PARTS]} for index in range(_PARTS)]
        for part in filter(None, [*parts, streams]):
            _Feed(self._feeds, part)

    async def _receive(self, items: list[Item], is_first: bool) -> bool:
        for item in items:
            if members := self.streams.get(item["stream"]):
                self._distribute(item, members.copy())
            else:
                self._unwanted.add(item["stream"])
        if is_first or len(self._feeds.running) > _FEW_FEEDS:
            self._feeds.schedule()
        # The streams of loops that have left stay in the response, until they are the greater part of it.
        return len(self._unwanted) <= len(self.streams)

    def _distribute(self, item: Item, members: list[Member]) -> None:
        stream = item["stream"]
        error = item.get("error")
        position = members[0].next
        if error or item.get("upToDate"):
            self._behind.discard(stream)
        else:
            self._behind.add(stream)
        if error == UNAVAILABLE:
            return
        following = BEGINNING if error == "stream_deleted" else item["streamNextOffset"]
        self._has_progress |= following != position
        for member in members:
            assert member.next == position, "the members of a stream have one position"
            member.next = following
            # A consumer may modify its values at once, in another thread, so only the last gets the originals.
            is_copied = member is not members[-1] and isinstance(item.get("data"), list)
            has_space = member.receive(_json.copy(item) if is_copied else item)
            if not has_space or item.get("streamClosed"):
                # A replay is better served by a connection that waits for its consumer.
                member.dismiss(Dismissal.SLOW if item.get("upToDate") else Dismissal.ALONE)


def _spacing(streams: int) -> float:
    return min(streams * _SPACING_PER_STREAM, _MAX_SPACING)


class Feeds:
    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.running: set[_Feed] = set()
        self.max_streams = _MAX_STREAMS
        self._waiting: dict[Member, None] = {}
        self._is_scheduled = False
        self._arranged_at = 0.0

    async def serve(self, member: Member) -> Dismissal:
        """Passes the items of its stream to a member, until it is dismissed."""
        self._waiting[member] = None
        self.schedule()
        try:
            return await member.dismissed
        finally:
            self._waiting.pop(member, None)
            if member.feed:
                member.feed.remove(member)

    def schedule(self) -> None:
        if not self._is_scheduled:
            self._is_scheduled = True
            due = self._arranged_at + _spacing(sum(len(feed.streams) for feed in self.running))
            asyncio.get_running_loop().call_later(max(due - time.monotonic(), 0), self._arrange)

    def _arrange(self) -> None:
        self._is_scheduled = False
        self._arranged_at = time.monotonic()
        recent = self._arranged_at - STALL_TIMEOUT
        # Under overload, more loops wait for each new feed.
        if sum(not feed.events.has_started and feed.created_at > recent for feed in self.running) < _MAX_STARTING:
            self._admit()
            self._merge()
        elif self._waiting:
            self.schedule()

    def _admit(self) -> None:
        groups: list[_Streams] = []
        for member in self._waiting:
            if not any(self._combine(group, {member.stream: [member]}) for group in groups):
                groups.append({member.stream: [member]})
        self._waiting.clear()
        for group in groups:
            _Feed(self, group)

    def _merge(self) -> None:
        candidates = sorted((feed for feed in self.running if feed.is_up_to_date), key=lambda feed: len(feed.streams))
        # The smallest feed may fit no other, so a few more get their chance.
        for first in range(min(len(candidates) - _FEW_FEEDS, _PARTS)):
            streams: _Streams = {}
            merged: list[_Feed] = []
            for feed in candidates[first:]:
                is_similar = not merged or len(feed.streams) <= max(_FEW_STREAMS, 2 * len(streams))
                if is_similar and self._combine(streams, feed.streams):
                    merged.append(feed)
            if len(merged) > 1:
                for feed in merged:
                    feed.end()
                _Feed(self, streams)
                return

    def _combine(self, streams: _Streams, added: _Streams) -> bool:
        """Adds to `streams`, if one request can serve both."""
        common = [name for name in added if name in streams]
        if len(streams) + len(added) - len(common) > self.max_streams:
            return False
        if any(streams[name][0].next != added[name][0].next for name in common):
            return False
        for name, members in added.items():
            streams.setdefault(name, []).extend(members)
        return True
