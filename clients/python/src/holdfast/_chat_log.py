"""A contiguous part of one incarnation of a chat's stream, which grows at both ends on demand."""

import re
from collections.abc import Callable, Mapping
from typing import Any

from . import _json
from ._call import Call
from ._chat_layout import Asked, asked_in, is_record, title_in
from ._chat_values import WHITE_SPACE, is_blank
from ._chat_writes import LINEARIZABLE, ChatCall
from ._errors import DELETED, HoldfastError
from ._runtime import Coro, T
from ._wire import AS_MESSAGES, Message, byte_offset, incarnation_of, messages_of, stream_path

# A turn has two messages. The rest is for titles, and for records that follow later questions.
_SLACK = 4
_MAX_PAGE = 1024
_TITLE_CHARACTERS = 100
# Each restart needs another deletion during the operation.
_MAX_RESTARTS = 3


class ChatLog:
    """Once it is open, its reads fail with an error of `DELETED` if its incarnation is gone."""

    def __init__(self, call: ChatCall, offset: str = "") -> None:
        """An empty part at this offset, which grows only towards the tail."""
        self.call = call
        self.questions: list[Asked] = []
        """In the order of the stream."""
        self.next = offset
        """The end of this part. It is empty if the chat does not exist."""
        self.is_behind = bool(offset)
        """The last read has ended before the tail."""
        self.headers: Mapping[str, str] = {}
        """Those of the last read."""
        self._start: str | None = None
        """The start of this part, unless nothing precedes it."""
        self._earliest = 0
        self._page_size = 16
        self._title: str | None = None
        self._records: dict[tuple[str, str], Message] = {}

    @classmethod
    async def open(cls, call: ChatCall, turns: int, before: str | None = None) -> "ChatLog":
        """Reads about this many turns, up to the tail or to `before`."""
        log = cls(call)
        try:
            messages = await log._read(tail=min(2 * turns + _SLACK, _MAX_PAGE) if turns else 1, before=before)
        except HoldfastError as error:
            # A page before trimmed data is empty.
            if error.code not in ("offset_trimmed", *DELETED):
                raise
            return log
        log.next = log.headers["stream-next-offset"]
        log.is_behind = before is not None
        log._prepend(messages)
        return log

    @classmethod
    async def whole(cls, call: ChatCall) -> "ChatLog":
        log = await cls.open(call, _MAX_PAGE)
        await log.extend_until(lambda: False)
        return log

    @property
    def has_older(self) -> bool:
        return self._start is not None

    @property
    def is_trimmed(self) -> bool:
        """Whether the chat has lost its beginning."""
        return self._earliest > 0

    def owns(self, asked: Asked) -> bool:
        """Whether the question is of this incarnation."""
        return bool(self.next) and incarnation_of(self.next) == incarnation_of(asked.next)

    def has_lost(self, asked: Asked) -> bool:
        """Whether the question was trimmed by the time of the last read."""
        return self._earliest >= byte_offset(asked.next)

    def record_of(self, asked: Asked) -> dict[str, Any] | None:
        message = self.message_of_record(asked)
        return message.value if message else None

    def message_of_record(self, asked: Asked) -> Message | None:
        return self._records.get((asked.id, asked.token or ""))

    def append(self, messages: list[Message]) -> None:
        """Adds the messages at `next`."""
        for message in messages:
            value = message.value
            if asked := asked_in(self.call.chat, message):
                self.questions.append(asked)
            if is_record(value):
                self._records.setdefault((value["answer"], str(value.get("token") or "")), message)
            title = title_in(value)
            if title is not None:
                self._title = title
            self.next = message.next

    async def read_newer(self) -> None:
        """Reads the page after this part."""
        try:
            messages = await self._read(offset=self.next)
        except HoldfastError as error:
            if error.code != "offset_trimmed":
                raise
            self.next = error.headers["stream-earliest-offset"]
            self._earliest = byte_offset(self.next)
            self.is_behind = True
        else:
            self.append(messages)
            self.is_behind = "stream-up-to-date" not in self.headers

    async def refresh(self) -> None:
        """Reads up to the tail as it is now."""
        await self.read_newer()
        while self.is_behind:
            await self.read_newer()

    async def exists(self) -> bool:
        """Reads up to the tail."""
        try:
            await self.refresh()
        except HoldfastError as error:
            if error.code not in DELETED:
                raise
            return False
        return True

    async def extend_until(self, holds: Callable[[], object]) -> None:
        """Reads older pages until the condition holds, or there is none."""
        while not holds() and self._start is not None:
            try:
                messages = await self._read(tail=self._page_size, before=self._start)
            except HoldfastError as error:
                if error.code != "offset_trimmed":
                    raise
                self._start = None
            else:
                self._prepend(messages)
                self._page_size = min(2 * self._page_size, _MAX_PAGE)

    async def find_last(self, matches: Callable[[Asked], bool]) -> Asked | None:
        def find() -> Asked | None:
            return next(filter(matches, reversed(self.questions)), None)

        await self.extend_until(find)
        return find()

    async def find(self, id: str) -> Asked | None:
        return await self.find_last(lambda asked: asked.id == id)

    async def last_questions(self, count: int) -> list[Asked]:
        await self.extend_until(lambda: len(self.questions) >= count)
        return self.questions[max(0, len(self.questions) - count) :]

    async def branch_of(self, asked: Asked, turns: int) -> list[Asked]:
        """The question, after at most this many earlier turns that it follows. Decisions do not count."""
        branch = [asked]
        remaining = turns
        while True:
            if "decisions" not in branch[0].question:
                remaining -= 1
            parent = await self._parent_of(branch[0]) if remaining >= 0 else None
            if not parent:
                break
            branch.insert(0, parent)
        # The answer that a decision continues may be trimmed.
        while len(branch) > 1 and "decisions" in branch[0].question:
            del branch[0]
        return branch

    async def _parent_of(self, asked: Asked) -> Asked | None:
        parent = asked.question.get("parent", ...)
        if parent is None:
            return None
        return await self.find_last(lambda other: other.offset < asked.offset and parent in (..., other.id))

    async def title(self) -> str:
        """The last one that was stored, or else the beginning of the first text."""
        await self.extend_until(lambda: self._title is not None)
        if self._title:
            return self._title
        prompts = (asked.question["prompt"] for asked in self.questions)
        first = next((prompt for prompt in prompts if not is_blank(prompt)), "")
        return re.sub(f"[{WHITE_SPACE}]+", " ", first.strip(WHITE_SPACE))[:_TITLE_CHARACTERS]

    def _prepend(self, messages: list[Message]) -> None:
        """Adds the page of the last read."""
        older = ChatLog(self.call)
        older.append(messages)
        self.questions = older.questions + self.questions
        self._records |= older._records
        if self._title is None:
            self._title = older._title
        start = self.headers["stream-offset"]
        self._start = start if byte_offset(start) > self._earliest else None

    async def _read(self, **bounds: object) -> list[Message]:
        query = {**bounds, **AS_MESSAGES, **LINEARIZABLE}
        response = await self.call.transport.send(Call("GET", stream_path(self.call.chat), query))
        self.headers = response.headers
        self._earliest = byte_offset(self.headers.get("stream-earliest-offset", "0"))
        return messages_of(_json.parse(response.content))


async def despite_deletion(start: Callable[[], Coro[T]]) -> T:
    """Runs an operation that opens a log, and starts it again if the chat is deleted meanwhile."""
    for _ in range(_MAX_RESTARTS):
        try:
            return await start()
        except HoldfastError as error:
            if error.code not in ("stream_recreated", *DELETED):
                raise
    return await start()
