"""Sources, ownership and endings of a response without a job."""

import asyncio
import sqlite3
import threading
from contextlib import asynccontextmanager, contextmanager
from functools import partial
from types import SimpleNamespace

import pytest
from support import state, stored, subscribe, until

from holdfast import Conflict, HoldfastError, NotFound


def chunks():
    yield from "ab"


async def async_chunks():
    for chunk in "ab":
        yield chunk


async def awaited(source):
    return source()


@contextmanager
def managed():
    yield chunks()


@asynccontextmanager
async def async_managed():
    yield async_chunks()


async def silent(started):
    yield "a"
    started.set()
    await asyncio.Event().wait()


@pytest.mark.parametrize("source", [chunks, async_chunks, managed, async_managed, lambda: "ab"])
async def test_function_as_source(client, aclient, name, source):
    for index, function in enumerate([source, partial(awaited, source), lambda: awaited(source)]):
        await aclient.respond(f"{name}/async{index}", function, encode=str.upper)
        await asyncio.to_thread(client.respond, f"{name}/{index}", function, encode=str.upper)
        assert state(client, f"{name}/{index}") == state(client, f"{name}/async{index}") == ("AB", "complete")


def test_encoder_can_skip_chunks_or_fail(client, name):
    with pytest.raises(KeyError):
        client.respond(name, [{"a": 0}, {"a": None}, {}], content_type="application/json", encode=lambda c: c["a"])
    assert (stored(client, name), client.stream(name).info().close_reason) == ([0], "failed")


@pytest.mark.parametrize(
    "event",
    [
        SimpleNamespace(type="response.failed", response=None),
        SimpleNamespace(type="error", sequence_number=3),
        {"type": "error", "errorText": "overloaded"},
        'data: {"type":"error","errorText":"overloaded"}\n\n',
    ],
)
def test_error_event_of_a_provider_fails_the_response(client, name, event):
    with pytest.raises(HoldfastError, match="source_failed"):
        client.respond(name, ["a", event], encode=lambda chunk: chunk if chunk == "a" else None)
    assert state(client, name) == ("a", "failed")


def test_event_of_the_application_is_only_data(client, name):
    events = [{"type": "error", "message": "a tool has failed"}, {"type": []}]
    assert client.respond(name, events, content_type="application/json").close_reason == "complete"


def test_blocking_source_runs_in_the_thread_of_its_caller(client, name):
    database = sqlite3.connect(":memory:")
    client.respond(name, lambda: database.execute("select 'a'"), encode="".join, on_created=database.commit)
    assert state(client, name) == ("a", "complete")


def test_stop_does_not_wait_for_a_source_in_its_own_thread(client, name):
    returned = threading.Event()

    def source():
        client.cancel(name)
        returned.wait()
        yield "a"

    assert client.respond(name, source, source_thread=True).close_reason == "cancelled"
    returned.set()


def test_duplicate_neither_calls_the_model_nor_ends_the_response(proxy, proxied, client, name):
    def source():
        with pytest.raises(Conflict, match="stream_exists"):
            client.respond(name, lambda: 1 / 0)
        yield "a"

    proxy.script(lambda request: request.forward(lose=True), when=lambda request: "stream-claim" in request.headers)
    proxied.respond(name, source)
    assert state(client, name) == ("a", "complete")


def test_stop_can_precede_the_response(client, name):
    pytest.raises(NotFound, client.cancel, name)
    stopped, unused = client.cancel(name, create=True, ttl=600), chunks()
    assert stopped.close_reason == "cancelled"
    assert client.respond(name, lambda: 1 / 0, content_type="application/json") == stopped
    assert client.respond(name, unused) == client.cancel(name, create=True) == stopped
    assert list(unused) == []


def test_stop_that_races_with_the_creation(client, proxy, proxied, name):
    proxy.script(lambda request: (client.stream(name).create(), request.forward()), when=lambda r: r.command == "PUT")
    proxied.cancel(name, create=True)
    assert state(client, name) == ("", "cancelled")


@pytest.mark.parametrize("cause", ["end of the loop", "close of the client", "end of the job"])
def test_interruption_is_not_a_stop(client, aclient, name, cause):
    started = asyncio.Event()

    async def respond(*_):
        await aclient.respond(name, silent(started))

    async def main():
        subscribe(client, name, {"a": [1]})
        task = asyncio.create_task(aclient.work(name, respond) if cause == "end of the job" else respond())
        await started.wait()
        if cause == "close of the client":
            await asyncio.gather(aclient.aclose(), task, return_exceptions=True)
        if cause == "end of the job":
            task.cancel()
            await asyncio.wait([task])
        return task

    asyncio.run(main())
    assert until(lambda: client.stream(name).info().close_reason) == "abandoned"


def test_signal_in_a_blocking_source_is_not_a_stop(client, name):
    def source():
        yield "a"
        raise KeyboardInterrupt

    pytest.raises(KeyboardInterrupt, client.respond, name, source)
    assert state(client, name) == ("a", "abandoned")


def test_signal_before_the_source_is_read_closes_it(client, name):
    def interrupt():
        raise KeyboardInterrupt

    pytest.raises(KeyboardInterrupt, client.respond, name, unused := chunks(), on_created=interrupt)
    assert (list(unused), state(client, name)) == ([], ("", "abandoned"))
