"""Sends requests to the current node with the current access token, retries them, and fails over."""

import asyncio
import functools
import json
import math
import random
import ssl
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import aclosing, suppress
from dataclasses import dataclass, field
from typing import Any, Concatenate, ParamSpec, Protocol, TypeVar, cast
from urllib.parse import quote, urlencode

import httpx

from ._errors import UNEXPECTED_RESPONSE, HoldfastError, OutcomeUnknown, Unavailable, error_of, invalid, require
from ._node import Node
from ._runtime import Coro, T, cancel, io_loop, log, run_async, running_loop, until
from ._tokens import Author, Token, Tokens, TokenSource
from ._wire import EVENT_STREAM, JSON, encode, is_json, media_type, present

FOREVER = math.inf
_MAX_ERROR_BYTES = 1 << 20
_MAX_REDIRECTS = 3
_NOT_CONNECTED = (httpx.ConnectError, httpx.ConnectTimeout)


@dataclass
class Call:
    """A request, and the state of its attempts. Parameters and headers that are `None` are omitted."""

    method: str
    path: str
    query: dict[str, Any] = field(default_factory=dict)
    headers: dict[str, Any] = field(default_factory=dict)
    body: bytes | dict[str, Any] = b""
    timeout: float | None = None
    retry_time: float | None = None
    max_backoff: float = 5.0
    stop: asyncio.Event | None = None
    """Ends the retries with `Interrupted`, but lets an attempt finish."""
    is_idempotent: bool = True
    is_anonymous: bool = False
    uses_last_token: bool = False
    """While the token function fails, it is sent with the last access token."""
    is_live: bool = False
    author: Author | None = None
    """Marks a write whose outcome the application must learn."""
    prepare: Callable[[Token], None] | None = None
    """Updates the request before each attempt."""
    consume: Callable[[httpx.Response], Coro[None]] | None = None
    """Reads an event stream."""
    sent_at: float = 0.0
    may_be_executed: bool = False


def backoff(failures: int, limit: float = 5.0) -> float:
    return min(0.1 * 2.0 ** min(failures, 10), limit) * random.uniform(0.5, 1)


def is_temporary(error: HoldfastError) -> bool:
    if error.code == UNEXPECTED_RESPONSE:
        return error.status not in (401, 413, 431)
    is_lasting = error.code in ("quota_exceeded", "disk_full", "not_implemented", "upgrade_unfinished")
    return error.status == 408 or (isinstance(error, Unavailable) and not is_lasting)


def _may_be_executed(error: HoldfastError) -> bool:
    if error.code == "unreachable":
        return not isinstance(error.__cause__, _NOT_CONNECTED)
    return is_temporary(error) if error.code == UNEXPECTED_RESPONSE else error.status in (500, 502, 504)


def _suggests_wrong_url(error: HoldfastError) -> bool:
    if error.code == UNEXPECTED_RESPONSE:
        return (error.status or 0) < 429 or error.status == 501
    return error.code == "unreachable" and isinstance(error.__cause__, _NOT_CONNECTED)


def _is_success(call: Call, response: httpx.Response) -> bool:
    """A proxy's page with status 200 must not pass for an acknowledgement."""
    content_type = media_type(response.headers.get("content-type", ""))
    if not response.is_success:
        return False
    if call.consume:
        return content_type == EVENT_STREAM
    if "offsets" in call.query:
        return "stream-next-offset" in response.headers
    return response.status_code == 204 or is_json(content_type)


async def _read_error(response: httpx.Response) -> HoldfastError:
    body = bytearray()
    if media_type(response.headers.get("content-type", "")) == JSON:
        async for chunk in response.aiter_bytes():
            body += chunk
            if len(body) > _MAX_ERROR_BYTES:
                break
    with suppress(ValueError, RecursionError):
        return error_of(response, json.loads(body))
    return error_of(response, None)


def _root_cause(error: BaseException) -> str:
    """httpx reports only "All connection attempts failed", and a timeout without any text."""
    while not isinstance(error, httpx.TimeoutException | ssl.SSLError) and (
        cause := error.__cause__ or error.__context__
    ):
        error = getattr(cause, "exceptions", [cause])[0]
    return f"{type(error).__name__} {error}".strip()


class Transport:
    """The state that the operations of one client share."""

    def __init__(
        self,
        urls: str | Sequence[str],
        token: TokenSource,
        timeout: float,
        live_timeout: float,
        retry_time: float,
        wait_for_cluster: bool,
        poll: bool,
        headers: Mapping[str, str] | None,
        tls: ssl.SSLContext | None,
    ) -> None:
        require(urls, "urls is empty")
        require(timeout > 0 and live_timeout > 0, "timeout and live_timeout must be positive")
        require(retry_time >= 0, f"retry_time must not be negative, but is {retry_time}")
        self.timeout, self.live_timeout, self.retry_time = timeout, live_timeout, retry_time
        self.tokens = Tokens(token, timeout)
        self.poll_until = FOREVER if poll else 0.0
        self.ordinary_producers_until = 0.0
        self.is_closed = False
        self._urls = [urls] if isinstance(urls, str) else list(urls)
        self._tls = tls
        self._headers = {name.lower(): value for name, value in (headers or {}).items()}
        self._are_urls_confirmed = wait_for_cluster
        self._loop: asyncio.AbstractEventLoop | None = None
        self._reset()

    def _reset(self) -> None:
        self._nodes = [Node(url, self._tls) for url in self._urls]
        self._current = 0
        self._operations: set[asyncio.Task[Any]] = set()
        self.readers: dict[asyncio.Task[None], Callable[[], None]] = {}
        """Each live connection, and a function that makes it reconnect."""
        self.writers: set[Callable[[], Coro[None]]] = set()
        """For each open writer, a function that flushes and closes it."""

    def enter(self) -> None:
        """Precedes every use on the I/O thread."""
        if self.is_closed:
            raise HoldfastError("client_closed", "the client is closed")
        if self._loop not in (None, io_loop()):
            # The process has forked, and the connections and tasks belong to its parent.
            self._reset()
            self.tokens.reset()
        self._loop = io_loop()

    async def operate(self, start: Callable[[], Coro[T]]) -> T:
        """Runs a call of the application, which `close` can cancel."""
        self.enter()
        task = cast(asyncio.Task[T], asyncio.current_task())
        self._operations.add(task)
        try:
            return await start()
        except asyncio.CancelledError:
            self.enter()
            raise
        finally:
            self._operations.discard(task)

    async def close(self) -> None:
        if self.is_closed:
            return
        self.enter()
        self.is_closed = True
        try:
            await cancel(*self._operations, *self.readers)
            closing = [close() for close in self.writers.copy()]
            for error in await asyncio.gather(*closing, return_exceptions=True):
                if error:
                    raise error
        finally:
            for node in self._nodes:
                await node.close()

    def author(self) -> Author:
        return Author(self.tokens.resets)

    async def send(self, call: Call) -> httpx.Response:
        """Returns a successful response, and raises any other."""
        try:
            return await self._retry(call)
        except HoldfastError as error:
            # These rejections also apply to every earlier attempt.
            is_definite = error.status in (400, 409, 413) and error.code != UNEXPECTED_RESPONSE
            if call.author and call.may_be_executed and not is_definite and error.code != "upgrade_unfinished":
                raise unknown_outcome(call.path, error) from error
            raise

    async def _retry(self, call: Call) -> httpx.Response:
        deadline, failures, is_token_renewed = FOREVER, 0, False
        suspect_urls: set[str] = set()
        while True:
            token, node = None, None
            try:
                token = Token(None) if call.is_anonymous else await self.tokens.get(call.author)
                node = self._nodes[self._current]
                return await self._attempt(node, call, token)
            except HoldfastError as error:
                if error.code == "token_unavailable" and call.uses_last_token and self.tokens.last:
                    with suppress(HoldfastError):
                        return await self._attempt(self._nodes[self._current], call, self.tokens.last)
                is_denied = error.status in (401, 403) and not is_temporary(error)
                if is_denied and token and not is_token_renewed and self.tokens.reject(token):
                    is_token_renewed = True
                    continue
                # The new token may expire in turn during a long outage.
                is_token_renewed = False
                if not is_temporary(error):
                    raise
                if node and not self._are_urls_confirmed and _suggests_wrong_url(error):
                    suspect_urls.add(node.url)
                    if suspect_urls == {node.url for node in self._nodes}:
                        raise
                else:
                    call.may_be_executed |= _may_be_executed(error)
                failures += 1
                retry_after = error.headers.get("retry-after", "")
                delay = backoff(failures // len(self._nodes) - 1, call.max_backoff)
                delay = max(delay, float(retry_after) if retry_after.isdecimal() else 0)
                if node and error.status != 429:
                    self._leave(node, isinstance(error.__cause__, httpx.TimeoutException))
                    delay = 0 if failures % len(self._nodes) else min(delay, call.max_backoff)
                now = time.monotonic()
                deadline = min(deadline, now + (self.retry_time if call.retry_time is None else call.retry_time))
                if now + delay >= deadline or (call.may_be_executed and not call.is_idempotent):
                    raise
                # An outage is reported once per request, and a failover not at all.
                report = log.warning if failures == 6 * len(self._nodes) else log.debug
                report("retrying %s %s: %s", call.method, call.path, error)
            await until(asyncio.sleep(delay), *filter(None, [call.stop]))

    def _leave(self, node: Node, is_unresponsive: bool) -> None:
        """Concurrent requests that fail at one node advance by only one node."""
        if self._nodes[self._current] is node:
            self._current = (self._current + 1) % len(self._nodes)
        if is_unresponsive and len(self._nodes) > 1:
            node.end_live_reads()

    async def _attempt(self, node: Node, call: Call, token: Token) -> httpx.Response:
        if call.prepare:
            call.prepare(token)
        call.sent_at = time.monotonic()
        try:
            result = await node.run(self._exchange(node, call, token), call.is_live)
        except (httpx.LocalProtocolError, httpx.InvalidURL, UnicodeEncodeError) as error:
            raise invalid(f"a header or the path of the request is invalid: {error}") from error
        except (httpx.RequestError, OSError) as error:
            raise Unavailable("unreachable", f"{node.url} is unreachable: {_root_cause(error)}") from error
        if isinstance(result, HoldfastError):
            self._are_urls_confirmed |= result.code != UNEXPECTED_RESPONSE
            raise result
        return result

    async def _exchange(self, node: Node, call: Call, token: Token) -> httpx.Response | HoldfastError:
        """Returns an error response instead of raising it, so that its connection is reused."""
        headers = self._headers | ({"authorization": f"Bearer {token.value}"} if token.value else {})
        headers |= {name.lower(): str(value) for name, value in present(call.headers).items()}
        if isinstance(body := call.body, dict):
            headers["content-type"], body = JSON, encode(body, as_json=True)
        url = f"{node.url}{call.path}?{urlencode(present(call.query), quote_via=quote)}".removesuffix("?")
        limit = call.timeout or self.timeout
        timeout = httpx.Timeout(limit, read=self.live_timeout if call.is_live else limit)
        async with node.connection() as client:
            for _ in range(_MAX_REDIRECTS):
                request = client.build_request(call.method, url, headers=headers, content=body, timeout=timeout)
                async with aclosing(await client.send(request, stream=True)) as response:
                    if _is_success(call, response):
                        self._are_urls_confirmed = True
                        await (call.consume(response) if call.consume else response.aread())
                        return response
                    error = await _read_error(response)
                if error.code != "not_leader" or not response.next_request:
                    break
                url = str(response.next_request.url)
                if not any(url.startswith(f"{known.url}/") for known in self._nodes):
                    headers = {name: headers[name] for name in headers.keys() - {"authorization", *self._headers}}
            return error


def unknown_outcome(path: str, cause: object) -> OutcomeUnknown:
    return OutcomeUnknown("outcome_unknown", f"a write to {path} may or may not have been executed ({cause})")


class _Handle(Protocol):
    _transport: Transport


H = TypeVar("H", bound=_Handle)
P = ParamSpec("P")


def operation(method: Callable[Concatenate[H, P], Coro[T]]) -> Callable[Concatenate[H, P], Coro[T]]:
    """Runs a public method on the I/O thread."""

    @functools.wraps(method)
    async def wrapper(self: H, /, *args: P.args, **kwargs: P.kwargs) -> T:
        if running_loop() is io_loop():
            return await method(self, *args, **kwargs)
        return await run_async(self._transport.operate(lambda: method(self, *args, **kwargs)))

    return wrapper
