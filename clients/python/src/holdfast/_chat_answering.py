"""The job of one question: it runs the response, folds it into the chat, and removes what has served it."""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass
from types import EllipsisType
from typing import Any

from ._chat_buffers import load_buffers
from ._chat_folding import fold, lifetime_of, store_ending
from ._chat_layout import SUBSTITUTE, Asked, Decision, buffer_of, early_stop_of, is_inherited
from ._chat_log import ChatLog
from ._chat_steps import Once, Steps
from ._chat_turns import LoadedTurn, StoredTurn, load_turn, load_turns
from ._chat_values import FINAL_MARK
from ._chat_writes import (
    SCRATCH_TTL,
    ChatCall,
    append_value,
    cancel_stream,
    delete_streams,
    incarnation_of_stream,
    is_denial,
    run_all,
)
from ._errors import CutShort, FailResponse, HoldfastError, rejection_of
from ._job import Job
from ._parts import PROSE_SOURCES
from ._runtime import log
from ._tool_results import ToolResult
from ._transport import Transport, operation

# The statuses with which a provider refuses the content of a request.
_BAD_CONTENT = (400, 413, 415, 422)
_ERROR_CHARACTERS = 2000


@dataclass(frozen=True)
class QuestionContext:
    """The question that `generate` answers."""

    id: str
    prompt: str
    """The text of its input."""
    chat: str
    job: Job
    input: Any
    """`None` if the input is a string."""
    parent: str | EllipsisType | None
    """The id of the turn that it follows, `None` for none, or `...` for the question before it."""
    decisions: list[Decision] | None
    """Those with which it continues the answer of its parent."""
    turns: list[StoredTurn]
    """Its branch as it is stored. The last turn is the question itself."""
    once: Once
    """`once(key, step)` runs a step in only one attempt. Await it in a coroutine; elsewhere it blocks."""


@dataclass(frozen=True)
class AnswerSettings:
    """What the jobs of one call of `answer()` share."""

    subscription: str
    turns: int
    respond: Callable[..., Awaitable[object]]
    generate: Callable[[QuestionContext], Awaitable[object]]
    """Runs on the application's event loop, and returns the output of a source."""


class _Obsolete(FailResponse):
    """The question needs no model any more."""


class Answering:
    """It is also the supervisor of its response."""

    def __init__(self, transport: Transport, settings: AnswerSettings, asked: Asked, job: Job) -> None:
        self._transport = transport
        self._settings = settings
        self._asked = asked
        self._job = job
        self._call = ChatCall(transport, job.stream)
        self._buffer = buffer_of(job.stream, asked)
        self._steps = Steps(self._call, asked)
        self._log = ChatLog(self._call)
        self.final_mark: object = FINAL_MARK if asked.token else None
        self.approved_calls = [
            decision["toolCallId"]
            for decision in asked.question.get("decisions", ())
            if decision.get("approved") and "output" not in decision and "errorText" not in decision
        ]

    @operation
    async def run(self) -> None:
        call = self._call
        asked = self._asked
        early_stop = early_stop_of(call.chat, asked.id)
        substitute = self._buffer + SUBSTITUTE
        reads = [ChatLog.open(call, self._settings.turns + 1), load_buffers(call.transport, [early_stop, substitute])]
        self._log, streams = await run_all(reads)
        is_stopped = bool(streams[early_stop].close_reason)
        # The wake has read this question in advance, and its chat may be gone.
        has_chat = self._log.owns(asked)
        if has_chat and not streams[substitute].close_reason:
            has_chat = await self._answer_unless_deleted(is_stopped)
        await self._steps.end()
        scratch = [self._steps.stream]
        # Without a token, the name may belong to a question of the chat's successor.
        if asked.token or not (has_chat or await incarnation_of_stream(call, call.chat)):
            scratch.append(self._buffer)
        if asked.token and not has_chat:
            scratch.append(substitute)
        if is_stopped and has_chat:
            scratch.append(early_stop)
        await self._remove(scratch)

    async def _answer_unless_deleted(self, is_stopped: bool) -> bool:
        """Returns whether the chat still exists."""
        try:
            await self._answer(is_stopped)
        except Exception:
            # A timeout or a lost lease must be reported at once.
            if self._job.cancelled.is_set() or await self._log.exists():
                raise
            self._job._state.dismiss(self._buffer)
            return False
        return True

    async def _answer(self, is_stopped: bool) -> None:
        chat = self._log
        asked = self._asked
        await chat.find_last(lambda other: other.offset <= asked.offset)
        if chat.record_of(asked) or is_inherited(self._call.chat, asked):
            return
        if await self._respond(is_stopped):
            await store_ending(chat, LoadedTurn(asked, [], {"closeReason": "cancelled" if is_stopped else "failed"}))
        elif not asked.token:
            # This finds a deletion.
            await chat.refresh()
        elif not chat.record_of(asked):
            await fold(chat, asked, lambda error: log.error("the chat %r rejects a record: %s", chat.call.chat, error))
        record = chat.message_of_record(asked)
        if record and record.offset == asked.next:
            self._job._state.handled_up_to = record.next

    async def _respond(self, is_stopped: bool) -> bool:
        """Ends the response. Returns whether that is impossible, because its name is unusable."""

        async def source() -> object:
            question = await self._load_question()
            output = await self._settings.generate(question)
            self._steps.begin_output()
            return output

        state = self._job._state
        # The later questions of a parked chat would never be answered.
        state.may_park = False
        state.supervisor = self
        PROSE_SOURCES.add(source)
        has_token = bool(self._asked.token)
        try:
            if is_stopped:
                await cancel_stream(self._call, self._buffer, is_scratch=has_token)
            else:
                headers = lifetime_of(self._log) if has_token else None
                await self._settings.respond(self._buffer, source, headers=headers, job=self._job)
        except Exception as error:
            if self._job.cancelled.is_set():
                raise
            await self._log.refresh()
            turn = await load_turn(self._log, self._asked)
            is_gone = is_stopped and isinstance(error, HoldfastError) and error.code == "stream_gone"
            if not (turn.outcome or is_gone or state.is_unusable(self._buffer)):
                raise
            state.dismiss(self._buffer)
            if not turn.outcome:
                log.error("the answer %r cannot be stored, and is not retried: %s", self._buffer, error)
            return not turn.outcome
        finally:
            self._steps.is_interrupted = True
        return False

    @operation
    async def _load_question(self) -> QuestionContext:
        """It is part of the source, so that its errors count as attempts and finally end the answer."""
        chat = self._log
        asked = self._asked
        # This must follow the claim. An earlier attempt may have folded and removed the buffer since the first read,
        # and readers rely on the check for a trim: see `_chat_updates`.
        if await self.is_obsolete() or chat.has_lost(asked):
            raise _Obsolete
        branch = await chat.branch_of(asked, self._settings.turns)
        earlier = await load_turns(chat, [other for other in chat.questions if other.offset < asked.offset])
        for turn in earlier:
            if not turn.outcome:
                await self._abandon(turn)
        turns = [*(turn for turn in earlier if turn.asked in branch), LoadedTurn(asked)]
        question = asked.question
        return QuestionContext(
            id=asked.id,
            prompt=question["prompt"],
            chat=self._call.chat,
            job=self._job,
            input=question.get("input"),
            parent=question.get("parent", ...),
            decisions=question.get("decisions"),
            turns=[turn.as_stored() for turn in turns],
            once=self._steps.once_for(self._job),
        )

    async def _abandon(self, turn: LoadedTurn) -> None:
        """Jobs run in order, so that of this earlier question was skipped, and its readers would wait for ever."""
        turn.outcome = {"closeReason": turn.buffer.close_reason or "abandoned"}
        turn.outcome = await store_ending(self._log, turn)
        if turn.asked.token:
            await self._remove([buffer_of(self._call.chat, turn.asked), Steps(self._call, turn.asked).stream])

    @property
    def guarded_calls(self) -> int:
        return self._steps.unreported

    def protects(self, result: ToolResult) -> bool:
        return self._steps.protects(result)

    async def is_obsolete(self) -> bool:
        return not await self._log.exists() or self._log.record_of(self._asked) is not None

    async def before_failure(self, error: BaseException, has_output: bool) -> None:
        if isinstance(error, _Obsolete):
            return
        # An earlier attempt may have stored other details, and died before its close.
        await self._steps.store_failure(_details_of(error, has_output))
        if not isinstance(error, FailResponse):
            await self._keep_error(error)

    async def _keep_error(self, error: BaseException) -> None:
        """The message of an exception may be secret, so it is kept where no reader of the chat has access."""
        message = f"{type(error).__name__}: {error}"
        value = {"chat": self._call.chat, "id": self._asked.id, "error": message[:_ERROR_CHARACTERS]}
        headers = {"stream-create": "true", "stream-retention-age": str(SCRATCH_TTL)}
        # The log gets the error in any case, and the answer must end.
        with suppress(HoldfastError):
            await append_value(self._call, f"wake/{self._settings.subscription}.errors", value, headers)

    async def _remove(self, streams: list[str]) -> None:
        try:
            await delete_streams(self._call, streams)
        except HoldfastError as error:
            # Their lifetime removes them, and no retry would.
            if not is_denial(error):
                raise
            log.error("the streams of an answer in %r cannot be deleted: %s", self._call.chat, error)


def _details_of(error: BaseException, has_output: bool) -> dict[str, Any]:
    if isinstance(error, CutShort):
        return {"finishReason": error.finish_reason}
    is_refused = isinstance(error, FailResponse) or rejection_of(error) in _BAD_CONTENT
    return {"rejected": True} if is_refused and not has_output else {}
