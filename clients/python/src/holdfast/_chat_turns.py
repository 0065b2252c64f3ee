"""Finds the answers to questions: in their records, or else in their buffers."""

from dataclasses import dataclass, field
from types import EllipsisType
from typing import Any

from ._chat_buffers import Buffered, load_buffers
from ._chat_layout import SUBSTITUTE, Asked, Decision, Outcome, buffer_of, is_inherited, outcome_of
from ._chat_log import ChatLog, despite_deletion
from ._chat_values import content_of
from ._chat_writes import ChatCall
from ._errors import DELETED, HoldfastError, require

StoredTurn = dict[str, Any]
"""The JSON of a question, with the `values` of its answer and its outcome. It is also what the route sends."""

LAST = 50


@dataclass(frozen=True)
class Turn:
    """A question, and its answer so far."""

    id: str
    prompt: str
    """The text of its input."""
    text: str
    """Of a JSON answer: its strings, and the text in the chunks of an SDK, without that of retracted steps."""
    parts: list[Any]
    """The values of a JSON answer other than strings."""
    close_reason: str | None
    """`None` while the answer is queued or running."""
    next: str
    """The offset after the question, for `after`."""
    offset: str
    """The offset of the question, for `before`."""
    input: Any
    """`None` if the input is a string."""
    parent: str | EllipsisType | None
    """The id of the turn that it follows, `None` for none, or `...` for the question before it."""
    decisions: list[Decision] | None
    """Those with which it continues the answer of its parent."""
    finish_reason: str | None
    """With `failed`: the provider's reason, if a limit or a filter has cut the answer short."""
    rejected: bool
    """With `failed`: the application or the provider has refused the question itself, so no later model gets it."""


@dataclass
class LoadedTurn:
    asked: Asked
    values: list[Any] = field(default_factory=list)
    outcome: Outcome = field(default_factory=dict)
    """It is empty until the answer has ended."""
    attempt: str | None = None
    """The incarnation of the buffer that had the values."""
    buffer: Buffered = field(default_factory=Buffered)
    """It is empty if the turn has a record or a substitute."""

    def as_stored(self) -> StoredTurn:
        return {**self.asked.question, "values": self.values, **self.outcome}

    def as_turn(self) -> Turn:
        question = self.asked.question
        content = content_of(self.values)
        return Turn(
            id=question["id"],
            prompt=question["prompt"],
            text=content["text"],
            parts=content.get("parts", []),
            close_reason=self.outcome.get("closeReason"),
            next=self.asked.next,
            offset=self.asked.offset,
            input=question.get("input"),
            parent=question.get("parent", ...),
            decisions=question.get("decisions"),
            finish_reason=self.outcome.get("finishReason"),
            rejected="rejected" in self.outcome,
        )


@dataclass(frozen=True)
class Page:
    turns: list[LoadedTurn]
    has_older: bool
    next: str
    """Where later questions begin. It is empty if the chat does not exist."""


def is_ending(asked: Asked, close_reason: str | None) -> bool:
    """Whether the close of a buffer is the ending of its turn.

    Any other is followed by a record, for which readers wait: a fork or an export after an ending then contains it. A
    buffer that a late stop has created is never believed.
    """
    return close_reason is not None and (not asked.token or close_reason == "abandoned")


def recorded_turn(log: ChatLog, asked: Asked) -> LoadedTurn | None:
    record = log.record_of(asked)
    return LoadedTurn(asked, record["values"], outcome_of(record), record.get("attempt")) if record else None


async def load_turns(log: ChatLog, questions: list[Asked]) -> list[LoadedTurn]:
    """The log must reach back to the questions. It makes no request if it has all their records."""
    chat = log.call.chat

    def unrecorded() -> list[Asked]:
        return [asked for asked in questions if not log.record_of(asked)]

    def may_be_folded(asked: Asked) -> bool:
        buffer = buffers[buffer_of(chat, asked)]
        return bool(asked.token and (buffer.close_reason or not buffer.values))

    while log.is_behind and unrecorded():
        await log.read_newer()
    streams = [buffer_of(chat, asked) + suffix for asked in unrecorded() for suffix in ("", SUBSTITUTE)]
    buffers = await load_buffers(log.call.transport, streams)
    if any(map(may_be_folded, unrecorded())):
        await log.refresh()
    return [recorded_turn(log, asked) or _buffered_turn(chat, asked, buffers) for asked in questions]


def _buffered_turn(chat: str, asked: Asked, buffers: dict[str, Buffered]) -> LoadedTurn:
    substitute = buffers[buffer_of(chat, asked) + SUBSTITUTE]
    if substitute.close_reason:
        return LoadedTurn(asked, substitute.values, {"closeReason": substitute.close_reason})
    if is_inherited(chat, asked):
        return LoadedTurn(asked, [], {"closeReason": "abandoned"})
    buffer = buffers[buffer_of(chat, asked)]
    outcome = {"closeReason": buffer.close_reason} if is_ending(asked, buffer.close_reason) else {}
    return LoadedTurn(asked, buffer.values, outcome, buffer.attempt, buffer)


async def load_turn(log: ChatLog, asked: Asked) -> LoadedTurn:
    [turn] = await load_turns(log, [asked])
    return turn


async def load_unless_deleted(log: ChatLog) -> list[LoadedTurn] | None:
    """The turns of all questions that the log has now."""
    try:
        return await load_turns(log, log.questions.copy())
    except HoldfastError as error:
        if error.code not in DELETED:
            raise
        return None


def require_count(name: str, count: object) -> None:
    require(isinstance(count, int) and count >= 0, f"{name} must be an integer of at least 0, not {count!r}")


async def load_page(call: ChatCall, last: int, before: str | None = None) -> Page:
    async def load() -> Page:
        log = await ChatLog.open(call, last, before)
        # The search for records may read further questions.
        next = log.next
        questions = await log.last_questions(last)
        has_older = log.has_older or len(log.questions) > len(questions)
        turns = await load_turns(log, questions)
        return Page(turns, has_older, next)

    require_count("last", last)
    return await despite_deletion(load)
