import asyncio
import json
import random
import threading
from contextlib import suppress
from datetime import timedelta

import pytest
from support import compact, live_readers, take, until

from holdfast import AsyncHoldfast, Conflict, Holdfast, HoldfastError, InvalidRequest, NotFound
from holdfast._wire import EventParser


@pytest.fixture(params=["events", "polls"])
def reader(request, url):
    with Holdfast(url, poll=request.param == "polls") as client:
        yield client


def test_history_pages_resumes_and_ends(reader, stream):
    for number in range(5):
        stream.append(number)
    with reader.history(stream.name, last=2) as history:
        assert take(history, 2) == [3, 4]
        assert [message.value for message in history.older()] == [1, 2]
    history = reader.history(stream.name, last=2, position=json.loads(json.dumps(history.position)))
    [first] = history.older()
    assert (first.value, history.has_older) == (0, False)
    stream.append(5)
    assert take(history, 1) == [5]
    stream.close()
    for loop in history, reader.history(stream.name, since=first.time + timedelta(days=1)):
        assert [(update.values, update.close_reason) for update in loop] == [([], "complete")]
    assert [update.closed for update in reader.history(stream.name, position=history.position)] == [True]
    for positions in history.position, "{}":
        pytest.raises(InvalidRequest, reader.follow, [stream.name], positions=positions)


def test_trimmed_data_is_reported_or_replaced_by_the_snapshot(reader, url, stream):
    compact(url, stream.name, stream.append(1), ["state"])
    stream.append(2)
    assert take(reader.history(stream.name), 2) == ["trimmed", 2]
    assert take(reader.follow(prefix=stream.name), 2) == ["trimmed", 2]
    pytest.raises(NotFound, stream.read)
    assert stream.read(last=5) == [2]
    with reader.history(stream.name, snapshot=True) as history:
        assert take(history, 3) == ["snapshot", "state", 2]
    compact(url, stream.name, stream.append(3), {"total": 6})
    assert take(reader.history(stream.name, snapshot=True, position=history.position), 2) == ["snapshot", {"total": 6}]
    assert take(reader.history(stream.name, position=history.position), 1) == ["trimmed"]


def test_read_returns_no_more_than_the_last_messages_of_a_growing_stream(proxy, proxied, stream):
    for number in range(3):
        stream.append(number)

    def as_if_one_was_appended_after_the_start(request):
        request.path = request.path.replace("tail=2", "tail=3")
        request.forward()

    proxy.script(as_if_one_was_appended_after_the_start, when=lambda request: request.is_follow)
    assert proxied.stream(stream.name).read(last=2) == [1, 2]
    assert any("tail=3" in request.path for request in proxy.requests)


@pytest.mark.parametrize(
    ("reason", "content_type", "body", "is_whole"),
    [
        ("failed", "application/json", "[1]", False),
        ("abandoned", "text/plain", "Do not", False),
        ("abandoned", "application/json", "[1,2]", False),
        ("abandoned", "application/json", "[1]", True),
        ("cancelled", "text/plain", "Do not", True),
    ],
)
def test_read_of_an_incomplete_stream_fails_unless_it_is_a_timer(holdfast_server, reason, content_type, body, is_whole):
    client = Holdfast(holdfast_server.url)
    headers = {"Content-Type": content_type, "Stream-Closed": "true", "Stream-Close-Reason": reason}
    client.request("PUT", "/v1/stream/ended", headers=headers, body=body)
    if is_whole:
        assert len(client.read("ended")) == 1
    else:
        with pytest.raises(Conflict, match="response_incomplete"):
            client.stream("ended").read()


def test_snapshot_that_is_replaced_while_it_loads(proxy, proxied, url, stream):
    compact(url, stream.name, stream.append(1), ["old"])
    offset = stream.append(2)
    stream.append(3)
    proxy.script(
        lambda request: (compact(url, stream.name, offset, ["new"]), request.forward()),
        when=lambda request: request.command == "GET",
    )
    assert take(proxied.history(stream.name, snapshot=True), 3) == ["snapshot", "new", 3]


def test_follow_reports_new_and_recreated_streams(reader, name, stream):
    other = reader.stream(f"{name}/b")
    stream.append("old")
    loops = [reader.follow([stream.name, other.name], last=0), reader.follow(prefix=f"{name}/", last=0)]
    assert [next(loop).values for loop in loops] == [[], []]
    other.create()
    other.append(1)
    other.close()
    assert [take(loop, 1) for loop in loops] == [[1]] * 2
    other.delete()
    other.create()
    other.append(2)
    assert [take(loop, 2) for loop in loops] == [["deleted", 2]] * 2


def test_another_thread_changes_and_ends_a_loop(client, name, stream):
    stream.append(1)
    follow = client.follow([])
    threading.Timer(0.05, follow.add, [stream.name]).start()
    assert take(follow, 1) == [1]
    stream.append(2)
    follow.remove(stream.name)
    threading.Timer(0.2, follow.close).start()
    assert (list(follow), follow.positions) == ([], {})
    threading.Timer(0.05, client.close).start()
    with pytest.raises(HoldfastError, match="client_closed"):
        list(client.history(name))


def test_buffering_proxy_causes_polling_without_a_busy_loop(holdfast_server, proxy, proxied):
    proxy.target, proxy.handle = holdfast_server.url, lambda request: request.forward(buffer=True)
    proxied.respond("closed", "a")
    follow = proxied.follow(["closed", "later"])
    assert take(follow, 1) == ["a"]
    responder = threading.Timer(1.5, proxied.respond, ["later", "b"])
    responder.start()
    assert take(follow, 1) == ["b"]
    assert 1 <= sum("long-poll" in request.path for request in proxy.requests) <= 3
    until(lambda: proxied.stream("later").info().closed)
    responder.join()


def test_live_read_leaves_a_node_at_which_another_request_times_out(proxy, url, stream):
    thawed = threading.Event()

    def freeze(request):
        request.reply(200, b"event: data\ndata:[]\n\n", [("content-type", "text/event-stream")])
        proxy.handle = lambda _: thawed.wait()
        client.stream(stream.name).append(1)
        thawed.wait()

    proxy.handle = freeze
    with Holdfast([proxy.url, url], timeout=1, live_timeout=3600) as client:
        assert take(client.history(stream.name), 1) == [1]
    thawed.set()


async def test_cancellation_loses_no_update_and_releases_the_connection(holdfast_server):
    aclient = AsyncHoldfast(url := holdfast_server.url)
    await (stream := aclient.stream("a")).create()
    history, seen, delays = aclient.history(stream.name), [], random.Random(1)

    async def consume():
        async for update in history:
            seen.extend(update.values)

    for number in range(30):
        await stream.append(number)
        with suppress(asyncio.TimeoutError):
            await asyncio.wait_for(consume(), delays.uniform(0, 0.01))
    task = asyncio.create_task(consume())
    await asyncio.to_thread(until, lambda: len(seen) >= 30 and live_readers(url))
    assert seen == list(range(30))
    task.cancel()
    await asyncio.to_thread(until, lambda: not live_readers(url))


def test_break_releases_the_connection(holdfast_server):
    client = Holdfast(url := holdfast_server.url)
    (stream := client.stream("a")).create()
    for _ in (history := client.history(stream.name)):
        break
    until(lambda: not live_readers(url))
    stream.append(1)
    assert take(history, 1) == [1]


def test_events_do_not_depend_on_chunks_or_preceding_garbage():
    for rng in map(random.Random, range(500)):
        events = [(b"data", rng.randbytes(rng.randrange(30)).translate(None, b"\r")) for _ in range(3)]
        text = b"".join(b":\nevent: %b\ndata: %b\n\n" % (k, data.replace(b"\n", b"\ndata: ")) for k, data in events)
        text = (rng.randbytes(40) + b"\n\n" + text + b"data: cut\n").replace(b"\n", rng.choice([b"\n", b"\r\n"]))
        parser, size = EventParser(), rng.randint(1, 40)
        assert [event for at in range(0, len(text), size) for event in parser.feed(text[at : at + size])] == events
