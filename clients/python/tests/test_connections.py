"""What the client makes of the bytes on a connection, and of its end."""

import gzip
import socket
import socketserver
import ssl
import struct
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from http.client import parse_headers

import pytest
from support import until, write_certificate

from holdfast import Holdfast, HoldfastError, InvalidRequest, OutcomeUnknown, Unavailable

DELETED = b"HTTP/1.1 204 No Content\r\n\r\n"
OK = b"HTTP/1.1 200 OK\r\ncontent-type: application/json\r\n"
CHUNKED = OK + b"transfer-encoding: chunked\r\n\r\n"
STATUS = b'{"a":1}'
ZIPPED = gzip.compress(STATUS)


def error(status, code, headers=b""):
    body = b'{"error":{"code":"%b","message":"scripted"}}' % code
    head = b"HTTP/1.1 %d X\r\ncontent-type: application/json\r\ncontent-length: %d\r\n" % (status, len(body))
    return head + headers + b"\r\n" + body


class Peer(socketserver.StreamRequestHandler):
    def handle(self):
        self.server.peers.append(self)
        with suppress(OSError):
            while line := self.rfile.readline():
                headers = {name.lower(): value for name, value in parse_headers(self.rfile).items()}
                body = self.rfile.read(int(headers.get("content-length", 0)))
                self.server.requests.append((line, headers, body))
                for step in self.server.responses.pop(0) if self.server.responses else [DELETED]:
                    step(self) if callable(step) else self.wfile.write(step)
        self.server.closed.append(self)

    def end(self):
        self.connection.shutdown(socket.SHUT_RDWR)

    def reset(self):
        self.connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        self.rfile.close()
        self.connection.close()
        raise ConnectionResetError


class Server(socketserver.ThreadingTCPServer):
    """Answers each request with the next list of `responses`: bytes to send, and methods of `Peer`."""

    daemon_threads, tls = True, None

    def __init__(self):
        super().__init__(("127.0.0.1", 0), Peer)
        self.url = f"http://127.0.0.1:{self.server_address[1]}"
        self.responses, self.requests, self.peers, self.closed = [], [], [], []
        threading.Thread(target=self.serve_forever, args=[0.01], daemon=True).start()

    def get_request(self):
        connection, address = super().get_request()
        return (self.tls.wrap_socket(connection, server_side=True) if self.tls else connection), address

    def __exit__(self, *_):
        self.shutdown()
        self.server_close()


@pytest.fixture
def server():
    with Server() as server:
        yield server


def test_cookie_of_a_load_balancer_is_returned(server):
    server.responses = [[b"HTTP/1.1 204 No Content\r\nSet-Cookie: route=1; Path=/\r\n\r\n"] for _ in range(2)]
    with Holdfast(server.url) as client:
        for _ in range(3):
            client.stream("a").delete()
    assert server.requests[-1][1].get("cookie") == "route=1"


VALID = {
    "length": [OK + b"content-length: 7\r\n\r\n" + STATUS],
    "chunks and trailer": [CHUNKED + b'3;x=y\r\n{"a\r\n4\r\n":1}\r\n0\r\nx: y\r\n\r\n'],
    "until the close": [OK + b"\r\n" + STATUS, Peer.end],
    "interim response": [b"HTTP/1.1 103 Early Hints\r\n\r\n" + OK + b"content-length: 7\r\n\r\n" + STATUS],
    "compressed": [OK + b"Content-Encoding: gzip\r\ncontent-length: %d\r\n\r\n" % len(ZIPPED) + ZIPPED],
    "long": [OK + b"content-length: 2000007\r\n\r\n" + b" " * 2_000_000 + STATUS],
}


@pytest.mark.parametrize("framing", VALID)
def test_every_framing_is_read(server, framing):
    server.responses = [VALID[framing]]
    with Holdfast(server.url, retry_time=0) as client:
        assert client.subscription("a").status() == {"a": 1}


BROKEN = {
    "closed": ([Peer.end], "Disconnected"),
    "reset": ([Peer.reset], "ConnectionResetError"),
    "not HTTP": ([b"SSH-2.0\r\n\r\n"], "unreachable"),
    "cut head": ([OK, Peer.end], "unreachable"),
    "endless head": ([OK + b"x: " + b"y" * 1_000_000], "unreachable"),
    "cut body": ([OK + b"content-length: 8\r\n\r\n" + STATUS, Peer.end], "unreachable"),
    "cut chunks": ([CHUNKED + b"2\r\n{}\r\n", Peer.end], "unreachable"),
    "bad chunk": ([CHUNKED + b"2\r\n{}\r\nzz\r\n"], "unreachable"),
    "bad compression": ([OK + b"content-encoding: gzip\r\ncontent-length: 7\r\n\r\n" + STATUS], "unreachable"),
    "silence": ([b""], "Timeout"),
    "silent body": ([CHUNKED], "Timeout"),
}


@pytest.mark.parametrize("fault", BROKEN)
def test_broken_response_leaves_the_outcome_unknown(server, fault):
    steps, cause = BROKEN[fault]
    server.responses = [steps]
    timeout = 0.3 if cause == "Timeout" else 60
    with Holdfast(server.url, timeout=timeout) as client, pytest.raises(OutcomeUnknown, match=cause):
        client.stream("a").delete()
    assert len(server.requests) <= 1


def test_refused_connection_and_invalid_header_have_executed_nothing(server):
    with socket.socket() as unused:
        unused.bind(("127.0.0.1", 0))
        url = f"http://127.0.0.1:{unused.getsockname()[1]}"
        with Holdfast(url) as client, pytest.raises(Unavailable, match="ConnectionRefusedError"):
            client.stream("a").delete()
    for headers in {"x": "a\r\ny: b"}, {"x y": "a"}, {"x": "é"}:
        with Holdfast(server.url, headers=headers) as client, pytest.raises(InvalidRequest, match="header"):
            client.stream("a").delete()
    assert not server.requests


@pytest.mark.parametrize("farewell", [b"", error(404, b"stream_not_found")])
def test_connection_is_reused_until_the_server_closes_it(server, farewell):
    with Holdfast(server.url) as client:
        client.stream("a").delete()
        client.stream("a").delete()
        [peer] = server.peers
        peer.wfile.write(farewell)
        peer.connection.shutdown(socket.SHUT_WR)
        # The server closes its socket once the client has.
        until(lambda: peer.connection.fileno() == -1)
        client.stream("a").delete()
    assert len(server.peers) == 2 and len(server.requests) == 3


def test_surplus_response_does_not_answer_the_next_request(server):
    server.responses = [[DELETED + DELETED], [error(404, b"stream_not_found")]]
    with Holdfast(server.url) as client:
        client.stream("a").delete()
        with pytest.raises(HoldfastError, match="stream_not_found"):
            client.stream("a").delete()


def test_deletion_is_not_repeated_when_a_reused_connection_breaks(server):
    server.responses = [[DELETED], [Peer.end]]
    with Holdfast(server.url) as client:
        client.stream("a").delete()
        with pytest.raises(OutcomeUnknown):
            client.stream("a").delete()
    assert len(server.peers) == 1 and len(server.requests) == 2


def test_retry_after_a_timeout_uses_a_new_connection(server):
    status, both = VALID["length"], threading.Barrier(2)
    server.responses = [[lambda _: both.wait(), *status], [lambda _: both.wait(), *status], [b""], status]
    with Holdfast(server.url, timeout=2) as client, ThreadPoolExecutor() as threads:
        list(threads.map(lambda _: client.subscription("a").status(), range(2)))
        assert client.subscription("a").status() == {"a": 1}
    assert len(server.peers) == 3


def test_client_that_is_not_closed_leaves_no_connection(server, monkeypatch):
    monkeypatch.setattr("holdfast._node._IDLE_TIMEOUT", 0.1)
    Holdfast(server.url).stream("a").delete()
    until(lambda: server.closed)


def test_redirect_to_a_leader_reveals_the_token_only_to_known_nodes(server):
    with Server() as leader:
        for urls, token in ([server.url], None), ([server.url, leader.url], "Bearer secret"):
            server.responses = [[error(307, b"not_leader", b"location: %b/moved\r\n" % leader.url.encode())]]
            with Holdfast(urls, token="secret") as client:
                client.stream("a").delete()
            line, headers, _ = leader.requests.pop()
            assert line.startswith(b"DELETE /moved ") and headers.get("authorization") == token


def test_tls_verifies_the_certificate_and_the_name(server, tmp_path):
    path = write_certificate(tmp_path)
    server.tls, trusting = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    for context in server.tls, trusting:
        context.load_cert_chain(path)
        context.load_verify_locations(path)
        context.verify_mode = ssl.CERT_REQUIRED
    port = server.server_address[1]

    for host, tls in ("localhost", None), ("127.0.0.1", trusting):
        with Holdfast(f"https://{host}:{port}", tls=tls) as client, pytest.raises(Unavailable, match="VERIFY_FAILED"):
            client.stream("a").delete()
    server.responses = [VALID["long"], [error(400, b"scripted")]]
    with Holdfast(f"https://localhost:{port}", tls=trusting) as client:
        assert client.subscription("a").status() == {"a": 1}
        with pytest.raises(InvalidRequest, match="scripted"):
            client.stream("a").append("x" * 2_000_000)
    assert len(server.peers) == 1


def test_event_loop_policy_of_the_application_is_not_used(url, stream):
    stream.append(1)
    program = f"""
import asyncio, holdfast
class Policy(asyncio.DefaultEventLoopPolicy):
    def new_event_loop(self):
        raise AssertionError("this loop might lack options, as uvloop does")
asyncio.set_event_loop_policy(Policy())
print(holdfast.Holdfast({url!r}).stream({stream.name!r}).read())
"""
    result = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=False)
    assert (result.returncode, result.stdout) == (0, "[1]\n"), result.stderr
