"""Runs the I/O loop where gevent has replaced threads with greenlets.

The loop then shares its native thread with the application. A native thread of its own is no alternative: handlers
and log handlers use gevent's sockets, which belong to one thread.
"""

import asyncio
import os
import selectors
import sys
import threading
from typing import Any


def new_loop() -> asyncio.AbstractEventLoop | None:
    """Returns a loop for a greenlet, or `None` if threads are native."""
    monkey = sys.modules.get("gevent.monkey")
    if not (monkey and monkey.is_module_patched("threading")):
        return None
    pid = os.getpid()

    # Defined here, because gevent may replace the base class after this module was imported.
    class Selector(selectors.DefaultSelector):
        def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
            ready = super().select(timeout)
            if os.getpid() != pid:
                # Unlike a thread, a greenlet survives a fork. It must not use the sockets of the parent process.
                threading.Event().wait()
            return ready

    return asyncio.SelectorEventLoop(Selector())


def run_hidden(loop: asyncio.AbstractEventLoop) -> None:
    """Runs a loop in the current greenlet, and hides it from the others.

    asyncio records the running loop per native thread. Django rejects queries while there is one, and `asyncio.run`
    does not start. So that record is exchanged whenever control enters or leaves this greenlet.
    """
    greenlet = sys.modules["greenlet"]
    own = greenlet.getcurrent()
    suspended: tuple[Any, Any] = None, (None, None)

    def exchange() -> None:
        nonlocal suspended
        (running, hooks), suspended = suspended, (asyncio._get_running_loop(), sys.get_asyncgen_hooks())
        asyncio._set_running_loop(running)
        sys.set_asyncgen_hooks(*hooks)

    def trace(event: str, greenlets: tuple[object, object]) -> None:
        if (greenlets[0] is own) != (greenlets[1] is own):
            exchange()
        if earlier_trace:
            earlier_trace(event, greenlets)

    exchange()
    earlier_trace = greenlet.settrace(trace)
    while True:
        try:
            loop.run_forever()
        except (KeyboardInterrupt, SystemExit) as error:
            # A signal handler raises in whichever greenlet is running. The main one needs the loop for its cleanup.
            sys.modules["gevent"].get_hub().handle_system_error(type(error), error)
