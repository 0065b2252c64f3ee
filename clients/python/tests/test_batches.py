"""Writes to many streams share requests and connections."""

import asyncio
import gc
import json
import random
import threading

import pytest
from holdfast_server import start_server
from support import eventually, sign, state

from holdfast import AccessDenied, AsyncHoldfast, InvalidRequest, NotFound
from holdfast._batcher import Write

WORDS = [f"{number}é " for number in range(5)]
NDJSON = [("content-type", "application/x-ndjson")]


async def model():
    for word in WORDS:
        yield word
        await asyncio.sleep(0.01)


async def respond_all(url, name, count=12):
    async with AsyncHoldfast(url, wait_for_cluster=True) as client:
        await asyncio.gather(*(client.respond(f"{name}/{number}", model) for number in range(count)))
        streams = [(info.size, info.close_reason) async for info in client.list_streams(name)]
        assert streams == [(len("".join(WORDS).encode()), "complete")] * count
        assert await client.stream(f"{name}/0").read() == ["".join(WORDS)]


async def test_responses_share_requests(proxy, name):
    await respond_all(proxy.url, name, 200)
    # Alone, each would need at least four.
    assert len(proxy.requests) < 400


async def test_shared_requests_leave_no_work_for_the_garbage_collector(aclient, name):
    streams = [aclient.stream(f"{name}/{number}") for number in range(20)]
    await asyncio.gather(*(stream.create() for stream in streams))
    writers = [stream.writer() for stream in streams]
    gc.collect()
    gc.disable()
    try:
        for number in range(10):
            await asyncio.gather(*[await writer.append(number) for writer in writers])
        gc.set_debug(gc.DEBUG_SAVEALL)
        gc.collect()
        assert not [garbage for garbage in gc.garbage if isinstance(garbage, Write)]
    finally:
        gc.set_debug(0)
        gc.garbage.clear()
        gc.enable()


@pytest.mark.parametrize("has_route", [True, False])
async def test_overload_opens_no_further_connections(proxy, name, has_route):
    thawed, waiting = threading.Event(), []

    def handle(request):
        if request.is_batch and not has_route:
            return request.reply(404)
        waiting.append(request)
        thawed.wait()
        request.forward()

    proxy.handle, tasks = handle, []
    async with AsyncHoldfast(proxy.url, timeout=300) as client:
        for number in range(16):
            tasks.append(asyncio.create_task(client.respond(f"{name}/{number}", "a")))
            await asyncio.sleep(0.02)
        connections = len(waiting)
        thawed.set()
        await asyncio.gather(*tasks)
    assert connections <= 8


@pytest.mark.parametrize("status", [200, 302, 401, 403, 404, 405, 413, 501, 502, "reset"])
async def test_rejected_route_falls_back_to_single_requests(proxy, name, status):
    proxy.handle = lambda request: (
        (status == "reset" or request.reply(status)) if request.is_batch else request.forward()
    )
    await respond_all(proxy.url, name, 6)


async def test_size_limit_of_a_proxy_is_no_outage(proxy, name):
    proxy.handle = lambda request: request.reply(413)
    async with AsyncHoldfast(proxy.url) as client:
        with pytest.raises(InvalidRequest, match="too large"):
            await client.stream(name).append("large")


async def test_lost_and_cut_responses_store_nothing_twice(proxy, name):
    choice = random.Random(1).choice

    def handle(request):
        body = choice([b"", b'{"index":', b"garbage\n", *[None] * 5]) if request.is_batch else None
        request.forward(lose=body is not None)
        if body is not None:
            request.reply(200, body, NDJSON)

    proxy.handle = handle
    await respond_all(proxy.url, name)


async def test_items_fail_alone(secured, name):
    async with AsyncHoldfast(secured, token=sign("ann", f"create read append:{name}")) as client:
        streams = [client.stream(path, "image/png") for path in (f"{name}/a", f"{name}/missing", "others/a")] * 3
        await streams[0].create()
        results = await asyncio.gather(*(stream.append(b"\xff") for stream in streams), return_exceptions=True)
        assert [type(result) for result in results] == [str, NotFound, AccessDenied] * 3
        assert await streams[0].read() == [b"\xff" * 3]


async def test_streams_without_a_quorum_delay_no_other(proxy, client, name):
    healed, long_waits = threading.Event(), []
    pending = {"status": 504, "error": {"code": "outcome_unknown", "message": "scripted", "pending": True}}

    def handle(request):
        if "stuck" in request.path + request.body.decode() and not healed.is_set():
            if "wait_ms=500&" in request.path:
                items = json.loads(request.body)["items"]
                answered.extend(items)
                lines = [json.dumps({"index": index, **pending}) + "\n" for index in range(len(items))]
                return request.reply(200, "".join(lines).encode(), NDJSON)
            long_waits.append(request)
            healed.wait()
        request.forward()

    proxy.handle, answered, stuck = handle, [], []
    async with AsyncHoldfast(proxy.url, timeout=600) as backend:
        for number in range(10):
            stuck.append(asyncio.create_task(backend.respond(f"{name}/stuck{number}", "a")))
            await eventually(lambda: long_waits and len(answered) == len(stuck) - 1)
        await backend.respond(name, "healthy")
        healed.set()
        await asyncio.gather(*stuck)
    assert state(client, name) == ("healthy", "complete")


def test_writes_leave_a_node_without_a_quorum(url, proxy, name):
    proxy.handle = lambda request: request.reject(503, "no_leader")
    asyncio.run(respond_all([proxy.url, url], name))


async def test_first_and_awaited_values_do_not_wait_for_the_interval(url, stream):
    async with AsyncHoldfast(url, batch_interval=10) as client:
        # With a wait each, this would exceed the time limit of the test.
        for _ in range(35):
            async with client.stream(stream.name).writer() as writer:
                await eventually((await writer.append(1)).done)
                await (await writer.append(2))
    assert stream.read() == [1, 2] * 35


async def test_cluster_that_redirects_and_takes_small_bodies(name):
    with start_server(nodes=3, settings={"http.write_routing": "redirect", "http.max_body": "2KiB"}) as cluster:
        await respond_all(cluster.urls, name)
