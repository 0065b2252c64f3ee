"""A reader's position in each stream: what it requests, and what the items of a response mean. No I/O."""

import base64
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any, Literal, TypedDict

from ._errors import require
from ._wire import Message, byte_offset, compact_messages, incarnation_of, stream_path

# An item of an event of `POST /v1/follow`.
Item = dict[str, Any]
# The error of an item whose stream cannot be read now. The server keeps trying.
UNAVAILABLE = "stream_unavailable"
# The offset of a stream that is read from its beginning once it exists.
BEGINNING = "-1"


class Position(TypedDict, total=False):
    """The part of a stream that has been delivered. It can be stored as JSON."""

    next: str
    oldest: str | None
    closed: bool


@dataclass(frozen=True)
class Update:
    type: Literal["messages", "snapshot", "trimmed", "deleted", "forbidden", "heartbeat"]
    stream: str
    messages: list[Message] = field(default_factory=list)
    up_to_date: bool = False
    closed: bool = False
    close_reason: str | None = None
    """With `closed`: `complete`, `failed`, `cancelled` or `abandoned`."""

    @property
    def values(self) -> list[Any]:
        return [message.value for message in self.messages]


class Positions:
    def __init__(
        self, streams: Iterable[str], prefix: str | None, saved: Mapping[str, Position] | None, start: dict[str, Any]
    ) -> None:
        self.prefix = prefix
        self.of: dict[str, Position] = {}
        """A position is empty until the server has chosen the start. It is replaced, never modified."""
        self.forbidden: set[str] = set()
        self.unconfirmed: set[str] = set()
        """The streams whose saved position may be that of their source or their original."""
        self.has_started = saved is not None
        self._start = start
        self._skips_history = bool(start) and start.get("offset") != "snapshot"
        self._up_to_date: dict[str, bool] = {}
        saved = saved or {}
        # A single position would match no stream, and every message would be delivered again.
        is_valid = isinstance(saved, Mapping) and not isinstance(saved.get("next"), str)
        require(is_valid, "positions must be those of an earlier follow(): a dict with a position for each stream")
        for name in streams if prefix is None else [name for name in saved if name.startswith(prefix)]:
            self.add(name, saved.get(name))

    def add(self, stream: str, position: Position | None) -> None:
        stream_path(stream)
        is_valid = position is None or (isinstance(position, dict) and isinstance(position.get("next"), str))
        require(is_valid, f"{position!r} is not a position that a reader has returned")
        if position and incarnation_of(position["next"]) and stream not in self.of:
            self.unconfirmed.add(stream)
        self.of.setdefault(stream, position or {})
        self.forbidden.clear()

    def remove(self, stream: str) -> None:
        self.of.pop(stream, None)
        self.unconfirmed.discard(stream)
        self._up_to_date.pop(stream, None)

    def may_be_inherited(self, item: Item) -> bool:
        """Whether an item may report a deletion only because the stream is a fork or a copy."""
        return item.get("error") == "stream_deleted" and item["stream"] in self.unconfirmed

    def adopt(self, stream: str, incarnation: str) -> None:
        if stream in self.unconfirmed:
            offset = self.of[stream]["next"].partition("~")[0]
            # A fork of a closed stream goes on.
            self.of[stream] = {**self.of[stream], "next": f"{offset}~{incarnation}", "closed": False}

    def query(self) -> dict[str, Any]:
        # Under a prefix, a stream without a position was created after the start.
        return {} if self.prefix is not None and self.has_started and self._skips_history else self._start

    def body(self, is_long_poll: bool) -> dict[str, Any]:
        body: dict[str, Any] = {"streams": {}} if self.prefix is None else {"streams": {}, "prefix": self.prefix}
        for name, position in self.of.items():
            if name in self.forbidden:
                continue
            # A closed stream among `streams` would end every long-poll at once.
            if position.get("closed") and (is_long_poll or self.prefix is not None):
                body.setdefault("closed", {})[name] = incarnation_of(position["next"])
            else:
                body["streams"][name] = position.get("next")
        return body

    def begin(self, items: list[Item]) -> None:
        """Records the start of every stream from the first event of a response, so that it is chosen only once."""
        unknown = self.forbidden | {item["stream"] for item in items if item.get("error") == UNAVAILABLE}
        self.record_starts(items, is_first=True)
        self.of |= {name: {"next": BEGINNING} for name, at in self.of.items() if not at and name not in unknown}
        self.has_started = True

    def record_starts(self, items: list[Item], is_first: bool = False) -> None:
        """A listed stream that was unavailable at first has its start in a later event."""
        for item in items:
            position = self.of.get(item["stream"])
            if "error" in item or position or (position is None and not is_first):
                continue
            if self._skips_history and self.query():
                offset = item["offset"]
                self.of[item["stream"]] = {"next": offset, "oldest": offset if byte_offset(offset) else None}

    def shareable(self, stream: str) -> str | None:
        """The offset at which a request without start parameters can continue this stream, if there is one."""
        offset = self.of[stream].get("next", None if self._start else BEGINNING)
        # The stream `a` is also `_default/a`, and a response has only one of the two names.
        is_special = self._start.get("offset") == "snapshot" or stream.startswith("_default/")
        return offset if offset and not is_special and (offset == BEGINNING or incarnation_of(offset)) else None

    def is_continued_by(self, item: Item) -> bool:
        """Whether the data of an item starts exactly at the position, so that nothing is omitted or repeated."""
        expected = self.of.get(item["stream"], {}).get("next", BEGINNING)
        if "data" not in item or item["offset"] == expected or not expected[:1].isdecimal():
            return True
        is_same_stream = incarnation_of(expected) in ("", incarnation_of(item["offset"]))
        return is_same_stream and byte_offset(expected) == byte_offset(item["offset"])

    def gap_before(self, item: Item) -> Update | None:
        """Reports that a stream which is read from its beginning no longer has it."""
        expected = self.of.get(item["stream"], {}).get("next", BEGINNING)
        if expected == BEGINNING and "data" in item and byte_offset(item["offset"]):
            self.of[item["stream"]] = {"next": item["offset"]}
            return Update("trimmed", item["stream"])
        return None

    def advance(self, item: Item) -> Update | None:
        """Moves past an item. Returns an update, unless the item has nothing new."""
        stream = item["stream"]
        error = item.get("error")
        if error == UNAVAILABLE:
            return None
        if error == "forbidden":
            self.forbidden.add(stream)
            return Update("forbidden", stream)
        if error == "stream_deleted":
            self.remove(stream)
            if self.prefix is None:
                self.of[stream] = {"next": BEGINNING}
            return Update("deleted", stream)
        self.unconfirmed.discard(stream)
        up_to_date = item.get("upToDate", False)
        closed = item.get("streamClosed", False)
        close_reason = item.get("closeReason", "complete") if closed else None
        kind: Any = "snapshot" if "state" in item else "messages"
        if error:
            kind = "trimmed"
        update = Update(kind, stream, _messages(item), up_to_date, closed, close_reason)
        before = self.of.get(stream, {})
        has_changed = (up_to_date, closed) != (self._up_to_date.get(stream), before.get("closed", False))
        oldest = before.get("oldest") if kind == "messages" else None
        self.of[stream] = {"next": item["streamNextOffset"], "oldest": oldest, "closed": closed}
        self._up_to_date[stream] = up_to_date
        return update if has_changed or update.messages or kind != "messages" else None


def _messages(item: Item) -> list[Message]:
    data = item.get("data")
    end = item["streamNextOffset"]
    if "state" in item:
        return [Message(value, end, end) for value in item["state"]]
    if not data:
        return []
    if "sizes" in item:
        return compact_messages(item["offset"], data, item["sizes"], item["times"])
    return [Message(base64.b64decode(data) if item.get("encoding") == "base64" else data, item["offset"], end)]
