"""One of several attempts at a response, each of which belongs to a job.

An attempt has a rank, which exceeds that of every earlier attempt. It takes these steps:

1. Create the stream. If it is closed, the question has its ending, and the source is not touched.
2. Claim it, with the rank as `Stream-Seq`.
3. If it has data, discard it and start over. Readers get the update `deleted`.
4. Copy the source, and close the stream.

An earlier attempt cannot interfere. Its first append and its close carry its rank, so they fail after our claim. If
it has appended before our claim, its other appends name the incarnation that we discard. A stop is final, because a
closed stream cannot be discarded.
"""

import asyncio
import re
import time
from contextlib import suppress

from ._call import FOREVER, Call, backoff, rejection_code
from ._errors import DELETED, AccessDenied, Conflict, HoldfastError, NotFound, Park, StreamClosed, Unavailable, require
from ._job import Job
from ._respond import Response
from ._runtime import Interrupted, log, until
from ._wire import QUALIFIED
from ._writes import UNSUPPORTED, Ending, ending_of

DEFAULT_MAX_ATTEMPTS = 5
# The codes with which a write fails once a later attempt has the stream. No attempt causes `stream_gone`.
_SUPERSEDED = ("stream_seq_conflict", "stream_not_found", "incarnation_mismatch")
_MAX_POLL_INTERVAL = 1
# The Stream-Seq of an attempt begins with the fence of its wake.
_OF_ATTEMPT = re.compile(r"f[0-9a-f]{40}\.")
# The statuses for invalid options, or a fork of missing data.
_INVALID_CREATION = (400, 404, 409, 410, 412)


def _unsupported() -> Unavailable:
    return Unavailable("upgrade_unfinished", "respond() with a job needs version 0.5.0 on all nodes")


class JobAttempt:
    def __init__(self, response: Response, job: Job, max_attempts: int | None) -> None:
        require(isinstance(job, Job), f"job must be the second argument of the handler, not {type(job).__name__}")
        limit = DEFAULT_MAX_ATTEMPTS if max_attempts is None else max_attempts
        require(isinstance(limit, int) and limit > 0, f"max_attempts must be a positive integer, not {limit!r}")
        if not job.fence:
            raise _unsupported()
        self._response, self._target, self._job = response, response.target, job
        self._max_attempts = min(limit, job.max_attempts or limit)
        self._is_last = job.attempt >= self._max_attempts
        self._rank = f"{job.fence}.{next(job._state.responses):06}"

    async def run(self) -> Ending:
        state = self._job._state
        state.last_attempts += self._is_last
        try:
            return await until(self._attempt(), state.interrupted)
        except Interrupted:
            if state.has_timed_out and (ending := await self._abort("the job has timed out")):
                return ending
            raise HoldfastError("job_interrupted", "the job has timed out, lost its lease or been cancelled") from None
        except asyncio.CancelledError:
            # The handler's own deadline counts as a failure, so no attempt may follow. A shutdown does not count.
            if self._response.is_aborted_by_caller():
                await self._abort("the handler has cancelled the response")
            raise
        finally:
            state.last_attempts -= self._is_last

    async def _attempt(self) -> Ending:
        failure: Exception | None = None
        try:
            if obstacle := await self._acquire():
                return await self._give_up(obstacle)
            try:
                await self._response.copy(self._rank + "+")
            except Exception as error:  # noqa: BLE001
                failure = error
            else:
                if not (failure := await self._response.flush()):
                    return await self._close("complete")
                if rejection_code(failure) in ("stream_closed", *_SUPERSEDED):
                    raise failure
            if isinstance(failure, Park):
                await self._close("failed")
            elif self._is_last:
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
                is_usable = await self._create()
                # The job may have spent its attempts before this call, as during an upgrade. The model then gets one.
                is_exhausted = self._job.attempt > self._max_attempts and await self._belongs_to_attempt()
                claimed = await self._target.transport.write(self._target.claim(self._rank, FOREVER))
                if is_exhausted:
                    return HoldfastError("attempts_exhausted", f"all {self._max_attempts} attempts have failed")
                if is_usable and not self._response.has_data(claimed.headers["stream-next-offset"]):
                    return None
                if obstacle := await self._discard():
                    return obstacle
            except HoldfastError as error:
                if error.code in UNSUPPORTED:
                    raise _unsupported() from error
                if error.code == "stream_seq_conflict" and self._is_of_same_wake(error):
                    # A proxy may repeat a webhook whose receiver has crashed. Waiting would renew the lease, so no
                    # wake would follow.
                    problem = f"{self._target.path} has another attempt of the same wake"
                    raise Conflict("stream_exists", f"{problem}; a proxy may have repeated the webhook") from error
                # Another attempt has discarded the stream. The errors of a creation, which has no incarnation, last.
                is_discarded = self._target.incarnation or error.code == "stream_not_found"
                if rejection_code(error) not in DELETED or not is_discarded:
                    raise

    def _is_of_same_wake(self, conflict: HoldfastError) -> bool:
        return str(conflict.details.get("last", "")).startswith(f"{self._job.fence}.")

    async def _create(self) -> bool:
        """Returns whether the stream has the requested configuration, which a deployment may have changed."""
        try:
            headers, is_usable = (await self._response.create(FOREVER)).headers, True
        except HoldfastError as error:
            if error.code != "stream_exists" or not self._target.incarnation:
                await self._create_as_failed(error)
                raise
            headers, is_usable = error.headers, False
        # Without its offset, the data that a fork inherits cannot be told from its own.
        sent = {name.lower() for name in self._response.headers}
        is_open_ended_fork = is_usable and "stream-forked-from" in sent and "stream-fork-offset" not in sent
        has_data = self._response.has_data(headers["stream-next-offset"]) and not is_open_ended_fork
        # A wrong name must not delete the application's data. A stream that was replaced meanwhile is an attempt's.
        is_same = headers.get("stream-incarnation") == self._target.incarnation
        if has_data and is_same and not await self._belongs_to_attempt():
            raise Conflict("stream_exists", f"{self._target.path} has data that no attempt has written")
        return is_usable

    async def _belongs_to_attempt(self) -> bool:
        return bool(_OF_ATTEMPT.match(await self._target.last_seq()))

    async def _create_as_failed(self, cause: HoldfastError) -> None:
        """Readers need an ending, although the requested stream cannot exist. Raises `StreamClosed` with it."""
        is_invalid = cause.status in _INVALID_CREATION and cause.code not in ("stream_closed", *DELETED)
        if self._is_last and is_invalid:
            fields = {"stream-closed": "true", "stream-close-reason": "failed"}
            await self._target.create(self._response.ttl, None, fields, FOREVER)
            log.error("the response %r cannot be created, and is not retried: %s", self._target.name, cause)
            await self._target.keep_alive(retry_time=FOREVER)

    async def _discard(self) -> HoldfastError | None:
        try:
            await self._target.discard()
        except HoldfastError as error:
            # A client without an access token gets 401 for a missing permission.
            is_anonymous = error.status == 401 and "invalid_token" not in error.headers.get("www-authenticate", "")
            if (code := rejection_code(error)) != "stream_has_forks" and code != "forbidden" and not is_anonymous:
                raise
            return HoldfastError(str(code), f"the output of an earlier attempt cannot be discarded: {error.message}")
        return None

    async def _close(self, reason: str) -> Ending:
        await self._response.flush()
        return await self._target.close(reason, FOREVER, self._rank + "-")

    async def _give_up(self, cause: Exception) -> Ending:
        """Returns instead of raising, so that the job is acknowledged."""
        ending = await self._close("failed")
        log.error("the response %r has failed, and is not retried: %s", self._target.name, cause, exc_info=cause)
        return ending

    async def _abort(self, cause: str) -> Ending | None:
        """Closes the stream of the last attempt, in bounded time. The rank protects that of a later attempt."""
        if self._is_last and self._target.incarnation:
            with suppress(HoldfastError, Interrupted):
                failure = HoldfastError("job_timeout", cause)
                return await until(self._give_up(failure), timeout=self._target.transport.timeout)
        return None

    async def _await_ending(self) -> Ending:
        """Waits for the later attempt. Failing would preempt it in turn, and returning could lose the question."""
        target, polls, found_at = self._target, 0, time.monotonic()
        log.warning("another attempt has taken over %r; waiting for its ending", target.name)
        while True:
            try:
                if ending := await self._poll():
                    return ending
                found_at = time.monotonic()
            except NotFound:
                # An attempt recreates the stream at once, so someone else has deleted it.
                if time.monotonic() - found_at > target.transport.timeout:
                    raise
            await asyncio.sleep(backoff(polls := polls + 1, _MAX_POLL_INTERVAL))

    async def _poll(self) -> Ending | None:
        target = self._target
        with suppress(AccessDenied):
            call = Call("GET", target.path, {"offset": "now", **QUALIFIED}, retry_time=FOREVER)
            headers = (await target.transport.send(call)).headers
            return ending_of(headers) if "stream-closed" in headers else None
        # A keep-alive needs no permission to read. It is the second choice, because it postpones the idle timeout.
        target.incarnation = None
        try:
            await target.keep_alive(retry_time=FOREVER)
        except StreamClosed as closed:
            return ending_of(closed.headers)
        return None
