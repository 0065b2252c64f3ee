"""The connections to one node."""

import asyncio
import functools
import os
import socket
import ssl
import sys
import time
import urllib.request
from collections.abc import AsyncIterator, Callable
from contextlib import suppress

import aiohttp
import certifi
from yarl import URL

from ._errors import invalid, require
from ._request import Request, Response
from ._runtime import Coro, T, spawn

if sys.version_info >= (3, 11):
    from asyncio import Timeout
else:
    from ._timeout import Timeout

# The timeout applies to each piece of an upload.
PIECE_BYTES = 32 << 10
_IDLE_TIMEOUT = 5
# The kernel would accept megabytes of an upload, which would then count as a wait for the response.
_MAX_UNSENT_BYTES = 64 << 10


class _Pool:
    """A session that closes once it is retired, or has been idle for long, and its last request has ended."""

    def __init__(self, tls: ssl.SSLContext | bool, cookies: aiohttp.CookieJar) -> None:
        connector = aiohttp.TCPConnector(
            ssl=tls,
            limit=0,
            keepalive_timeout=_IDLE_TIMEOUT,
            # A new connection may be needed because a name has moved.
            use_dns_cache=False,
            resolver=aiohttp.ThreadedResolver(),
            socket_factory=_new_socket,
        )
        self.session = aiohttp.ClientSession(connector=connector, cookie_jar=cookies, middlewares=[_never_repeat])
        self.requests = 0
        self.is_used = True
        self.is_retired = False
        self._check_use()

    def _check_use(self) -> None:
        if not (self.is_used or self.requests):
            self.retire()
            return
        self.is_used = False
        # The timer also keeps the session from being collected. In a forked child, that would close sockets of
        # its parent.
        self._timer = asyncio.get_running_loop().call_later(_IDLE_TIMEOUT, self._check_use)

    def retire(self) -> asyncio.Task[None] | None:
        """Returns the task that closes it, if no request remains."""
        self.is_retired = True
        if self.requests:
            return None
        self._timer.cancel()
        return spawn(self.session.close())


class Node:
    def __init__(self, url: str, tls: ssl.SSLContext | None) -> None:
        try:
            parsed = URL(url)
        except (TypeError, ValueError) as error:
            raise invalid(f"{url!r} is not a URL: {error}") from error
        require(
            not (parsed.user or parsed.password), "a URL must not contain credentials; pass the access token as token"
        )
        require(parsed.scheme in ("http", "https") and parsed.host, f"the URL {url!r} must begin with http(s)://HOST")
        is_base = not (parsed.query_string or parsed.fragment or "/v1/stream" in parsed.path)
        require(is_base, f"the URL {url!r} must be that of a node, without /v1/stream or a query")
        require(tls is None or isinstance(tls, ssl.SSLContext), "tls must be an ssl.SSLContext")
        self.url = str(parsed).rstrip("/")
        self.responded_at = 0.0
        self.silence = 0.0
        """How long callers have waited before they gave up, since the last response."""
        self._tls = tls
        self._proxy_variable, self._proxy = _proxy_for(parsed)
        self._pool: _Pool | None = None
        self._cookies: aiohttp.CookieJar | None = None
        self._interruptible: set[Callable[[], None]] = set()

    @property
    def proxy_hint(self) -> str:
        """A suffix for error messages. It omits the proxy's URL, which may have a password."""
        return f" (through the proxy in {self._proxy_variable}; NO_PROXY can exempt the node)" if self._proxy else ""

    def record_response(self) -> None:
        self.responded_at = time.monotonic()
        self.silence = 0.0

    async def send(self, request: Request, handle: Callable[[Response], Coro[T]], is_interruptible: bool) -> T:
        """Passes the response to `handle`. An interruptible request fails as soon as `interrupt` is called."""
        pool = self._open()
        limit = Timeout(None)
        is_waiting = True
        is_interrupted = False

        def allow(seconds: float | None) -> None:
            if is_waiting and not is_interrupted and not limit.expired():
                limit.reschedule(None if seconds is None else asyncio.get_running_loop().time() + seconds)

        def interrupt() -> None:
            nonlocal is_interrupted
            allow(0)
            is_interrupted = True

        pool.requests += 1
        try:
            async with limit:
                if is_interruptible:
                    self._interruptible.add(interrupt)
                async with self._begin(pool.session, request, allow) as response:
                    allow(None)
                    return await handle(Response(response))
        except asyncio.TimeoutError:
            if is_interrupted:
                raise aiohttp.ClientConnectionError("another request has timed out") from None
            # The idle connections may be as dead as this one.
            pool.is_retired = True
            raise
        finally:
            is_waiting = False
            self._interruptible.discard(interrupt)
            pool.requests -= 1
            pool.is_used = True
            if pool.is_retired:
                pool.retire()

    def _begin(
        self, session: aiohttp.ClientSession, request: Request, allow: Callable[[float | None], None]
    ) -> aiohttp.client._RequestContextManager:
        body = request.body
        is_long = len(body) > PIECE_BYTES
        return session.request(
            request.method,
            URL(request.url, encoded=not request.is_raw),
            headers={**request.headers, "content-length": str(len(body))} if is_long else request.headers,
            data=_pieces(body, request.timeout, allow) if is_long else body or None,
            skip_auto_headers=() if "content-type" in request.headers else ["content-type"],
            allow_redirects=False,
            proxy=self._proxy,
            timeout=_timeouts(request.timeout, request.read_timeout),
        )

    def interrupt(self) -> None:
        for interrupt in self._interruptible:
            interrupt()

    async def close(self) -> None:
        """Requests in flight continue, and later ones get new connections."""
        if closing := self._pool and self._pool.retire():
            await closing

    def _open(self) -> _Pool:
        if self._pool and not self._pool.is_retired:
            return self._pool
        if self._proxy and not self._proxy.startswith(("http://", "https://")):
            raise invalid(f"cannot connect to {self.url}{self.proxy_hint}: only HTTP proxies are supported")
        try:
            # Loading the trust store is slow, and can fail.
            tls = self._tls or (_default_tls() if self.url.startswith("https:") else True)
        except OSError as error:
            raise invalid(f"the trusted certificates cannot be loaded: {error}; check SSL_CERT_FILE") from error
        # A load balancer may route by a cookie, also at an IP address.
        self._cookies = self._cookies or aiohttp.CookieJar(unsafe=True, quote_cookie=False)
        self._pool = _Pool(tls, self._cookies)
        return self._pool


async def _never_repeat(request: aiohttp.ClientRequest, send: aiohttp.ClientHandlerType) -> aiohttp.ClientResponse:
    """aiohttp would repeat a DELETE after these errors, and so might delete a recreated stream."""
    try:
        return await send(request)
    except aiohttp.ClientConnectorError:
        raise
    except (aiohttp.ClientOSError, aiohttp.ServerDisconnectedError) as error:
        raise aiohttp.ClientConnectionError from error


async def _pieces(body: bytes, seconds: float, allow: Callable[[float | None], None]) -> AsyncIterator[bytes]:
    """aiohttp has no timeout for an upload."""
    for start in range(0, len(body), PIECE_BYTES):
        allow(seconds)
        yield body[start : start + PIECE_BYTES]
        # A server may reject a request and close before it has read the body. Its response must then be read before a
        # failing write discards it.
        await asyncio.sleep(0)
    allow(None)


@functools.lru_cache(64)
def _timeouts(connect: float, read: float) -> aiohttp.ClientTimeout:
    return aiohttp.ClientTimeout(connect=connect, sock_read=read, ceil_threshold=connect + read + 1)


@functools.cache
def _default_tls() -> ssl.SSLContext:
    """Some builds of Python find no trust store of the system."""
    directory = os.environ.get("SSL_CERT_DIR")
    file = os.environ.get("SSL_CERT_FILE") or (None if directory else certifi.where())
    return ssl.create_default_context(cafile=file, capath=None if file else directory)


def _new_socket(address: aiohttp.AddrInfoType) -> socket.socket:
    created = socket.socket(*address[:3])
    with suppress(AttributeError, OSError):
        created.setsockopt(socket.IPPROTO_TCP, socket.TCP_NOTSENT_LOWAT, _MAX_UNSENT_BYTES)
    return created


def _proxy_for(url: URL) -> tuple[str, str | None]:
    """The variable that sets a proxy for this URL, and its value. aiohttp would read them for every request."""
    proxies = urllib.request.getproxies()
    scheme = url.scheme if url.scheme in proxies else "all"
    proxy = proxies.get(scheme)
    for entry in proxies.get("no", "").lower().split(","):
        exempt = entry.strip().removeprefix(f"{url.scheme}://").partition("/")[0].lstrip(".")
        if exempt == "*" or any(f".{name}".endswith(f".{exempt}") for name in (url.host, url.authority) if exempt):
            proxy = None
    return f"{scheme.upper()}_PROXY", proxy and (proxy if "://" in proxy else f"http://{proxy}")
