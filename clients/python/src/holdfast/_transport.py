"""Sends requests to the current node with the current access token, retries them, and fails over."""

import asyncio
import functools
import ssl
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from typing import Any, Concatenate, ParamSpec, Protocol, TypeVar, cast

import httpx

from ._batcher import Batcher
from ._call import (
    FOREVER,
    Call,
    Reply,
    backoff,
    is_outage,
    is_temporary,
    is_timeout,
    may_be_executed,
    suggests_wrong_url,
    unknown_outcome,
)
from ._errors import UNEXPECTED_RESPONSE, HoldfastError, Unavailable, invalid, require
from ._exchange import exchange, root_cause
from ._feeds import Feeds
from ._node import Node
from ._request import Response, as_httpx
from ._runtime import Coro, T, cancel, io_loop, log, run_async, running_loop, spawn, until
from ._tokens import Author, Token, Tokens, TokenSource

# The client leaves a node for which callers have waited this long in vain, even if no request has timed out.
_MAX_SILENCE = 0.25
# Retries are logged once they take longer than a failover, and each cause at most once per interval.
_WARNING_DELAY = 3
_WARNING_INTERVAL = 30


def _has_outlived(call: Call, token: Token) -> bool:
    """Whether a token was valid when it was obtained, so that its rejection says nothing about the next one."""
    was_waiting = call.is_live and time.monotonic() - call.sent_at >= 1
    return bool(token.value) and (was_waiting or token.expires_at <= time.time())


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
        batch_interval: float | None,
    ) -> None:
        require(urls, "urls is empty")
        require(timeout > 0 and live_timeout > 0, "timeout and live_timeout must be positive")
        require(retry_time >= 0, f"retry_time must not be negative, but is {retry_time}")
        is_interval_valid = batch_interval is None or 0 <= batch_interval <= 10
        require(is_interval_valid, f"batch_interval must be 0 to 10 seconds, not {batch_interval}")
        self.timeout, self.live_timeout, self.retry_time = timeout, live_timeout, retry_time
        self.tokens = Tokens(token, timeout)
        self.poll_until = FOREVER if poll else 0.0
        self.ordinary_producers_until = 0.0
        self.is_closed = False
        self._urls = [urls] if isinstance(urls, str) else list(urls)
        self._tls, self._batch_interval = tls, batch_interval
        self._warned_at: dict[str, float] = {}
        self.headers = {name.lower(): value for name, value in (headers or {}).items()}
        self.are_urls_confirmed = wait_for_cluster
        self._loop: asyncio.AbstractEventLoop | None = None
        self._reset()

    def _reset(self) -> None:
        self.nodes = [Node(url, self._tls) for url in self._urls]
        self._current = self.nodes[0]
        self._detour: Node | None = None
        """Where delayed writes go. They search for a node by themselves, because the others may have no problem."""
        self.batcher = Batcher(self, self._batch_interval)
        self.feeds = Feeds(self)
        self._operations: set[asyncio.Task[Any]] = set()
        self.readers: dict[asyncio.Task[None], Callable[[], None]] = {}
        """The task of each loop, and a function that makes it reconnect."""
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
            for node in self.nodes:
                await node.close()

    def author(self) -> Author:
        return Author(self.tokens.resets)

    def warn(self, cause: str, message: str) -> None:
        """Logs a lasting problem. A thousand calls that have the same one are reported once."""
        if (now := time.monotonic()) >= self._warned_at.get(cause, -FOREVER) + _WARNING_INTERVAL:
            self._warned_at[cause] = now
            log.warning("%s", message)

    async def send(self, call: Call) -> httpx.Response:
        """Returns a successful response, and raises any other."""
        assert not call.consume, "a response that is consumed needs `receive`"
        return as_httpx(await self._complete(call, self.attempt, None))

    async def receive(self, call: Call) -> None:
        """Like `send`, for a response that `call.consume` reads."""
        await self._complete(call, self.attempt, None)

    async def write(self, call: Call, failure: Exception | None = None) -> Reply:
        """Like `send`, over the connections that writes share. `failure` is that of an attempt by the caller."""
        return await self._complete(call, self.batcher.attempt, failure)

    async def _complete(self, call: Call, attempt: Callable[[Call], Coro[T]], failure: Exception | None) -> T:
        try:
            return await self._retry(call, attempt, failure)
        except asyncio.CancelledError:
            self.record_abort(call)
            raise
        except HoldfastError as error:
            # These rejections also apply to every earlier attempt.
            is_definite = error.status in (400, 409, 413) and error.code != UNEXPECTED_RESPONSE
            if call.author and call.may_be_executed and not is_definite and error.code != "upgrade_unfinished":
                raise unknown_outcome(call.path, error) from error
            raise

    def record_abort(self, call: Call) -> None:
        """Callers whose deadlines are shorter than `timeout` would otherwise stay at a frozen node for ever."""
        node, is_long_poll = call.node, call.query.get("live") == "long-poll"
        if node and not call.error and not is_long_poll and node.responded_at < call.sent_at:
            node.silence += time.monotonic() - call.sent_at
            if node.silence >= _MAX_SILENCE:
                self._leave(node, call)

    async def _retry(self, call: Call, attempt: Callable[[Call], Coro[T]], failure: Exception | None) -> T:
        deadline, failures, started_at = FOREVER, 0, call.sent_at or time.monotonic()
        rejected: Token | None = None
        suspect_urls: set[str] = set()
        while True:
            try:
                if failure:
                    raise failure
                call.error = None
                result = await attempt(call)
                if call.is_delayed and call.node and call.node is self._detour:
                    # This node can write what the current one could not.
                    self._use(call.node)
                return result
            except HoldfastError as error:
                node, token, call.error, failure = call.node, call.token, error, None
                if error.status in (401, 403) and not is_temporary(error) and token:
                    may_renew = not rejected or (token.value != rejected.value and _has_outlived(call, token))
                    if may_renew and self.tokens.reject(token):
                        rejected = token
                        continue
                # The new token may expire in turn during a long outage.
                rejected = None
                if not is_temporary(error):
                    raise
                if node and not self.are_urls_confirmed and suggests_wrong_url(error):
                    suspect_urls.add(node.url)
                    if suspect_urls == {node.url for node in self.nodes}:
                        raise
                else:
                    call.may_be_executed |= may_be_executed(error)
                if call.stream and error.status in (503, 504) and not is_outage(error) and not call.is_delayed:
                    call.is_delayed = True
                    if error.details.get("pending"):
                        # Nothing has failed yet: the write continues to wait, apart from the others.
                        continue
                failures += 1
                delay, now = self._fail_over(call, error, failures), time.monotonic()
                deadline = min(deadline, now + (self.retry_time if call.retry_time is None else call.retry_time))
                if now + delay >= deadline or (call.may_be_executed and not call.is_idempotent):
                    raise
                if call.is_live and failures == 1 and not is_timeout(error):
                    started_at = now
                log.debug("retrying %s %s: %s", call.method, call.path, error)
                if now + delay - started_at >= _WARNING_DELAY:
                    self.warn(error.code, f"retrying {call.method} {call.path}: {error}")
            await until(asyncio.sleep(delay), *filter(None, [call.stop]))

    def _fail_over(self, call: Call, error: HoldfastError, failures: int) -> float:
        """Chooses the node for the next attempt, and returns the delay before it."""
        retry_after = error.headers.get("retry-after", "")
        delay = backoff(failures // len(self.nodes) - 1, call.max_backoff)
        delay = max(delay, float(retry_after) if retry_after.isdecimal() else 0)
        if not (node := call.node) or error.status == 429:
            return delay
        if is_timeout(error):
            call.timeouts += 1
            if node.responded_at > call.sent_at + (call.timeout or self.timeout) / 2:
                # The node responds to other requests, so the cause is probably the stream.
                call.is_delayed |= bool(call.stream)
            if len(self.nodes) > 1 and not call.is_delayed:
                node.interrupt()
        self._leave(node, call)
        return 0 if failures % len(self.nodes) else min(delay, call.max_backoff)

    def _node_for(self, call: Call) -> Node:
        return self._detour if call.is_delayed and self._detour else self._current

    def _leave(self, node: Node, call: Call) -> None:
        """Concurrent requests that fail at one node advance by only one node."""
        if self._node_for(call) is node:
            following = self.nodes[(self.nodes.index(node) + 1) % len(self.nodes)]
            if call.is_delayed:
                self._detour = following
            else:
                self._use(following)

    def _use(self, node: Node) -> None:
        if node is not self._current:
            spawn(self._current.close())
        self._current, self._detour = node, None

    async def attempt(self, call: Call) -> Response:
        """Sends a request once."""
        call.node = call.token = None
        try:
            token = Token(None) if call.is_anonymous else await self.tokens.get(call.author)
        except Unavailable:
            if call.uses_last_token and self.tokens.last:
                with suppress(HoldfastError):
                    return await self._attempt_with(call, self.tokens.last)
                call.node = None
            raise
        return await self._attempt_with(call, token)

    async def _attempt_with(self, call: Call, token: Token) -> Response:
        node = self._node_for(call)
        call.node, call.token, call.sent_at = node, token, time.monotonic()
        if call.prepare:
            call.prepare(token)
        try:
            result = await exchange(self, node, call, token)
        except (httpx.LocalProtocolError, httpx.InvalidURL, UnicodeEncodeError) as error:
            raise invalid(f"a header or the path of the request is invalid: {error}") from error
        except (httpx.RequestError, OSError) as error:
            message = f"{node.url} is unreachable: {root_cause(error)}{node.proxy_hint}"
            raise Unavailable("unreachable", message) from error
        if isinstance(result, HoldfastError):
            if result.code == UNEXPECTED_RESPONSE:
                result.message += node.proxy_hint
            else:
                self.are_urls_confirmed = True
            raise result
        return result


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
