import asyncio
import base64
import datetime
import hmac
import json
import math
import re
import threading
import time
from contextlib import closing, suppress
from http.client import HTTPConnection, HTTPException
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import httpx
from cryptography import x509
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ed25519

SECRET = "the secret of the node that requires access tokens"


def sign(user, scope="read append create subscribe", seconds=600):
    def encode(data):
        return base64.urlsafe_b64encode(data).rstrip(b"=").decode()

    claims = {"iss": "app", "aud": "holdfast", "sub": user, "scope": scope, "exp": math.ceil(time.time()) + seconds}
    text = ".".join(encode(json.dumps(part).encode()) for part in ({"alg": "HS256"}, claims))
    return f"{text}.{encode(hmac.digest(SECRET.encode(), text.encode(), 'sha256'))}"


def write_certificate(directory):
    """Returns the path of a self-signed certificate for localhost, with its key."""
    key, now = ed25519.Ed25519PrivateKey.generate(), datetime.datetime.now(datetime.timezone.utc)
    subject, day = x509.Name.from_rfc4514_string("CN=localhost"), datetime.timedelta(days=1)
    builder = x509.CertificateBuilder(subject, subject, key.public_key(), 1, now - day, now + day)
    certificate = builder.add_extension(x509.SubjectAlternativeName([x509.DNSName("localhost")]), False).sign(key, None)
    pem = serialization.Encoding.PEM
    private = key.private_bytes(pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    path = directory / "localhost.pem"
    path.write_bytes(certificate.public_bytes(pem) + private)
    return path


def until(condition):
    """Waits for a true result. The timeout of the test ends a wait in vain."""
    while not (result := condition()):
        time.sleep(0.02)
    return result


async def eventually(condition):
    return await asyncio.to_thread(until, condition)


def stored(client, name):
    """The values of a stream, however it has ended."""
    return [message.value for update in client.history(name, live=False) for message in update.messages]


def state(client, name):
    """The text of a stream, and how it has ended."""
    return "".join(stored(client, name)), client.stream(name).info().close_reason


def subscribe(client, name, streams, **options):
    """Creates streams with values, and a subscription to them."""
    for suffix, values in streams.items():
        client.respond(f"{name}/{suffix}", values, content_type="application/json")
    subscription = client.subscription(name)
    wake_stream = None if "webhook" in options else f"wake/{name}"
    subscription.create(pattern=f"{name}/*", wake_stream=wake_stream, start="earliest", **options)
    return subscription


def when(condition):
    """An event that is set once the condition holds."""
    event = threading.Event()
    threading.Thread(target=lambda: until(condition) and event.set(), daemon=True).start()
    return event


def take(updates, count):
    """The next values, and the types of the other updates among them."""
    seen = []
    while len(seen) < count:
        update = next(updates)
        seen += ([] if update.type == "messages" else [update.type]) + update.values
    return seen


def live_readers(url):
    return int(re.search(r"^holdfast_live_readers\S* (\d+)", httpx.get(f"{url}/metrics").text, re.MULTILINE)[1])


def compact(url, stream, offset, state):
    httpx.put(f"{url}/v1/snapshot/{stream}?offset={offset}", json=state).raise_for_status()
    httpx.put(f"{url}/v1/retention/{stream}?offset={offset}").raise_for_status()


class Request(BaseHTTPRequestHandler):
    def do_GET(self):
        self.body = self.rfile.read(int(self.headers.get("content-length", 0)))
        self.server.requests.append(self)
        with suppress(OSError, HTTPException):
            self.server.handle(self)

    do_POST = do_PUT = do_PATCH = do_DELETE = do_HEAD = do_GET

    @property
    def is_batch(self):
        return self.path.startswith("/v1/append")

    @property
    def is_follow(self):
        return self.path.startswith("/v1/follow")

    def log_message(self, *_):
        pass

    def reply(self, status, body=b"<h1>proxy</h1>", headers=(("content-type", "text/html"),)):
        self.send_response_only(status)
        for name, value in headers:
            if name not in ("transfer-encoding", "connection"):
                self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)

    def reject(self, status, code, *headers):
        body = json.dumps({"error": {"code": code, "message": "scripted"}}).encode()
        self.reply(status, body, [("content-type", "application/json"), *headers])

    def forward(self, lose=False, buffer=False):
        with closing(HTTPConnection(self.server.target.removeprefix("http://"))) as connection:
            connection.request(self.command, self.path, self.body, dict(self.headers))
            response = connection.getresponse()
            if not lose:
                self.reply(response.status, response.read() if buffer else b"", response.getheaders())
                while chunk := response.read1():
                    self.wfile.write(chunk)


class Proxy(ThreadingHTTPServer):
    """Forwards requests, unless a test replaces `handle`."""

    request_queue_size = 128

    def __init__(self, target, tls=None):
        super().__init__(("127.0.0.1", 0), Request)
        if tls:
            self.socket = tls.wrap_socket(self.socket, server_side=True)
        self.url, self.target = f"http://127.0.0.1:{self.server_port}", target
        self.requests, self.handle = [], Request.forward
        threading.Thread(target=self.serve_forever, args=[0.01], daemon=True).start()

    def script(self, *steps, when=lambda request: True):
        """Handles each of the next matching requests with one step."""
        steps = list(steps)
        self.handle = lambda request: steps.pop(0)(request) if steps and when(request) else request.forward()

    def __exit__(self, *_):
        self.shutdown()
        self.server_close()
