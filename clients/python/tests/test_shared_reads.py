"""Loops that share connections stay complete and independent."""

import asyncio
import json
import random
import threading

import pytest
from holdfast_server import start_server
from support import sign, take

from holdfast import AccessDenied, AsyncHoldfast, InvalidRequest, Unavailable

EVENT_STREAM = [("content-type", "text/event-stream")]


async def collect(history, values=None):
    values = [] if values is None else values
    async for update in history:
        values += update.values
    return values


def event(*items):
    return b"event: data\ndata:%b\n\n" % json.dumps(items).encode()


@pytest.mark.parametrize("poll", [False, True])
async def test_overlapping_loops_each_get_their_whole_range(url, name, poll):
    rng, loops = random.Random(1), []
    async with AsyncHoldfast(url, poll=poll) as client:
        offsets = {client.stream(f"{name}/{number}"): ["-1"] for number in range(4)}
        for _ in range(40):
            stream, known = rng.choice(list(offsets.items()))
            start = rng.choice([0, len(known) - 1, rng.randrange(len(known))])
            task = asyncio.create_task(collect(client.history(stream.name, position={"next": known[start]})))
            loops.append((task, known, start))
            if rng.random() < 0.2:
                loops.pop(rng.randrange(len(loops)))[0].cancel()
            await stream.create()
            known.append(await stream.append([len(known)]))
        for stream in offsets:
            await stream.close()
        for task, known, start in loops:
            # `pop` fails if two loops have got the same object.
            assert [value.pop() for value in await task] == list(range(start + 1, len(known)))


async def test_loops_share_connections_and_a_start_spares_the_others(proxy, aclient, name):
    names = [f"{name}/{number}" for number in range(100)]
    await asyncio.gather(*(aclient.stream(stream).create() for stream in [name, *names]))
    async with AsyncHoldfast(proxy.url) as client:
        await asyncio.gather(*(anext(client.history(stream)) for stream in names))
        assert len(proxy.requests) < 50
        await anext(client.history(name))
    selections = [list(json.loads(request.body)["streams"]) for request in proxy.requests if request.body]
    assert next(streams for streams in selections if name in streams) == [name]


async def test_paused_loop_neither_stalls_another_nor_buffers_its_stream(aclient, stream):
    paused, active = aclient.history(stream.name), aclient.history(stream.name)
    await asyncio.gather(anext(paused), anext(active))
    values = [str(number) * 100_000 for number in range(10)]
    for value in values:
        stream.append(value)
        assert (await anext(active)).values == [value]
    assert len(paused._reader._session.items) <= 3
    stream.close()
    assert await collect(paused) == values


@pytest.mark.parametrize("how", ["hangs", "fails"])
async def test_stream_that_blocks_its_request_stalls_no_other(proxy, client, name, how):
    healed = threading.Event()

    def handle(request):
        if b"cold" in request.body and not healed.is_set():
            return healed.wait() if how == "hangs" else request.reject(503, "cold_unreachable")
        request.forward()

    proxy.handle, names = handle, [f"{name}/{suffix}" for suffix in ("a", "b", "cold")]
    for stream in names:
        client.respond(stream, "text")
    async with AsyncHoldfast(proxy.url) as relay:
        *others, cold = [asyncio.create_task(collect(relay.history(stream))) for stream in names]
        assert await asyncio.gather(*others) == [["text"]] * 2
        healed.set()
        assert await cold == ["text"]


async def test_errors_reach_only_their_loop(secured, name):
    async with AsyncHoldfast(secured, token=sign("ann", f"create append read:{name}")) as client:
        await client.respond(f"{name}/a", "a")
        beyond = {"next": "99~" + (await client.respond(f"{name}/b", "b")).offset.partition("~")[2]}
        loops = [client.history(f"{name}/a"), client.history(f"{name}/b", position=beyond), client.history("others/a")]
        results = await asyncio.gather(*map(collect, loops), return_exceptions=True)
    assert [type(result) for result in results] == [list, InvalidRequest, AccessDenied]


async def test_more_loops_than_a_response_may_have_streams():
    with start_server(settings={"http.follow_streams": 3}) as server:
        async with AsyncHoldfast(server.url) as client:
            loops = asyncio.gather(*(collect(client.history(stream)) for stream in ["_default/a", *"abcdefgh"]))
            await asyncio.gather(*(client.respond(stream, stream) for stream in "abcdefgh"))
            assert await loops == [[stream] for stream in "aabcdefgh"]


@pytest.mark.parametrize("kind", ["history", "follow"])
def test_gap_is_read_again_or_raised(proxy, proxied, stream, kind):
    offsets = [stream.append(number) for number in range(3)]
    item = {"stream": stream.name, "offset": offsets[1], "streamNextOffset": offsets[2], "data": "late"}

    def loop():
        if kind == "history":
            return proxied.history(stream.name, position={"next": offsets[0]})
        return proxied.follow([stream.name], positions={stream.name: {"next": offsets[0]}})

    proxy.handle = lambda request: request.reply(200, event(item), EVENT_STREAM)
    with pytest.raises(Unavailable, match=f"instead of {offsets[0]}"):
        next(loop())
    proxy.script(proxy.handle)
    assert take(loop(), 2) == [1, 2]


def test_unavailable_stream_is_logged_and_keeps_its_start(proxy, proxied, stream, caplog):
    for number in range(3):
        stream.append(number)
    item = {"stream": stream.name, "error": "stream_unavailable", "message": "no quorum"}
    proxy.script(lambda request: request.reply(200, event(item), EVENT_STREAM))
    assert take(proxied.follow([stream.name], last=1), 1) == [2]
    assert "no quorum" in caplog.text


async def test_heartbeats_continue_in_an_outage(proxy, proxied, client, name):
    proxy.handle = lambda request: request.reply(502)
    async with AsyncHoldfast(proxy.url) as relay:
        history, blocking = relay.history(name, heartbeat=0.01), proxied.history(name, heartbeat=0.01)
        for _ in range(3):
            assert (await anext(history)).type == next(blocking).type == "heartbeat"
        proxy.script()
        client.respond(name, "a")
        assert await collect(history) == [value for update in blocking for value in update.values] == ["a"]
