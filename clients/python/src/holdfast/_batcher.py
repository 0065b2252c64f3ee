"""Sends the writes of all streams over a few connections.

Writes leave in rounds, as `_pacing` decides, or at once if someone waits for them. While the connections are busy,
writes wait and writers keep their values, so overload makes requests larger instead of more numerous.

The batcher makes one attempt of a write. Retries are the same as for any other request: see `Transport.write`.
"""

import asyncio
import contextvars
import time
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field

import aiohttp

from . import _batch
from ._call import FOREVER, Call, Reply, may_be_executed
from ._cluster import Cluster
from ._errors import HoldfastError, Unavailable
from ._pacing import PIPELINE_DEPTH, ClockPacing, Clocks, LoadPacing, read_clocks
from ._request import Response, chunks
from ._runtime import io_loop, spawn
from ._tokens import Token
from ._wire import JSON, QUALIFIED

Outcome = Reply | Exception


@dataclass(slots=True, eq=False)
class Write:
    """One attempt of a call."""

    call: Call
    on_done: Callable[[], None] | None
    """`None` once the write is settled or withdrawn."""
    context: contextvars.Context
    """That of its caller, in which the token function runs."""
    request: "_Request | None" = None
    outcome: Outcome | None = None

    def settle(self, outcome: Outcome) -> None:
        on_done = self.on_done
        self.on_done = None
        self.request = None
        if on_done:
            self.outcome = outcome
            on_done()

    def withdraw(self) -> None:
        """Frees the connection if no other write waits for its response."""
        request = self.request
        self.on_done = None
        self.request = None
        if request and not any(write.on_done for write in request.writes):
            request.task.cancel()


@dataclass(slots=True, eq=False)
class _Request:
    writes: list[Write]
    task: asyncio.Task[None]
    started_at: float


@dataclass
class _Lane:
    connections: int
    wait: float | None
    """After this time, the server reports the unfinished items as pending. `None`: every write goes alone."""
    queue: deque[Write] = field(default_factory=deque)
    requests: list[_Request] = field(default_factory=list)
    """Those in flight, the oldest first."""


class Batcher:
    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        interval = cluster.settings.batch_interval
        self._pacing = LoadPacing() if interval is None else ClockPacing(interval)
        self._support = _batch.Support()
        # Streams without a quorum, and large bodies, have connections of their own so that they delay no token.
        self._prompt = _Lane(4, 0.5)
        self._delayed = _Lane(2, FOREVER)
        self._large = _Lane(2, None)
        self._writers: deque[Callable[[], None]] = deque()
        self._is_notified = self._is_urgent = self._is_dispatch_queued = False
        self._timer: asyncio.TimerHandle | None = None

    def notify(self, submit: Callable[[], None], is_urgent: bool) -> None:
        """Calls `submit` in the next round, so that a writer's append includes its latest values. Thread-safe."""
        self._writers.append(submit)
        # Waking the I/O thread costs more than a token does, so only the first writer of a round does it.
        if not self._is_notified or (is_urgent and not self._is_urgent):
            self._is_notified = True
            io_loop().call_soon_threadsafe(self._dispatch, is_urgent)

    def may_overlap(self, write: Write) -> bool:
        """Whether a writer should send further values although this write is unanswered. Thread-safe.

        An overdue write may wait for a group without a quorum, and each of its successors would occupy a connection.
        """
        request = write.request
        if not request or not self._pacing.is_on_its_way(time.monotonic() - request.started_at):
            return False
        # Without shared requests, each further append would take a connection from another stream.
        return not self._support.is_rejected

    def submit(self, write: Write) -> None:
        """Adds a write to the current round."""
        call = write.call
        call.node = call.token = None
        is_large = len(call.body) > _batch.MAX_ITEM_BYTES or not call.stream
        if call.is_delayed:
            self._delayed.queue.append(write)
        elif is_large:
            self._large.queue.append(write)
        else:
            self._prompt.queue.append(write)

    async def attempt(self, call: Call) -> Reply:
        loop = asyncio.get_running_loop()
        settled: asyncio.Future[None] = loop.create_future()

        def on_done() -> None:
            if not settled.done():
                settled.set_result(None)

        def expire() -> None:
            if not write.request and call.retry_time != FOREVER:
                write.settle(Unavailable("client_overloaded", f"no connection has become free within {limit} s"))

        write = Write(call, on_done, contextvars.copy_context())
        self.submit(write)
        # It joins a round that is due anyway. Nobody waits for a periodic keep-alive.
        is_periodic = call.retry_time == FOREVER and "stream-keep-alive" in call.headers
        self._is_urgent |= not (self._writers or is_periodic)
        if not self._is_dispatch_queued:
            # The other tasks that are ready add their writes first.
            self._is_dispatch_queued = True
            loop.call_soon(self._dispatch)
        limit = self._cluster.settings.timeout + self._cluster.settings.retry_time
        expiry = loop.call_later(limit, expire)
        try:
            await settled
            if isinstance(write.outcome, Exception):
                raise write.outcome
            assert write.outcome, "a settled write has an outcome"
            return write.outcome
        finally:
            expiry.cancel()
            write.withdraw()

    def _dispatch(self, is_urgent: bool = False) -> None:
        """Starts the requests that are due, and sets the timer for the next."""
        # An earlier round may have served the urgent writer already.
        self._is_urgent |= is_urgent and bool(self._writers)
        self._is_dispatch_queued = False
        now = read_clocks()
        wake_at = FOREVER
        for lane in self._prompt, self._delayed, self._large:
            due = self._due(lane, now)
            while due <= now.wall:
                if lane is self._prompt:
                    self._run_round(now)
                else:
                    self._start(lane)
                due = self._due(lane, now)
            wake_at = min(wake_at, due)
        if self._timer:
            self._timer.cancel()
        if wake_at < FOREVER:
            self._timer = asyncio.get_running_loop().call_later(wake_at - time.monotonic(), self._dispatch)

    def _due(self, lane: _Lane, now: Clocks) -> float:
        """When the lane starts its next request."""
        is_prompt = lane is self._prompt
        has_work = lane.queue or (is_prompt and (self._writers or self._is_notified))
        if not has_work or len(lane.requests) >= lane.connections:
            return FOREVER
        requests = lane.requests
        due = 0.0
        if is_prompt and not self._is_urgent:
            due = self._pacing.due(now, requests[-1].started_at if requests else None)
        if not lane.wait or len(requests) < lane.connections // 2 or self._support.is_rejected:
            return due
        oldest_age = max(due, now.wall) - requests[0].started_at
        if is_prompt and len(requests) < PIPELINE_DEPTH and self._pacing.is_on_its_way(oldest_age):
            return due
        # Otherwise a few rounds with a stuck item each would take all connections for a whole `wait`.
        return max(due, requests[-1].started_at + min(lane.wait, self._cluster.settings.timeout / 2) / lane.connections)

    def _run_round(self, now: Clocks) -> None:
        # Cleared first: a writer that arrives during the loop then announces the next round.
        self._is_notified = self._is_urgent = False
        self._pacing.record_round(now)
        for _ in range(len(self._writers)):
            submit = self._writers.popleft()
            submit()
        self._start(self._prompt)
        # What did not fit has had its wait.
        self._is_urgent = bool(self._prompt.queue)

    def _start(self, lane: _Lane) -> None:
        """Starts a request with the oldest writes of a lane."""
        support = self._support
        queue = lane.queue
        is_single = not lane.wait or support.is_rejected or support.needs_control
        writes: list[Write] = []
        size = 0
        while queue and len(writes) < (1 if is_single else _batch.MAX_ITEMS):
            call = queue[0].call
            grown = size + len(call.body) + _batch.ITEM_OVERHEAD
            if writes and (grown > support.max_bytes or not call.stream):
                break
            write = queue.popleft()
            if write.on_done:
                writes.append(write)
                size = grown
                is_single = is_single or grown > support.max_bytes or not call.stream
        if not writes:
            return
        support.needs_control = False
        # A plain request has no `wait`, so only one may hold a connection of the lane.
        is_single |= len(writes) == 1 and not lane.requests
        sending = self._send_single(writes[0]) if is_single else self._send_batch(lane, writes, size)
        task = writes[0].context.copy().run(spawn, sending)
        request = _Request(writes, task, time.monotonic())
        for write in writes:
            write.request = request
        lane.requests.append(request)
        request.task.add_done_callback(lambda _: self._finish(lane, request))

    def _finish(self, lane: _Lane, request: _Request) -> None:
        lane.requests.remove(request)
        if lane is self._prompt:
            self._pacing.record_round_trip(time.monotonic() - request.started_at, len(request.writes))
        # Such as an exception of an instrumented aiohttp. No caller may be left waiting.
        error = None if request.task.cancelled() else request.task.exception()
        if isinstance(error, Exception):
            for write in request.writes:
                write.settle(error)
        self._dispatch()

    async def _send_single(self, write: Write) -> None:
        result: Reply | HoldfastError
        try:
            response = await self._cluster.attempt(write.call)
            result = Reply(response.status_code, response.headers)
        except HoldfastError as error:
            result = error
        self._support.record_single(result)
        write.settle(result)

    async def _send_batch(self, lane: _Lane, writes: list[Write], size: int) -> None:
        cluster = self._cluster
        sent: list[Write] = []
        redirect: HoldfastError | None = None

        def prepare(token: Token) -> None:
            for write in writes:
                call = write.call
                try:
                    cluster.tokens.authorize(call.author, token)
                except HoldfastError as error:
                    write.settle(error)
                if write.on_done:
                    call.node = batch.node
                    call.token = token
                    call.sent_at = batch.sent_at
                    if call.prepare:
                        call.prepare(token)
                    sent.append(write)
            if not sent:
                raise asyncio.CancelledError
            batch.body = _batch.request_body([write.call for write in sent], cluster.settings.headers)

        async def consume(response: Response) -> None:
            nonlocal redirect
            rest = b""
            async for chunk in chunks(response):
                lines, _, rest = (rest + chunk).rpartition(b"\n")
                for write, result in _batch.parse_results(lines, sent):
                    if isinstance(result, HoldfastError) and result.code == "not_leader":
                        redirect = result
                    else:
                        write.settle(result)
            if not redirect and any(write.on_done for write in sent):
                raise aiohttp.ClientPayloadError("the response has ended before its last result")

        assert lane.wait, "only a lane with a wait has batches"
        timeout = min(write.call.timeout or cluster.settings.timeout for write in writes)
        query = {"wait_ms": max(round(min(lane.wait, timeout / 2) * 1000), 1), **QUALIFIED}
        batch = Call("POST", _batch.PATH, query, {"content-type": JSON}, prepare=prepare, timeout=timeout)
        batch.consume = consume
        batch.streamed_type = _batch.NDJSON
        batch.is_delayed = lane is self._delayed
        batch.timeouts = max(write.call.timeouts for write in writes)
        try:
            await cluster.attempt(batch)
            if redirect:
                # Only a single request can follow a redirect to its leader.
                raise redirect
            self._support.record_batch_success()
        except HoldfastError as error:
            is_resent = self._support.record_batch_failure(error, size)
            for write in reversed(writes) if is_resent else writes:
                if not is_resent:
                    write.settle(error.copy())
                elif write.on_done:
                    # A proxy may have replaced the response, instead of rejecting the request.
                    write.call.may_be_executed |= cluster.are_urls_confirmed and may_be_executed(error)
                    write.request = write.call.node = None
                    lane.queue.appendleft(write)
                    self._is_urgent = True
        finally:
            # Breaks a reference cycle, which would keep every write until a garbage collection.
            batch.prepare = None
