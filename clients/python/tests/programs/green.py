"""Uses the client as a gevent worker does.

Arguments: a URL, the same node behind TLS, its certificate, an unused name, when to patch, and the options for that.
"""

import json
import sys

from gevent import monkey

url, secure_url, certificate, name, moment, options = sys.argv[1:]


def patch(now: str) -> None:
    if now == moment:
        monkey.patch_all(**json.loads(options))


patch("before the import")


def main() -> None:
    import asyncio
    import os
    import ssl
    import threading

    import gevent
    import greenlet

    from holdfast import AsyncHoldfast, Holdfast, HoldfastError, Job, Message
    from holdfast._runtime import io_loop

    client = Holdfast(url)
    # As in `gunicorn --preload`.
    patch("after the import")
    if moment == "in the thread pool":
        monkey.patch_all()
        gevent.get_hub().threadpool.apply(client.stream(name).create)
    client.respond(name, ["question"], content_type="application/json")
    patch("after the first call")
    client.stream(name).info()

    if not monkey.is_module_patched("threading"):
        # Writes may continue in the background, so they must keep the I/O thread out of gevent's hub: see below.
        switches, log = [], client.stream(f"{name}-log")
        log.create()
        log.append(1)
        io_loop().call_soon_threadsafe(greenlet.settrace, lambda *switch: switches.append(switch))
        log.append(2)
        assert not switches

    def query(value: str) -> str:
        gevent.sleep(0.001)
        # Django rejects a query if it finds a running event loop.
        assert asyncio._get_running_loop() is None
        return value

    async def blocking_source():
        task = asyncio.current_task()
        for chunk in "abc":
            # As a database driver does.
            gevent.sleep(0.01)
            assert asyncio.current_task() is task
            await asyncio.sleep(0.001)
            yield await asyncio.to_thread(str, chunk)

    def relay(stream: str, source: object) -> None:
        # The reader comes first, so it must yield to the writer.
        responder = gevent.spawn(client.respond, stream, source)
        assert "".join(query("".join(update.values)) for update in client.history(stream, heartbeat=0.2)) == "abc"
        assert responder.get().close_reason == "complete"

    sources = [map(query, "abc") for _ in range(5)] + [blocking_source] * 3
    relays = [gevent.spawn(relay, f"{name}/{number}", source) for number, source in enumerate(sources)]
    gevent.joinall(relays, raise_error=True)

    def handle(message: Message, job: Job) -> None:
        client.respond(f"{name}/answer", lambda: query(message.value))
        stop.set()

    client.subscription(name).create(streams=[name], wake_stream=f"{name}/wake", start="earliest")
    client.work(name, handle, stop=(stop := threading.Event()))
    with Holdfast(secure_url, tls=ssl.create_default_context(cafile=certificate)) as secure:
        assert secure.stream(f"{name}/answer").read() == ["question"]

    def answer_with(generate) -> None:
        answered = threading.Event()
        worker = gevent.spawn(client.answer, f"{name}-chats/*", generate, stop=answered)
        chat = client.chat(f"{name}-chats/{generate.__name__}")
        chat.ask("1", "abc")
        while not chat.read()[0].close_reason:
            gevent.sleep(0.02)
        answered.set()
        worker.get()
        assert chat.read()[0].text == "abc"

    def plain(messages):
        return map(query, messages[-1]["content"])

    async def coroutine(messages):
        return blocking_source()

    answer_with(plain)
    answer_with(coroutine)

    numbers = client.stream(f"{name}/numbers")
    numbers.create()
    with numbers.writer(max_buffer_bytes=1) as writer:
        receipts = [writer.append(number) for number in range(3)]
        assert receipts[-1].result()
    assert gevent.get_hub().threadpool.apply(numbers.read) == [0, 1, 2]

    with gevent.Timeout(0.05, False):
        next(client.history(f"{name}/missing"))

    async def plain_chunks():
        gevent.sleep(0.01)
        return map(query, "abc")

    async def use_asyncio() -> None:
        async with AsyncHoldfast(url) as asynchronous:
            await asynchronous.respond(f"{name}/asyncio", plain_chunks)
        assert client.stream(f"{name}/asyncio").read() == ["abc"]

    assert asyncio.run(asyncio.sleep(0.01, "own loop")) == "own loop"
    try:
        asyncio.run(use_asyncio())
    except HoldfastError as error:
        print(error, flush=True)

    child = os.fork()
    if not child and not monkey.is_module_patched("os"):
        # Otherwise both processes share the descriptors of gevent's hub.
        gevent.reinit()
    relay(f"{name}/forked{child}", blocking_source)
    status = os.waitpid(child, 0)[1] if child else 0
    assert status == 0, f"the child has exited with {os.waitstatus_to_exitcode(status)}"
    client.close()

    if not monkey.is_module_patched("threading"):
        # A daemon thread that is in gevent's hub may crash the exit. The pause lets each become idle.
        gevent.sleep(0.1)
        frames = sys._current_frames()
        own = [thread for thread in threading.enumerate() if thread.name.startswith("holdfast-")]
        in_hub = [thread.name for thread in own if frames[thread.ident].f_globals["__name__"] == "gevent.hub"]
        assert own and not in_hub, in_hub


main()
