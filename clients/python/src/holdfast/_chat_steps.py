"""What the attempts of one answer pass on: the results of `once()`, their tool calls, and why the answer has failed."""

import asyncio
import hashlib
import inspect
import threading
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Any, NamedTuple

from . import _json
from ._chat_buffers import load_buffers
from ._chat_layout import STEPS, Asked, buffer_of, fields_of
from ._chat_log import ChatLog
from ._chat_turns import load_turn
from ._chat_values import canonical_json
from ._chat_writes import SCRATCH_TTL, ChatCall, append_value, delete_streams
from ._errors import HoldfastError, InvalidRequest, require
from ._job import Job
from ._runtime import Coro, application_loop, call_back, log, run_async, run_blocking, running_loop, spawn, until
from ._tool_results import ToolResult
from ._wire import encode

Step = Callable[[], object] | Callable[[str], object]
Once = Callable[[object, Step], Any]

# No JSON text is empty.
_THROWN = ""


class _Finished(NamedTuple):
    result: Callable[[], object]
    """Returns a copy of the result, if that has JSON."""
    is_stored: bool


class _Unclaimed(NamedTuple):
    key: str
    json: str


@dataclass
class _Run:
    """The calls of `once()` that have the same key."""

    task: asyncio.Task[_Finished]
    abandoned: asyncio.Event
    callers: int = 0


class _StepFailed(Exception):
    """Its cause is an exception of the step itself, which may therefore run again."""


class Steps:
    def __init__(self, call: ChatCall, asked: Asked) -> None:
        self._call = call
        self._asked = asked
        self._buffer = buffer_of(call.chat, asked)
        self.stream = self._buffer + STEPS
        self.is_interrupted = False
        """The attempt is over, so no further step may begin."""
        self._runs: dict[str, _Run] = {}
        self._writes: list[asyncio.Task[bool]] = []
        self._unclaimed: list[_Unclaimed] = []
        """What `once()` has returned or raised, and no tool has reported yet."""
        self._unsettled = 0
        """The calls of `once()` that are running or were cancelled."""
        # A source may run in any thread.
        self._lock = threading.Lock()
        self._entries: list[dict[str, Any]] | None = None
        self._has_ended = False

    def once_for(self, job: Job) -> Once:
        application = application_loop.get()

        def once(key: object, step: Step) -> Any:
            """Runs `step` unless an attempt of this answer has finished one with this key, and returns its result.

            Await it in a coroutine; elsewhere it blocks. A step that is interrupted runs again, so it may take an
            idempotency key, which is the same in all attempts.
            """
            require(callable(step), "once() takes a key and a function")
            name = canonical_json(key)

            def start() -> Coro[Any]:
                return self._call.transport.operate(lambda: self._once(name, step, job))

            async def run() -> Any:
                return await run_async(start())

            return run() if running_loop() else run_blocking(start(), application)

        return once

    @property
    def unreported(self) -> int:
        """The calls of `once()` whose tools have not reported a result."""
        return self._unsettled + len(self._unclaimed)

    def begin_output(self) -> None:
        """The calls so far were not those of tools, so they must not protect a tool that has the same result."""
        with self._lock:
            self._unclaimed.clear()

    def protects(self, result: ToolResult) -> bool:
        """Whether the result of a tool is that of a call of `once()`. Each call protects one tool."""
        try:
            reported = _THROWN if result.is_error else canonical_json(result.output)
            with self._lock:
                index = [call.json for call in self._unclaimed].index(reported)
                key = self._unclaimed.pop(index).key
        except ValueError:
            return False
        if result.chunk:
            # The next attempt discards these chunks, and may not call the tool again.
            chunks = [result.call, result.chunk] if result.call else [result.chunk]
            self._begin_write({"tool": {"key": key, "chunks": chunks}})
        return True

    async def store_failure(self, details: dict[str, Any]) -> None:
        await self._store({"failure": details})

    async def end(self) -> None:
        """Precedes the deletion of the stream, which a step that finishes later must not create again."""
        self._has_ended = True
        if self._writes:
            await asyncio.wait(self._writes)

    async def _once(self, key: str, step: Step, job: Job) -> Any:
        run = self._runs.get(key) or self._begin(key, step, job)
        run.callers += 1
        self._unsettled += 1
        try:
            await asyncio.wait([run.task])
        finally:
            run.callers -= 1
            if not run.callers:
                run.abandoned.set()
        error = run.task.exception()
        self._unsettled -= 1
        if isinstance(error, _StepFailed):
            self._offer(key, _THROWN)
            error = error.__cause__
        if error:
            raise error
        finished = run.task.result()
        result = finished.result()
        if finished.is_stored:
            self._offer(key, canonical_json(result))
        return result

    def _offer(self, key: str, json: str) -> None:
        with self._lock:
            self._unclaimed.append(_Unclaimed(key, json))

    def _begin(self, key: str, step: Step, job: Job) -> _Run:
        def forget_failure(task: asyncio.Task[Any]) -> None:
            if task.cancelled() or task.exception():
                del self._runs[key]

        abandoned = asyncio.Event()
        # A task of its own, so that a step which cannot be cancelled still stores its result.
        run = _Run(spawn(self._run(key, step, job, abandoned)), abandoned)
        run.task.add_done_callback(forget_failure)
        self._runs[key] = run
        return run

    async def _run(self, key: str, step: Step, job: Job, abandoned: asyncio.Event) -> _Finished:
        try:
            if self._entries is None:
                self._entries = await self._load()
            for entry in self._entries:
                if entry.get("key") == key:
                    return _Finished(partial(_json.parse, _json.serialize(entry.get("result"))), True)
            if self.is_interrupted or job.cancelled.is_set() or abandoned.is_set():
                raise HoldfastError("job_interrupted", "the attempt has ended, and another may be running")
            idempotency_key = hashlib.sha256(f"{self._buffer}\n{key}".encode()).hexdigest()[:32]
            result = await _call_step(step, idempotency_key, abandoned)
        except Exception as error:
            raise _StepFailed from error
        # An error from here on would tell the model that the step has failed.
        try:
            json = encode(result, as_json=True)
        except InvalidRequest as error:
            log.error("a step of %r protects no tool, because its result has no JSON: %s", self._buffer, error)
            return _Finished(lambda: result, False)
        is_stored = await self._store({"key": key, "result": result})
        if is_stored and self.is_interrupted:
            # The TTL covers a failure.
            with suppress(HoldfastError):
                await self._remove_if_ended()
        return _Finished(partial(_json.parse, json), is_stored)

    async def _remove_if_ended(self) -> None:
        """The job may have ended while a step of this attempt was running, and nothing else would remove its result."""
        chat = ChatLog(self._call, self._asked.next)
        turn = await load_turn(chat, self._asked) if await chat.exists() else None
        if not turn or turn.outcome:
            await delete_streams(self._call, [self.stream])

    async def _store(self, entry: dict[str, Any]) -> bool:
        """Returns whether the entry is known to be stored. A cancellation does not end the write."""
        write = self._begin_write(entry)
        return write is not None and await asyncio.shield(write)

    def _begin_write(self, entry: dict[str, Any]) -> asyncio.Task[bool] | None:
        async def append() -> bool:
            try:
                await append_value(self._call, self.stream, entry, headers)
            except HoldfastError as error:
                log.warning("a step could not be stored in %r: %s", self.stream, error)
                return False
            return True

        if self._has_ended or self._call.transport.is_closed:
            return None
        headers = {"stream-create": "true", "stream-ttl": str(SCRATCH_TTL)}
        write = spawn(append())
        self._writes.append(write)
        return write

    async def _load(self) -> list[dict[str, Any]]:
        buffers = await load_buffers(self._call.transport, [self.stream])
        return [fields_of(value) for value in buffers[self.stream].values]


async def _call_step(step: Callable[..., object], idempotency_key: str, abandoned: asyncio.Event) -> object:
    """Only the asynchronous part of a step is cancelled once no caller waits for it."""

    async def finish(awaitable: Awaitable[object]) -> object:
        return await awaitable

    arguments = [idempotency_key] if _requires_argument(step) else []
    # The list keeps `call_back` from awaiting the result.
    [result] = await call_back(lambda: [step(*arguments)], in_caller=True)
    return await until(call_back(finish, result), abandoned) if inspect.isawaitable(result) else result


def _requires_argument(step: Callable[..., object]) -> bool:
    """A parameter with a default is the function's own."""
    try:
        inspect.signature(step).bind()
    except TypeError:
        return True
    except ValueError:
        # Some built-in functions have no signature.
        return False
    return False
