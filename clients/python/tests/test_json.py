"""Whatever the server accepts can be read, and written again."""

import asyncio
import math
from decimal import Decimal

import httpx
import pytest
from holdfast_server import start_server
from support import state, when

from holdfast import AsyncHoldfast, FailResponse, Holdfast, InvalidRequest

# The upper bound of `http.json_max_depth`.
MAX_DEPTH = 100_000
HEADERS = {"content-type": "application/json"}
# Each is what the client writes for the value that it has read, so the stored bytes can be compared.
TEXTS = {
    "long integers": '{"n":[%s,-%s]}' % ("1" * 4400, "9" * 50_000),  # noqa: UP031
    "lone surrogates": r'{"\udc00":"cut \ud83d","b":"\\\ud800"}',
    "overflow": '[1e999,-1e999,"Infinity"]',
    "deep arrays": "[" * (MAX_DEPTH - 1) + "]" * (MAX_DEPTH - 1),
    "all at once": '{"a":[' * 2000 + r'{"]":"\ud800é","":[],"c":{}},1.5,true,null,1e999,' + "7" * 5000 + "]}" * 2000,
}


@pytest.fixture(scope="module")
def lenient():
    with start_server(settings={"http.json_max_depth": MAX_DEPTH}) as server, Holdfast(server.url) as client:
        yield server.url, client


def put(url, stream, body):
    httpx.put(f"{url}/v1/stream/{stream}", headers=HEADERS, content=body, timeout=None).raise_for_status()


def stored(url, stream):
    return httpx.get(f"{url}/v1/stream/{stream}", timeout=None).text


@pytest.mark.parametrize(
    "kind", [pytest.param(kind, marks=pytest.mark.full) if kind == "deep arrays" else kind for kind in TEXTS]
)
def test_every_reader_delivers_what_every_writer_takes(lenient, name, kind):
    url, client = lenient
    body = f"[{TEXTS[kind]}]"
    put(url, f"{name}/a", body)
    put(url, f"{name}/b", '"other"')

    followed = {}
    with client.follow(prefix=f"{name}/") as follow:
        while len(followed) < 2:
            update = next(follow)
            for value in update.values:
                followed[update.stream] = value
    assert followed[f"{name}/b"] == "other"
    handled = []
    client.subscription(name).create(streams=[f"{name}/a"], wake_stream=f"wake/{name}", start="earliest")
    client.work(name, lambda message, _: handled.append(message.value), stop=when(lambda: len(handled)))
    [read] = client.stream(f"{name}/a").read()

    appended, written = client.stream(f"{name}-copy/appended"), client.stream(f"{name}-copy/written")
    appended.create()
    end = appended.append(followed[f"{name}/a"])
    written.create()
    with written.writer() as writer:
        writer.append(handled[0])
    client.snapshot(appended.name, end, [read])
    [restored] = client.read(appended.name, snapshot=True)
    client.respond(f"{name}-copy/response", [restored.value], content_type="application/json")
    for copy in "appended", "written", "response":
        # A failing comparison of such long texts would take minutes to report.
        is_same = stored(url, f"{name}-copy/{copy}") == body
        assert is_same, copy


async def test_loops_on_one_connection_get_their_own_deep_values(lenient, name, caplog):
    url, _ = lenient
    put(url, name, f"[{TEXTS['all at once']}]")
    async with AsyncHoldfast(url) as client:
        loops = [client.history(name) for _ in range(3)]
        updates = await asyncio.gather(*map(anext, loops))
        # A loop that its shared connection has dismissed would have a period of its own.
        assert not any(loop._reader._alone_until for loop in loops)
    innermost = [update.values[0] for update in updates]
    for _ in range(2000):
        innermost = [value["a"][0] for value in innermost]
    assert innermost == [{"]": "\ud800é", "": [], "c": {}}] * 3
    assert len(set(map(id, innermost))) == 3


def test_object_at_the_limit_of_the_depth_can_be_appended_again(url, client, name):
    text = '{"a":' * 128 + "1" + "}" * 128
    put(url, name, text)
    [value] = client.stream(name).read()
    client.stream(name).append(value)
    assert stored(url, name) == f"[{text},{text}]"


def test_values_of_the_application(url, stream):
    shared = [1]
    stream.append({1: (10**5000, Decimal("1.10")), None: [shared, shared], 1.5: -math.inf})
    assert stored(url, stream.name) == '[{"1":[1' + "0" * 5000 + ',1.10],"null":[[1],[1]],"1.5":-1e999}]'
    assert stream.read()[0]["1"][0] == 10**5000
    shared.append(shared)
    for value in shared, [math.inf, math.nan], Decimal("NaN"), {(1,): 2}, [math.inf, {1}]:
        with pytest.raises(InvalidRequest, match="cannot be encoded"):
            stream.append(value)


def test_deep_snapshot_that_is_not_json_is_delivered_as_bytes(client, stream):
    body = b"{" + b"[" * MAX_DEPTH + b"]" * MAX_DEPTH + b":1}"
    end = stream.append(1)
    client.request("PUT", f"/v1/snapshot/{stream.name}", query={"offset": end}, headers=HEADERS, body=body)
    [message] = client.read(stream.name, snapshot=True)
    assert isinstance(message.value, bytes)


def test_failure_message_can_quote_a_lone_surrogate(client, name):
    def source():
        raise FailResponse("cut \ud83d")

    client.respond(name, source)
    assert state(client, name) == ("cut \ufffd", "failed")
