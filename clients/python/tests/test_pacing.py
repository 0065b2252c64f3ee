"""Writes and updates are batched by load, unless the client has an interval."""

import asyncio
import json
import threading

import pytest
from support import eventually, until

from holdfast import AsyncHoldfast, Holdfast, _batcher, _pacing
from holdfast._pacing import ClockPacing, Clocks, LoadPacing


def pauses(pacing, thread, application, rounds=200):
    """Runs rounds that each take this much CPU time, as often as `pacing` allows. Returns the pause after each."""
    now, result = Clocks(1000, 0, 0), []
    for _ in range(rounds):
        pacing.record_round(now)
        # A process that is not saturated waits for the rest of a millisecond.
        now = Clocks(
            now.wall + max(thread + application, 0.001), now.thread + thread, now.process + thread + application
        )
        result.append(max(pacing.due(now, None) - now.wall, 0))
        now = now._replace(wall=now.wall + result[-1])
    return result


@pytest.mark.parametrize(
    ("thread", "application", "pause"),
    [
        pytest.param(0.0001, 0.0001, 0, id="idle"),
        pytest.param(0.0005, 0.0002, 0, id="busy I/O thread in a process with time to spare"),
        pytest.param(0.0002, 0.01, 0, id="busy application with few writes"),
        pytest.param(0.012, 0.005, 0.003, id="saturated: the process gets its share"),
        pytest.param(0.01, 0.028, 0.002, id="saturated: the I/O thread keeps a quarter"),
        pytest.param(0.15, 0, 0.01, id="overloaded: the pause is limited"),
    ],
)
def test_pause_depends_on_the_load(thread, application, pause):
    assert pauses(LoadPacing(), thread, application)[-1] == pytest.approx(pause)


def test_burst_causes_no_pause_and_overload_leaves_none():
    pacing = LoadPacing()
    assert not any(pauses(pacing, 0.01, 0, rounds=10))
    assert pauses(pacing, 0.15, 0)[-1]
    assert not any(pauses(pacing, 0.0001, 0))


@pytest.mark.parametrize(("interval", "thread", "period"), [(0.02, 0.001, 0.02), (0.02, 0.01, 0.04), (0.02, 0.1, 0.16)])
def test_interval_is_stretched_only_for_a_busy_thread(interval, thread, period):
    assert pauses(ClockPacing(interval), thread, 0)[-1] + thread == pytest.approx(period)


@pytest.mark.parametrize(
    ("samples", "delay"),
    [
        pytest.param([], 0.004, id="unknown"),
        pytest.param([(0.001, 1), (0.5, 1)], 0.004, id="near, and one slow request"),
        pytest.param([(0.03, 1)], 0.01, id="distant"),
        pytest.param([(0.3, 1000)], 0.004, id="busy"),
        pytest.param([(0.001, 1)] + [(0.03, 1)] * 32, 0.01, id="distant after a failover"),
    ],
)
def test_requests_are_spread_over_a_round_trip(samples, delay):
    pacing = LoadPacing()
    for sample in samples:
        pacing.record_round_trip(*sample)
    assert pacing.due(Clocks(1000, 0, 0), 1000) == pytest.approx(1000 + delay)


def test_only_a_process_with_time_to_spare_overlaps_requests():
    pacing = LoadPacing()
    pacing.record_round_trip(0.03, 1)
    assert pacing.is_on_its_way(0.02) and not pacing.is_on_its_way(0.03)
    pauses(pacing, 0.01, 0.01)
    assert not pacing.is_on_its_way(0.02)


def test_idle_client_needs_no_time_to_pass(url, stream, monkeypatch):
    monkeypatch.setattr(_batcher, "read_clocks", lambda: Clocks(1000, 0, 0))
    with Holdfast(url) as client, client.stream(stream.name).writer() as writer:
        for number in range(3):
            # Unlike a wait for the receipt, this does not make the value urgent.
            until(writer.append(number).done)
    assert stream.read() == [0, 1, 2]


class Gate:
    """Holds the first request that has the value "held"."""

    def __init__(self, proxy):
        self.reached, self.opened = threading.Event(), threading.Event()
        proxy.script(self.hold, when=lambda request: b"held" in request.body)

    def hold(self, request):
        self.reached.set()
        self.opened.wait()
        request.forward()


async def started_writers(client, name, count):
    """Writers that have sent their first value, which is urgent."""
    writers = []
    for number in range(count):
        await (stream := client.stream(f"{name}/{number}")).create()
        writers.append(stream.writer())
        await (await writers[-1].append("first"))
    return writers


async def test_values_that_arrive_during_a_request_share_the_next(proxy, name, monkeypatch):
    monkeypatch.setattr(_pacing, "_MIN_OVERLAP_DELAY", 3600)
    monkeypatch.setattr(_pacing, "_MAX_OVERLAP_DELAY", 3600)
    async with AsyncHoldfast(proxy.url, timeout=600) as client:
        first, *others = await started_writers(client, name, 4)
        gate = Gate(proxy)
        await first.append("held")
        await eventually(gate.reached.is_set)
        receipts = []
        for writer in others * 2:
            receipts.append(await writer.append("later"))
            await asyncio.sleep(0.005)
        gate.opened.set()
        await eventually(lambda: all(receipt.done() for receipt in receipts))
    [shared] = [request for request in proxy.requests if b"later" in request.body]
    assert [item["body"] for item in json.loads(shared.body)["items"]] == ['["later","later"]'] * 3


async def test_slow_request_holds_back_only_its_stream(proxy, name):
    async with AsyncHoldfast(proxy.url, timeout=600) as client:
        slow, other = await started_writers(client, name, 2)
        gate = Gate(proxy)
        await slow.append("held")
        await eventually(gate.reached.is_set)
        for number in range(3):
            await eventually((await other.append(number)).done)
        gate.opened.set()


@pytest.mark.parametrize("is_distant", [False, True])
async def test_stream_overlaps_its_appends_only_for_a_distant_server(proxy, client, name, monkeypatch, is_distant):
    monkeypatch.setattr(LoadPacing, "is_on_its_way", lambda *_: is_distant)
    async with AsyncHoldfast(proxy.url, timeout=600) as backend:
        writer, other = await started_writers(backend, name, 2)
        gate = Gate(proxy)
        await writer.append("held")
        await eventually(gate.reached.is_set)
        await writer.append("overtaking")
        # The round with this value has also had the chance to take the previous one.
        await eventually((await other.append(1)).done)
        if is_distant:
            await eventually(lambda: any(b"overtaking" in request.body for request in proxy.requests))
        else:
            assert not any(b"overtaking" in request.body for request in proxy.requests)
        gate.opened.set()
    assert client.stream(f"{name}/0").read() == ["first", "held", "overtaking"]


async def test_value_waits_for_an_explicit_interval(proxy, name):
    async with AsyncHoldfast(proxy.url, batch_interval=10) as client:
        await (stream := client.stream(name)).create()
        async with stream.writer() as writer:
            await (await writer.append("first"))
            for _ in range(5):
                await writer.append("later")
                await asyncio.sleep(0.01)
    assert len([request for request in proxy.requests if b"later" in request.body]) == 1


def live_event(stream, start, data, **fields):
    offset, following = (f"{position:020}~x" for position in (start, start + 2))
    item = {"stream": stream, "offset": offset, "streamNextOffset": following, "upToDate": True, "data": data, **fields}
    return b"event: data\ndata:%b\n\n" % json.dumps([item]).encode()


def test_reader_that_is_behind_gets_one_update_for_each_stream(proxy, proxied):
    forms = {
        "text": lambda number: {"data": f"{number} "},
        "binary": lambda number: {"data": "AAE=", "encoding": "base64"},
        "json": lambda number: {"data": [number], "sizes": [2], "times": [1000 + number]},
    }
    events = [live_event(name, 2 * number, **form(number)) for number in range(3) for name, form in forms.items()]
    body = b"event: data\ndata:[]\n\n" + b"".join(events)
    proxy.script(lambda request: request.reply(200, body, [("content-type", "text/event-stream")]))
    with proxied.follow(list(forms)) as follow:
        text, binary, messages = next(follow), next(follow), next(follow)
        assert {position["next"] for position in follow.positions.values()} == {f"{6:020}~x"}
    assert (text.values, binary.values, messages.values) == (["0 1 2 "], [b"\0\1" * 3], [0, 1, 2])
    assert (text.messages[0].offset, text.messages[0].next) == (f"{0:020}~x", f"{6:020}~x")
    assert [message.time.microsecond for message in messages.messages] == [0, 1000, 2000]
