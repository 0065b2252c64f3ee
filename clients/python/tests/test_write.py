import asyncio
import multiprocessing
import random
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import nullcontext

import httpx
import pytest
from holdfast_server import start_server
from support import stored, until

from holdfast import (
    AsyncHoldfast,
    Conflict,
    Holdfast,
    HoldfastError,
    InvalidRequest,
    NotFound,
    OutcomeUnknown,
    StreamClosed,
)
from holdfast._runtime import io_loop

VALUES = [[1, 2], [], None, "", "a\u2028b\x85\n", {"é": '🙂 "\\'}, 1e300, 2**70]


def lose(request):
    request.forward(lose=True)


def is_append(request):
    return "producer-id" in request.headers


def test_values_and_offsets_are_those_that_a_reader_gets(client, stream):
    offsets = [stream.append(value) for value in VALUES]
    with stream.writer() as writer:
        receipts = [writer.append(value) for value in VALUES * 50]
    messages = [message for update in client.history(stream.name, live=False) for message in update.messages]
    assert [message.value for message in messages] == VALUES * 51
    assert [message.next for message in messages] == offsets + [receipt.result() for receipt in receipts]


@pytest.mark.parametrize(
    ("content_type", "value"), [("text/plain", "é\n"), ("image/png", b"\xff\0"), ("application/ld+json", [1])]
)
def test_life_of_a_stream(client, name, content_type, value):
    stream = client.stream(f"{name}/a b+c/%2F?#é", content_type)
    assert list(client.list_streams(name)) == []
    stream.create(ttl=600)
    assert stream.read() == []
    offset = stream.append(value)
    assert stream.read() == [value]
    ending = stream.close("failed")
    assert (ending.close_reason, ending.offset) == ("failed", offset)
    assert stream.close() == ending
    assert stream.info().close_reason == "failed"
    assert list(client.list_streams(f"{name}/a b+")) == [stream.info()]
    stream.delete()
    for call in stream.read, stream.info, stream.close:
        pytest.raises(NotFound, call)


def test_writer_stores_each_value_once_under_faults(proxy, proxied, stream):
    choice = random.Random(1).choice
    faults = [lose, lambda request: (lose(request), request.reply(200)), lambda request: request.reply(404)]
    proxy.handle = lambda request: choice(faults + [type(request).forward] * 8)(request)
    with proxied.stream(stream.name).writer(max_batch_bytes=500, max_buffer_bytes=4000) as writer:
        for number in range(300):
            writer.append(number)
    assert stream.read() == list(range(300))


def test_append_is_stored_once_and_delete_is_not_repeated(proxy, proxied, stream):
    proxy.script(lose, lambda request: request.reply(200), lose)
    proxied.stream(stream.name).append(1)
    assert stream.read() == [1]
    proxy.script(lambda request: (lose(request), stream.create()))
    pytest.raises(OutcomeUnknown, proxied.stream(stream.name).delete)
    assert stream.read() == []


def test_repeated_close_spares_a_recreated_stream(proxy, proxied, stream):
    proxy.script(lambda _: (stream.delete(), stream.create()), when=lambda request: "stream-closed" in request.headers)
    pytest.raises(OutcomeUnknown, proxied.stream(stream.name).close)
    assert not stream.info().closed


def test_close_rejects_only_what_is_not_stored(proxy, proxied, stream):
    proxy.script(lambda request: (lose(request), stream.close()), when=is_append)
    with pytest.raises(StreamClosed), proxied.stream(stream.name).writer(max_batch_bytes=1) as writer:
        first = writer.append(1)
        writer.append(2)
    assert first.result()
    assert stream.read() == [1]


def test_writer_does_not_continue_in_a_recreated_stream(stream):
    with pytest.raises(Conflict, match="incarnation_mismatch"), stream.writer() as writer:
        writer.append(1).result()
        stream.delete()
        stream.create()
        writer.append(2)
    assert stream.read() == []


@pytest.mark.parametrize(
    "rejection", [(409, "producer_seq_conflict", ("producer-expected-seq", "0")), (503, "upgrade_unfinished")]
)
def test_writer_continues_if_forgotten_or_cluster_is_starting(proxy, proxied, stream, rejection):
    with proxied.stream(stream.name).writer() as writer:
        writer.append(1).result()
        proxy.script(lambda request: request.reject(*rejection), when=is_append)
        writer.append(2)
    assert stream.read() == [1, 2]


async def test_full_buffer_waits_and_cancellation_does_not(proxy, stream):
    proxy.handle = lambda request: request.reply(502)
    receipts = []

    async def write():
        async with AsyncHoldfast(proxy.url) as client, client.stream(stream.name).writer(max_buffer_bytes=5000) as out:
            for _ in range(100):
                receipts.append(await out.append("x" * 1000))

    task = asyncio.create_task(write())
    await asyncio.to_thread(until, lambda: len(proxy.requests) > 2)
    task.cancel()
    await asyncio.wait([task])
    assert len(receipts) == 5
    with pytest.raises(OutcomeUnknown):
        await receipts[0]


def test_threads_share_a_writer_that_the_client_flushes(url, stream):
    with Holdfast(url) as client, ThreadPoolExecutor(4) as threads:
        list(threads.map(client.stream(stream.name).writer(max_buffer_bytes=9000).append, range(2000)))
    assert sorted(stream.read()) == list(range(2000))


@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
def test_forked_process_uses_the_client_of_its_parent(stream):
    child = multiprocessing.get_context("fork").Process(target=stream.append, args=["child"])
    child.start()
    child.join()
    stream.append("parent")
    assert stream.read() == ["child", "parent"]


@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
def test_forked_process_does_not_wait_for_the_writer_of_its_parent(stream):
    def in_child():
        for wait in receipt.result, writer.flush, writer.close:
            pytest.raises(InvalidRequest, wait).match("after a fork")
        idle.close()

    with stream.writer() as idle, stream.writer() as writer:
        idle.append(1).result()
        # The I/O thread cannot acknowledge the value before the fork.
        io_loop().call_soon_threadsafe((forked := threading.Event()).wait)
        receipt = writer.append(2)
        (child := multiprocessing.get_context("fork").Process(target=in_child, daemon=True)).start()
        forked.set()
        child.join()
    assert (child.exitcode, stream.read()) == (0, [1, 2])


def test_write_follows_a_redirect_to_the_leader():
    with start_server(nodes=3, settings={"http.write_routing": "redirect"}) as cluster:
        for url in cluster.urls:
            with Holdfast(url) as client:
                client.stream("a").create()
                client.stream("a").append(url)
                values = client.stream("a").read()
    assert values == cluster.urls


async def test_blocked_event_loop_does_not_stop_keep_alives(aclient, client, name):
    kept, control = client.stream(f"{name}/kept"), client.stream(f"{name}/control")

    async def source():
        yield "a"
        kept.create(idle_timeout=3)
        with kept.writer():
            control.create(idle_timeout=5)
            until(lambda: control.info().close_reason == "abandoned")
            assert not kept.info().closed
        for chunk in "", None, "b":
            yield chunk

    assert (await aclient.respond(name, source(), idle_timeout=3)).close_reason == "complete"
    assert await aclient.stream(name).read() == ["ab"]


def test_failed_source_keeps_its_chunks(client, name):
    pytest.raises(ZeroDivisionError, client.respond, name, (str(1 // number) for number in (1, 0)))
    assert (stored(client, name), client.stream(name).info().close_reason) == (["1"], "failed")


@pytest.mark.parametrize("how", ["button", "task"])
async def test_stop_aborts_a_silent_source(aclient, name, how):
    silent, aborted = asyncio.Event(), asyncio.Event()

    async def source():
        try:
            yield "a"
            silent.set()
            await asyncio.Event().wait()
        finally:
            aborted.set()

    task = asyncio.create_task(aclient.respond(name, source()))
    await silent.wait()
    if how == "button":
        assert await aclient.cancel(name) == await task
    else:
        task.cancel()
        await asyncio.wait([task])
    await aborted.wait()
    assert (await aclient.stream(name).info()).close_reason == "cancelled"


def test_stop_closes_a_blocking_source(client, name):
    closed = threading.Event()

    def source():
        try:
            client.cancel(name)
            while True:
                yield "a"
                time.sleep(0.01)
        finally:
            closed.set()

    # The reference keeps the garbage collector from closing it.
    chunks = source()
    assert client.respond(name, chunks).close_reason == "cancelled"
    closed.wait()


def test_only_one_of_two_responses_is_stored(client, name):
    both_created, has_lost = threading.Barrier(2), threading.Event()

    def source(text):
        yield text
        has_lost.wait()
        yield text

    def respond(text):
        try:
            return client.respond(name, source(text), on_created=both_created.wait).close_reason
        except Conflict as error:
            has_lost.set()
            return error.code

    with ThreadPoolExecutor() as threads:
        assert sorted(threads.map(respond, "ab")) == ["complete", "stream_exists"]
    assert respond("c") == "stream_exists"
    assert client.stream(name).read() in (["aa"], ["bb"])


@pytest.mark.parametrize("chunks", [["b"], []])
@pytest.mark.parametrize("start", ["tail", "fork offset", "start offset"])
def test_a_response_need_not_begin_at_zero(client, proxied, proxy, name, start, chunks):
    offset = client.respond(f"{name}/source", ["a"]).offset
    fork = {"Stream-Forked-From": f"/v1/stream/{name}/source"}
    headers, inherited, faults = {
        "tail": (fork, "a", []),
        "fork offset": ({**fork, "Stream-Fork-Offset": offset}, "a", [lose]),
        "start offset": ({"Stream-Start-Offset": offset.partition("~")[0]}, "", [lose]),
    }[start]
    proxy.script(*faults, when=lambda request: request.command == "PUT")
    # Inherited data is not output.
    with nullcontext() if chunks else pytest.raises(HoldfastError, match="without any output"):
        proxied.respond(f"{name}/next", chunks, headers=headers)
    assert client.stream(f"{name}/next").info().close_reason == ("complete" if chunks else "failed")
    assert httpx.get(f"{proxy.target}/v1/stream/{name}/next").text == inherited + "".join(chunks)


def test_a_response_rejects_a_fork_with_data_of_its_own(client, name):
    offset = client.respond(f"{name}/source", ["a"]).offset
    headers = {"Stream-Forked-From": f"/v1/stream/{name}/source", "Stream-Fork-Offset": offset}
    fork = client.stream(f"{name}/fork", content_type="text/plain")
    fork.create(idle_timeout=60, headers=headers)
    fork.append("b")
    with pytest.raises(Conflict, match="already holds a response"):
        client.respond(f"{name}/fork", ["c"], headers=headers)


def test_a_response_fails_if_the_outcome_of_its_first_chunk_is_unknown(client, proxied, proxy, name):
    proxy.script(lose, lambda request: request.reject(403, "forbidden"), when=is_append)
    with pytest.raises(OutcomeUnknown):
        proxied.respond(name, ["a"])
    assert client.cancel(name).close_reason == "failed"


def test_append_requires_the_offset_that_was_read(client, stream):
    first = stream.append("x" * 5000, if_offset="-1")
    second = stream.append(2, if_offset=first, key="k")
    assert stream.append(2, if_offset=first, key="k") == second
    for outdated in ("-1", first):
        pytest.raises(Conflict, stream.append, 3, if_offset=outdated)
    pytest.raises(InvalidRequest, stream.append, 3, if_offset=None)
    stream.delete()
    stream.create()
    stream.append("y" * 5000)
    pytest.raises(Conflict, stream.append, 3, if_offset=first)
    assert stream.read() == ["y" * 5000]


def test_handle_appends_with_the_content_type_that_it_has_created(client, name):
    stream = client.stream(name)
    stream.create(headers={"Content-Type": "text/plain"})
    stream.append("text")
    assert stream.read() == ["text"]


def test_position_in_a_source_continues_in_its_fork(client, stream, name):
    stream.append(1)
    stream.close()
    history = client.history(stream.name, live=False)
    assert [update.closed for update in history] == [True]
    client.fork(stream.name, f"{name}-forks/a")
    client.stream(f"{name}-forks/a").append(2)
    with client.follow(prefix=f"{name}-forks/", positions={f"{name}-forks/a": history.position}) as follow:
        update = next(follow)
    assert (update.type, update.values) == ("messages", [2])
