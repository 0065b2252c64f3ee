"""One of several attempts at a response, each of which belongs to a job.

An attempt has a rank, which exceeds that of every earlier attempt. It takes these steps:

1. Create the stream. If it is closed, the question has its ending, and the source is not touched.
2. Claim it. The `Stream-Seq` has the rank, and the number of the attempt: one more than that of the previous claim.
3. If it has data, discard it and start over. Readers get the update `deleted`.
4. Copy the source, and close the stream.

An earlier attempt cannot interfere. Its first append and its close carry its rank, so they fail after our claim. If
it has appended before our claim, its other appends name the incarnation that we discard. A stop is final, because a
closed stream cannot be discarded.

After a tool has finished, an attempt claims its stream again. The next then closes the stream instead of discarding it.
So does an attempt that is interrupted while a tool runs.
"""

import asyncio
import time
from collections.abc import Callable
from contextlib import suppress

from ._call import FOREVER, Call, backoff, rejection_code
from ._errors import (
    DELETED,
    AccessDenied,
    Conflict,
    FailResponse,
    HoldfastError,
    NotFound,
    Park,
    StreamClosed,
    rejection_of,
    require,
)
from ._job import Job
from ._job import Supervisor as Supervisor  # noqa: PLC0414
from ._reschedule import reschedule
from ._respond import Response
from ._runtime import Coro, Interrupted, log, until
from ._seq import CLOSE, FIRST_APPEND, USED_TOOL, LastAttempt, claim_seq_of, fence_of, last_attempt_of
from ._tool_results import ToolResult
from ._wire import QUALIFIED, encode, is_json
from ._writes import CLOSED_AS_FAILED, Ending, Target, ending_after, ending_of

DEFAULT_MAX_ATTEMPTS = 5
# The codes with which a write fails once a later attempt has the stream. No attempt causes `stream_gone`.
_SUPERSEDED = ("stream_seq_conflict", "stream_not_found", "incarnation_mismatch")
_MAX_POLL_INTERVAL = 1
# The statuses for invalid options, or a fork of missing data.
_INVALID_CREATION = (400, 404, 409, 410, 412)


class JobAttempt:
    def __init__(self, response: Response, job: Job, max_attempts: int | None, retry_after_tools: bool = False) -> None:
        require(isinstance(job, Job), f"job must be the second argument of the handler, not {type(job).__name__}")
        self._response = response
        self._target = response.target
        self._job = job
        self.number = job.attempt
        """It rises once the count of the response is known. The job's own count is a lower bound, which covers
        failures without a stream, and a death between a discard and the next claim."""
        self.has_unusable_name = False
        self._max_attempts = DEFAULT_MAX_ATTEMPTS if max_attempts is None else max_attempts
        self._rank = f"{job.fence}.{next(job._state.responses):06}"
        self._seq: str | None = None
        """That of the latest claim that was sent to the current incarnation."""
        self._has_count = False
        """The response has counted an earlier attempt, so its name is the same in each."""
        self._retry_after_tools = retry_after_tools
        self._has_used_tool = False
        """Another attempt would run a tool again."""
        self._supervisor = job._state.supervisor

    @property
    def is_last(self) -> bool:
        return self.number >= self._max_attempts or self._would_repeat_tool or self._job._state.has_succeeded

    @property
    def _would_repeat_tool(self) -> bool:
        """A tool has finished, or is running, so that an interruption leaves its outcome unknown."""
        guarded = self._supervisor.guarded_calls if self._supervisor else 0
        return self._has_used_tool or (not self._retry_after_tools and self._response.source.running_tools > guarded)

    async def run(self) -> Ending:
        with self._job._state.track(self._target.name, self):
            limit = self._max_attempts
            require(isinstance(limit, int) and limit > 0, f"max_attempts must be a positive integer, not {limit!r}")
            require(self._job.fence, "job must be the second argument of the handler; this one has no fence")
            self._max_attempts = min(limit, self._job.max_attempts or limit)
            return await self._run()

    async def has_ended(self) -> bool:
        # Unlike a read, a keep-alive needs no further permission.
        current = Target(self._target.transport, self._target.name, self._target.content_type)
        return await self._finds_closed(current.keep_alive)

    async def suspend(self, stage: str) -> bool:
        state = self._job._state
        target = self._target
        # A later stage would fence the close of an attempt that may still end the response.
        is_ending = not state.interrupted.is_set() or (state.has_timed_out and self.is_last)
        if not self._seq or (state.is_running(self) and is_ending):
            return False
        # A later stage would hide the tool from the next attempt, and the interruption may have preceded its claim.
        claim = target.claim(self._seq + (USED_TOOL if self._would_repeat_tool else stage))
        # A client that is being closed has no shared requests any more.
        return await self._finds_closed(lambda: target.transport.send(claim))

    async def _finds_closed(self, send: Callable[[], Coro[object]]) -> bool:
        """Sends a request after `respond()` has returned, in bounded time. A failure costs a delay or an attempt."""
        try:
            await until(send(), timeout=self._target.transport.settings.timeout)
        except Exception as error:  # noqa: BLE001
            return isinstance(error, StreamClosed)
        return False

    async def _run(self) -> Ending:
        state = self._job._state
        try:
            return await until(self._attempt(), state.interrupted)
        except Interrupted:
            ending = await self._abort("the job has timed out") if state.has_timed_out else None
            if ending:
                return ending
            raise HoldfastError("job_interrupted", "the job has timed out, lost its lease or been cancelled") from None
        except asyncio.CancelledError:
            # The handler's own deadline counts as a failure, so no attempt may follow. A shutdown does not count.
            if self._response.is_aborted_by_caller():
                await self._abort("the handler has cancelled the response")
            raise

    async def _attempt(self) -> Ending:
        failure: Exception | None = None
        try:
            if obstacle := await self._acquire():
                return await self._give_up(obstacle)
            await self._prevent_parking()
            try:
                approved = self._supervisor.approved_calls if self._supervisor else []
                await self._response.copy(f"{self._seq}{FIRST_APPEND}", self._record_tools, approved)
            except FailResponse as error:
                return await self._fail_with_message(error)
            except Exception as error:  # noqa: BLE001
                failure = error
            else:
                if not (failure := await self._response.flush()):
                    return await self._close("complete")
                if rejection_code(failure) in ("stream_closed", *_SUPERSEDED):
                    raise failure
            if isinstance(failure, Park) and self._job._state.may_park:
                await self._close("failed")
            elif isinstance(failure, Park) or self.is_last or rejection_of(failure):
                return await self._give_up(failure)
        except StreamClosed as closed:
            return ending_of(closed.headers)
        except HoldfastError as error:
            if rejection_code(error) not in _SUPERSEDED:
                raise
            await self._response.release()
            return await self._await_ending()
        # Outside the handlers above: a source may raise a HoldfastError that concerns another stream.
        raise failure

    async def _acquire(self) -> HoldfastError | None:
        """Claims an empty stream. Returns the reason if it has claimed one in which there can be no further attempt."""
        while True:
            try:
                is_usable, last = await self._create()
                self._count(last)
                # The job may have spent its attempts before this call. The model then gets one.
                is_exhausted = last is not None and self.number > self._max_attempts
                self._has_used_tool = last is not None and last.has_used_tool and not self._retry_after_tools
                self._seq = claim_seq_of(self._rank, self.number, self._job._state.address)
                # This attempt may die before its close, so it passes the stage on.
                stage = USED_TOOL if self._has_used_tool else ""
                claimed = await self._target.transport.write(self._target.claim(self._seq + stage, FOREVER))
                if self._has_used_tool:
                    problem = "the last attempt has not finished, and another would repeat a tool"
                    return HoldfastError("attempts_exhausted", problem)
                if is_exhausted:
                    return HoldfastError("attempts_exhausted", f"all {self._max_attempts} attempts have failed")
                if is_usable and not self._response.has_data(claimed.headers["stream-next-offset"]):
                    return None
                if obstacle := await self._discard():
                    return obstacle
            except HoldfastError as error:
                if error.code == "stream_seq_conflict":
                    # A repeated webhook has the same claim, whose owner must not be fenced by a later stage.
                    self._seq = None
                    last_seq = str(error.details.get("last", ""))
                    if fence_of(last_seq) == self._job.fence:
                        raise self._repeated_wake() from error
                    # Only another attempt is sure to end the response.
                    if not last_attempt_of(last_seq):
                        raise self._foreign_stream("a Stream-Seq") from error
                # Another attempt has discarded the stream. The errors of a creation, which has no incarnation, last.
                is_discarded = self._target.incarnation or error.code == "stream_not_found"
                if rejection_code(error) not in DELETED or not is_discarded:
                    self.has_unusable_name |= error.code == "stream_gone"
                    raise

    def _count(self, last: LastAttempt | None) -> None:
        # With its higher number, this claim would win.
        if last and last.rank == self._rank:
            raise self._repeated_wake()
        # An attempt of higher rank rejects the claim, so its count does not matter.
        count = last.count if last and last.rank < self._rank else 0
        self.number = max(self.number, count + 1)
        self._has_count |= count > 0

    def _repeated_wake(self) -> Conflict:
        """A proxy may repeat a webhook whose receiver has crashed. Waiting would keep its lease for ever."""
        problem = f"{self._target.path} has another attempt of the same wake"
        return Conflict("stream_exists", f"{problem}; a proxy may have repeated the webhook")

    def _foreign_stream(self, evidence: str) -> Conflict:
        self.has_unusable_name = True
        return Conflict("stream_exists", f"{self._target.path} has {evidence} that no attempt has written")

    async def _prevent_parking(self) -> None:
        """A death in the job's last delivery would park it, and no worker would close the response."""
        job = self._job
        is_last_delivery = job.max_attempts is not None and job.attempt >= job.max_attempts
        # The count of the response already ends the attempts.
        if is_last_delivery and self._has_count and job._state.address:
            await reschedule(self._target.transport, job._state.address)

    async def _create(self) -> tuple[bool, LastAttempt | None]:
        """Returns whether the stream has the requested configuration, which a deployment may have changed, and its last
        attempt."""
        self._seq = None
        try:
            created = await self._response.create(FOREVER)
            if created.status == 201:
                return True, None
            headers = created.headers
            is_usable = True
        except HoldfastError as error:
            if error.code != "stream_exists" or not self._target.incarnation:
                await self._create_as_failed(error)
                raise
            headers = error.headers
            is_usable = False
        # Without its offset, the data that a fork inherits cannot be told from its own.
        sent = {name.lower() for name in self._response.headers}
        is_open_ended_fork = is_usable and "stream-forked-from" in sent and "stream-fork-offset" not in sent
        has_data = self._response.has_data(headers["stream-next-offset"]) and not is_open_ended_fork
        # A wrong name must not delete the application's data. A stream that was replaced meanwhile is an attempt's.
        is_same = headers.get("stream-incarnation") == self._target.incarnation
        last_seq = await self._target.last_seq()
        last = last_attempt_of(last_seq)
        if has_data and is_same and not last:
            raise self._foreign_stream("data")
        return is_usable, last

    async def _create_as_failed(self, cause: HoldfastError) -> None:
        """Readers need an ending, although the requested stream cannot exist. Raises `StreamClosed` with it."""
        is_invalid = cause.status in _INVALID_CREATION and cause.code not in ("stream_closed", *DELETED)
        if self.is_last and is_invalid:
            # The content type may be what the server has rejected.
            fields = {"content-type": "text/plain", "stream-mode": None, **CLOSED_AS_FAILED}
            await self._target.create(self._response.ttl, None, fields, FOREVER)
            log.error("the response %r cannot be created, and is not retried: %s", self._target.name, cause)
            await self._target.keep_alive(retry_time=FOREVER)

    async def _discard(self) -> HoldfastError | None:
        # Until the next claim, only the server can count this attempt.
        if confirm_delivery := self._job._state.confirm_delivery:
            await confirm_delivery()
        try:
            await self._target.discard()
        except HoldfastError as error:
            # A client without an access token gets 401 for a missing permission.
            is_anonymous = error.status == 401 and "invalid_token" not in error.headers.get("www-authenticate", "")
            code = rejection_code(error)
            if code not in ("stream_has_forks", "forbidden") and not is_anonymous:
                raise
            return HoldfastError(str(code), f"the output of an earlier attempt cannot be discarded: {error.message}")
        return None

    async def _record_tools(self, results: list[ToolResult]) -> None:
        """Makes this the last attempt, also if its process dies, unless all results are protected."""
        supervisor = self._supervisor
        is_protected = supervisor and all(map(supervisor.protects, results))
        if is_protected or self._has_used_tool or self._retry_after_tools:
            return
        self._has_used_tool = True
        pipeline = self._response.pipeline
        assert pipeline, "the source is being copied"
        seq = f"{self._seq}{USED_TOOL}"
        await pipeline.claim(seq, seq + FIRST_APPEND)
        if supervisor and supervisor.final_mark is not None and is_json(self._target.content_type):
            await pipeline.put(encode(supervisor.final_mark, as_json=True))

    async def _before_failure(self, error: Exception) -> None:
        if self._supervisor:
            await self._supervisor.before_failure(error, self._response.source.has_output)

    async def _close(self, reason: str) -> Ending:
        await self._response.flush()
        return await self._target.close(reason, FOREVER, (self._seq or self._rank) + CLOSE)

    async def _fail_with_message(self, failure: FailResponse) -> Ending:
        await self._before_failure(failure)
        try:
            await self._response.append_message(failure)
        except HoldfastError as error:
            return await self._give_up(error)
        if error_of_writer := await self._response.flush():
            return await self._give_up(error_of_writer)
        ending = await self._close("failed")
        return ending_after(failure, ending)

    async def _give_up(self, cause: Exception) -> Ending:
        """Returns instead of raising, so that the job is acknowledged."""
        await self._before_failure(cause)
        ending = await self._close("failed")
        # The text and the traceback of `Park` say "parked", but here nothing is.
        reason, traceback = (cause.message, None) if isinstance(cause, Park) else (str(cause), cause)
        log.error("the response %r has failed, and is not retried: %s", self._target.name, reason, exc_info=traceback)
        return ending

    async def _abort(self, cause: str) -> Ending | None:
        """Closes the stream of the last attempt, in bounded time. The rank protects that of a later attempt."""
        if self.is_last and self._target.incarnation:
            with suppress(HoldfastError, Interrupted):
                failure = HoldfastError("job_timeout", cause)
                return await until(self._give_up(failure), timeout=self._target.transport.settings.timeout)
        return None

    async def _await_ending(self) -> Ending:
        """Waits for the later attempt. Failing would preempt it in turn, and returning could lose the question."""
        target = self._target
        polls = 0
        found_at = time.monotonic()
        log.warning("another attempt has taken over %r; waiting for its ending", target.name)
        while True:
            try:
                if ending := await self._poll():
                    return ending
                found_at = time.monotonic()
            except NotFound:
                # An attempt recreates the stream at once, so someone else has deleted it.
                if time.monotonic() - found_at > target.transport.settings.timeout:
                    raise
                if self._supervisor and await self._supervisor.is_obsolete():
                    raise
            polls += 1
            await asyncio.sleep(backoff(polls, _MAX_POLL_INTERVAL))

    async def _poll(self) -> Ending | None:
        target = self._target
        with suppress(AccessDenied):
            call = Call("GET", target.path, {"offset": "now", **QUALIFIED}, retry_time=FOREVER)
            tail = await target.transport.send(call)
            return ending_of(tail.headers) if "stream-closed" in tail.headers else None
        # A keep-alive needs no permission to read. It is the second choice, because it postpones the idle timeout.
        target.incarnation = None
        try:
            await target.keep_alive(retry_time=FOREVER)
        except StreamClosed as closed:
            return ending_of(closed.headers)
        return None
