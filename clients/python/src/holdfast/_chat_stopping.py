"""Stops the answer to a question, also one that is not stored yet."""

from contextlib import suppress

from ._chat_asking import require_id
from ._chat_folding import fold, store_ending
from ._chat_layout import Asked, Outcome, buffer_of, early_stop_of
from ._chat_log import ChatLog, despite_deletion
from ._chat_turns import LoadedTurn, load_turn
from ._chat_writes import ChatCall, cancel_stream, delete_streams
from ._errors import DELETED, HoldfastError
from ._wire import incarnation_of
from ._writes import Ending

_CANCELLED = {"closeReason": "cancelled"}


async def stop(call: ChatCall, id: str) -> Ending:
    """A stop that finds no question leaves a stream for its worker, and looks again.

    The question is then either found, or stored after that stream, for which its worker looks.
    """
    require_id(call.chat, id)
    if ending := await _stop_if_asked(call, id):
        return ending
    early_stop = early_stop_of(call.chat, id)
    early = await cancel_stream(call, early_stop, is_scratch=True)
    if late := await _stop_if_asked(call, id):
        # Its worker may have looked already, and the stream would stop a successor's question with this id.
        await _discard(call, early_stop)
    return late or early


async def _stop_if_asked(call: ChatCall, id: str) -> Ending | None:
    async def find() -> tuple[ChatLog, Asked | None]:
        log = await ChatLog.open(call, 1)
        return log, await log.find(id)

    log, asked = await despite_deletion(find)
    if not asked:
        return None
    try:
        outcome = await _stop_answer(log, asked)
    except HoldfastError as error:
        # The stop is for this question, and not for one of a successor.
        if error.code not in DELETED or await log.exists():
            raise
        if asked.token:
            await _discard(call, buffer_of(call.chat, asked))
        outcome = _CANCELLED
    return Ending(outcome["closeReason"], log.next, finish_reason=outcome.get("finishReason"))


async def _stop_answer(log: ChatLog, asked: Asked) -> Outcome:
    turn = await load_turn(log, asked)
    if turn.outcome:
        return turn.outcome
    buffer = buffer_of(log.call.chat, asked)
    try:
        ending = await cancel_stream(log.call, buffer, is_scratch=bool(asked.token))
    except HoldfastError as error:
        if error.code != "stream_gone":
            raise
        # The buffer was deleted while it had a fork, such as its substitute.
        return await store_ending(log, LoadedTurn(asked, [], _CANCELLED))
    if not asked.token:
        return {"closeReason": ending.close_reason}
    # No worker may be running. The one that gets the job removes the buffer.
    outcome = await fold(log, asked)
    # If the record is of another buffer, the job may be over, and this stop has created the stream again.
    record = log.record_of(asked)
    if record and record.get("attempt") != incarnation_of(ending.offset):
        await _discard(log.call, buffer)
    return outcome


async def _discard(call: ChatCall, stream: str) -> None:
    """A stop needs no permission to delete: the stream has a TTL."""
    with suppress(HoldfastError):
        await delete_streams(call, [stream])
