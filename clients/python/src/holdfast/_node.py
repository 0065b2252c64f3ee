"""The connections to one node."""

import asyncio
import functools
import socket
import ssl
import time
import urllib.request
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import httpx

from ._errors import invalid, require
from ._runtime import Coro, T, spawn

_MAX_IDLE = 128
_default_tls = functools.cache(httpx.create_ssl_context)


class Node:
    """A stack of httpx clients with one connection each.

    The pool of a shared client needs time quadratic in its connections for every request.
    """

    def __init__(self, url: str, tls: ssl.SSLContext | None) -> None:
        try:
            parsed = httpx.URL(url)
        except (httpx.InvalidURL, TypeError, ValueError) as error:
            raise invalid(f"{url!r} is not a URL: {error}") from error
        require(not parsed.userinfo, "a URL must not contain credentials; pass the access token as token")
        require(parsed.scheme in ("http", "https") and parsed.host, f"the URL {url!r} must begin with http(s)://HOST")
        require(0 <= (parsed.port or 0) < 65_536, f"the URL {url!r} has an invalid port")
        is_base = not (parsed.query or parsed.fragment or "/v1/stream" in parsed.path)
        require(is_base, f"the URL {url!r} must be that of a node, without /v1/stream or a query")
        self.url = str(parsed).rstrip("/")
        self.responded_at = 0.0
        self.silence = 0.0
        """How long callers have waited before they gave up, since the last response."""
        self._tls, self._is_secure = tls, parsed.scheme == "https"
        self._proxy_variable, self._proxy = _proxy_for(parsed)
        self._idle: list[httpx.AsyncClient] = []
        self._interruptible: set[asyncio.Event] = set()

    @property
    def proxy_hint(self) -> str:
        """A suffix for error messages. It omits the proxy's URL, which may have a password."""
        return f" (through the proxy in {self._proxy_variable}; NO_PROXY can exempt the node)" if self._proxy else ""

    def record_response(self) -> None:
        self.responded_at, self.silence = time.monotonic(), 0.0

    def _new_client(self) -> httpx.AsyncClient:
        try:
            # Loading the trust store is slow, and can fail. A context that trusts nobody suffices without TLS.
            self._tls = self._tls or (_default_tls() if self._is_secure else ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT))
        except OSError as error:
            raise invalid(f"the trusted certificates cannot be loaded: {error}; check SSL_CERT_FILE") from error
        try:
            transport = httpx.AsyncHTTPTransport(self._tls, proxy=self._proxy, socket_options=_socket_options())
        except (ImportError, ValueError, httpx.InvalidURL) as error:
            raise invalid(f"cannot connect to {self.url}{self.proxy_hint}: {error}") from error
        return httpx.AsyncClient(transport=transport, trust_env=False)

    @asynccontextmanager
    async def connection(self) -> AsyncIterator[httpx.AsyncClient]:
        client = self._idle.pop() if self._idle else self._new_client()
        is_reusable = False
        try:
            yield client
            is_reusable = len(self._idle) < _MAX_IDLE
        finally:
            if is_reusable:
                self._idle.append(client)
            else:
                await asyncio.shield(spawn(client.aclose()))

    async def run(self, exchange: Coro[T], is_interruptible: bool) -> T:
        """Runs an exchange with the node. An interruptible one fails as soon as `interrupt` is called."""
        task, ended = spawn(exchange), asyncio.Event()
        task.add_done_callback(lambda _: ended.set())
        if is_interruptible:
            self._interruptible.add(ended)
        try:
            await ended.wait()
        finally:
            self._interruptible.discard(ended)
            _insist(task)
        if not task.done():
            raise httpx.ReadError("another request has timed out")
        return task.result()

    def interrupt(self) -> None:
        for ended in self._interruptible:
            ended.set()

    async def close(self) -> None:
        while self._idle:
            await self._idle.pop().aclose()


@functools.cache
def _socket_options() -> list[tuple[int, int, int]]:
    """Limits unsent data. The kernel would accept megabytes, whose upload would count as a wait for the response."""
    try:
        option = socket.IPPROTO_TCP, socket.TCP_NOTSENT_LOWAT, 64 << 10
        with socket.socket() as probe:
            probe.setsockopt(*option)
    except (AttributeError, OSError):
        return []
    return [option]


def _proxy_for(url: httpx.URL) -> tuple[str, str | None]:
    """The variable that sets a proxy for this URL, and its value. httpx would also fail for those that do not apply."""
    proxies = urllib.request.getproxies()
    scheme = url.scheme if url.scheme in proxies else "all"
    proxy = proxies.get(scheme)
    for entry in proxies.get("no", "").lower().split(","):
        exempt = entry.strip().removeprefix(f"{url.scheme}://").partition("/")[0].lstrip(".")
        if exempt == "*" or any(
            f".{name}".endswith(f".{exempt}") for name in (url.host, url.netloc.decode()) if exempt
        ):
            proxy = None
    return f"{scheme.upper()}_PROXY", proxy and (proxy if "://" in proxy else f"http://{proxy}")


def _insist(task: asyncio.Task[T]) -> None:
    """Cancels until the task ends: httpx can absorb a cancellation that coincides with one of its own."""
    if task.cancel():
        task.get_loop().call_later(0.1, _insist, task)
