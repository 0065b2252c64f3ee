"""The requests that write to a stream."""

import math
import re
import uuid
from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Any
from urllib.parse import quote

from ._batch import is_item_header
from ._call import FOREVER, Call, Reply, unknown_outcome
from ._errors import CutShort, FailResponse, HoldfastError, StreamClosed, close_reason_of, require
from ._tokens import Token
from ._transport import Transport
from ._wire import JSON, QUALIFIED, encode, is_json, media_type, stream_path

CLOSED_AS_FAILED = {"stream-closed": "true", "stream-close-reason": "failed"}
_MAX_PRODUCER_ID_BYTES = 256


@dataclass(frozen=True)
class Ending:
    """How a stream ended, and at which offset."""

    close_reason: str
    """`complete`, `failed`, `cancelled` or `abandoned`."""
    offset: str
    finish_reason: str | None = None
    """With `failed`: the provider's reason, if a limit or a filter has cut the answer short."""


def ending_of(headers: Mapping[str, str]) -> Ending:
    return Ending(close_reason_of(headers), headers["stream-next-offset"])


def ending_after(failure: FailResponse | None, ending: Ending) -> Ending:
    """Adds the finish reason to the ending of an answer that was cut short."""
    if isinstance(failure, CutShort) and ending.close_reason == "failed":
        return replace(ending, finish_reason=failure.finish_reason)
    return ending


def producer_of(key: str | None) -> str:
    """The producer id of a single append. The TypeScript client derives the same from a key."""
    if key is None:
        return uuid.uuid4().hex
    require(isinstance(key, str) and key, f"key must be a non-empty str, not {key!r}")
    producer = "key:" + quote(encode(key, as_json=False), safe="!'()*")
    limit = _MAX_PRODUCER_ID_BYTES - len("key:")
    require(len(producer) <= _MAX_PRODUCER_ID_BYTES, f"key exceeds {limit} bytes when percent-encoded; use its hash")
    return producer


def condition_of(offset: object) -> str:
    """The `If-Match` of an append. `None` is an error, because it would silently remove the condition."""
    is_offset = isinstance(offset, str) and re.fullmatch(r"-1|[0-9]+(~[0-9]+)?", offset)
    require(is_offset, f'if_offset must be an offset such as message.next, or "-1" for an empty stream, not {offset!r}')
    return f'"{offset}"'


@dataclass
class Target:
    """A stream to write to. Once `incarnation` is set, no request affects a recreated stream."""

    transport: Transport
    name: str
    content_type: str
    incarnation: str | None = None
    idle_timeout: float = math.inf

    def __post_init__(self) -> None:
        self.path = stream_path(self.name)
        self.author = self.transport.author()
        self.timeout = self.transport.settings.timeout
        """Leaves time to try another node before the stream's idle timeout."""

    def observe(self, reply: Reply) -> None:
        self.incarnation = self.incarnation or reply.headers.get("stream-incarnation")
        if self.idle_timeout == FOREVER and "stream-idle-timeout" in reply.headers:
            self.idle_timeout = float(reply.headers["stream-idle-timeout"])
            self.timeout = min(self.idle_timeout / 3, self.timeout)

    def _call(self, method: str, fields: dict[str, Any], **options: Any) -> Call:
        fields = {"stream-incarnation": self.incarnation, **fields}
        headers = {name.lower(): str(value) for name, value in fields.items() if value is not None}
        # A value that cannot be encoded would fail the other items of its request.
        is_item = all(is_item_header(name) and (name + value).isascii() for name, value in headers.items())
        query = {} if method == "DELETE" else QUALIFIED
        return Call(method, self.path, query, headers, stream=self.name if is_item else None, **options)

    async def create(
        self,
        ttl: int | None,
        idle_timeout: int | None,
        headers: Mapping[str, str | None] | None,
        retry_time: float | None = None,
    ) -> Reply:
        needs_mode = is_json(self.content_type) and media_type(self.content_type) != JSON
        fields: dict[str, Any] = {"content-type": self.content_type, "stream-mode": "json" if needs_mode else None}
        fields |= {"stream-ttl": ttl, "stream-idle-timeout": idle_timeout, **(headers or {})}
        is_idempotent = not any(name.lower().startswith("if-") for name in fields)
        call = self._call("PUT", fields, author=self.author, is_idempotent=is_idempotent, retry_time=retry_time)
        reply = await self.transport.write(call)
        self.observe(reply)
        return reply

    def claim(self, rank: str, retry_time: float | None = None) -> Call:
        """An append of no data, which fails unless `rank` exceeds the last `Stream-Seq`. It is safe to repeat."""
        producer = {
            "producer-id": uuid.uuid4().hex,
            "producer-epoch": 0,
            "producer-seq": 0,
            "producer-transient": "true",
        }
        fields = {"stream-claim": "true", "stream-seq": rank, "content-type": self.content_type, **producer}
        return self._call("POST", fields, author=self.author, retry_time=retry_time, timeout=self.timeout)

    async def last_seq(self, retry_time: float | None = FOREVER) -> str:
        """The last `Stream-Seq`. Nothing is stored: the conflict that names it precedes `If-Match`, which fails."""
        fields = {"stream-claim": "true", "stream-seq": "0", "if-match": '"none"'}
        try:
            await self.transport.write(self._call("POST", fields, retry_time=retry_time))
        except HoldfastError as error:
            if error.code not in ("stream_seq_conflict", "precondition_failed"):
                raise
            return str(error.details.get("last", ""))
        raise AssertionError("the condition matches no stream")

    async def discard(self) -> None:
        """Deletes the stream unless it is closed."""
        assert self.incarnation, "a repetition must not delete the next incarnation"
        call = self._call("DELETE", {"stream-discard": "true"}, author=self.author, retry_time=FOREVER)
        await self.transport.write(call)

    async def keep_alive(self, **options: Any) -> None:
        call = self._call("POST", {"stream-keep-alive": "true"}, **options)
        reply = await self.transport.write(call)
        self.observe(reply)

    async def close(self, reason: str, retry_time: float | None = None, seq: str | None = None) -> Ending:
        """The first close wins, so the result may have another reason."""
        fields = {"stream-closed": "true", "stream-close-reason": None if reason == "complete" else reason}
        fields["stream-seq"] = seq
        try:
            if not self.incarnation:
                # Unlike a read, this reveals the incarnation to a client that may only append.
                await self.keep_alive(retry_time=retry_time)
            call = self._call("POST", fields, author=self.author, retry_time=retry_time)
            reply = await self.transport.write(call)
            return ending_of(reply.headers)
        except StreamClosed as error:
            return ending_of(error.headers)


class Append:
    """An append of a transient producer, which is stored once however often it is sent."""

    __slots__ = ("_first_sent_at", "_target", "call")

    def __init__(self, target: Target, body: bytes, producer: str, number: int, seq: str | None) -> None:
        headers = {
            "content-type": target.content_type,
            "producer-id": producer,
            "producer-epoch": "0",
            "producer-seq": str(number),
            "producer-transient": "true",
        }
        if target.incarnation:
            headers["stream-incarnation"] = target.incarnation
        if seq is not None:
            seq = str(seq)
            headers["stream-seq"] = seq
        stream = target.name if target.content_type.isascii() and (seq or "").isascii() else None
        self.call = Call(
            "POST", target.path, QUALIFIED, headers, body, stream, target.author, self._prepare, target.timeout
        )
        self._target = target
        self._first_sent_at = 0.0

    def is_reusable(self) -> bool:
        """Whether a stored append has the request that the next one of its producer needs, except for `reuse`."""
        call = self.call
        headers = self.call.headers
        is_usual = "stream-incarnation" in headers and "stream-seq" not in headers
        return is_usual and "producer-retry-age" not in headers and not call.may_be_executed

    def reuse(self, body: bytes, number: int) -> None:
        """Turns an append that its first attempt has stored into a later one of its producer."""
        call = self.call
        call.headers["producer-seq"] = str(number)
        call.body = body
        call.prepare = self._prepare
        call.timeout = self._target.timeout
        self._first_sent_at = 0.0

    def _prepare(self, _: Token) -> None:
        now = self.call.sent_at
        if self._first_sent_at:
            self.call.headers["producer-retry-age"] = str(math.ceil(now - self._first_sent_at))
        self._first_sent_at = self._first_sent_at or now

    async def send(self, retry_time: float | None = None, failure: Exception | None = None) -> str:
        """Returns the offset after the append. `failure` is that of a first attempt, if the caller has made it."""
        target = self._target
        call = self.call
        call.retry_time = retry_time
        try:
            reply = await target.transport.write(call, failure)
            return self.accept(reply)
        except HoldfastError as error:
            # A closed stream acknowledges the duplicates of transient producers only.
            may_be_duplicate = isinstance(error, StreamClosed) and "producer-transient" not in error.headers
            if (may_be_duplicate and call.may_be_executed) or error.code == "producer_forgotten":
                raise unknown_outcome(target.path, error) from error
            raise

    def accept(self, reply: Reply) -> str:
        """Returns the offset after the append."""
        # Breaks a reference cycle, and frees the body of an append that is kept for reuse.
        self.call.prepare = None
        self.call.body = b""
        self._target.observe(reply)
        return reply.headers["stream-next-offset"]
