"""The web server's side of a chat. See `_chat_worker` for the side that answers."""

from collections.abc import AsyncGenerator
from contextlib import aclosing
from dataclasses import replace
from types import EllipsisType
from typing import Any

from ._call import Call
from ._chat_asking import ask, conflict, decide
from ._chat_folding import record_of
from ._chat_layout import Decision, answers_of, bucket_of, streams_of
from ._chat_log import ChatLog, despite_deletion
from ._chat_stopping import stop
from ._chat_turns import LAST, LoadedTurn, Page, Turn, load_page, load_turns, load_unless_deleted
from ._chat_updates import OpenHistory, TurnFollower
from ._chat_values import StepSeparator, canonical_json, content_of, is_blank, is_retraction
from ._chat_writes import LINEARIZABLE, ChatCall, append_value, delete_streams, incarnation_of_stream
from ._errors import NotFound, require
from ._heartbeat import with_heartbeat
from ._listing import list_all
from ._positions import BEGINNING
from ._reschedule import reschedule
from ._seq import JobAddress
from ._transport import Transport, operation
from ._wire import JSON, QUALIFIED, encode, stream_path
from ._writes import Ending

ChatEvent = dict[str, Any]
"""Has `question`, `answer`, `deleted`, or nothing in a heartbeat. It is for a page, so its JSON is TypeScript's."""

_MAX_TITLE_LENGTH = 1000


class AsyncChat:
    def __init__(self, transport: Transport, history: OpenHistory, name: str, subscription: str | None) -> None:
        bucket = bucket_of(name)
        self.name = name
        self._transport = transport
        self._history = history
        self._call = ChatCall(transport, name)
        self._job = JobAddress(subscription or bucket, name)

    @operation
    async def ask(self, id: str, prompt: object, *, parent: str | EllipsisType | None = ...) -> None:
        """Stores a question, and creates the chat if necessary. `prompt` is a text, or any JSON.

        It follows the turn `parent`, or none with `None`, and by default the last question. A repeated call has no
        effect, and fails with `question_exists` if its content differs.
        """
        await ask(self._call, id, prompt, parent)

    @operation
    async def decide(self, id: str, decisions: list[Decision], *, input: object = ...) -> str:
        """Settles open tool calls of an answer, and so continues it in another turn. Returns the id of that turn.

        Only the first call counts: another fails with `already_decided` if its decisions differ.
        """
        first = await decide(self._call, id, decisions, input)
        if canonical_json(first["decisions"]) != canonical_json(decisions):
            problem = f"the turn {first['id']} has continued the answer to {id} with other decisions"
            raise conflict("already_decided", problem)
        return str(first["id"])

    @operation
    async def stop(self, id: str) -> Ending:
        """Ends an answer as `cancelled`, whether it is queued, running or between attempts. An earlier ending stays."""
        ending = await stop(self._call, id)
        # The cancellation cannot find a job that has failed before it claimed the response.
        if ending.close_reason == "cancelled":
            await reschedule(self._transport, self._job)
        return ending

    @operation
    async def rename(self, title: str) -> None:
        """Replaces the title, which is at first the beginning of the first question."""
        is_valid = isinstance(title, str) and not is_blank(title) and len(title) <= _MAX_TITLE_LENGTH
        require(is_valid, f"title must be a text of 1 to {_MAX_TITLE_LENGTH} characters")
        await append_value(self._call, self.name, {"title": title}, {})

    @operation
    async def fork(self, target: str, *, at: str | None = None) -> None:
        """Creates a chat with the turns of this one up to the question `at`. An open answer is `abandoned` there."""
        bucket_of(target)
        log = await ChatLog.whole(self._call)
        if not (last := await log.find_last(lambda asked: at in (None, asked.id))):
            which = "" if at is None else f" with the id {at}"
            error = NotFound("question_not_found", f"{self.name!r} has no question{which}")
            error.status = 404
            raise error
        # The fork ends at the question, so it lacks the records behind that, and the answers that never get one.
        lacking = []
        for asked in log.questions:
            record = log.message_of_record(asked)
            if asked.offset <= last.offset and (not record or record.offset > last.offset):
                lacking.append(asked)
        # A later title may tell of later turns.
        titled = log if at is None else await ChatLog.open(self._call, 0, last.next)
        title = await titled.title()
        turns = await load_turns(log, lacking)
        ended = [replace(turn, outcome=turn.outcome or {"closeReason": "abandoned"}) for turn in turns]
        body = encode([record_of(turn, title) for turn in ended], as_json=True)
        headers = {"content-type": JSON, "stream-forked-from": stream_path(self.name), "stream-fork-offset": last.next}
        path = stream_path(target)
        await self._transport.send(Call("PUT", path, QUALIFIED, headers, body, author=self._transport.author()))

    @operation
    async def delete(self) -> None:
        """Deletes the chat with all its answers, and aborts their models. A chat that does not exist is no error."""
        # A repeated request must not delete a successor.
        if incarnation := await incarnation_of_stream(self._call, self.name):
            await delete_streams(self._call, [self.name], incarnation)
        prefix = answers_of(self.name)
        # A worker looks for the chat after it has created a buffer, so it calls no model for one that this list lacks.
        listed = await list_all(self._transport, prefix, **LINEARIZABLE)
        # The others are those of chats below this name.
        if not (answers := {name for name in listed if "/" not in name.removeprefix(prefix)}):
            return
        # A question precedes its streams, so this finds those that belong to a successor.
        successor = await despite_deletion(lambda: ChatLog.whole(self._call))
        kept = {name for asked in successor.questions for name in streams_of(self.name, asked)}
        await delete_streams(self._call, sorted(answers - kept))

    @operation
    async def read(self, *, last: int = LAST, before: str | None = None) -> list[Turn]:
        """The last turns of all branches as they are now, in the order of their questions. A missing chat has none.

        `before` is the `offset` of a turn.
        """
        page = await self._load_page(last, before)
        return [turn.as_turn() for turn in page.turns]

    def follow(
        self, *, last: int = LAST, after: str | None = None, heartbeat: float | None = None
    ) -> AsyncGenerator[ChatEvent, None]:
        """Yields the last questions and then new ones, each followed by the updates of its answer.

        `after` is the `next` of a turn, and overrides `last`. An empty event follows `heartbeat` seconds of silence.
        """
        require(heartbeat is None or heartbeat > 0, f"heartbeat must be a positive number or None, not {heartbeat}")
        events = self._events(last, after)
        return with_heartbeat(events, heartbeat) if heartbeat else events

    async def _events(self, last: int, after: str | None) -> AsyncGenerator[ChatEvent, None]:
        page = Page([], False, after) if after else await self._load_page(last)
        while True:
            async with aclosing(self._events_of_incarnation(page)) as events:
                async for event in events:
                    is_deleted = "deleted" in event
                    yield event
                    if is_deleted:
                        break
                else:
                    return
            page = Page([], False, BEGINNING)

    async def _events_of_incarnation(self, page: Page) -> AsyncGenerator[ChatEvent, None]:
        """The caller must stop at the event `deleted`."""
        async with aclosing(self._turns_from(page)) as turns:
            async for turn in turns:
                if not turn:
                    yield {"deleted": True}
                    return
                async with aclosing(self._events_of_turn(turn)) as events:
                    async for event in events:
                        yield event

    async def _turns_from(self, page: Page) -> AsyncGenerator[LoadedTurn | None, None]:
        """Ends with `None` if the chat is deleted."""
        for turn in page.turns:
            yield turn
        start = page.next or BEGINNING
        async with self._history(self.name, position={"next": start}) as history:
            async for update in history:
                log = ChatLog(self._call, start)
                log.append(update.messages)
                log.is_behind = not update.up_to_date
                turns = None if update.type == "deleted" else await self._load_turns(log)
                if turns is None:
                    yield None
                    return
                for turn in turns:
                    yield turn

    async def _events_of_turn(self, turn: LoadedTurn) -> AsyncGenerator[ChatEvent, None]:
        asked = turn.asked
        yield {"question": dict(asked.question)}
        attempt: list[Any] = []
        steps = StepSeparator()
        async with aclosing(TurnFollower(self._history, self._call, turn).updates()) as updates:
            async for update in updates:
                if not update:
                    yield {"deleted": True}
                    return
                if update.discard:
                    attempt = []
                # An update cannot remove a part of the text, so it repeats what remains.
                discard = update.discard or (bool(attempt) and any(map(is_retraction, update.values)))
                attempt += update.values
                if discard:
                    steps = StepSeparator()
                content = content_of(attempt if discard else update.values, steps)
                yield {"answer": {"id": asked.id, **content, "discard": discard, **update.outcome, "next": asked.next}}

    @operation
    async def _load_page(self, last: int, before: str | None = None) -> Page:
        return await load_page(self._call, last, before)

    @operation
    async def _load_turns(self, log: ChatLog) -> list[LoadedTurn] | None:
        return await load_unless_deleted(log)
