"""The connections to one node."""

import asyncio
import functools
import os
import socket
import ssl
import time
import urllib.request
import weakref
from collections.abc import AsyncIterator, Callable
from contextlib import aclosing, asynccontextmanager
from types import FunctionType

import httpx

from ._connection import PIECE_BYTES, Connection
from ._errors import invalid, require
from ._request import DirectResponse, Request, Response
from ._runtime import Coro, T, io_loop, spawn

_MAX_IDLE = 128
_INTERRUPTED = "another request has timed out"
_default_tls = functools.cache(httpx.create_ssl_context)


class Node:
    """Sends a request over a direct connection, which is cheap, or with httpx if only that can do it."""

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
        self._tls = tls
        self._is_secure = parsed.scheme == "https"
        self._proxy_variable, self._proxy = _proxy_for(parsed)
        self._host = parsed.raw_host.decode()
        self._port = parsed.port or (443 if self._is_secure else 80)
        self._authority = parsed.netloc.decode()
        self._base_path = parsed.raw_path.decode().rstrip("/")
        self._sets_cookies = False
        self._idle_connections: list[Connection] = []
        self._idle_clients: list[httpx.AsyncClient] = []
        self._interruptible: set[Callable[[], None]] = set()
        weakref.finalize(self, _close_abandoned, self._idle_connections, os.getpid())

    @property
    def proxy_hint(self) -> str:
        """A suffix for error messages. It omits the proxy's URL, which may have a password."""
        return f" (through the proxy in {self._proxy_variable}; NO_PROXY can exempt the node)" if self._proxy else ""

    def record_response(self) -> None:
        self.responded_at = time.monotonic()
        self.silence = 0.0

    async def send(self, request: Request, handle: Callable[[Response], Coro[T]], is_interruptible: bool) -> T:
        """Passes the response to `handle`. An interruptible request fails as soon as `interrupt` is called."""
        is_own = request.url.startswith(f"{self.url}/")
        if self._proxy or self._sets_cookies or request.is_raw or not is_own or _is_httpx_instrumented():
            return await self._run(self._send_with_httpx(request, handle), is_interruptible)
        return await self._send_directly(request, handle, is_interruptible)

    def interrupt(self) -> None:
        for interrupt in self._interruptible:
            interrupt()

    async def close(self) -> None:
        _close_all(self._idle_connections)
        while self._idle_clients:
            await self._idle_clients.pop().aclose()

    def _tls_context(self) -> ssl.SSLContext:
        try:
            # Loading the trust store is slow, and can fail. A context that trusts nobody suffices without TLS.
            self._tls = self._tls or (_default_tls() if self._is_secure else ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT))
            # httpx also accepts `True` and the path of a CA, and programs rely on that.
            if not isinstance(self._tls, ssl.SSLContext):
                self._tls = httpx.create_ssl_context(verify=self._tls)
        except OSError as error:
            raise invalid(f"the trusted certificates cannot be loaded: {error}; check SSL_CERT_FILE") from error
        return self._tls

    async def _send_directly(
        self, request: Request, handle: Callable[[Response], Coro[T]], is_interruptible: bool
    ) -> T:
        headers = {"host": self._authority, **_default_headers(), **request.headers}
        if request.body or request.method in ("POST", "PUT"):
            headers.setdefault("content-length", str(len(request.body)))
        target = self._base_path + request.url.removeprefix(self.url)
        reused = self._take_idle_connection()
        connection = reused or Connection()

        def interrupt() -> None:
            connection.close(httpx.ReadError(_INTERRUPTED))

        if is_interruptible:
            self._interruptible.add(interrupt)
        try:
            if not reused:
                tls = self._tls_context() if self._is_secure else None
                await connection.open(self._host, self._port, tls, _socket_options(), request.timeout)
            head = await connection.send(
                request.method, target, headers, request.body, request.timeout, request.read_timeout
            )
            response = DirectResponse(request, head, connection)
            # A load balancer may route by a cookie. It sets that again for httpx, which keeps cookies.
            self._sets_cookies |= "set-cookie" in response.headers
            # httpx has the decoders.
            return await handle(response.to_httpx() if "content-encoding" in response.headers else response)
        finally:
            self._interruptible.discard(interrupt)
            if len(self._idle_connections) >= _MAX_IDLE:
                self._idle_connections.pop(0).close()
            if connection.release():
                self._idle_connections.append(connection)

    def _take_idle_connection(self) -> Connection | None:
        while self._idle_connections:
            connection = self._idle_connections.pop()
            if connection.is_usable():
                return connection
            connection.close()
        return None

    async def _send_with_httpx(self, request: Request, handle: Callable[[Response], Coro[T]]) -> T:
        headers = request.headers
        body = request.body
        is_long = len(body) > PIECE_BYTES
        if is_long:
            headers = {**headers, "content-length": str(len(body))}
        content = _pieces(body) if is_long else body
        timeout = httpx.Timeout(request.timeout, read=request.read_timeout)
        async with self._client() as client:
            built = client.build_request(request.method, request.url, headers=headers, content=content, timeout=timeout)
            response = await client.send(built, stream=True)
            async with aclosing(response):
                return await handle(response)

    def _new_client(self) -> httpx.AsyncClient:
        tls = self._tls_context()
        try:
            transport = httpx.AsyncHTTPTransport(tls, proxy=self._proxy, socket_options=_socket_options())
        except (ImportError, ValueError, httpx.InvalidURL) as error:
            raise invalid(f"cannot connect to {self.url}{self.proxy_hint}: {error}") from error
        return httpx.AsyncClient(transport=transport, trust_env=False)

    @asynccontextmanager
    async def _client(self) -> AsyncIterator[httpx.AsyncClient]:
        """Each has one connection: the pool of a shared one needs time quadratic in its size for every request."""
        client = self._idle_clients.pop() if self._idle_clients else self._new_client()
        is_reusable = False
        try:
            yield client
            is_reusable = len(self._idle_clients) < _MAX_IDLE
        finally:
            if is_reusable:
                self._idle_clients.append(client)
            else:
                await asyncio.shield(spawn(client.aclose()))

    async def _run(self, exchange: Coro[T], is_interruptible: bool) -> T:
        """Runs httpx in a task of its own, which can be left before it has ended."""
        task = spawn(exchange)
        ended = asyncio.Event()
        task.add_done_callback(lambda _: ended.set())
        if is_interruptible:
            self._interruptible.add(ended.set)
        try:
            await ended.wait()
        finally:
            self._interruptible.discard(ended.set)
            _insist(task)
        if not task.done():
            raise httpx.ReadError(_INTERRUPTED)
        return task.result()


async def _pieces(body: bytes) -> AsyncIterator[bytes]:
    for start in range(0, len(body), PIECE_BYTES):
        yield body[start : start + PIECE_BYTES]


def _close_all(connections: list[Connection]) -> None:
    while connections:
        connections.pop().close()


def _close_abandoned(connections: list[Connection], pid: int) -> None:
    """The event loop refers to the idle connections of a client that was not closed. Runs in any thread."""
    if connections and pid == os.getpid():
        io_loop().call_soon_threadsafe(_close_all, connections)


@functools.cache
def _default_headers() -> dict[str, str]:
    """Those of httpx. `Connection: keep-alive` is the default of HTTP/1.1."""
    headers = httpx.AsyncClient(transport=httpx.AsyncBaseTransport(), trust_env=False).headers
    return {name: value for name, value in headers.items() if name != "connection"}


def _is_httpx_instrumented() -> bool:
    """Whether a library for tracing or mocking has replaced a method of httpx, and so expects to see every request."""
    for method in httpx.AsyncClient.send, httpx.AsyncHTTPTransport.handle_async_request:
        # A wrapper can copy the name and the module of a function, but not its globals.
        if type(method) is not FunctionType or method.__globals__.get("__name__", "").partition(".")[0] != "httpx":
            return True
    return False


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
