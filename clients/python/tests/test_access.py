"""Wrong arguments, and access tokens that change."""

import logging
import pickle
import socket

import pytest
from support import Proxy, sign, take, until

from holdfast import AccessDenied, AsyncHoldfast, Conflict, Holdfast, InvalidRequest, Unavailable

CALLS = {
    "append": lambda client: client.stream("a").append(1),
    "writer": lambda client: client.stream("a").writer().append(1).result(),
    "respond": lambda client: client.respond("a", ["text"]),
    "history": lambda client: list(client.history("a")),
    "work": lambda client: client.work("a", print),
}


@pytest.fixture
def no_retries(caplog):
    caplog.set_level(logging.DEBUG, "holdfast")
    yield
    assert not [record for record in caplog.get_records("call") if record.name == "holdfast"]


@pytest.mark.parametrize("call", CALLS)
def test_wrong_url_or_token_is_named_without_retries(call, proxy, url, secured, no_retries):
    def fails(kind, cause, url, **options):
        with pytest.raises(kind, match=cause) as caught, Holdfast(url, **options) as client:
            CALLS[call](client)
        assert vars(pickle.loads(pickle.dumps(caught.value))) == vars(caught.value)

    with socket.socket() as unused:
        unused.bind(("127.0.0.1", 0))
        address = f"http://127.0.0.1:{unused.getsockname()[1]}"
        fails(Unavailable, f"{address} is unreachable: ConnectionRefused", address)
    fails(Unavailable, "SSL", url.replace("http", "https"))
    fails(Exception, "route_not_found", f"{url}/wrong/prefix")
    for status in 200, 301, 404:
        proxy.handle = lambda request, status=status: request.reply(status)
        fails(Unavailable, f"{proxy.url}.*{status}.*not Holdfast's", proxy.url)
    for token in None, "wrong", lambda: "wrong":
        fails(AccessDenied, "token", secured, token=token)
    fails(AccessDenied, r"access\.rules", url, headers={"x-forwarded-for": "192.0.2.1"})


def test_node_that_lacks_the_rules_of_its_cluster_is_left(proxy, url, stream):
    proxy.handle = lambda request: request.reject(503, "access_rules_missing", ("retry-after", "3600"))
    with Holdfast([proxy.url, url]) as client:
        client.stream(stream.name).append(1)
    assert proxy.requests
    assert stream.read() == [1]


def test_wrong_content_type_is_named_without_retries(client, stream, no_retries):
    text = client.stream(stream.name, "text/plain")
    for append in text.append, lambda value: text.writer().append(value).result():
        with pytest.raises(Conflict, match="content_type_mismatch.*application/json"):
            append("a")
    for content_type in "json", "text/plain\r\nx: y", "täxt/plain":
        pytest.raises(InvalidRequest, client.stream("a", content_type).create)
    # The writer was not closed, so its client reports the failure.
    pytest.raises(Conflict, client.close)


def test_invalid_arguments(client, url, stream):
    for urls in [], "127.0.0.1:4437", "http://", "http://127.0.0.1:99999", f"{url}/v1/stream/a", [None]:
        pytest.raises(InvalidRequest, Holdfast, urls)
    for name in "", "/a", "a/../b", "__ds/subscriptions/a", url, "\ud800", 7:
        pytest.raises(InvalidRequest, client.stream, name)
    for value in b"bytes", float("nan"):
        pytest.raises(InvalidRequest, stream.append, value)
    pytest.raises(InvalidRequest, Holdfast, url, token="secret\n")
    pytest.raises(InvalidRequest, client.follow, "rooms/a")
    pytest.raises(InvalidRequest, client.history, "a", position="7")
    pytest.raises(InvalidRequest, client.respond, "a", print)
    pytest.raises(InvalidRequest, client.work, "a", print, concurrency=0)
    # Calling a generator function would acknowledge the message without running its body.
    pytest.raises(InvalidRequest, client.work, "a", lambda *_: (yield))


async def test_token_function_is_cached_and_retried(secured, name):
    results = [sign("ann"), sign("ann", seconds=-10), None]

    async def token():
        return results.pop() or 1 / 0

    async with AsyncHoldfast(secured, token=token) as client:
        await client.respond(name, ["a", "b"])
        assert await client.stream(name).read() == ["ab"]


def test_next_user_inherits_neither_token_nor_writes(secured, name):
    token = sign("ann")
    with Proxy(secured) as proxy, Holdfast(proxy.url, token=lambda: token) as client:
        stream = client.stream(name)
        stream.create()
        history = client.history(name)
        next(history)
        proxy.handle = lambda request: request.reject(503, "no_leader")
        writer = stream.writer()
        writer.append("by ann")
        until(lambda: any(b"by ann" in request.body for request in proxy.requests))
        token = sign("bob")
        client.reset_token()
        with pytest.raises(AccessDenied, match="user_changed"):
            writer.close()
        proxy.script()
        assert stream.read() == []
        token = None
        client.reset_token()
        pytest.raises(AccessDenied, next, history)


def test_forbidden_stream_does_not_end_the_others(secured, name):
    a, b = f"{name}/a", f"{name}/b"
    scope = f"create append read:={a}"
    with Holdfast(secured, token=lambda: sign("ann", scope)) as client:
        client.respond(a, "a")
        client.respond(b, "b")
        follow = client.follow([a, b])
        assert take(follow, 2) == ["forbidden", "a"]
        pytest.raises(AccessDenied, next, client.history(b))
        scope += f" read:={b}"
        follow.add(b)
        assert take(follow, 1) == ["b"]
