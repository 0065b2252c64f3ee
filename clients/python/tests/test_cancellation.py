"""Every means of interruption ends every call during an outage. The timeout of the test reports one that hangs."""

import asyncio
import json
import signal
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from programs.calls import CALLS, PATIENT, call_blocking, options_of, settled
from support import Proxy, eventually, subscribe, until, when

import holdfast
from holdfast import AsyncHoldfast, Holdfast

# These send no request, and wait for none.
IMMEDIATE = {
    "Chat": set(),
    "Chats": set(),
    "Follow": {"add", "close", "has_older", "positions", "remove"},
    "History": {"close", "has_older", "position"},
    "Holdfast": {"chat", "chats", "reset_token", "stream", "subscription"},
    "Receipt": {"done"},
    "Stream": set(),
    "Subscription": set(),
    "Writer": set(),
}


def reject(request):
    request.reject(503, "no_leader")


@pytest.fixture(params=["rejecting", "silent"])
def outage(request):
    has_ended = threading.Event()
    with Proxy(None) as proxy:
        proxy.handle = reject if request.param == "rejecting" else lambda _: has_ended.wait()
        yield proxy
        has_ended.set()


def has_begun(proxy, name):
    """Each call has its name as the path of its URL."""
    return any(request.path.startswith(f"/{name}/") for request in proxy.requests)


def test_table_has_every_public_call():
    for kind, immediate in IMMEDIATE.items():
        listed = {name.partition(".")[2] for name in CALLS if name.startswith(f"{kind}.")}
        for variant in kind, f"Async{kind}":
            members = dir(getattr(holdfast, variant, getattr(holdfast, kind)))
            public = {name.replace("aclose", "close") for name in members if not name.startswith("_")}
            assert public == listed | immediate, variant


async def test_cancellation(outage):
    async def cancel(name):
        async with AsyncHoldfast(f"{outage.url}/{name}", **options_of(name)) as client:
            task = asyncio.create_task(settled(CALLS[name](client)))
            while not has_begun(outage, name) and not task.done():
                await asyncio.sleep(0.02)
            task.cancel()
            await asyncio.wait([task])
            assert task.cancelled(), (name, task.exception())

    await asyncio.gather(*map(cancel, CALLS))


def test_keyboard_interrupt(outage):
    # A background process inherits SIGINT as ignored.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    main = threading.get_ident()

    def interrupt(name):
        # The call must not be between two of its steps, where the exception would not be its own to handle.
        until(lambda: has_begun(outage, name) and sys._current_frames()[main].f_code.co_name in ("get", "wait"))
        signal.pthread_kill(main, signal.SIGINT)

    for name in CALLS:
        with Holdfast(f"{outage.url}/{name}", **options_of(name)) as client, pytest.raises(KeyboardInterrupt):
            threading.Thread(target=interrupt, args=[name], daemon=True).start()
            call_blocking(name, client)


@pytest.mark.full
@pytest.mark.parametrize("options", [{}, {"thread": False}, None], ids=["patched", "native threads", "not patched"])
@pytest.mark.parametrize("outage", ["rejecting"], indirect=True)
def test_kill_of_a_greenlet(outage, options):
    command = [sys.executable, Path(__file__).parent / "programs/killed.py", outage.url, json.dumps(options)]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as program:
        try:
            until(lambda: program.poll() is not None or all(has_begun(outage, name) for name in CALLS))
            _, errors = program.communicate()
        finally:
            program.kill()
    assert program.returncode == 0 and "Traceback" not in errors, errors


async def test_stop_of_a_worker_that_is_starting(outage):
    async def stop_worker(kind, name):
        client, stop = kind(f"{outage.url}/{kind.__name__}.{name}", **PATIENT), asyncio.Event()
        arguments = ("a", print) if name == "work" else ("a/*", lambda messages: "")
        started = asyncio.to_thread(getattr(client, name), *arguments, stop=stop)
        worker = asyncio.create_task(started if kind is Holdfast else await started)
        await eventually(lambda: has_begun(outage, f"{kind.__name__}.{name}"))
        stop.set()
        assert await worker is None

    for kind in Holdfast, AsyncHoldfast:
        await asyncio.gather(stop_worker(kind, "work"), stop_worker(kind, "answer"))


@pytest.mark.parametrize("step", ["offset=now", "/claim", "before=", "/ack"])
def test_stop_of_a_worker_does_not_wait_for_a_long_lease(client, proxy, name, step):
    subscribe(client, name, {"a": [1]}, lease=600)
    is_down = threading.Event()

    def handle(request):
        if step in request.path:
            is_down.set()
        if not is_down.is_set():
            return request.forward()
        reject(request)

    proxy.handle = handle
    with Holdfast(proxy.url, timeout=2, retry_time=0.2) as worker:
        worker.work(name, lambda *_: None, stop=is_down)
    assert client.subscription(name).status()["pending_streams"] == 1


def test_stop_ends_the_read_of_a_page(client, proxy, name):
    subscription = subscribe(client, name, {"a": [1]}, lease=600)
    proxy.handle = lambda request: reject(request) if "before=" in request.path else request.forward()
    stop = when(lambda: any("before=" in request.path for request in proxy.requests))
    with Holdfast(proxy.url, retry_time=3600) as worker:
        worker.work(name, lambda *_: pytest.fail("no page can be read"), stop=stop)
    assert subscription.status()["wakes"] == []


def test_close_of_a_loop(outage):
    with Holdfast(outage.url, **PATIENT) as client, ThreadPoolExecutor() as threads:
        for loop in client.history("a/b"), client.follow(prefix="a/"):
            outage.requests.clear()
            updates = threads.submit(list, loop)
            until(lambda: outage.requests)
            loop.close()
            assert updates.result() == []


def test_a_stop_cancels_an_asynchronous_source_of_the_blocking_api(client, name):
    closed = threading.Event()

    async def silent():
        try:
            yield "a"
            client.cancel(f"{name}/1")
            await asyncio.Event().wait()
        finally:
            closed.set()

    assert client.respond(f"{name}/1", silent).close_reason == "cancelled"
    assert closed.wait(60)
