"""The writer: batches, pipelines and retries appends."""

import asyncio
import atexit
import threading
import time
import uuid
import weakref
from collections import deque
from collections.abc import Generator
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any

from typing_extensions import Self

from ._errors import Conflict, HoldfastError, NotFound, require
from ._runtime import Interrupted, Promise, Remote, cancel, io_loop, log, spawn, until
from ._transport import FOREVER, unknown_outcome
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


@dataclass
class _Batch:
    stored: Promise[tuple[str, bool]] = field(default_factory=Promise)
    """The offset that the server has returned, and whether it is exactly the end of the batch."""
    values: list[bytes] = field(default_factory=list)
    stream_bytes: int = 0
    memory_bytes: int = 0


class Receipt:
    """The outcome of an append: the qualified offset after its message. Await it, or call `result()`."""

    __slots__ = ("_batch", "_end")

    def __init__(self, batch: _Batch) -> None:
        self._batch, self._end = batch, batch.stream_bytes

    def done(self) -> bool:
        return self._batch.stored.done()

    def result(self, timeout: float | None = None) -> str:
        """Blocks, as `concurrent.futures.Future.result` does."""
        offset, is_exact = self._batch.stored.result(timeout)
        following = self._batch.stream_bytes - self._end if is_exact else 0
        return f"{byte_offset(offset) - following:020}~{incarnation_of(offset)}"

    def __await__(self) -> Generator[Any, None, str]:
        if not self.done():
            yield from asyncio.wrap_future(self._batch.stored).__await__()
        return self.result()


@dataclass
class _Flight:
    batch: _Batch
    append: Append
    task: asyncio.Task[str]
    is_pipelined: bool
    """It was sent before its predecessor was acknowledged. It has one attempt, and its failure is not final."""


class Pipeline:
    """A buffer that any thread fills, and a task on the I/O thread that stores it in order."""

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
        self.error: Exception | None = None
        self.ended = asyncio.Event()
        self.last: Receipt | None = None
        self.has_stored = False
        self._target, self._first_seq = target, first_seq
        self._is_json = is_json(target.content_type)
        self._max_buffer_bytes, self._max_batch_bytes = max_buffer_bytes, max_batch_bytes
        self._lock = threading.Lock()
        self._queued: deque[_Batch] = deque()
        self._buffered = self._appends = 0
        self._is_sealed = False
        self._space: Promise[None] | None = None
        self._flights: deque[_Flight] = deque()
        self._changed = asyncio.Event()
        self._acknowledged_at = time.monotonic()
        self._loop = io_loop()
        self._finished = Remote(self._loop, self._run(max_silence), application).finished
        _pipelines.add(self)

    async def append(self, value: object) -> Receipt:
        while not isinstance(result := self._offer(value), Receipt):
            await asyncio.wrap_future(result)
        if self._appends % _APPENDS_PER_YIELD == 0:
            await asyncio.sleep(0)
        return result

    def append_blocking(self, value: object) -> Receipt:
        while not isinstance(result := self._offer(value), Receipt):
            result.result()
        return result

    def _offer(self, value: object) -> Receipt | Promise[None]:
        """Buffers a value, or returns a future that resolves when the buffer has space."""
        require(self._loop is io_loop(), "a writer cannot be used after a fork")
        data = encode(value, self._is_json)
        require(data, "an append must not be empty")
        size = len(data) + _VALUE_OVERHEAD
        with self._lock:
            if self.error or self._is_sealed:
                raise (self.error or _closed()).with_traceback(None)
            if self._buffered >= self._max_buffer_bytes:
                self._space = self._space or Promise()
                return self._space
            if not self._queued or self._queued[-1].memory_bytes + size > self._max_batch_bytes:
                self._queued.append(_Batch())
                self._loop.call_soon_threadsafe(self._changed.set)
            batch = self._queued[-1]
            batch.values.append(data)
            batch.memory_bytes += size
            # A JSON stream stores a separator after each message.
            batch.stream_bytes += len(data) + self._is_json
            self._buffered += size
            self._appends += 1
            self.last = Receipt(batch)
            return self.last

    async def flush(self) -> None:
        if self.last:
            await self.last

    def seal(self) -> None:
        """Rejects further appends."""
        with self._lock:
            self._is_sealed = True

    async def close(self, flush: bool = True) -> None:
        self.seal()
        try:
            if flush:
                await self.flush()
        finally:
            self._loop.call_soon_threadsafe(self.ended.set)
            self._finished.add_done_callback(lambda _: self._target.transport.writers.discard(self._close_with_client))
            await asyncio.wrap_future(self._finished)

    async def _close_with_client(self) -> None:
        transport = self._target.transport
        with suppress(Interrupted):
            await until(self.close(), timeout=transport.timeout + transport.retry_time)
        await self.flush()

    async def _run(self, max_silence: float) -> None:
        transport = self._target.transport
        keeper = spawn(self._keep_alive(max_silence))
        try:
            transport.enter()
            transport.writers.add(self._close_with_client)
            self._target.author = transport.author()
            await until(self._store(), self.ended)
        except Interrupted:
            error = self.error or _closed()
            self._fail(unknown_outcome(self._target.path, error) if self._flights else error)
        except Exception as error:  # noqa: BLE001
            self._fail(error)
        await cancel(keeper, *(flight.task for flight in self._flights))

    async def _store(self) -> None:
        """Only the oldest append is retried, and only its result counts. Stored appends are therefore a prefix."""
        flights, producer, number = self._flights, uuid.uuid4().hex, 0
        while True:
            self._changed.clear()
            while self._queued and len(flights) < (_MAX_IN_FLIGHT if self._target.incarnation else 1):
                with self._lock:
                    batch = self._queued.popleft()
                append = Append(self._target, join(batch.values, self._is_json), producer, number, self._first_seq)
                flights.append(self._launch(batch, append, is_pipelined=bool(flights)))
                number, self._first_seq = number + 1, None
            if not flights or not flights[0].task.done():
                await self._changed.wait()
                continue
            oldest = flights[0]
            try:
                offset = oldest.task.result()
            except HoldfastError as error:
                if oldest.is_pipelined:
                    flights[0] = self._launch(oldest.batch, oldest.append, is_pipelined=False)
                elif error.headers.get("producer-expected-seq") == "0":
                    # The stream has forgotten this producer while it was idle, and has stored none of these.
                    await cancel(*(flight.task for flight in flights))
                    with self._lock:
                        self._queued.extendleft(flight.batch for flight in reversed(flights))
                    flights.clear()
                    producer, number = uuid.uuid4().hex, 0
                else:
                    raise
            else:
                self.has_stored = True
                self._acknowledged_at = time.monotonic()
                self._free(flights.popleft().batch.memory_bytes)
                oldest.batch.values.clear()
                oldest.batch.stored.set_result((offset, oldest.append.has_exact_offset))

    def _launch(self, batch: _Batch, append: Append, is_pipelined: bool) -> _Flight:
        task = spawn(append.send(0 if is_pipelined else FOREVER))
        task.add_done_callback(lambda _: self._changed.set())
        return _Flight(batch, append, task, is_pipelined)

    def _free(self, size: int) -> None:
        with self._lock:
            self._buffered -= size
            space, self._space = self._space, None
        if space:
            space.set_result(None)

    def _fail(self, error: Exception) -> None:
        with self._lock:
            self.error = error
        for batch in [*(flight.batch for flight in self._flights), *self._queued]:
            batch.values.clear()
            batch.stored.set_exception(error)
        self._queued.clear()
        self._free(self._buffered)
        self.ended.set()

    async def _keep_alive(self, max_silence: float) -> None:
        target = self._target
        while True:
            interval = min(target.idle_timeout / 3, max_silence) if target.incarnation else _FIRST_KEEP_ALIVE
            if interval == FOREVER:
                return
            if (remaining := self._acknowledged_at + interval - time.monotonic()) > 0:
                await asyncio.sleep(remaining)
                continue
            try:
                timeout = min(target.idle_timeout / 3, target.transport.timeout)
                await target.keep_alive(retry_time=FOREVER, timeout=timeout, max_backoff=timeout / 2)
            except HoldfastError as error:
                # An append in flight may have been stored before the close, so its own response decides.
                if not self._flights and (isinstance(error, Conflict | NotFound) or not target.incarnation):
                    return self._fail(error)
            self._acknowledged_at = time.monotonic()


def _closed() -> HoldfastError:
    return HoldfastError("writer_closed", "the writer is closed")


_pipelines = weakref.WeakSet[Pipeline]()


@atexit.register
def _report_unflushed() -> None:
    for pipeline in _pipelines:
        if pipeline.last and not pipeline.last.done():
            log.error("appends to %s may be lost: the writer was not closed before the exit", pipeline._target.path)


def should_flush(error: BaseException | None) -> bool:
    """Whether a `with` block that ends with this exception waits for its appends. A cancellation does not."""
    return not isinstance(error, asyncio.CancelledError | KeyboardInterrupt)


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
        await self._pipeline.close(should_flush(error))
