"""The chunks and JSON values that both client packages handle alike, and the helpers for single streams."""

import json
from pathlib import Path

import pytest
from support import stored

from holdfast import HoldfastError, InvalidRequest, NotFound, OutcomeUnknown
from holdfast._writes import producer_of

TABLE = json.loads(
    (Path(__file__).parents[3] / "ci/suites/client-faults/values.json").read_bytes(),
    object_hook=lambda fields: bytes(fields["$bytes"]) if "$bytes" in fields else fields,
)


def post(client, stream, text):
    client.request("POST", f"/v1/stream/{stream.name}", headers={"content-type": "application/json"}, body=f"[{text}]")


@pytest.mark.parametrize("row", TABLE["chunks"], ids=lambda row: row["name"])
def test_shared_chunks(client, name, row):
    try:
        outcome = client.respond(name, row["chunks"], content_type=row["contentType"]).close_reason
    except HoldfastError as error:
        assert error.code in ("invalid_argument", "source_failed")
        outcome = "failed"
    values, expected = stored(client, name), row["stored"]
    assert (values if isinstance(expected, list) else expected[:0].join(values)) == expected
    assert outcome == client.stream(name).info().close_reason == row["closeReason"]


def test_shared_values_are_the_same_in_compact_items_and_envelopes(client, stream):
    for row in TABLE["values"]:
        post(client, stream, row["json"])
    assert repr(stream.read()) == repr([json.loads(row["json"]) for row in TABLE["values"]])
    with client.history(stream.name, last=0) as history:
        next(history)
        assert history.older(len(TABLE["values"])) == client.read(stream.name)


def test_shared_values_can_be_written_again(client, stream):
    for row in TABLE["values"]:
        post(client, stream, row["json"])
    values = stream.read()
    for value in values:
        stream.append(value)
    assert repr(stream.read()) == repr(values * 2)


def test_append_with_a_key_is_stored_once(proxied, stream):
    first = stream.append(1, key="é 1")
    stream.append(2, key="é 2")
    stream.close()
    assert proxied.stream(stream.name).append(3, key="é 1") == first
    assert stream.read() == [1, 2]
    assert producer_of("é /!'()*~") == "key:%C3%A9%20%2F!'()*~"
    for key in "", "é" * 43, 7:
        with pytest.raises(InvalidRequest, match="key"):
            stream.append(1, key=key)


def test_read_fork_and_snapshot(client, stream, name):
    offsets = [stream.append(number) for number in range(3)]
    assert [(message.value, message.next) for message in client.read(stream.name, last=1)] == [(2, offsets[2])]
    client.fork(stream.name, f"{name}/é b", offset=offsets[0])
    client.fork(f"{name}/é b", f"{name}/c")
    assert client.stream(f"{name}/c").read() == [0]
    client.snapshot(stream.name, offsets[1], {"sum": 1})
    assert [message.value for message in client.read(stream.name, snapshot=True)] == [{"sum": 1}, 2]
    assert client.request("GET", f"/v1/snapshot/{stream.name}").json() == {"sum": 1}
    client.request("PUT", f"/v1/retention/{stream.name}", query={"offset": offsets[1]})
    for unreadable in stream.name, f"{name}/missing":
        pytest.raises(NotFound, client.read, unreadable)


def test_repeated_fork_keeps_its_offset(client, proxy, proxied, name):
    (source := client.stream(f"{name}/a", "text/plain")).create()
    source.append("a")
    proxy.script(lambda request: (request.forward(lose=True), source.append("b")), when=lambda r: r.command == "PUT")
    proxied.fork(source.name, f"{name}/b")
    assert client.stream(f"{name}/b").read() == ["a"]


def test_raw_write_is_not_repeated(proxy, proxied, stream):
    proxy.script(*[lambda request: request.forward(lose=True)] * 2)
    pytest.raises(OutcomeUnknown, proxied.request, "POST", f"/v1/stream/{stream.name}", body={"a": 1})
    [envelope] = proxied.request("GET", f"/v1/stream/{stream.name}?offset=-1", query={"envelope": True}).json()
    assert envelope["value"] == {"a": 1}
    pytest.raises(NotFound, proxied.request, "HEAD", f"/v1/stream/{stream.name}-missing")
    pytest.raises(InvalidRequest, proxied.request, "GET", "v1/stream/a")
