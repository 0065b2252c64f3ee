"""Caches the access token, and renews it."""

import asyncio
import json
import math
import re
import time
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass

from ._errors import AccessDenied, Unavailable, require
from ._runtime import Interrupted, call_back, spawn, until
from ._wire import from_base64url

TokenSource = str | Callable[[], str | Awaitable[str | None] | None] | None


class Token:
    def __init__(self, value: str | None) -> None:
        is_valid = not value or (isinstance(value, str) and re.fullmatch("[!-~]+", value))
        require(is_valid, "the access token must be a str of ASCII characters without spaces or line breaks")
        self.value = value or None
        self.subject: object = self.value
        self.renew_at = self.expires_at = math.inf if value else 0.0
        with suppress(ValueError, LookupError, TypeError):  # It need not be a JWT.
            claims = json.loads(from_base64url((value or "").split(".")[1]))
            # If a new token has expired by the local clock, only the server can tell when it does.
            now = time.time()
            if claims["exp"] > now:
                self.renew_at = (now + claims["exp"]) / 2
                self.expires_at = claims["exp"]
            self.subject = claims["sub"]


@dataclass
class Author:
    """The user who began a write. It must not be completed with the access token of the next user."""

    resets: int
    subject: object = None


class Tokens:
    def __init__(self, source: TokenSource, timeout: float) -> None:
        self.resets = 0
        self.last: Token | None = None
        self._source = source if callable(source) else Token(source)
        self._timeout = timeout
        self._cached: Token | None = None
        self._pending: asyncio.Task[Token] | None = None

    async def get(self, author: Author | None = None) -> Token:
        while True:
            resets = self.resets
            token = await self._current()
            if resets == self.resets:
                break
        self.authorize(author, token)
        return token

    def authorize(self, author: Author | None, token: Token) -> None:
        """Checks that a write may be sent with the token that `get` has just returned."""
        if author:
            if author.resets != self.resets and author.subject != token.subject:
                raise AccessDenied("user_changed", "the access token belongs to another user than the write")
            author.resets = self.resets
            author.subject = token.subject

    def reject(self, token: Token) -> bool:
        """Discards a token that the server has rejected. Returns whether the source can provide another."""
        if self._cached is token:
            self._cached = None
        return callable(self._source)

    def reset(self) -> None:
        self.resets += 1
        self._cached = self._pending = self.last = None

    async def _current(self) -> Token:
        if isinstance(self._source, Token):
            return self._source
        cached = self._cached
        now = time.time()
        if cached and now < cached.renew_at:
            return cached
        if not self._pending or self._pending.done():
            self._pending = spawn(self._obtain(self._source, self.resets))
        if cached and now < cached.expires_at:
            # The renewal continues in the background. If it fails, it is repeated at most once per second.
            cached.renew_at = min(now + 1, cached.expires_at)
            return cached
        pending = self._pending
        await asyncio.wait([pending])
        return pending.result()

    async def _obtain(self, source: Callable[[], object], resets: int) -> Token:
        try:
            value = await until(call_back(source), timeout=self._timeout)
        except Exception as error:
            reason = "timed out" if isinstance(error, Interrupted) else f"raised {error!r}"
            raise Unavailable("token_unavailable", f"the token function {reason}") from error
        token = Token(value)
        if resets == self.resets:
            self._cached = self.last = token
        return token
