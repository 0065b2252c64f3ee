"""The web server's side of a chat: it asks, stops and reads. See `_chat_worker` for the side that answers."""

import asyncio
from collections.abc import AsyncGenerator, Callable
from contextlib import aclosing, suppress
from typing import Any

from ._cancel import cancel_or_create
from ._chat_layout import answer_stream_of, bucket_of, substitute_of
from ._chat_losses import was_skipped
from ._chat_turns import LoadedTurn, Turn, content_of, is_retraction, load_turns
from ._errors import Conflict, HoldfastError, NotFound, require
from ._loops import AsyncHistory, read_all
from ._positions import BEGINNING, Position
from ._reader import Reader
from ._reschedule import reschedule
from ._seq import JobAddress
from ._stream import AsyncStream
from ._transport import Transport, operation
from ._wire import JSON, Message, present
from ._writes import Ending, Target

ChatEvent = dict[str, Any]
"""Has `question`, `answer`, `deleted`, or nothing in a heartbeat. It is for a page, so its JSON is TypeScript's."""

LAST = 50
# The server reports a trim only to readers that miss data, so the others must poll.
_FIRST_POLL = 0.5
_MAX_POLL = 5


class AsyncChat:
    def __init__(
        self, transport: Transport, history: Callable[..., AsyncHistory], name: str, subscription: str | None
    ) -> None:
        bucket = bucket_of(name)
        self.name = name
        self._transport = transport
        self._history = history
        self._job = JobAddress(subscription or bucket, name)

    def answer_stream(self, id: str) -> str:
        """The name of the response that answers a question."""
        return answer_stream_of(self.name, id)

    @operation
    async def ask(self, id: str, prompt: str) -> None:
        """Stores a question, and creates the chat if necessary. Of several calls with one id, the first counts."""
        # Rejects an id that could get no answer.
        self.answer_stream(id)
        require(isinstance(prompt, str), f"prompt must be a str, not {type(prompt).__name__}")
        questions = AsyncStream(self._transport, self.name, JSON)
        try:
            await questions.create()
        except Conflict as error:
            # The application may have created it with options of its own.
            if error.code != "stream_exists":
                raise
        await questions.append({"id": id, "prompt": prompt}, key=id)

    @operation
    async def stop(self, id: str) -> Ending:
        """Ends an answer as `cancelled`, whether it is queued, running or between attempts. An earlier ending stays."""
        answer = Target(self._transport, self.answer_stream(id), "text/plain")
        try:
            ending = await cancel_or_create(answer, None)
        except HoldfastError as error:
            if error.code != "stream_gone":
                raise
            substitute = Target(self._transport, substitute_of(answer.name), "text/plain")
            ending = await cancel_or_create(substitute, None)
        # The cancellation cannot find a job that has failed before it claimed the response.
        if ending.close_reason == "cancelled":
            await reschedule(self._transport, self._job)
        return ending

    @operation
    async def read(self, *, last: int = LAST) -> list[Turn]:
        """The last turns as they are now. A chat that does not exist has none."""
        try:
            reader = Reader(self._transport, [self.name], None, None, last, live=False)
            messages = await read_all(reader, self.name)
        except NotFound as error:
            if error.code not in ("stream_not_found", "stream_gone"):
                raise
            return []
        turns = await self._load(messages)
        return [loaded.turn for loaded in turns]

    async def follow(
        self, *, last: int = LAST, after: str | None = None, heartbeat: float | None = None
    ) -> AsyncGenerator[ChatEvent, None]:
        """Yields the last questions and then new ones, each followed by the updates of its answer.

        `after` is the `next` of a turn, and overrides `last`. An empty event follows `heartbeat` seconds of silence.
        """
        position = _position_at(after)
        while True:
            async with aclosing(self._follow_incarnation(last, position, heartbeat)) as events:
                async for event in events:
                    is_deleted = "deleted" in event
                    yield event
                    if is_deleted:
                        break
                else:
                    return
            position = {"next": BEGINNING}

    async def _follow_incarnation(
        self, last: int, position: Position | None, heartbeat: float | None
    ) -> AsyncGenerator[ChatEvent, None]:
        """The caller must stop at the event `deleted`."""
        async with self._history(self.name, last=last, position=position, heartbeat=heartbeat) as questions:
            async for update in questions:
                if update.type == "heartbeat":
                    yield {}
                elif update.type == "deleted":
                    yield {"deleted": True}
                turns = await self._load(update.messages)
                for loaded in turns:
                    async with aclosing(self._follow_turn(loaded, heartbeat)) as events:
                        async for event in events:
                            yield event

    async def _follow_turn(self, loaded: LoadedTurn, heartbeat: float | None) -> AsyncGenerator[ChatEvent, None]:
        turn = loaded.turn
        yield {"question": {"id": turn.id, "prompt": turn.prompt}}
        if loaded.offset or turn.close_reason:
            yield _answer_event(turn, turn.text, turn.parts, turn.close_reason, discard=False)
        if turn.close_reason:
            return
        stream = self.answer_stream(turn.id)
        async with self._history(stream, position=_position_at(loaded.offset), heartbeat=heartbeat) as answer:
            # Unlike one `follow()` of all three streams, calls of `history()` share the client's connections.
            substituted = asyncio.create_task(self._await_substitute(stream))
            deleted = asyncio.create_task(self._await_deletion(turn.next))
            skipped = asyncio.create_task(self._await_skip(turn, answer))
            for task in (substituted, deleted, skipped):
                task.add_done_callback(lambda _: answer.close())
            try:
                async with aclosing(_events_of_answer(loaded, answer)) as events:
                    async for event in events:
                        has_ended = "closeReason" in event.get("answer", {})
                        yield event
                        if has_ended:
                            return
                if deleted.done():
                    deleted.result()
                    yield {"deleted": True}
                elif skipped.done():
                    skipped.result()
                    yield _answer_event(turn, "", [], "failed", discard=True)
                elif close_reason := await substituted:
                    # Whatever the answer's stream holds is not an answer.
                    yield _answer_event(turn, "", [], close_reason, discard=True)
            finally:
                substituted.cancel()
                deleted.cancel()
                skipped.cancel()

    async def _await_skip(self, turn: Turn, answer: AsyncHistory) -> None:
        """Polls while the answer is missing."""
        pause = _FIRST_POLL
        while True:
            await asyncio.sleep(pause)
            pause = min(2 * pause, _MAX_POLL)
            position = answer.position
            is_missing = not position or position["next"] == BEGINNING
            # A reader outlasts an outage, and its loops report the errors that are permanent.
            with suppress(HoldfastError):
                if is_missing and await self._was_skipped(turn):
                    return

    @operation
    async def _was_skipped(self, turn: Turn) -> bool:
        return await was_skipped(self._transport, self.name, turn.next, self.answer_stream(turn.id))

    async def _await_deletion(self, offset: str) -> None:
        """Waits for the deletion of the chat that has this offset, after which an answer may never end."""
        async with self._history(self.name, position={"next": offset}) as questions:
            async for update in questions:
                if update.type == "deleted":
                    return
        # The chat is closed, and its answers continue.
        await asyncio.Event().wait()

    async def _await_substitute(self, answer: str) -> str | None:
        async with self._history(substitute_of(answer)) as substitute:
            async for update in substitute:
                if update.closed:
                    return update.close_reason
        return None

    @operation
    async def _load(self, messages: list[Message]) -> list[LoadedTurn]:
        return await load_turns(self._transport, self.name, messages)


async def _events_of_answer(loaded: LoadedTurn, answer: AsyncHistory) -> AsyncGenerator[ChatEvent, None]:
    """An answer that has lost output to a trim has no content, and ends as `failed`."""
    attempt = list(loaded.values)
    is_trimmed = False
    async for update in answer:
        if update.type == "deleted":
            attempt.clear()
            is_trimmed = False
        is_trimmed |= update.type == "trimmed"
        attempt += update.values
        # An event cannot remove a part of the text, so it repeats what remains.
        discard = update.type == "deleted" or any(map(is_retraction, update.values))
        if update.type == "heartbeat":
            yield {}
        elif is_trimmed:
            yield _answer_event(loaded.turn, "", [], "failed" if update.closed else None, discard=True)
        elif update.messages or discard or update.closed:
            text, parts = content_of(attempt if discard else update.values)
            yield _answer_event(loaded.turn, text, parts, update.close_reason, discard=discard)


def _position_at(offset: str | None) -> Position | None:
    return {"next": offset} if offset else None


def _answer_event(turn: Turn, text: str, parts: list[Any], close_reason: str | None, *, discard: bool) -> ChatEvent:
    optional = present({"parts": parts or None, "closeReason": close_reason})
    return {"answer": {"id": turn.id, "text": text, "discard": discard, "next": turn.next, **optional}}
