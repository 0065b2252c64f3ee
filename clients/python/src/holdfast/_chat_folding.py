"""Moves an answer that has ended from its buffer into the chat. Its worker does that, and so does a stop."""

import time
from collections.abc import Callable
from contextlib import suppress
from datetime import datetime
from typing import Any

from ._chat_buffers import load_buffers
from ._chat_layout import SUBSTITUTE, Asked, Outcome, buffer_of, outcome_of
from ._chat_log import ChatLog
from ._chat_steps import Steps
from ._chat_turns import LoadedTurn
from ._chat_values import folded
from ._chat_writes import SCRATCH_TTL, append_value
from ._errors import HoldfastError
from ._wire import JSON, Message, present, stream_path
from ._writes import Target, condition_of

# A fork cannot drop the lifetime of its source.
_CENTURY = 100 * 365 * 86_400


def record_of(turn: LoadedTurn, title: str) -> dict[str, Any]:
    fields = {"answer": turn.asked.id, "token": turn.asked.token, **turn.outcome, "attempt": turn.attempt}
    return present(fields) | {"title": title, "values": folded(turn.values)}


def lifetime_of(log: ChatLog, seconds: int = SCRATCH_TTL) -> dict[str, str]:
    """The headers with which a stream lasts no longer than the chat, or than this many seconds."""
    expires_at = log.headers.get("stream-expires-at")
    if expires_at and _timestamp_of(expires_at) < time.time() + seconds:
        return {"stream-expires-at": expires_at}
    return {"stream-ttl": str(min(int(log.headers.get("stream-ttl", seconds)), seconds))}


def _timestamp_of(rfc3339: str) -> float:
    """In whole seconds. Python 3.10 parses neither the suffix Z nor every fraction."""
    zone = rfc3339[19:].lstrip(".0123456789").upper().replace("Z", "+00:00")
    with suppress(ValueError):
        return datetime.fromisoformat(rfc3339[:19] + zone).timestamp()
    return float("inf")


def is_refusal(error: HoldfastError) -> bool:
    """Whether the chat will never take this record: it is closed, the record too large, or a permission missing."""
    return error.code in ("stream_closed", "forbidden") or error.status in (400, 413)


async def store_record(log: ChatLog, turn: LoadedTurn) -> Outcome:
    """Stores the record unless the question has one, and returns the outcome that counts."""
    while True:
        if earlier := log.record_of(turn.asked):
            return outcome_of(earlier)
        offset = log.next
        title = await log.title()
        record = record_of(turn, title)
        try:
            # The condition excludes a second record, another incarnation, and a title that is out of date.
            next, _ = await append_value(log.call, log.call.chat, record, {"if-match": condition_of(offset)})
        except HoldfastError as error:
            if error.code != "precondition_failed" and not is_refusal(error):
                raise
            await log.refresh()
            if log.next == offset:
                raise
        else:
            log.append([Message(record, offset, next)])


async def fold(log: ChatLog, asked: Asked, on_refusal: Callable[[Exception], None] | None = None) -> Outcome:
    """Follows the close of the buffer. `on_refusal` learns why the answer is in a substitute instead of a record."""
    call = log.call
    stream = buffer_of(call.chat, asked)
    buffers = await load_buffers(call.transport, [stream, stream + SUBSTITUTE])
    if substituted := buffers[stream + SUBSTITUTE].close_reason:
        return {"closeReason": substituted}
    # If the buffer is missing or open again, another client has folded it, and its record counts.
    buffer = buffers[stream]
    close_reason = buffer.close_reason or "failed"
    details = await Steps(call, asked).load_failure() if close_reason == "failed" else {}
    outcome = outcome_of(details | {"closeReason": close_reason})
    try:
        return await store_record(log, LoadedTurn(asked, buffer.values, outcome, buffer.attempt))
    except HoldfastError as error:
        if not is_refusal(error) or not buffer.offset:
            raise
        fork = {"content-type": None, "stream-forked-from": stream_path(stream), "stream-fork-offset": buffer.offset}
        close = {"stream-closed": "true", "stream-close-reason": close_reason}
        substitute = Target(call.transport, stream + SUBSTITUTE, JSON)
        await substitute.create(None, None, {**fork, **close, **lifetime_of(log, _CENTURY)})
        if on_refusal and error.code != "stream_closed":
            on_refusal(error)
        return {"closeReason": close_reason}
