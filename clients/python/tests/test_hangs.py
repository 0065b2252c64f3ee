"""No call hangs silently."""

import asyncio
import os
import socket
import time
from contextlib import suppress

import pytest
from support import Request, eventually

from holdfast import AsyncHoldfast, Holdfast, HoldfastError


async def write(client, name):
    async with client.stream(name).writer() as writer:
        await writer.append(1)


CALLS = {
    "append": lambda client, name: client.stream(name).append(1),
    "writer": write,
    "read": lambda client, name: client.read(name),
    "history": lambda client, name: anext(client.history(name)),
    "respond": lambda client, name: client.respond(f"{name}-{time.monotonic()}", "a"),
}


@pytest.fixture
def frozen():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        yield f"http://127.0.0.1:{listener.getsockname()[1]}"


async def test_short_deadlines_do_not_prevent_a_failover(frozen, url, stream):
    async def repeat(call):
        async with AsyncHoldfast([frozen, url], timeout=3600, live_timeout=3600) as client:
            while True:
                with suppress(asyncio.TimeoutError):
                    return await asyncio.wait_for(call(client, stream.name), 0.5)

    await asyncio.gather(*map(repeat, CALLS.values()))
    assert len(stream.read()) >= 2


async def test_long_retries_are_logged_and_an_abort_ends_them(proxy, caplog):
    proxy.handle = lambda request: request.reply(302, headers=[("location", "/login"), ("retry-after", "5")])

    async def abort(kind):
        async with AsyncHoldfast(f"{proxy.url}/{kind}", wait_for_cluster=True, retry_time=3600) as client:
            task = asyncio.create_task(CALLS[kind](client, "a"))
            await eventually(
                lambda: any(f"{proxy.url}/{kind}/" in line and "to /login" in line for line in caplog.messages)
            )
            task.cancel()
            await asyncio.wait([task])
            assert task.cancelled()

    await asyncio.gather(*map(abort, CALLS))


async def test_abort_of_a_running_response_ends_in_an_outage(proxy, name, caplog):
    async def source():
        proxy.handle = lambda request: request.reply(502)
        yield "a"
        task.cancel()
        await asyncio.Event().wait()

    async with AsyncHoldfast(proxy.url, timeout=0.5) as client:
        await asyncio.wait([task := asyncio.create_task(client.respond(name, source))])
    assert task.cancelled() and "could not be closed" in caplog.text


def test_exception_leaves_a_writer_in_an_outage(frozen, caplog):
    with Holdfast(frozen, timeout=0.2) as client, pytest.raises(TimeoutError), client.stream("a").writer() as writer:
        writer.append(1)
        raise TimeoutError
    assert "may be lost" in caplog.text


def test_proxy_variable_is_used_named_or_exempted(url, proxy, stream, monkeypatch):
    def info(**variables):
        for name in [name for name in os.environ if name.lower().endswith("_proxy")]:
            monkeypatch.delenv(name)
        for name, value in variables.items():
            monkeypatch.setenv(name, value)
        with Holdfast(url) as client:
            return client.stream(stream.name).info()

    assert info(HTTP_PROXY=proxy.url) and proxy.requests
    proxy.handle = lambda request: request.reply(403)
    with socket.socket() as unused:
        unused.bind(("127.0.0.1", 0))
        address = f"user:secret@127.0.0.1:{unused.getsockname()[1]}"
        for value in proxy.url, address, f"socks5://{address}", f"ftp://{address}":
            with pytest.raises(HoldfastError, match="ALL_PROXY") as caught:
                info(ALL_PROXY=value)
            assert "secret" not in str(caught.value)
            assert info(ALL_PROXY=value, NO_PROXY="fd00::/8, 127.0.0.1") == info(HTTPS_PROXY=value)


def test_slow_link_needs_no_longer_timeout(proxy, stream):
    class Slow(Request):
        def forward(self):
            # The upload has left the client, but is still on its way.
            time.sleep(len(self.body) / 400_000)
            write = self.wfile.write
            self.wfile.write = lambda data: [
                (write(data[at : at + 8000]), time.sleep(0.02)) for at in range(0, len(data), 8000)
            ]
            super().forward()

    proxy.RequestHandlerClass, proxy.handle = Slow, Slow.forward
    with Holdfast(proxy.url, timeout=0.3, retry_time=300, poll=True) as client:
        client.stream(stream.name).append(value := "x" * 200_000)
        assert client.stream(stream.name).read() == [value]
