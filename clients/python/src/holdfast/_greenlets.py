"""Runs event loops where gevent has replaced threads with greenlets, and rejects the setups that cannot work.

A loop then shares its native thread with the application. A native thread of its own is no alternative: handlers
and log handlers use gevent's sockets, which belong to one thread. If gevent leaves threads native, so are the client's,
and `_inbox` lets the greenlets of the application wait for them.

Those native threads never wait in gevent's hub for their next task. At its exit, Python ends a daemon thread by
unwinding its stack. That of a greenlet, such as the hub, begins with overwritten frames, so the process would crash.
"""

import asyncio
import importlib
import os
import select
import selectors
import sys
import threading
import weakref
from collections.abc import Callable, Coroutine, Iterator
from contextlib import contextmanager
from typing import Any, NamedTuple, TypeVar

from ._errors import HoldfastError

T = TypeVar("T")

# An I/O loop depends on whether these were patched when it started.
_DECISIVE_MODULES = ("threading", "select")


def _is_patched(module: str) -> bool:
    monkey = sys.modules.get("gevent.monkey")
    # Another thread may still be importing it.
    is_module_patched = getattr(monkey, "is_module_patched", None)
    return bool(is_module_patched and is_module_patched(module))


def are_threads_green() -> bool:
    return _is_patched("threading")


def is_standard_executor_safe() -> bool:
    """Whether `asyncio.to_thread` works.

    A native thread cannot wait for a patched queue, and a greenlet must not wait for a native one. A greenlet also
    sees the loop of its caller as its own, so Python 3.14 does not wake that loop for the result.
    """
    return not are_threads_green() and not _is_patched("queue")


def patched_modules() -> set[str]:
    return set(filter(_is_patched, _DECISIVE_MODULES))


def _unsupported(message: str) -> HoldfastError:
    return HoldfastError("unsupported_runtime", message)


def require_no_later_patch(patched_at_start: set[str]) -> None:
    """A native loop cannot run greenlets, and gevent removes functions of `select` that it may use."""
    if later := patched_modules() - patched_at_start:
        modules = " and ".join(sorted(later))
        raise _unsupported(f"gevent has patched {modules} after the first call of a client; call patch_all() earlier")


def require_host_thread() -> None:
    """A thread of gevent's pool runs no greenlets between its jobs, so an I/O loop would stall there."""
    if are_threads_green() and type(sys.modules["greenlet"].getcurrent()).__module__ == "gevent.threadpool":
        raise _unsupported("the first call of a client cannot be made in gevent's thread pool; make it in a greenlet")


def require_cooperative(loop: asyncio.AbstractEventLoop) -> None:
    """An event loop of the application that waits without gevent would never let the I/O greenlet run."""
    if not are_threads_green():
        return
    selector = getattr(loop, "_selector", None)
    if isinstance(selector, _gevent_selector()):
        return
    if type(selector).__name__ in ("SelectSelector", "PollSelector") and _is_patched("select"):
        return
    raise _unsupported(
        "gevent has patched threading, but this event loop does not yield to gevent; "
        "use the blocking client, or a standard event loop that is created after gevent has patched select"
    )


def _gevent_selector() -> Any:
    return importlib.import_module("gevent.selectors").GeventSelector


def native_poll() -> "select.poll":
    """gevent's replacement switches to the hub, even for a timeout of zero."""
    poll: Callable[[], select.poll] = select.poll
    if _is_patched("select"):
        poll = sys.modules["gevent.monkey"].get_original("select", "poll")
    return poll()


def native_selector() -> selectors.BaseSelector:
    """Returns a selector that does not wait through gevent, whether or not `select` is patched."""
    if not _is_patched("select"):
        return selectors.DefaultSelector()

    # gevent removes what the selectors for epoll and kqueue need.
    class NativeSelector(selectors.PollSelector):
        _selector_cls = staticmethod(native_poll)

    return NativeSelector()


def new_loop() -> asyncio.AbstractEventLoop:
    """Returns a loop that waits through gevent, whether or not `select` is patched."""
    pid = os.getpid()
    selector = _gevent_selector()()
    select = selector.select

    def select_in_this_process(timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        ready: list[tuple[selectors.SelectorKey, int]] = select(timeout)
        if os.getpid() != pid:
            # Unlike a thread, a greenlet survives a fork. It must not use the sockets of the parent process.
            threading.Event().wait()
        return ready

    selector.select = select_in_this_process
    return asyncio.SelectorEventLoop(selector)


class _AsyncioState(NamedTuple):
    """What asyncio records per native thread. The task is part of that since Python 3.14."""

    loop: asyncio.AbstractEventLoop | None = None
    task: asyncio.Task[Any] | None = None
    generator_hooks: tuple[Any, Any] = (None, None)


# For each hidden greenlet: its own state while it is suspended, and that of the application while it runs.
_inactive: dict[object, _AsyncioState] = {}
_traced_hubs = weakref.WeakSet[Any]()


def _exchange(greenlet: object) -> None:
    loop = asyncio._get_running_loop()
    task = asyncio.current_task(loop) if loop else None
    following = _inactive[greenlet]
    _inactive[greenlet] = _AsyncioState(loop, task, sys.get_asyncgen_hooks())
    # A task can be left and entered only while its loop is the running one.
    if loop and task:
        asyncio._leave_task(loop, task)
    asyncio._set_running_loop(following.loop)
    if following.loop and following.task:
        asyncio._enter_task(following.loop, following.task)
    sys.set_asyncgen_hooks(*following.generator_hooks)


def _trace_switches() -> None:
    """Installs one trace function per native thread. A second would undo each exchange."""
    hub = sys.modules["gevent"].get_hub()
    if hub in _traced_hubs:
        return
    _traced_hubs.add(hub)

    def trace(event: str, origin_and_target: tuple[object, object]) -> None:
        for greenlet in origin_and_target:
            if greenlet in _inactive:
                _exchange(greenlet)
        if earlier_trace:
            earlier_trace(event, origin_and_target)

    earlier_trace = sys.modules["greenlet"].settrace(trace)


@contextmanager
def hidden() -> Iterator[None]:
    """Gives the current greenlet an asyncio state of its own.

    Otherwise its loop would count as running in all greenlets. Django then rejects queries, and no other loop starts.
    """
    _trace_switches()
    own = sys.modules["greenlet"].getcurrent()
    _inactive[own] = _AsyncioState()
    _exchange(own)
    try:
        yield
    finally:
        _exchange(own)
        del _inactive[own]


def run_forever(loop: asyncio.AbstractEventLoop) -> None:
    with hidden():
        while True:
            try:
                loop.run_forever()
            except (KeyboardInterrupt, SystemExit) as error:
                # A signal handler raises in whichever greenlet is running. The main one needs the loop for its cleanup.
                sys.modules["gevent"].get_hub().handle_system_error(type(error), error)


def run(coroutine: Coroutine[Any, Any, T]) -> T:
    """For a hidden greenlet. `asyncio.run` would replace the current event loop of the other greenlets too."""
    loop = new_loop()
    try:
        return loop.run_until_complete(coroutine)
    finally:
        try:
            loop.run_until_complete(_shut_down())
        finally:
            loop.close()


async def _shut_down() -> None:
    remaining = asyncio.all_tasks() - {asyncio.current_task()}
    for task in remaining:
        task.cancel()
    await asyncio.gather(*remaining, return_exceptions=True)
    await asyncio.get_running_loop().shutdown_asyncgens()
