"""The connections to one node."""

import asyncio
import functools
import ssl
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import httpx

from ._errors import invalid, require
from ._runtime import Coro, Interrupted, T, spawn, until

_MAX_IDLE = 128
_default_tls = functools.cache(httpx.create_ssl_context)


class Node:
    """A stack of httpx clients with one connection each.

    The pool of a shared client needs time quadratic in its connections for every request, and a backend has a
    connection for each live reader and each response.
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
        self._tls = tls
        self._idle: list[httpx.AsyncClient] = []
        self._unresponsive = asyncio.Event()

    @asynccontextmanager
    async def connection(self) -> AsyncIterator[httpx.AsyncClient]:
        client = self._idle.pop() if self._idle else httpx.AsyncClient(verify=self._tls or _default_tls())
        is_reusable = False
        try:
            yield client
            is_reusable = len(self._idle) < _MAX_IDLE
        finally:
            if is_reusable:
                self._idle.append(client)
            else:
                await asyncio.shield(spawn(client.aclose()))

    async def run(self, exchange: Coro[T], is_live: bool) -> T:
        """Runs an exchange with the node. A live one fails as soon as `end_live_reads` is called."""
        task = spawn(exchange)
        try:
            await (until(asyncio.wait([task]), self._unresponsive) if is_live else asyncio.wait([task]))
        except Interrupted:
            raise httpx.ReadError("another request has timed out") from None
        finally:
            _insist(task)
        return task.result()

    def end_live_reads(self) -> None:
        self._unresponsive.set()
        self._unresponsive = asyncio.Event()

    async def close(self) -> None:
        while self._idle:
            await self._idle.pop().aclose()


def _insist(task: asyncio.Task[T]) -> None:
    """Cancels until the task ends: httpx can absorb a cancellation that coincides with one of its own."""
    if task.cancel():
        task.get_loop().call_later(0.1, _insist, task)
