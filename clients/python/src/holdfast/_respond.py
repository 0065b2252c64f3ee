"""Streams a response: creates its stream, claims it, copies a source into it, and closes it."""

import asyncio
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass

from ._call import FOREVER, Call, Reply
from ._errors import Conflict, FailResponse, HoldfastError, OutcomeUnknown, StreamClosed, failure_in
from ._runtime import Interrupted, application_loop, call_back, log, until
from ._source import Copier, ToolListener
from ._wire import byte_offset, encode, is_json, well_formed
from ._writer import Pipeline
from ._writes import Ending, Target, ending_after, ending_of

# While the source is silent, only a keep-alive reveals a close.
_KEEP_ALIVE_INTERVAL = 1
# The Stream-Seq of the claim. Of two calls that both find the stream empty, it admits only one.
_RANK = "0"


@dataclass
class Response:
    """The arguments of `respond()`, and the steps that are the same with and without a job."""

    target: Target
    source: Copier
    ttl: int | None
    idle_timeout: int | None
    headers: Mapping[str, str]
    on_created: Callable[[], object] | None
    is_aborted_by_caller: Callable[[], bool]
    """Whether a cancellation is the caller's own, rather than a shutdown or the end of a job."""

    def __post_init__(self) -> None:
        self.pipeline: Pipeline | None = None
        self._start: int | None = None

    async def create(self, retry_time: float | None = None) -> Reply:
        """Raises `StreamClosed` if the stream has ended."""
        self.target.incarnation = self._start = None
        try:
            created = await self.target.create(self.ttl, self.idle_timeout, self.headers, retry_time)
        except Conflict as error:
            if error.code == "stream_exists":
                # Unlike a read, this reveals the ending to a client that may only write.
                await self.target.keep_alive(retry_time=retry_time)
            raise
        # A retry of this client's own request gets 200, as another client's request does.
        if created.status == 201:
            self._start = byte_offset(created.headers["stream-next-offset"])
        return created

    def has_data(self, tail: str) -> bool:
        """Whether the stream has data of its own. A fork inherits the data before its offset."""
        if self._start is not None:
            return byte_offset(tail) > self._start
        sent = {name.lower(): str(value) for name, value in self.headers.items() if value}
        return byte_offset(tail) > byte_offset(sent.get("stream-fork-offset") or sent.get("stream-start-offset") or "0")

    async def announce(self) -> None:
        if self.on_created:
            await call_back(self.on_created, in_caller=True)

    async def copy(self, first_seq: str, on_tool: ToolListener | None = None, approved: Sequence[str] = ()) -> None:
        """Returns when the source has ended or the writer has failed. It raises only the application's exceptions."""
        pipeline = Pipeline(self.target, application_loop.get(), max_silence=_KEEP_ALIVE_INTERVAL, first_seq=first_seq)
        self.pipeline = pipeline
        await self.announce()
        try:
            await until(self.source.copy(pipeline, on_tool, approved), pipeline.ended)
        except Exception as error:
            failure = failure_in(error)
            if failure and failure is not error:
                raise failure from None
            if error is not pipeline.error and not isinstance(error, Interrupted):
                raise

    async def append_message(self, failure: FailResponse) -> None:
        """Appends the message after the output so far. `flush` reports an error of the writer."""
        pipeline = self.pipeline
        message = failure.output
        as_json = is_json(self.target.content_type)
        if not pipeline or message is None or message == "":
            return
        with suppress(HoldfastError):
            await pipeline.flush()
        if isinstance(message, str) and not as_json:
            # The text may end within a word.
            separator = "\n\n" if pipeline.has_stored else ""
            message = separator + well_formed(message)
        data = encode(message, as_json)
        with suppress(HoldfastError):
            await pipeline.put(data)

    async def flush(self) -> Exception | None:
        """Returns the error of the writer."""
        if not self.pipeline:
            return None
        self.pipeline.seal()
        with suppress(HoldfastError):
            await self.pipeline.flush()
        return self.pipeline.error

    async def release(self) -> None:
        if self.pipeline:
            await self.pipeline.close(flush=False)
        await self.source.release()


class SingleAttempt:
    """A response without a job. The first call owns the stream, and closes it whatever happens."""

    def __init__(self, response: Response) -> None:
        self._response = response
        self._target = response.target
        self._exists = Conflict("stream_exists", f"{response.target.path} already holds a response")
        self._seq: str | None = None
        """The Stream-Seq of the first append or close, once this call may write."""

    async def run(self) -> Ending:
        try:
            claim = await self._create()
        except StreamClosed as closed:
            return await self._found_closed(closed)
        except asyncio.CancelledError:
            await self._abort(None, self._reason_of_cancellation())
            raise
        try:
            ending = await self._stream(claim)
        except asyncio.CancelledError:
            await self._abort(claim, self._reason_of_cancellation())
            raise
        if ending.close_reason == "abandoned":
            message = f"{self._target.path} was closed as abandoned before the response ended"
            abandoned = StreamClosed("stream_closed", message)
            abandoned.headers = {"stream-close-reason": ending.close_reason}
            raise abandoned
        return ending

    async def _create(self) -> Call:
        """Returns the request that claims the stream."""
        created = await self._response.create()
        if self._response.has_data(created.headers["stream-next-offset"]):
            raise self._exists
        return self._target.claim(_RANK)

    def _reason_of_cancellation(self) -> str:
        return "cancelled" if self._response.is_aborted_by_caller() else "abandoned"

    async def _found_closed(self, closed: StreamClosed) -> Ending:
        """A stop may precede the response."""
        ending = ending_of(closed.headers)
        if ending.close_reason != "cancelled" or self._response.has_data(ending.offset):
            raise self._exists
        await self._response.announce()
        return ending

    async def _stream(self, claim: Call) -> Ending:
        try:
            seq = await self._claim(claim)
        except StreamClosed as closed:
            return await self._found_closed(closed)
        except Conflict:
            # The stream exists, so whoever waits for that can read the other call's response.
            await self._response.announce()
            raise
        except OutcomeUnknown:
            await self._abort(claim, "failed")
            raise
        failure: FailResponse | None = None
        try:
            try:
                await self._response.copy(seq)
            except FailResponse as error:
                failure = error
                await self._response.append_message(failure)
        except Exception:
            # The exception may be the caller's deadline, such as Celery's time limit.
            await self._abort(claim, "failed", self._target.transport.settings.retry_time)
            raise
        ending = await self._end("failed" if failure else "complete")
        return ending_after(failure, ending)

    async def _claim(self, claim: Call) -> str:
        try:
            claimed = await self._target.transport.write(claim)
        except HoldfastError as error:
            if error.code == "stream_seq_conflict":
                raise self._exists from error
            raise
        if self._response.has_data(claimed.headers["stream-next-offset"]):
            raise self._exists
        self._seq = _RANK + "+"
        return self._seq

    async def _abort(self, claim: Call | None, reason: str, extra_time: float = 0) -> None:
        """Closes the stream if it belongs to this call, in bounded time."""

        async def close() -> None:
            if not self._seq:
                # Only a repetition tells whether the creation and the claim have succeeded.
                request = claim or await self._create()
                await self._claim(request)
            await self._end(reason)

        try:
            with suppress(HoldfastError):
                await until(close(), timeout=self._target.transport.settings.timeout + extra_time)
        except Interrupted:
            log.warning("%s could not be closed as %s, and is left to its idle timeout", self._target.path, reason)

    async def _end(self, intended: str) -> Ending:
        failure = await self._response.flush()
        pipeline = self._response.pipeline
        seq = None if (pipeline and pipeline.has_stored) or isinstance(failure, OutcomeUnknown) else self._seq
        match failure:
            case None:
                try:
                    ending = await self._target.close(intended, FOREVER, seq)
                except Conflict as conflict:
                    if conflict.code == "stream_seq_conflict":
                        raise self._exists from conflict
                    raise
            case StreamClosed(close_reason=reason, headers=fields):
                ending = Ending(reason if reason == "abandoned" else "cancelled", fields["stream-next-offset"])
            case HoldfastError(code="stream_seq_conflict"):
                raise self._exists
            case error:
                with suppress(HoldfastError):
                    await self._target.close("failed", seq=seq)
                raise error
        if seq and self._response.has_data(ending.offset):
            raise self._exists
        return ending
