"""The requests that create a stream, append to it, keep it alive and close it."""

import math
import time
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

import httpx

from ._errors import HoldfastError, StreamClosed, Unavailable, close_reason_of
from ._tokens import Token
from ._transport import Call, Transport, unknown_outcome
from ._wire import JSON, QUALIFIED, is_json, media_type

# How long a cluster that is not fully upgraded is assumed to stay so.
_UPGRADE_INTERVAL = 60


@dataclass(frozen=True)
class Ending:
    """How a stream ended, and at which offset."""

    close_reason: str
    """`complete`, `failed`, `cancelled` or `abandoned`."""
    offset: str


@dataclass
class Target:
    """A stream to write to. Once `incarnation` is set, no request affects a recreated stream."""

    transport: Transport
    path: str
    content_type: str
    incarnation: str | None = None
    idle_timeout: float = math.inf

    def __post_init__(self) -> None:
        self.author = self.transport.author()

    def observe(self, response: httpx.Response) -> None:
        self.incarnation = self.incarnation or response.headers.get("stream-incarnation")
        self.idle_timeout = float(response.headers.get("stream-idle-timeout", self.idle_timeout))

    def post(self, headers: dict[str, Any], **options: Any) -> Call:
        return Call("POST", self.path, QUALIFIED, {"stream-incarnation": self.incarnation, **headers}, **options)

    async def create(
        self, ttl: int | None, idle_timeout: int | None, headers: Mapping[str, str] | None
    ) -> httpx.Response:
        needs_mode = is_json(self.content_type) and media_type(self.content_type) != JSON
        fields: dict[str, Any] = {"content-type": self.content_type, "stream-mode": "json" if needs_mode else None}
        fields |= {"stream-ttl": ttl, "stream-idle-timeout": idle_timeout, **(headers or {})}
        is_idempotent = not any(name.lower().startswith("if-") for name in fields)
        call = Call("PUT", self.path, QUALIFIED, fields, author=self.author, is_idempotent=is_idempotent)
        response = await self.transport.send(call)
        if idle_timeout and "stream-idle-timeout" not in response.headers:
            raise Unavailable("upgrade_unfinished", "the node has ignored idle_timeout, which needs version 0.4.0")
        self.observe(response)
        return response

    async def keep_alive(self, **options: Any) -> None:
        try:
            self.observe(await self.transport.send(self.post({"stream-keep-alive": "true"}, **options)))
        except HoldfastError as error:
            # A cluster without keep-alives has no idle timeouts either.
            if error.code not in ("empty_body", "upgrade_unfinished"):
                raise

    async def close(self, reason: str, retry_time: float | None = None, seq: str | None = None) -> Ending:
        """The first close wins, so the result may have another reason."""
        fields = {"stream-closed": "true", "stream-close-reason": None if reason == "complete" else reason}
        fields["stream-seq"] = seq
        headers: Mapping[str, str]
        try:
            if not self.incarnation:
                # Unlike a read, this reveals the incarnation to a client that may only append.
                await self.keep_alive(retry_time=retry_time)
            headers = (await self.transport.send(self.post(fields, author=self.author, retry_time=retry_time))).headers
        except StreamClosed as error:
            headers = error.headers
        return Ending(close_reason_of(headers), headers["stream-next-offset"])


class Append:
    """An append of a transient producer, which is stored once however often it is sent."""

    def __init__(self, target: Target, body: bytes, producer: str, number: int, seq: str | None) -> None:
        headers = {"producer-id": producer, "producer-epoch": 0, "producer-seq": number, "stream-seq": seq}
        headers["content-type"] = target.content_type
        self._target = target
        self._call = target.post(headers, body=body, author=target.author, prepare=self._prepare)
        self._first_sent_at: float | None = None
        self._is_transient = True
        self.has_exact_offset = False

    def _prepare(self, _: Token) -> None:
        now = time.monotonic()
        self._first_sent_at = self._first_sent_at or now
        self._is_transient &= now >= self._target.transport.ordinary_producers_until
        age = math.ceil(now - self._first_sent_at) or None
        self._call.headers["producer-transient"] = "true" if self._is_transient else None
        self._call.headers["producer-retry-age"] = age if self._is_transient else None

    async def send(self, retry_time: float | None = None) -> str:
        """Returns the offset after the append."""
        target, call = self._target, self._call
        call.retry_time = retry_time
        try:
            response = await target.transport.send(call)
        except HoldfastError as error:
            if error.code == "upgrade_unfinished" and self._is_transient:
                target.transport.ordinary_producers_until = time.monotonic() + _UPGRADE_INTERVAL
                return await self.send(retry_time)
            # A closed stream acknowledges the duplicates of transient producers only.
            may_be_duplicate = isinstance(error, StreamClosed) and "producer-transient" not in error.headers
            if (may_be_duplicate and call.may_be_executed) or error.code == "producer_forgotten":
                raise unknown_outcome(target.path, error) from error
            raise
        target.observe(response)
        # The duplicate of an ordinary producer gets the current tail.
        self.has_exact_offset = response.status_code == 200 or "producer-transient" in response.headers
        return response.headers["stream-next-offset"]
