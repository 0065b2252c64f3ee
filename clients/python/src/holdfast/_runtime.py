"""The I/O thread, and calls between it and the application.

The protocol runs on one private event loop per process, for both APIs. Handlers, sources and token functions never
run there, so they cannot delay a lease renewal or a keep-alive, even if they block their own event loop.
"""

import asyncio
import contextvars
import inspect
import logging
import os
import sys
import threading
from collections import deque
from collections.abc import Awaitable, Callable, Coroutine, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager, nullcontext, suppress
from typing import Any, Generic, NamedTuple, TypeVar

from . import _greenlets
from ._errors import HoldfastError
from ._inbox import Inbox

T = TypeVar("T")
Coro = Coroutine[Any, Any, T]

log = logging.getLogger("holdfast")

# How long a cancelled callback is awaited, so that its cleanup precedes the release of a lease.
_GRACE = 1.0
application_loop = contextvars.ContextVar[asyncio.AbstractEventLoop | None]("application_loop", default=None)
_Task = tuple[Future[Any], Callable[[], Any]]
# The callbacks for the thread that waits in `run_blocking`. `None` ends its wait.
_caller = contextvars.ContextVar[Inbox[_Task | None] | None]("caller", default=None)
# An event loop has only weak references to its tasks.
_tasks: set[asyncio.Task[Any]] = set()


class _DaemonThreads(ThreadPoolExecutor):
    """Unlike its base class, it works after the main thread has ended, and a hung call does not prevent the exit."""

    def __init__(self) -> None:
        super().__init__()
        self._idle: deque[Inbox[_Task]] = deque()

    def submit(self, fn: Callable[..., T], /, *args: Any, **kwargs: Any) -> Future[T]:
        future = Promise[T]()
        try:
            calls = self._idle.pop()
        except IndexError:
            calls = Inbox()
            threading.Thread(target=self._serve, args=[calls], name="holdfast-callback", daemon=True).start()
        calls.put((future, lambda: fn(*args, **kwargs)))
        return future

    def shutdown(self, wait: bool = True, *, cancel_futures: bool = False) -> None:
        """The threads outlive an event loop that has used them."""

    def _serve(self, calls: Inbox[_Task]) -> None:
        with _greenlets.hidden() if _greenlets.are_threads_green() else nullcontext():
            while True:
                self._call_next(calls)

    def _call_next(self, calls: Inbox[_Task]) -> None:
        call = calls.get() if _greenlets.are_threads_green() else calls.get_without_yielding()
        assert call, "the wait has no timeout"
        future, function = call
        try:
            result = function()
        except BaseException as error:  # noqa: BLE001
            self._idle.append(calls)
            future.set_exception(_ordinary(error))
        else:
            self._idle.append(calls)
            future.set_result(result)


class Promise(Future[T]):
    """A future that a waiter cannot cancel."""

    def __init__(self) -> None:
        super().__init__()
        self.set_running_or_notify_cancel()


class _LoopThread(NamedTuple):
    loop: asyncio.AbstractEventLoop
    executor: _DaemonThreads
    patched_modules: set[str]
    """What gevent had patched when the thread started."""


# By process id.
_io_threads: dict[int, _LoopThread] = {}
_shared_threads: dict[int, _LoopThread] = {}


def _standard_loop() -> asyncio.AbstractEventLoop:
    """Ignores the application's policy: another loop, such as that of uvloop, may not work with greenlets or a fork."""
    if sys.platform == "win32":
        return asyncio.ProactorEventLoop()
    return asyncio.SelectorEventLoop(_greenlets.native_selector())


def _run_loop_thread(threads: dict[int, _LoopThread], started: Promise[None]) -> None:
    is_green = _greenlets.are_threads_green()
    try:
        # Created here, because a selector or socket of gevent belongs to the native thread that has created it.
        loop = _greenlets.new_loop() if is_green else _standard_loop()
    except Exception as error:  # noqa: BLE001
        started.set_exception(error)
        return
    own = _LoopThread(loop, _DaemonThreads(), _greenlets.patched_modules())
    loop.set_default_executor(own.executor)
    # Several first calls may each have started a thread.
    chosen = threads.setdefault(os.getpid(), own)
    started.set_result(None)
    if chosen is not own:
        loop.close()
    elif is_green:
        _greenlets.run_forever(loop)
    else:
        while True:
            # asyncio lets these escape from a task of the application, which has failed with them.
            with suppress(KeyboardInterrupt, SystemExit):
                loop.run_forever()


def _loop_thread(threads: dict[int, _LoopThread], name: str) -> _LoopThread:
    """Starts it on first use, and again in a forked process."""
    pid = os.getpid()
    if pid not in threads:
        _greenlets.require_host_thread()
        started = Promise[None]()
        threading.Thread(target=_run_loop_thread, args=[threads, started], name=name, daemon=True).start()
        started.result()
    return threads[pid]


def _io_thread() -> _LoopThread:
    return _loop_thread(_io_threads, "holdfast-io")


def io_loop() -> asyncio.AbstractEventLoop:
    return _io_thread().loop


def shared_loop() -> asyncio.AbstractEventLoop:
    """An event loop for the coroutines of an application that has none. It lasts, as the connections of an SDK do."""
    return _loop_thread(_shared_threads, "holdfast-shared").loop


def require_supported_runtime(application: asyncio.AbstractEventLoop | None) -> None:
    """Precedes each call that would otherwise wait for ever. `application` is the event loop of the caller."""
    _greenlets.require_no_later_patch(_io_thread().patched_modules)
    if application:
        _greenlets.require_cooperative(application)


@contextmanager
def _closed_on_error(coroutine: Coro[Any]) -> Iterator[None]:
    """Prevents the warning that the coroutine of a rejected call was never awaited."""
    try:
        yield
    except (HoldfastError, RuntimeError):
        coroutine.close()
        raise


def running_loop() -> asyncio.AbstractEventLoop | None:
    with suppress(RuntimeError):
        return asyncio.get_running_loop()
    return None


def callback_loop() -> asyncio.AbstractEventLoop | None:
    """The event loop of the application on whose behalf the current task runs."""
    loop = asyncio.get_running_loop()
    return application_loop.get() if loop is io_loop() else loop


def require_application_thread() -> None:
    if running_loop() is io_loop():
        raise RuntimeError("a log handler or finalizer has made a blocking call on the I/O thread")
    require_supported_runtime(None)


@contextmanager
def watch_shutdown() -> Iterator[Callable[[], bool]]:
    """Yields a function that tells whether the running loop is shutting down, for which it cancels all its tasks."""
    sentinel: asyncio.Future[None] = asyncio.Future()
    task = asyncio.create_task(_await(sentinel))
    try:
        yield sentinel.cancelled
    finally:
        if not (task.done() or sentinel.done()):
            sentinel.set_result(None)


class Remote(Generic[T]):
    """A task on the event loop of another thread. Its asynchronous callbacks run on the loop `application`."""

    def __init__(
        self, loop: asyncio.AbstractEventLoop, coroutine: Coro[T], application: asyncio.AbstractEventLoop | None
    ) -> None:
        self.finished = Promise[asyncio.Task[T]]()
        self._loop = loop
        loop.call_soon_threadsafe(self._start, coroutine, application)

    def _start(self, coroutine: Coro[T], application: asyncio.AbstractEventLoop | None) -> None:
        application_loop.set(application)
        _caller.set(None)
        self._task = spawn(coroutine)
        self._task.add_done_callback(self.finished.set_result)

    def cancel(self) -> None:
        with suppress(RuntimeError):  # The loop is closed.
            self._loop.call_soon_threadsafe(lambda: self._task.cancel())


def spawn(coroutine: Coro[T]) -> asyncio.Task[T]:
    """Starts a task whose exception need not be retrieved."""
    task = asyncio.create_task(coroutine)
    _tasks.add(task)
    task.add_done_callback(_tasks.discard)
    task.add_done_callback(lambda _: task.cancelled() or task.exception())
    return task


async def run_async(coroutine: Coro[T]) -> T:
    """Runs a coroutine on the I/O thread. A cancellation waits for its cleanup."""
    application = running_loop()
    with _closed_on_error(coroutine):
        require_supported_runtime(application)
    remote = Remote(io_loop(), coroutine, application)
    try:
        task = await asyncio.wrap_future(remote.finished)
    except asyncio.CancelledError:
        remote.cancel()
        await asyncio.wrap_future(remote.finished)
        raise
    return task.result()


def run_blocking(coroutine: Coro[T], application: asyncio.AbstractEventLoop | None = None) -> T:
    """Runs a coroutine on the I/O thread. An exception from a signal handler cancels it, and waits for its cleanup.

    Without the loop `application`, each asynchronous callback gets a loop of its own, which it may block.
    """
    with _closed_on_error(coroutine):
        require_application_thread()
    callbacks: Inbox[_Task | None] = Inbox()

    async def run() -> T:
        _caller.set(callbacks)
        return await coroutine

    def serve() -> None:
        while not remote.finished.done():
            callback = callbacks.get()
            if not callback:
                return
            future, function = callback
            try:
                future.set_result(function())
            except Exception as error:  # noqa: BLE001
                future.set_exception(_ordinary(error))

    remote = Remote(io_loop(), run(), application)
    remote.finished.add_done_callback(lambda _: callbacks.put(None))
    try:
        serve()
    except BaseException:
        remote.cancel()
        # The cleanup may need this thread, to close a source.
        serve()
        raise
    task = remote.finished.result()
    return task.result()


_wakeups: dict[tuple[asyncio.AbstractEventLoop, asyncio.AbstractEventLoop], list[asyncio.Future[None]]] = {}


def wake(future: asyncio.Future[None]) -> None:
    """Resolves a future of the application from the I/O thread. Those of one event loop share one system call."""
    key = asyncio.get_running_loop(), future.get_loop()
    if key not in _wakeups:
        _wakeups[key] = []
        key[0].call_soon(_send_wakeups, key)
    _wakeups[key].append(future)


def _send_wakeups(key: tuple[asyncio.AbstractEventLoop, asyncio.AbstractEventLoop]) -> None:
    def resolve(futures: list[asyncio.Future[None]]) -> None:
        for future in futures:
            if not future.done():
                future.set_result(None)

    with suppress(RuntimeError):  # The loop is closed.
        key[1].call_soon_threadsafe(resolve, _wakeups.pop(key))


async def call_back(
    function: Callable[..., Any], *args: Any, on_cancel: Callable[[], None] = lambda: None, in_caller: bool = False
) -> Any:
    """Calls the application from the I/O thread: a coroutine function on its event loop, any other in a thread.

    With `in_caller`, that is the thread of the current blocking call, if there is one.
    """
    caller = _caller.get() if in_caller else None
    if inspect.iscoroutinefunction(function):
        result = function(*args)
    elif caller is not None:
        promise = Promise[Any]()
        caller.put((promise, lambda: function(*args)))
        try:
            result = await asyncio.wrap_future(promise)
        except asyncio.CancelledError:
            # It needs no grace period: the blocking call cannot return before the callback does.
            on_cancel()
            raise
    else:
        threaded = spawn(asyncio.to_thread(function, *args))
        result = await _wait(threaded, on_cancel)
    if not inspect.isawaitable(result):
        return result
    coroutine = result if inspect.iscoroutine(result) else _await(result)
    loop = application_loop.get()
    if loop is None or loop.is_closed():
        return await _call_on_new_loop(coroutine, on_cancel)
    remote = Remote(loop, coroutine, loop)
    task = await _wait(asyncio.wrap_future(remote.finished), on_cancel, remote.cancel)
    if task.cancelled():
        # A loop that shuts down cancels all its tasks. That is no failure, and our own cancellation follows.
        await asyncio.sleep(_GRACE)
        raise RuntimeError("the callback was cancelled")
    if error := task.exception():
        raise _ordinary(error)
    return task.result()


async def _call_on_new_loop(coroutine: Coro[T], on_cancel: Callable[[], None]) -> T:
    cancellation = Promise[None]()

    async def run() -> T:
        task = spawn(coroutine)

        def cancel_task(_: object) -> None:
            with suppress(RuntimeError):  # The loop is closed.
                task.get_loop().call_soon_threadsafe(task.cancel)

        cancellation.add_done_callback(cancel_task)
        return await task

    threaded = spawn(asyncio.to_thread(_run_on_new_loop, run()))
    return await _wait(threaded, on_cancel, lambda: cancellation.set_result(None))


def _run_on_new_loop(coroutine: Coro[T]) -> T:
    if _greenlets.is_standard_executor_safe():
        return asyncio.run(coroutine)

    async def run() -> T:
        asyncio.get_running_loop().set_default_executor(_io_thread().executor)
        return await coroutine

    return _greenlets.run(run()) if _greenlets.are_threads_green() else asyncio.run(run())


async def in_thread(function: Callable[..., T], *args: Any) -> T:
    """Unlike `asyncio.to_thread`, it takes none of the application's few threads, which a source holds for long."""
    context = contextvars.copy_context()
    call: Future[T] = _io_thread().executor.submit(context.run, function, *args)
    return await asyncio.wrap_future(call)


async def _await(awaitable: Awaitable[T]) -> T:
    return await awaitable


async def _wait(future: asyncio.Future[T], *on_cancel: Callable[[], None]) -> T:
    try:
        await asyncio.wait([future])
    except asyncio.CancelledError:
        for notify in on_cancel:
            notify()
        await asyncio.wait([future], timeout=_GRACE)
        raise
    return future.result()


def _ordinary(error: BaseException) -> Exception:
    """Wraps exceptions that would stop the I/O loop, or that a future cannot carry."""
    if isinstance(error, Exception) and not isinstance(error, StopIteration):
        return error
    wrapper = RuntimeError(f"the callback raised {error!r}")
    wrapper.__cause__ = error
    return wrapper


class Interrupted(Exception):
    """`until` has cancelled its coroutine."""


async def until(coroutine: Coro[T], *events: asyncio.Event, timeout: float | None = None) -> T:
    """Runs a coroutine, unless one of the events or the timeout comes first."""
    task = spawn(coroutine)
    waiters = [asyncio.create_task(event.wait()) for event in events]
    try:
        if not any(event.is_set() for event in events):
            await asyncio.wait([task, *waiters], timeout=timeout, return_when=asyncio.FIRST_COMPLETED)
        if not task.done():
            raise Interrupted
        return task.result()
    finally:
        for waiter in waiters:
            waiter.cancel()
        await cancel(task)


async def cancel(*tasks: asyncio.Task[Any]) -> None:
    """Cancels tasks, and waits for their cleanup."""
    if running := [task for task in tasks if task.cancel()]:
        await asyncio.wait(running)
