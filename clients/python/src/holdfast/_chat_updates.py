"""Follows one answer: in its buffer while it runs, and in its record once it has ended."""

import asyncio
import time
from collections.abc import AsyncGenerator, Callable
from contextlib import aclosing
from dataclasses import dataclass, field, replace
from typing import Any

from ._chat_layout import Outcome, buffer_of
from ._chat_log import ChatLog
from ._chat_turns import LoadedTurn, is_ending, load_turn, recorded_turn
from ._chat_values import rest_of, size_of
from ._chat_writes import ChatCall
from ._errors import DELETED, HoldfastError
from ._loops import AsyncHistory
from ._runtime import spawn
from ._transport import operation
from ._wire import byte_offset, incarnation_of

OpenHistory = Callable[..., AsyncHistory]
"""Unlike `follow()`, `history()` shares its connection with the client's other readers."""

# A trim of the question, a substitute and the deletion of a closed chat cause no event, so a reader must poll.
_FIRST_POLL = 0.5
_MAX_POLL = 5.0


@dataclass(frozen=True)
class Progress:
    """How much of an attempt a reader has."""

    offset: str
    """The offset in the buffer, which names the attempt."""
    size: int
    """The `size_of()` of its values."""


@dataclass(frozen=True)
class StoredUpdate:
    values: list[Any]
    discard: bool
    """The earlier values are void."""
    outcome: Outcome = field(default_factory=dict)
    """The last update has this, and all others `progress`."""
    progress: Progress | None = None


class TurnFollower:
    """It runs on the event loop of its reader."""

    def __init__(self, history: OpenHistory, call: ChatCall, turn: LoadedTurn, progress: Progress | None = None):
        self._transport = call.transport
        self._history = history
        self._call = call
        self._turn = turn
        self._progress = progress
        self._runs_until = 0.0
        """A buffer that is open but silent may have been given up."""
        self._is_whole = False
        """The reader has all values of a closed buffer."""

    async def updates(self) -> AsyncGenerator[StoredUpdate | None, None]:
        """Yields what the reader lacks of the turn up to its ending, or `None` at the deletion of its chat."""
        turn = self._turn
        if turn.outcome:
            yield self._rest_of(turn)
            return
        if turn.attempt and turn.values and turn.buffer.offset:
            update = self._rest_of(turn)
            if update.discard or update.values:
                self._progress = Progress(turn.buffer.offset, size_of(turn.values))
                yield replace(update, progress=self._progress)

        position = {"next": self._progress.offset} if self._progress else None
        async with self._history(buffer_of(self._call.chat, turn.asked), position=position) as buffer:
            ending = spawn(self._await_ending())
            ending.add_done_callback(lambda _: buffer.close())
            try:
                async with aclosing(self._updates_of(buffer)) as updates:
                    async for update in updates:
                        yield update
                        if update.outcome:
                            return
                ended = await ending
            finally:
                ending.cancel()
        yield self._last_update(ended) if ended else None

    async def _updates_of(self, buffer: AsyncHistory) -> AsyncGenerator[StoredUpdate, None]:
        is_trimmed = False
        async for update in buffer:
            self._runs_until = 0 if update.type == "deleted" or update.closed else time.monotonic() + _MAX_POLL
            # Either another attempt or the record follows. The reader keeps its values until it is known which.
            if update.type == "deleted":
                is_trimmed = False
                continue
            assert buffer.position, "an update has a position"
            offset = buffer.position["next"]
            earlier = self._progress
            continued = earlier if earlier and incarnation_of(earlier.offset) == incarnation_of(offset) else None
            start = update.messages[0].offset if update.messages else offset
            # `history()` takes what retention has left for the beginning.
            is_trimmed |= update.type == "trimmed" or (not continued and byte_offset(start) > 0)
            if is_trimmed:
                continue
            added = update.values
            discard = earlier is not None and not continued
            if is_ending(self._turn.asked, update.close_reason):
                yield StoredUpdate(added, discard, {"closeReason": update.close_reason})
                return
            self._is_whole = update.closed and bool(added or continued)
            if added:
                self._progress = Progress(offset, (continued.size if continued else 0) + size_of(added))
                yield StoredUpdate(added, discard, progress=self._progress)

    def _rest_of(self, turn: LoadedTurn) -> StoredUpdate:
        progress = self._progress
        if progress and incarnation_of(progress.offset) == turn.attempt:
            return StoredUpdate(rest_of(turn.values, progress.size), False, turn.outcome)
        return StoredUpdate(turn.values, progress is not None, turn.outcome)

    def _last_update(self, ended: LoadedTurn) -> StoredUpdate:
        # A substitute is a fork of the buffer, and does not name its attempt.
        if self._is_whole and self._progress and not ended.attempt and size_of(ended.values) == self._progress.size:
            return StoredUpdate([], False, ended.outcome)
        return self._rest_of(ended)

    async def _await_ending(self) -> LoadedTurn | None:
        """Returns `None` if the chat is deleted."""
        tasks = [spawn(self._await_record()), spawn(self._poll_ending())]
        try:
            done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
            return done.pop().result()
        finally:
            for task in tasks:
                task.cancel()

    async def _await_record(self) -> LoadedTurn | None:
        asked = self._turn.asked
        async with self._history(self._call.chat, position={"next": asked.next}) as chat:
            async for update in chat:
                if update.type == "deleted":
                    return None
                log = ChatLog(self._call, asked.next)
                log.append(update.messages)
                if turn := recorded_turn(log, asked):
                    return turn
        # The chat is closed, and its answers continue.
        return await asyncio.Future[LoadedTurn]()

    async def _poll_ending(self) -> LoadedTurn | None:
        pause = _FIRST_POLL
        while True:
            await asyncio.sleep(pause)
            if self._transport.is_closed:
                raise HoldfastError("client_closed", "the client is closed")
            if time.monotonic() < self._runs_until:
                pause = _FIRST_POLL
                continue
            pause = min(2 * pause, _MAX_POLL)
            try:
                if ended := await self._find_ending():
                    return ended
            except HoldfastError as error:
                # A reader outlasts an outage, and its loops report the errors that are permanent.
                if error.code in DELETED:
                    return None

    @operation
    async def _find_ending(self) -> LoadedTurn | None:
        """Workers skip a trimmed question without learning its id, so its readers end it:

        1. An attempt claims the buffer, and then fails it if the question is trimmed.
        2. A reader finds the question trimmed, and then the buffer missing. Any attempt claims it later, and so fails.
        """
        asked = self._turn.asked
        log = ChatLog(self._call, asked.next)
        await log.read_newer()
        is_lost = log.has_lost(asked)
        turn = await load_turn(log, asked)
        if turn.outcome:
            return turn
        if is_lost and not turn.buffer.offset:
            return LoadedTurn(asked, [], {"closeReason": "failed"})
        # The worker may have died before it wrote the record, and no other gets this question.
        if is_lost and turn.buffer.close_reason:
            return replace(turn, outcome={"closeReason": turn.buffer.close_reason})
        return None
