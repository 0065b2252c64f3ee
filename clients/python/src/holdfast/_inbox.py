"""The blocking waits of the client. They yield to gevent in a thread that uses it, whatever it has patched.

The standard queues and events do not suffice. If gevent has patched one but not `threading`, it cannot wait for
another thread. If it has not, it blocks all greenlets, which may include the one that it waits for.
"""

import importlib
import queue
import sys
from collections.abc import Callable
from concurrent.futures import Future
from contextlib import closing
from typing import Any, Generic, TypeVar

from ._greenlets import are_threads_green

T = TypeVar("T")


def _native_queue() -> "queue.SimpleQueue[Any]":
    get_original = getattr(sys.modules.get("gevent.monkey"), "get_original", None)
    kind: type[queue.SimpleQueue[Any]] = get_original("queue", "SimpleQueue") if get_original else queue.SimpleQueue
    return kind()


def _hub_to_yield_to() -> Any:
    """gevent's scheduler in this thread. Without one there are no other greenlets, and `get_hub` would create it."""
    get_hub_if_exists = getattr(sys.modules.get("gevent._hub_local"), "get_hub_if_exists", None)
    hub = get_hub_if_exists() if get_hub_if_exists else None
    # A callback of the hub cannot yield, but it can wait for a native thread.
    if hub is not None and hub is sys.modules["greenlet"].getcurrent() and not are_threads_green():
        return None
    return hub


class Inbox(Generic[T]):
    """A queue that any thread fills, and that one thread or greenlet reads."""

    def __init__(self) -> None:
        self._items: queue.SimpleQueue[T] = _native_queue()
        self._wake_greenlet: Callable[[], object] | None = None

    def put(self, item: T) -> None:
        self._items.put(item)
        if wake := self._wake_greenlet:
            wake()

    def get(self, timeout: float | None = None) -> T | None:
        """Returns `None` after the timeout."""
        hub = _hub_to_yield_to()
        if hub is not None:
            self._yield_until_filled(hub, timeout)
        try:
            return self._items.get(block=hub is None, timeout=timeout)
        except queue.Empty:
            return None

    def get_without_yielding(self) -> T:
        """For an idle native thread of the client, which must stay out of gevent's hub: see `_greenlets`."""
        return self._items.get()

    def _yield_until_filled(self, hub: Any, timeout: float | None) -> None:
        filled = importlib.import_module("gevent.event").Event()
        loop = hub.loop

        def notify() -> None:
            # The item of a late notification may have been taken already.
            if not self._items.empty():
                filled.set()

        # Set before the check, so that no item arrives unnoticed.
        self._wake_greenlet = lambda: loop.run_callback_threadsafe(notify)
        try:
            if self._items.empty():
                # Without an active watcher, gevent takes a wait for another thread for a deadlock.
                with closing(loop.async_()) as watcher:
                    watcher.start(lambda: None)
                    filled.wait(timeout)
        finally:
            self._wake_greenlet = None


def result_of(future: Future[T], timeout: float | None = None) -> T:
    """Like `future.result`, whose lock yields to gevent only if threads are greenlets."""
    if future.done() or are_threads_green() or _hub_to_yield_to() is None:
        return future.result(timeout)
    done = Inbox[object]()
    future.add_done_callback(done.put)
    done.get(None if timeout is None else max(timeout, 0))
    return future.result(0)
