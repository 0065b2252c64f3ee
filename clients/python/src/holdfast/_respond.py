"""Streams a response: creates its stream, copies a source into it, and closes it."""

import asyncio
import inspect
from collections.abc import AsyncIterable, Callable, Iterable, Mapping
from contextlib import suppress

from ._errors import Conflict, HoldfastError, OutcomeUnknown, StreamClosed, require
from ._runtime import Interrupted, application_loop, call_back, until
from ._transport import FOREVER
from ._wire import byte_offset, is_json
from ._writer import Pipeline
from ._writes import Ending, Target

Source = Iterable[object] | AsyncIterable[object]

# While the source is silent, only a keep-alive reveals a close.
_KEEP_ALIVE_INTERVAL = 1
# The Stream-Seq of the first append or close. Of two calls that both find the stream empty, it admits only one.
_CLAIM = "0"


async def respond(
    target: Target,
    source: Source,
    ttl: int | None,
    idle_timeout: int | None,
    headers: Mapping[str, str] | None,
    on_created: Callable[[], object] | None,
) -> Ending:
    require(isinstance(source, Iterable | AsyncIterable), f"source must be iterable, but is {type(source).__name__}")
    exists = Conflict("stream_exists", f"{target.path} already holds a response")
    try:
        created = await target.create(ttl, idle_timeout, headers)
        tail = byte_offset(created.headers["stream-next-offset"])
        # A retry of this client's own request gets 200 too.
        start = tail if created.status_code == 201 else _requested_start(headers or {})
        if tail > start:
            raise exists
    except (HoldfastError, asyncio.CancelledError):
        await call_back(_close, source)
        raise
    pipeline = Pipeline(target, application_loop.get(), max_silence=_KEEP_ALIVE_INTERVAL, first_seq=_CLAIM)

    async def end(intended: str) -> Ending:
        with suppress(HoldfastError):
            await pipeline.flush()
        claim = None if pipeline.has_stored or isinstance(pipeline.error, OutcomeUnknown) else _CLAIM
        match pipeline.error:
            case None:
                try:
                    ending = await target.close(intended, FOREVER, claim)
                except Conflict as conflict:
                    if conflict.code == "stream_seq_conflict":
                        raise exists from conflict
                    raise
            case StreamClosed(close_reason=reason, headers=fields):
                ending = Ending(reason if reason == "abandoned" else "cancelled", fields["stream-next-offset"])
            case HoldfastError(code="stream_seq_conflict"):
                raise exists
            case error:
                with suppress(HoldfastError):
                    await target.close("failed", seq=claim)
                raise error
        if claim and byte_offset(ending.offset) > start:
            raise exists
        return ending

    try:
        try:
            if on_created:
                await call_back(on_created)
            # Model APIs yield empty deltas.
            skipped = () if is_json(target.content_type) else ("", b"", None)
            chunks = [source] if isinstance(source, str | bytes) else source
            copy = _copy if isinstance(source, AsyncIterable) else _copy_blocking
            await until(call_back(copy, chunks, skipped, pipeline, on_cancel=pipeline.seal), pipeline.ended)
        except Exception as error:
            if error is not pipeline.error and not isinstance(error, Interrupted):
                with suppress(HoldfastError):
                    await end("failed")
                raise
        ending = await end("complete")
    except asyncio.CancelledError:
        with suppress(HoldfastError, Interrupted):
            await until(end("cancelled"), timeout=target.transport.timeout)
        raise
    finally:
        await pipeline.close(flush=False)
    if ending.close_reason == "abandoned":
        abandoned = StreamClosed("stream_closed", f"{target.path} was closed as abandoned before the response ended")
        abandoned.headers = {"stream-close-reason": ending.close_reason}
        raise abandoned
    return ending


def _requested_start(headers: Mapping[str, str]) -> int:
    """The offset at which the stream's own data begins. A fork inherits the data before it."""
    sent = {name.lower(): str(value) for name, value in headers.items() if value}
    return byte_offset(sent.get("stream-fork-offset") or sent.get("stream-start-offset") or "0")


async def _copy(source: AsyncIterable[object], skipped: tuple[object, ...], pipeline: Pipeline) -> None:
    try:
        async for chunk in source:
            if chunk not in skipped:
                await pipeline.append(chunk)
    finally:
        if inspect.isawaitable(closing := _close(source)):
            await closing


def _copy_blocking(source: Iterable[object], skipped: tuple[object, ...], pipeline: Pipeline) -> None:
    try:
        for chunk in source:
            if chunk not in skipped:
                pipeline.append_blocking(chunk)
            elif pipeline.error:
                break
    finally:
        _close(source)


def _close(source: Source) -> object:
    close = getattr(source, "aclose", None) or getattr(source, "close", None)
    return close and close()
