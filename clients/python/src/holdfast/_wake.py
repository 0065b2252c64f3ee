"""Handles one wake: passes its messages to a handler, renews its lease, and acknowledges the progress."""

import asyncio
import inspect
import itertools
import json
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any
from urllib.parse import unquote

from . import _json
from ._call import FOREVER, Call
from ._errors import DELETED, HoldfastError, InvalidRequest, Park, RetryLater, close_reason_of, require
from ._job import Job, JobState, current_job
from ._request import Response
from ._runtime import Interrupted, call_back, cancel, log, spawn, until
from ._seq import DELAYED, REFUNDED, JobAddress
from ._stop import until_overdue
from ._tokens import Token
from ._transport import Transport
from ._turns import record_unfinished, take_repeated
from ._wire import AS_MESSAGES, QUALIFIED, Message, byte_offset, messages_of, stream_path

DEFAULT_TURN = 5
_PAGE_BYTES = 256 << 10
# The server keeps no more of an error message.
_ERROR_BYTES = 256
# The server reads at most 64 KiB of a webhook's response.
_MAX_RESPONSE_BYTES = 56 << 10
# Leaves time to try another node when one does not respond.
_RENEWALS_PER_LEASE = 3
# How long a cancelled wake waits for its responses to record that.
_MAX_SUSPENSION_TIME = 5


Handler = Callable[[Message, Job], object]
CloseHandler = Callable[[str, Job], object]


def _is_handler(function: object) -> bool:
    """A call of a generator function runs none of its code, so every message would be acknowledged unhandled."""
    return callable(function) and not (inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function))


async def _complete(handler: Callable[[Any, Job], object], argument: object, job: Job) -> None:
    """Returns if the work of a job is done."""
    result = await call_back(handler, argument, job, on_cancel=job._interrupt)
    is_generator = inspect.isgenerator(result) or inspect.isasyncgen(result)
    require(not is_generator, "the handler has returned a generator, which nothing runs")
    try:
        await job._state.finish()
    except asyncio.CancelledError:
        job._interrupt()
        raise


@dataclass(frozen=True)
class Handling:
    handler: Handler
    on_close: CloseHandler | None
    timeout: float | None
    turn: float | None
    is_stopping: Callable[[], bool] = lambda: False
    acknowledges: bool = True
    """Whether requests save the progress. Otherwise only the response to the webhook does."""
    stopping: asyncio.Event = field(default_factory=asyncio.Event)
    """For the waits that a stop ends. It is set a little later than `is_stopping` becomes true."""

    def __post_init__(self) -> None:
        require(_is_handler(self.handler), "handler must be a function that does not yield")
        require(not self.on_close or _is_handler(self.on_close), "on_close must be a function that does not yield")
        require(self.timeout is None or self.timeout > 0, f"timeout must be positive, not {self.timeout}")


class Wake:
    def __init__(self, transport: Transport, subscription_path: str, wake: dict[str, Any], handling: Handling) -> None:
        self._transport = transport
        self._wake = wake
        self._handling = handling
        self._subscription = unquote(subscription_path.rpartition("/")[2])
        self._is_webhook = "callback_token" in wake
        self._path = f"{subscription_path}/{'callback' if self._is_webhook else 'ack'}"
        self._lease: float = wake["lease_ttl_ms"] / 1000
        self._unfinished = {stream["path"]: stream for stream in wake["streams"] if stream["has_pending"]}
        self._turn = DEFAULT_TURN if handling.turn is None else handling.turn
        if take_repeated(self._path, self._unfinished.values()):
            self._turn = FOREVER
        self._progress: dict[str, str] = {}
        self._acknowledged: dict[str, str] = {}
        self._failures: dict[str, dict[str, Any]] = {}
        self._jobs: dict[str, JobState] = {}
        """The latest job of each stream."""
        self._lost = asyncio.Event()
        self._responses = itertools.count()

    async def run(self) -> None:
        """Ends the wake also if it is cancelled."""
        renewal = spawn(self._renew())
        try:
            with suppress(Interrupted):
                await until(self._handle_streams(), self._lost)
            await self._suspend_jobs()
            await cancel(renewal)
            if not self._handling.acknowledges:
                interrupted = (stream for name, stream in self._unfinished.items() if name not in self._failures)
                record_unfinished(self._path, interrupted)
            await self._end_before_shutdown()
        except asyncio.CancelledError:
            with suppress(Interrupted):
                await until(self._suspend_jobs(), timeout=min(self._lease / _RENEWALS_PER_LEASE, _MAX_SUSPENSION_TIME))
            with suppress(Interrupted):
                await until(self._end(), timeout=self._transport.settings.timeout)
            raise
        finally:
            renewal.cancel()

    def response(self) -> dict[str, Any]:
        """For a webhook. `done` acknowledges every stream that is not in `failed`."""
        # With `acks` alone, a receiver that builds its own response would acknowledge the unhandled messages.
        response = {"done": True, "failed": [self._failure(name) for name in self._unfinished]}
        acks = [{"stream": name, "offset": at} for name, at in self._progress.items() if name in self._unfinished]
        if acks:
            response["acks"] = acks
        if len(json.dumps(response)) > _MAX_RESPONSE_BYTES:
            # The errors are in the log. If it is still too long, the wake fails, and the next has fewer streams.
            for failure in self._failures.values():
                failure.pop("error", None)
        return response

    async def _suspend_jobs(self) -> None:
        """Runs last, because a response can be stopped while other streams have their turns."""
        if not self._lost.is_set():
            await asyncio.gather(*(self._suspend_job(name, job) for name, job in self._jobs.items()))
        self._jobs.clear()

    async def _suspend_job(self, stream: str, job: JobState) -> None:
        if failure := self._failures.get(stream):
            if not failure.get("park") and await job.suspend(DELAYED):
                failure["delay_ms"] = 0
        elif not self._is_webhook:
            # Only a shutdown ends a job without a failure. What cancels a webhook may be its platform's time limit.
            await job.suspend(REFUNDED)

    def _has_had_its_turn(self, name: str) -> bool:
        # At the tail, only the close is left, which `done` would acknowledge.
        tail = self._unfinished[name]["tail_offset"]
        return name not in self._failures and byte_offset(self._progress.get(name, tail)) < byte_offset(tail)

    async def _handle_streams(self) -> None:
        streams = list(self._unfinished.values())
        for stream in streams:
            name = stream["path"]
            try:
                if await self._handle(stream, self._turn / len(streams)):
                    del self._unfinished[name]
            except HoldfastError as error:
                if error.code in DELETED:
                    # A recreated stream comes in a wake of its own.
                    del self._unfinished[name]
                elif isinstance(error, InvalidRequest):
                    self._fail(name, error)
                else:
                    self._fail(name, error, interrupted=True)
            except ValueError as error:
                # A proxy has altered the page.
                self._fail(name, error)

    async def _handle(self, stream: dict[str, Any], share: float) -> bool:
        """Handles at least one message, and more for `share` seconds. Returns whether the stream is finished."""
        name = stream["path"]
        attempt = stream.get("attempt", 1)
        deadline = time.monotonic() + share
        path = stream_path(name)
        # The offsets in a wake of 0.6.0 do not name their incarnation.
        headers = {"stream-incarnation": stream.get("incarnation")}
        offset = stream["acked_offset"]
        tail = stream["tail_offset"]
        while byte_offset(offset) < byte_offset(tail):
            if self._handling.is_stopping():
                return False
            query = {"offset": offset, "before": tail, "max_bytes": _PAGE_BYTES, **AS_MESSAGES}
            try:
                page = await self._read(path, query, headers)
            except HoldfastError as error:
                if error.code != "offset_trimmed":
                    raise
                log.warning("messages of %r were trimmed before they were handled", name)
                offset = error.headers["stream-earliest-offset"]
                self._progress[name] = offset
                continue
            for message in messages_of(_json.parse(page.content)):
                is_turn_over = name in self._progress and time.monotonic() >= deadline
                if is_turn_over or not await self._call(self._handling.handler, message, name, attempt):
                    return False
                state = self._jobs[name]
                # Within the wake's range, the next message would move the progress back.
                is_last = byte_offset(message.next) >= byte_offset(tail)
                self._progress[name] = state.handled_up_to if is_last and state.handled_up_to else message.next
                attempt = 1
                # Saves the progress now. Otherwise a death in the next job would add to the failures of this one, and
                # park the stream.
                if state.was_retried and share != FOREVER:
                    deadline = -FOREVER
            offset = page.headers["stream-next-offset"]
        if stream.get("closed") and self._handling.on_close:
            end = await self._read(path, {"offset": tail, **QUALIFIED}, headers)
            return await self._call(self._handling.on_close, close_reason_of(end.headers), name, attempt)
        return True

    async def _read(self, path: str, query: dict[str, Any], headers: dict[str, Any]) -> Response:
        """Raises `Interrupted` at a stop, after which no handler would get the result."""
        call = Call("GET", path, query, headers)
        return await until(self._transport.send(call), self._handling.stopping)

    async def _call(self, handler: Callable[[Any, Job], object], argument: object, stream: str, attempt: int) -> bool:
        if self._handling.is_stopping():
            return False
        wake = self._wake
        timeout = self._handling.timeout
        address = JobAddress(self._subscription, stream)
        state = JobState(self._responses, address, self._confirm_delivery)
        self._jobs[stream] = state
        job = Job(
            stream,
            wake["generation"],
            attempt,
            fence=wake["fence"],
            max_attempts=wake.get("max_attempts"),
            _state=state,
        )
        try:
            await self._run_job(handler, argument, job)
        except Interrupted:
            self._fail(stream, HoldfastError("job_timeout", f"the handler did not return within {timeout} s"))
        except RetryLater as error:
            self._fail(stream, error, delay_ms=round(error.delay * 1000))
        except Park as error:
            self._fail(stream, error, park=True)
        except Exception as error:  # noqa: BLE001
            self._fail(stream, error)
        return stream not in self._failures

    async def _run_job(self, handler: Callable[[Any, Job], object], argument: object, job: Job) -> None:
        """Raises `Interrupted` at the time limit."""
        current_job.set(job)
        task = spawn(_complete(handler, argument, job))
        try:
            await asyncio.wait([task], timeout=self._handling.timeout)
            job._state.has_timed_out = not task.done()
            if job._state.has_timed_out and job._state.has_last_attempt:
                # The response closes its stream as failed and returns, so the job can still be acknowledged.
                job._interrupt()
                await asyncio.wait([task], timeout=self._transport.settings.timeout)
            if not task.done():
                raise Interrupted
            task.result()
        finally:
            await cancel(task)

    def _fail(self, stream: str, error: Exception, **fields: object) -> None:
        text = str(error) if isinstance(error, HoldfastError) else f"{type(error).__name__}: {error}"
        text = text.encode(errors="replace")[:_ERROR_BYTES].decode(errors="ignore")
        self._failures[stream] = {"stream": stream, "error": text, **fields}
        report = log.info if isinstance(error, RetryLater) else log.error
        report("a job of %r failed", stream, exc_info=error)

    def _failure(self, stream: str) -> dict[str, Any]:
        return self._failures.get(stream) or {"stream": stream, "delay_ms": 0, "interrupted": True}

    async def _renew(self) -> None:
        renewed_at = time.monotonic()
        try:
            while True:
                await asyncio.sleep(renewed_at + self._lease / _RENEWALS_PER_LEASE - time.monotonic())
                call = self._acknowledgement({}, FOREVER)
                progress = dict(self._progress)
                await until(self._transport.send(call), timeout=renewed_at + self._lease - time.monotonic())
                renewed_at = call.sent_at
                self._acknowledged = progress if self._handling.acknowledges else {}
        except (HoldfastError, Interrupted) as error:
            log.warning("wake %d has lost its lease: %s", self._wake["generation"], str(error) or "it has expired")
            self._lost.set()

    async def _confirm_delivery(self) -> None:
        """The server blames a lost webhook on its streams only if the receiver is known to work, as a renewal shows."""
        if self._is_webhook:
            # The periodic renewals deal with a failure.
            with suppress(HoldfastError):
                await self._transport.send(self._acknowledgement({}, self._lease / _RENEWALS_PER_LEASE))

    async def _end_before_shutdown(self) -> None:
        """The report is retried for a whole lease, which may be far longer than a stop can wait."""
        grace = self._transport.settings.timeout + self._transport.settings.retry_time
        try:
            await until_overdue(self._end(), self._handling.stopping, grace)
        except Interrupted:
            log.warning("wake %d was not acknowledged before the worker stopped", self._wake["generation"])

    async def _end(self) -> None:
        if self._handling.acknowledges:
            interrupted = [name for name in self._unfinished if not self._has_had_its_turn(name)]
            failed = [self._failure(name) for name in {*self._failures, *interrupted}]
            # A lease that has expired by the local clock may have been renewed by a request whose response was lost.
            await self._report({"done": True, "failed": failed}, self._lease)
        else:
            # Only its response acknowledges a webhook, because the receiver may still roll back. This is for a
            # receiver that responds first, or with another body. Retries must leave time for the response.
            result = {"acks": [], **self.response(), "if_response": "2xx"}
            interval = self._lease / _RENEWALS_PER_LEASE
            expires_at = time.monotonic() + self._lease + interval
            if await self._report(result, interval) or not self._unfinished:
                return
            # An offset cannot be checked while its stream is unavailable. Without it, messages are only repeated.
            if not await self._report({**result, "acks": []}, self._lease):
                # Retries may end early, as for a long `Retry-After`. Until the lease has expired, a fixed `done` would
                # acknowledge the unhandled messages.
                await asyncio.sleep(expires_at - time.monotonic())

    async def _report(self, fields: dict[str, Any], retry_time: float) -> bool:
        """Returns whether the server has the result, or the wake has ended."""
        call = self._acknowledgement(fields, retry_time)
        try:
            await self._transport.send(call)
        except HoldfastError as error:
            if not self._lost.is_set() and not (error.code == "FENCED" and call.may_be_executed):
                log.warning("wake %d was not acknowledged: %s", self._wake["generation"], error)
            return error.code in {"FENCED", "SUBSCRIPTION_NOT_FOUND"}
        return True

    def _acknowledgement(self, fields: dict[str, Any], retry_time: float) -> Call:
        acks = [{"stream": name, "offset": at} for name, at in self._progress.items() - self._acknowledged.items()]
        if not self._handling.acknowledges and not fields:
            acks = []
        body = {"wake_id": self._wake["wake_id"], "generation": self._wake["generation"], "acks": acks, **fields}

        def prepare(token: Token) -> None:
            if token.value:
                body["access_token"] = token.value

        return Call(
            "POST",
            self._path,
            headers={"authorization": f"Bearer {self._wake['callback_token' if self._is_webhook else 'token']}"},
            body=body,
            timeout=min(self._lease / _RENEWALS_PER_LEASE, self._transport.settings.timeout),
            retry_time=retry_time,
            max_backoff=self._lease / 10,
            is_anonymous=self._is_webhook,
            # Its rejection tells the server that an expiry of the lease is not the fault of the streams.
            uses_last_token=True,
            prepare=prepare,
        )
