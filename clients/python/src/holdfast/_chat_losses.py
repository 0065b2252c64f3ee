"""Finds out whether a question was removed after it had been read. `next` is the offset after it.

Workers skip a trimmed question without learning its id, so they cannot end its answer. Its readers do that:

1. An attempt claims the answer, and then fails it if the question is trimmed.
2. A reader finds the question trimmed, and then the answer missing. Any attempt must claim it later, and so fails it.
"""

from typing import Literal

from ._call import Call
from ._errors import DELETED, HoldfastError
from ._transport import Transport
from ._wire import QUALIFIED, byte_offset, incarnation_of, stream_path

Loss = Literal["deleted", "trimmed"]


async def loss_of(transport: Transport, chat: str, next: str) -> Loss | None:
    """`deleted` includes a chat that has been recreated."""
    earliest = await _earliest_offset_of(transport, chat)
    if not earliest or incarnation_of(earliest) != incarnation_of(next):
        return "deleted"
    return "trimmed" if byte_offset(earliest) >= byte_offset(next) else None


async def was_skipped(transport: Transport, chat: str, next: str, answer: str) -> bool:
    """Whether no model will answer the question, because it was trimmed before its answer began."""
    return await loss_of(transport, chat, next) == "trimmed" and not await _earliest_offset_of(transport, answer)


async def _earliest_offset_of(transport: Transport, stream: str) -> str | None:
    """`None` if the stream does not exist."""
    try:
        tail = await transport.send(Call("GET", stream_path(stream), {"offset": "now", **QUALIFIED}))
    except HoldfastError as error:
        if error.code not in DELETED:
            raise
        return None
    return tail.headers.get("stream-earliest-offset") or f"0~{incarnation_of(tail.headers['stream-next-offset'])}"
