"""Moves an answer that has ended from its buffer into the chat. Its worker does that, and so does a stop."""

import time
from collections.abc import Callable
from contextlib import suppress
from datetime import datetime
from typing import Any

from ._chat_buffers import load_buffers
from ._chat_earlier_tools import with_earlier_tools
from ._chat_layout import STEPS, SUBSTITUTE, Asked, Outcome, buffer_of, fields_of, outcome_of
from ._chat_log import ChatLog
from ._chat_turns import LoadedTurn
from ._chat_values import folded
from ._chat_writes import SCRATCH_TTL, append_value, is_denial
from ._errors import HoldfastError
from ._wire import Message, present, stream_path
from ._writes import Target, condition_of

OnRefusal = Callable[[Exception], None]
"""Learns why an answer is in a substitute instead of a record."""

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


def _is_refusal(error: HoldfastError) -> bool:
    """Whether no retry would store this record soon: the chat is closed or full, or the worker may not append to it."""
    return error.code in ("stream_closed", "quota_exceeded") or error.status in (400, 413) or is_denial(error)


async def _store_record(log: ChatLog, turn: LoadedTurn) -> Outcome:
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
            if error.code != "precondition_failed" and not _is_refusal(error):
                raise
            await log.refresh()
            if log.next == offset:
                raise
        else:
            log.append([Message(record, offset, next)])


async def _store_substitute(log: ChatLog, turn: LoadedTurn) -> None:
    """A fork shares the values of the buffer, however many they are."""
    buffer = buffer_of(log.call.chat, turn.asked)
    headers: dict[str, Any] = {"stream-closed": "true", "stream-close-reason": turn.outcome["closeReason"]}
    if turn.attempt:
        headers |= {"stream-forked-from": stream_path(buffer), "stream-fork-offset": turn.buffer.offset}
        headers["content-type"] = None
    substitute = Target(log.call.transport, buffer + SUBSTITUTE, "text/plain")
    await substitute.create(None, None, headers | lifetime_of(log, _CENTURY))


async def _substitute_of(log: ChatLog, asked: Asked) -> Outcome:
    """It is empty if there is none."""
    stream = buffer_of(log.call.chat, asked) + SUBSTITUTE
    buffers = await load_buffers(log.call.transport, [stream])
    return present({"closeReason": buffers[stream].close_reason})


async def store_ending(log: ChatLog, turn: LoadedTurn, on_refusal: OnRefusal | None = None) -> Outcome:
    """Gives a question its ending, unless it has one. Returns the outcome that counts."""
    # Another client may have removed the buffer for a substitute, which a record would override.
    if substituted := None if turn.values else await _substitute_of(log, turn.asked):
        return substituted
    try:
        return await _store_record(log, turn)
    except HoldfastError as error:
        if not _is_refusal(error):
            raise
        if on_refusal and error.code != "stream_closed":
            on_refusal(error)
    try:
        await _store_substitute(log, turn)
    except HoldfastError:
        if not (first := await _substitute_of(log, turn.asked)):
            raise
        return first
    return {"closeReason": turn.outcome["closeReason"]}


async def fold(log: ChatLog, asked: Asked, on_refusal: OnRefusal | None = None) -> Outcome:
    """Follows the close of the buffer."""
    call = log.call
    stream = buffer_of(call.chat, asked)
    buffers = await load_buffers(call.transport, [stream, stream + SUBSTITUTE, stream + STEPS])
    if substituted := buffers[stream + SUBSTITUTE].close_reason:
        return {"closeReason": substituted}
    # If the buffer is missing or open again, another client has folded it, and its ending counts.
    buffer = buffers[stream]
    close_reason = buffer.close_reason or "failed"
    entries = [fields_of(value) for value in buffers[stream + STEPS].values]
    values = with_earlier_tools(buffer.values, entries)
    failures = [fields_of(entry["failure"]) for entry in entries if "failure" in entry]
    details = failures[-1] if failures and close_reason == "failed" else {}
    # A question that has led to a tool call was not refused.
    if len(values) > len(buffer.values):
        details.pop("rejected", None)
    outcome = outcome_of(details | {"closeReason": close_reason})
    return await store_ending(log, LoadedTurn(asked, values, outcome, buffer.attempt, buffer), on_refusal)
