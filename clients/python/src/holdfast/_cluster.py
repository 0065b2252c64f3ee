"""Sends requests to the current node with the current access token, retries them, and fails over."""

import asyncio
import time
from collections.abc import Callable
from contextlib import suppress

import aiohttp
from aiohttp.http import HttpProcessingError

from ._call import (
    FOREVER,
    Call,
    backoff,
    is_outage,
    is_temporary,
    is_timeout,
    may_be_executed,
    suggests_wrong_url,
    unknown_outcome,
)
from ._errors import UNEXPECTED_RESPONSE, HoldfastError, Unavailable, invalid
from ._exchange import exchange, root_cause
from ._node import Node
from ._request import Response
from ._runtime import Coro, T, log, spawn, until
from ._settings import Settings
from ._tokens import Token, Tokens

# The client leaves a node for which callers have waited this long in vain, even if no request has timed out.
_MAX_SILENCE = 0.25
# Retries are logged once they take longer than a failover, and each cause at most once per interval.
_WARNING_DELAY = 3
_WARNING_INTERVAL = 30


def _has_outlived(call: Call, token: Token) -> bool:
    """Whether a token was valid when it was obtained, so that its rejection says nothing about the next one."""
    was_waiting = call.is_live and time.monotonic() - call.sent_at >= 1
    return bool(token.value) and (was_waiting or token.expires_at <= time.time())


class Cluster:
    """The nodes of a client, and what it has learnt about them."""

    def __init__(self, settings: Settings, tokens: Tokens) -> None:
        self.settings = settings
        self.tokens = tokens
        self.poll_until = FOREVER if settings.poll else 0.0
        self.are_urls_confirmed = settings.wait_for_cluster
        self._warned_at: dict[str, float] = {}
        self.forget_connections()

    def forget_connections(self) -> None:
        """Does not close them, because after a fork they belong to the parent process."""
        self._nodes = [Node(url, self.settings.tls) for url in self.settings.urls]
        self._current = self._nodes[0]
        self._detour: Node | None = None
        """Where delayed writes go. They search for a node by themselves, because the others may have no problem."""

    async def close(self) -> None:
        for node in self._nodes:
            await node.close()

    def warn(self, cause: str, message: str) -> None:
        """Logs a lasting problem. A thousand calls that have the same one are reported once."""
        now = time.monotonic()
        if now >= self._warned_at.get(cause, -FOREVER) + _WARNING_INTERVAL:
            self._warned_at[cause] = now
            log.warning("%s", message)

    async def receive(self, call: Call) -> None:
        """Retries a call whose response `call.consume` reads."""
        await self.complete(call, self.attempt, None)

    async def complete(self, call: Call, attempt: Callable[[Call], Coro[T]], failure: Exception | None) -> T:
        """Repeats `attempt` until the call has an outcome. `failure` is that of an attempt by the caller."""
        try:
            return await self._retry(call, attempt, failure)
        except asyncio.CancelledError:
            self.record_abort(call)
            raise
        except HoldfastError as error:
            # These rejections also apply to every earlier attempt.
            is_definite = error.status in (400, 409, 413) and error.code != UNEXPECTED_RESPONSE
            if call.author and call.may_be_executed and not is_definite:
                raise unknown_outcome(call.path, error) from error
            raise

    def record_abort(self, call: Call) -> None:
        """Callers whose deadlines are shorter than `timeout` would otherwise stay at a frozen node for ever."""
        node = call.node
        is_long_poll = call.query.get("live") == "long-poll"
        if node and not call.error and not is_long_poll and node.responded_at < call.sent_at:
            node.silence += time.monotonic() - call.sent_at
            if node.silence >= _MAX_SILENCE:
                self._leave(node, call)

    async def _retry(self, call: Call, attempt: Callable[[Call], Coro[T]], failure: Exception | None) -> T:
        deadline = FOREVER
        failures = 0
        started_at = call.sent_at or time.monotonic()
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
                node = call.node
                token = call.token
                call.error = error
                failure = None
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
                    if suspect_urls == {node.url for node in self._nodes}:
                        raise
                else:
                    call.may_be_executed |= may_be_executed(error)
                if call.stream and error.status in (503, 504) and not is_outage(error) and not call.is_delayed:
                    call.is_delayed = True
                    if error.details.get("pending"):
                        # Nothing has failed yet: the write continues to wait, apart from the others.
                        continue
                failures += 1
                delay = self._fail_over(call, error, failures)
                now = time.monotonic()
                deadline = min(
                    deadline, now + (self.settings.retry_time if call.retry_time is None else call.retry_time)
                )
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
        delay = backoff(failures // len(self._nodes) - 1, call.max_backoff)
        delay = max(delay, float(retry_after) if retry_after.isdecimal() else 0)
        node = call.node
        if not node or error.status == 429:
            return delay
        if is_timeout(error):
            call.timeouts += 1
            if node.responded_at > call.sent_at + (call.timeout or self.settings.timeout) / 2:
                # The node responds to other requests, so the cause is probably the stream.
                call.is_delayed |= bool(call.stream)
            if len(self._nodes) > 1 and not call.is_delayed:
                node.interrupt()
        self._leave(node, call)
        return 0 if failures % len(self._nodes) else min(delay, call.max_backoff)

    def _node_for(self, call: Call) -> Node:
        return self._detour if call.is_delayed and self._detour else self._current

    def _leave(self, node: Node, call: Call) -> None:
        """Concurrent requests that fail at one node advance by only one node."""
        if self._node_for(call) is node:
            following = self._nodes[(self._nodes.index(node) + 1) % len(self._nodes)]
            if call.is_delayed:
                self._detour = following
            else:
                self._use(following)

    def _use(self, node: Node) -> None:
        if node is not self._current:
            spawn(self._current.close())
        self._current = node
        self._detour = None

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
        call.node = node
        call.token = token
        call.sent_at = time.monotonic()
        if call.prepare:
            call.prepare(token)
        try:
            result = await exchange(self.settings, self._nodes, node, call, token, self._confirm_urls)
        except (aiohttp.InvalidURL, UnicodeEncodeError) as error:
            raise invalid(f"the URL of the request or of its proxy is invalid: {type(error).__name__}") from error
        except (aiohttp.ClientError, HttpProcessingError, OSError, asyncio.TimeoutError) as error:
            message = f"{node.url} is unreachable: {root_cause(error)}{node.proxy_hint}"
            raise Unavailable("unreachable", message) from error
        if isinstance(result, HoldfastError):
            if result.code == UNEXPECTED_RESPONSE:
                result.message += node.proxy_hint
            else:
                self._confirm_urls()
            raise result
        return result

    def _confirm_urls(self) -> None:
        self.are_urls_confirmed = True
