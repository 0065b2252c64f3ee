"""The writer: batches, pipelines and retries appends."""

import asyncio
import atexit
import contextvars
import threading
import time
import uuid
import weakref
from collections import deque
from collections.abc import Callable, Generator
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

from typing_extensions import Self

from ._batcher import Write
from ._call import FOREVER, Reply, may_be_executed, unknown_outcome
from ._errors import Conflict, HoldfastError, NotFound, require
from ._inbox import result_of
from ._runtime import Interrupted, Promise, Remote, cancel, io_loop, log, require_supported_runtime, spawn, until
from ._wire import byte_offset, encode, incarnation_of, is_json, join
from ._writes import Append, Target

MAX_BUFFER_BYTES = 16 << 20
MAX_BATCH_BYTES = 256 << 10
# The server remembers the offsets of a producer's last eight appends.
_MAX_IN_FLIGHT = 4
# The memory that a buffered value needs besides its bytes.
_VALUE_OVERHEAD = 40
# A writer without appends learns the idle timeout, which is at least 1 s, from a keep-alive after this delay.
_FIRST_KEEP_ALIVE = 0.3
# A loop of appends lets other tasks run this often.
_APPENDS_PER_YIELD = 256


@dataclass(slots=True)
class _Batch:
    values: list[bytes]
    stream_bytes: int = 0
    memory_bytes: int = 0
    outcome: str | Exception | None = None
    """The offset that the server has returned, or the error."""
    settled: Promise[None] | None = None
    """Exists only if someone waits, because a future costs more than the rest of an append."""


class Receipt:
    """The outcome of an append: the qualified offset after its message. Await it, or call `result()`."""

    __slots__ = ("_batch", "_end", "_pipeline")

    def __init__(self, pipeline: "Pipeline", batch: _Batch) -> None:
        self._pipeline = pipeline
        self._batch = batch
        self._end = batch.stream_bytes

    def done(self) -> bool:
        return self._batch.outcome is not None

    def result(self, timeout: float | None = None) -> str:
        """Blocks, as `concurrent.futures.Future.result` does."""
        if settled := self._pipeline.expedite(self._batch):
            result_of(settled, timeout)
        offset = self._batch.outcome
        if isinstance(offset, Exception):
            raise offset
        assert offset, "the batch is settled"
        following = self._batch.stream_bytes - self._end
        return f"{byte_offset(offset) - following:020}~{incarnation_of(offset)}"

    def __await__(self) -> Generator[Any, None, str]:
        if settled := self._pipeline.expedite(self._batch):
            yield from asyncio.wrap_future(settled).__await__()
        return self.result()


class _Flight(Write):
    """A batch that is being sent. Its first attempt needs no task, which would cost more than the append itself."""

    __slots__ = ("append", "batch", "is_pipelined")

    def __init__(
        self,
        batch: _Batch,
        append: Append,
        is_pipelined: bool,
        context: contextvars.Context,
        on_done: Callable[[], None],
    ) -> None:
        super().__init__(append.call, on_done, context)
        self.batch = batch
        self.append = append
        self.is_pipelined = is_pipelined
        """It was sent before its predecessor was acknowledged, so its failure is not final."""


class Pipeline:
    """A buffer that any thread fills, and that the I/O thread stores in order."""

    def __init__(
        self,
        target: Target,
        application: asyncio.AbstractEventLoop | None,
        max_buffer_bytes: int = MAX_BUFFER_BYTES,
        max_batch_bytes: int = MAX_BATCH_BYTES,
        max_silence: float = FOREVER,
        first_seq: str | None = None,
    ) -> None:
        require(max_buffer_bytes > 0 and max_batch_bytes > 0, "max_buffer_bytes and max_batch_bytes must be positive")
        require_supported_runtime(application)
        self.error: Exception | None = None
        self.ended = asyncio.Event()
        self.has_stored = False
        self._target = target
        self._first_seq = first_seq
        self._is_json = is_json(target.content_type)
        self._max_buffer_bytes = max_buffer_bytes
        self._max_batch_bytes = max_batch_bytes
        self._lock = threading.Lock()
        self._queued: deque[_Batch] = deque()
        self._last: _Batch | None = None
        self._buffered = self._appends = 0
        self._is_sealed = False
        self._space: Promise[None] | None = None
        self._flights: deque[_Flight] = deque()
        self._producer = uuid.uuid4().hex
        self._number = 0
        self._oldest_has_failed = asyncio.Event()
        self._context: contextvars.Context | None = None
        """Is set once the writer runs on the I/O thread."""
        self._acknowledged_at = time.monotonic()
        # The objects of appends in flight trigger most garbage collections of a busy process. So the last append is
        # reused, and these methods are bound once.
        self._spare: Append | None = None
        self._on_turn = self._submit
        self._on_outcome = self._advance
        self._loop = io_loop()
        self._finished = Remote(self._loop, self._run(max_silence), application).finished
        _pipelines.add(self)

    async def append(self, value: object) -> Receipt:
        receipt = await self.put(self._encode(value))
        if self._appends % _APPENDS_PER_YIELD == 0:
            await asyncio.sleep(0)
        return receipt

    def append_blocking(self, value: object) -> Receipt:
        return self.put_blocking(self._encode(value))

    def _is_inherited(self) -> bool:
        """A forked process has no thread that runs this writer, so every wait for it would be endless."""
        return self._loop is not io_loop()

    def _require_own(self) -> None:
        require(not self._is_inherited(), "a writer cannot be used after a fork")

    def _encode(self, value: object) -> bytes:
        self._require_own()
        data = encode(value, self._is_json)
        require(data, "an append must not be empty")
        return data

    async def put(self, data: bytes) -> Receipt:
        result = self._offer(data)
        while not isinstance(result, Receipt):
            await asyncio.wrap_future(result)
            result = self._offer(data)
        return result

    def put_blocking(self, data: bytes) -> Receipt:
        result = self._offer(data)
        while not isinstance(result, Receipt):
            result_of(result)
            result = self._offer(data)
        return result

    def check(self) -> None:
        """Raises if the writer takes no more values."""
        if self.error or self._is_sealed:
            raise (self.error or _closed()).with_traceback(None)

    def try_put(self, data: bytes) -> bool:
        """Buffers a value unless the buffer is full. It saves the coroutine and the receipt of `put`."""
        with self._lock:
            return self._buffer(data)

    def _offer(self, data: bytes) -> Receipt | Promise[None]:
        """Buffers a value, or returns a future that resolves when the buffer has space."""
        with self._lock:
            if self._buffer(data):
                self._appends += 1
                return Receipt(self, self._queued[-1])
            self._space = self._space or Promise()
            self._notify()
            return self._space

    def _buffer(self, data: bytes) -> bool:
        """The caller holds the lock."""
        self.check()
        if self._buffered >= self._max_buffer_bytes:
            return False
        size = len(data) + _VALUE_OVERHEAD
        batch = self._queued[-1] if self._queued else None
        if batch is None or batch.memory_bytes + size > self._max_batch_bytes:
            batch = _Batch([])
            self._last = batch
            self._queued.append(batch)
            self._notify()
        batch.values.append(data)
        batch.memory_bytes += size
        # A JSON stream stores a separator after each message.
        batch.stream_bytes += len(data) + self._is_json
        self._buffered += size
        return True

    def expedite(self, batch: _Batch) -> Promise[None] | None:
        """Sends a batch without waiting for the next round. Returns a future for its outcome, unless that is known."""
        if batch.outcome is not None:
            return None
        self._require_own()
        with self._lock:
            if batch.outcome is not None:
                return None
            if not batch.settled:
                batch.settled = Promise()
                self._notify()
            return batch.settled

    async def flush(self) -> None:
        if last := self._last:
            await Receipt(self, last)

    async def claim(self, seq: str, first_seq: str) -> None:
        """Raises the `Stream-Seq` between two appends, on the I/O thread. A rejection fails the writer.

        `first_seq` replaces that of the first append, if there has been none.
        """
        # The claim would fence a first append that is in flight.
        await self.flush()
        self.check()
        try:
            await self._target.transport.write(self._target.claim(seq, FOREVER))
        except HoldfastError as error:
            self._fail(error)
            raise
        if self._first_seq is not None:
            self._first_seq = first_seq

    def seal(self) -> None:
        """Rejects further appends."""
        with self._lock:
            self._is_sealed = True

    async def close(self, flush: bool = True) -> None:
        if self._is_inherited():
            if flush:
                await self.flush()
            return
        self.seal()
        try:
            if flush:
                await self.flush()
        finally:
            self._loop.call_soon_threadsafe(self.ended.set)
            self._finished.add_done_callback(lambda _: self._target.transport.writers.discard(self._close_with_client))
            await asyncio.wrap_future(self._finished)

    async def leave(self, error: BaseException | None) -> None:
        """Ends a `with` block. An exception may be the caller's deadline, so it does not wait through an outage."""
        if error is None:
            await self.close()
        elif isinstance(error, asyncio.CancelledError | KeyboardInterrupt) or self._is_inherited():
            await self.close(flush=False)
        else:
            try:
                await until(self.close(), timeout=self._target.transport.settings.timeout)
            except Interrupted:
                log.error("appends to %s may be lost: the writer was left with %r", self._target.path, error)
            except HoldfastError as failure:
                # Code that retries after an error of the writer must not absorb a kill, a gevent.Timeout or an exit.
                if isinstance(error, Exception):
                    raise
                log.error("appends to %s have failed: %s", self._target.path, failure)

    async def _close_with_client(self) -> None:
        transport = self._target.transport
        with suppress(Interrupted):
            await until(self.close(), timeout=transport.settings.timeout + transport.settings.retry_time)
        await self.flush()

    async def _run(self, max_silence: float) -> None:
        transport = self._target.transport
        keeper = spawn(self._keep_alive(max_silence))
        try:
            transport.enter()
            transport.writers.add(self._close_with_client)
            self._target.author = transport.author()
            with self._lock:
                self._context = contextvars.copy_context()
                self._notify()
            await until(self._retry(), self.ended)
        except Interrupted:
            error = self.error or _closed()
            self._fail(unknown_outcome(self._target.path, error) if self._flights else error)
        except Exception as error:  # noqa: BLE001
            self._fail(error)
        await cancel(keeper)

    def _can_send(self) -> bool:
        if not self._flights:
            return bool(self._queued)
        if not self._queued or len(self._flights) >= _MAX_IN_FLIGHT or not self.has_stored:
            return False
        # Unless the server is distant, a batch that is not full grows until its predecessor is acknowledged.
        return len(self._queued) > 1 or self._target.transport.batcher.may_overlap(self._flights[0])

    def _notify(self) -> None:
        """Asks for a turn in the batcher's next round. The caller holds the lock."""
        if self._context is not None and self._can_send():
            is_urgent = not self.has_stored or len(self._queued) > 1 or self._queued[0].settled or self._space
            self._target.transport.batcher.notify(self._on_turn, bool(is_urgent))

    def _submit(self) -> None:
        assert self._context is not None, "the writer is running"
        with self._lock:
            while self._can_send():
                batch = self._queued.popleft()
                append = self._next_append(join(batch.values, self._is_json))
                flight = _Flight(batch, append, bool(self._flights), self._context, self._on_outcome)
                self._flights.append(flight)
                self._target.transport.batcher.submit(flight)

    def _next_append(self, body: bytes) -> Append:
        append = self._spare
        self._spare = None
        if append:
            append.reuse(body, self._number)
        else:
            append = Append(self._target, body, self._producer, self._number, self._first_seq)
        self._number = self._number + 1
        self._first_seq = None
        return append

    def _advance(self) -> None:
        """Only the result of the oldest append counts. Stored appends are therefore a prefix."""
        while self._flights and self._flights[0].outcome:
            outcome = self._flights[0].outcome
            if not isinstance(outcome, Reply):
                self._oldest_has_failed.set()
                return
            append = self._flights[0].append
            self._spare = append if append.is_reusable() else None
            self._acknowledge(append.accept(outcome))

    def _acknowledge(self, offset: str) -> None:
        self.has_stored = True
        self._acknowledged_at = time.monotonic()
        with self._lock:
            batch = self._flights.popleft().batch
            batch.values.clear()
            batch.outcome = offset
            self._buffered -= batch.memory_bytes
            if batch is self._last:
                # A batch that lived until the next value would outlast garbage collections, and so cause full ones.
                self._last = None
            self._notify()
            space = self._space
            self._space = None
        if space:
            space.set_result(None)
        if batch.settled:
            batch.settled.set_result(None)

    async def _retry(self) -> None:
        """Repeats the oldest append whenever its first attempt has failed."""
        while True:
            await self._oldest_has_failed.wait()
            oldest = self._flights[0]
            failure = oldest.outcome
            assert isinstance(failure, Exception), "only this task removes a failed append"
            if oldest.is_pipelined and isinstance(failure, HoldfastError):
                oldest.append.call.may_be_executed |= may_be_executed(failure)
            try:
                offset = await oldest.append.send(FOREVER, None if oldest.is_pipelined else failure)
                self._acknowledge(offset)
            except HoldfastError as error:
                if error.headers.get("producer-expected-seq") != "0":
                    raise
                # The stream has forgotten this producer while it was idle, and has stored none of these.
                self._producer = uuid.uuid4().hex
                self._number = 0
                self._spare = None
                with self._lock:
                    self._recall()
                    self._notify()
            self._oldest_has_failed.clear()
            self._advance()

    def _recall(self) -> None:
        """Returns the batches in flight to the queue. The caller holds the lock."""
        while self._flights:
            flight = self._flights.pop()
            if not flight.outcome:
                self._target.transport.cluster.record_abort(flight.append.call)
            flight.withdraw()
            self._queued.appendleft(flight.batch)

    def _fail(self, error: Exception) -> None:
        with self._lock:
            self.error = error
            self._recall()
            for batch in self._queued:
                batch.values.clear()
                batch.outcome = error
            waiting = [self._space, *(batch.settled for batch in self._queued)]
            self._queued.clear()
            self._space = None
        for future in filter(None, waiting):
            future.set_result(None)
        self.ended.set()

    async def _keep_alive(self, max_silence: float) -> None:
        target = self._target
        while True:
            interval = min(target.idle_timeout / 3, max_silence) if target.incarnation else _FIRST_KEEP_ALIVE
            if interval == FOREVER:
                return
            remaining = self._acknowledged_at + interval - time.monotonic()
            if remaining > 0:
                await asyncio.sleep(remaining)
                continue
            is_writing = self._flights or self._queued or self._is_sealed
            if is_writing and target.incarnation and time.monotonic() < self._acknowledged_at + target.idle_timeout / 3:
                # The pending write reveals a close too. Under overload, a keep-alive would only delay it.
                await asyncio.sleep(interval)
                continue
            try:
                await target.keep_alive(retry_time=FOREVER, timeout=target.timeout, max_backoff=target.timeout / 2)
            except HoldfastError as error:
                # An append in flight may have been stored before the close, so its own response decides.
                if not self._flights and (isinstance(error, Conflict | NotFound) or not target.incarnation):
                    self._fail(error)
                    return
                if not isinstance(error, Conflict | NotFound):
                    target.transport.cluster.warn(error.code, f"cannot keep {target.path} alive: {error}")
            self._acknowledged_at = time.monotonic()


def _closed() -> HoldfastError:
    return HoldfastError("writer_closed", "the writer is closed")


_pipelines = weakref.WeakSet[Pipeline]()


@atexit.register
def _report_unflushed() -> None:
    for pipeline in _pipelines:
        last = pipeline._last
        if last and last.outcome is None:
            log.error("appends to %s may be lost: the writer was not closed before the exit", pipeline._target.path)


class AsyncWriter:
    """Stores values exactly once and in order, across outages of any length. It leaves the stream open."""

    def __init__(self, pipeline: Pipeline) -> None:
        self._pipeline = pipeline

    async def append(self, value: object) -> Receipt:
        """Buffers a value, and waits only while the buffer is full. Await the receipt or `flush()` for the outcome."""
        return await self._pipeline.append(value)

    async def flush(self) -> None:
        """Waits until all earlier appends are stored, and raises if one has failed."""
        await self._pipeline.flush()

    async def aclose(self) -> None:
        """Flushes, and stops the keep-alives."""
        await self._pipeline.close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        await self._pipeline.leave(error)
