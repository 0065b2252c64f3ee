"""The requests with which a chat and the streams of its answers are changed."""

import asyncio
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Any

from ._batch import is_item_header
from ._call import Call, Reply, rejection_code
from ._cancel import cancel_or_create
from ._errors import DELETED, HoldfastError
from ._runtime import Coro, cancel, spawn
from ._transport import Transport
from ._wire import JSON, QUALIFIED, encode, incarnation_of, stream_path
from ._writes import Append, Ending, Target, producer_of

# Whatever serves an open question is removed after this time without use, also if its chat and its worker are gone.
SCRATCH_TTL = 7 * 86_400
# A stale read could end an answer wrongly, so the node's default does not apply.
LINEARIZABLE = {"consistency": "linearizable"}
_MAX_DELETIONS_IN_FLIGHT = 256


@dataclass(frozen=True)
class ChatCall:
    """What the requests of one operation on a chat share. They run on the I/O thread."""

    transport: Transport
    chat: str


class _Append(Append):
    is_duplicate = False

    def accept(self, reply: Reply) -> str:
        self.is_duplicate = reply.status == 204
        return super().accept(reply)


async def append_value(
    call: ChatCall, stream: str, value: dict[str, Any], headers: Mapping[str, str], key: str | None = None
) -> tuple[str, bool]:
    """Appends a message at most once. Returns the offset after it, and whether its key was known."""
    append = _Append(Target(call.transport, stream, JSON), encode(value, as_json=True), producer_of(key), 0, None)
    append.call.headers.update(headers)
    if not all(map(is_item_header, headers)):
        append.call.stream = None
    next = await append.send()
    return next, append.is_duplicate


async def cancel_stream(call: ChatCall, stream: str, is_scratch: bool) -> Ending:
    return await cancel_or_create(Target(call.transport, stream, "text/plain"), SCRATCH_TTL if is_scratch else None)


async def delete_streams(call: ChatCall, streams: list[str], incarnation: str | None = None) -> None:
    """Deletes those of the streams that exist."""
    transport = call.transport
    remaining = iter(streams)

    async def delete_remaining() -> None:
        for name in remaining:
            headers = {"stream-incarnation": incarnation} if incarnation else {}
            deletion = Call("DELETE", stream_path(name), {}, headers, stream=name, author=transport.author())
            try:
                await transport.write(deletion)
            except HoldfastError as error:
                if rejection_code(error) not in DELETED:
                    raise

    await run_all(delete_remaining() for _ in streams[:_MAX_DELETIONS_IN_FLIGHT])


async def incarnation_of_stream(call: ChatCall, stream: str) -> str | None:
    """`None` if the stream does not exist."""
    query = {"offset": "now", **QUALIFIED, **LINEARIZABLE}
    try:
        # The error response to a HEAD request has no code, and cannot be told from that of a proxy.
        tail = await call.transport.send(Call("GET", stream_path(stream), query))
    except HoldfastError as error:
        if error.code not in DELETED:
            raise
        return None
    return incarnation_of(tail.headers["stream-next-offset"])


def is_denial(error: HoldfastError) -> bool:
    """Whether a permission is missing. A client without an access token gets 401 for that."""
    is_anonymous = error.status == 401 and "invalid_token" not in error.headers.get("www-authenticate", "")
    return error.code == "forbidden" or is_anonymous


async def run_all(coroutines: Iterable[Coro[Any]]) -> list[Any]:
    """Unlike `asyncio.gather`, it cancels the others if one fails."""
    tasks = [spawn(coroutine) for coroutine in coroutines]
    try:
        return await asyncio.gather(*tasks)
    finally:
        await cancel(*tasks)
