"""The asyncio API."""

import asyncio
import ssl
import threading
import uuid
from collections.abc import AsyncIterator, Callable, Iterable, Mapping, Sequence
from datetime import datetime
from types import EllipsisType
from typing import Any, overload

from typing_extensions import Self, Unpack

from ._attempts import JobAttempt
from ._call import Call
from ._cancel import cancel_existing, cancel_or_create
from ._chat import AsyncChat
from ._chat_worker import Answerer, AnswerOptions, AsyncReceiver, Generate, PoolOptions
from ._chats import AsyncChats
from ._chunks import Chunks, Encode
from ._errors import require
from ._job import Job, current_job
from ._listing import list_page
from ._loops import AsyncFollow, AsyncHistory, read_all
from ._parts import is_prose
from ._positions import Position, Update
from ._reader import Reader
from ._request import Response as HttpResponse
from ._respond import Response, SingleAttempt
from ._runtime import io_loop, run_async, running_loop, watch_shutdown
from ._settings import Settings
from ._source import Copier, Source
from ._stream import AsyncStream, StreamInfo
from ._subscription import AsyncSubscription
from ._tokens import TokenSource
from ._transport import Transport, operation
from ._wake import DEFAULT_TURN, CloseHandler, Handler, Handling, Wake
from ._webhook import Verifier, Webhook
from ._wire import JSON, QUALIFIED, Message, encode, is_json, stream_path, subscription_path
from ._work import Pool
from ._writes import Ending, Target

_IDLE_TIMEOUT = 60
# A stream stays open between attempts. Its idle timeout only ends one whose job never comes back.
_IDLE_TIMEOUT_WITH_JOB = 3600


class Client:
    """The constructor of both APIs."""

    def __init__(
        self,
        urls: str | Sequence[str],
        *,
        token: TokenSource = None,
        timeout: float = 10,
        live_timeout: float = 45,
        retry_time: float = 30,
        wait_for_cluster: bool = False,
        poll: bool = False,
        headers: Mapping[str, str] | None = None,
        tls: ssl.SSLContext | None = None,
        batch_interval: float | None = None,
    ) -> None:
        settings = Settings(
            urls=[urls] if urls and isinstance(urls, str) else list(urls or ()),
            timeout=timeout,
            live_timeout=live_timeout,
            retry_time=retry_time,
            wait_for_cluster=wait_for_cluster,
            poll=poll,
            headers={name.lower(): value for name, value in (headers or {}).items()},
            tls=tls,
            batch_interval=batch_interval,
        )
        self._transport = Transport(settings, token)
        self._verifier = Verifier(self._transport)


class AsyncHoldfast(Client):
    """A client of one cluster. All durations are in seconds. It may be shared by tasks, threads and event loops."""

    def stream(self, name: str, content_type: str = JSON) -> AsyncStream:
        """A handle for a stream, which need not exist. The name is not percent-encoded."""
        return AsyncStream(self._transport, name, content_type)

    def subscription(self, name: str) -> AsyncSubscription:
        """A handle for a subscription, which need not exist."""
        return AsyncSubscription(self._transport, name)

    def chat(self, name: str, *, subscription: str | None = None) -> AsyncChat:
        """A handle for a chat, which need not exist. Its name is that of the stream of its conversation."""
        return AsyncChat(self._transport, self.history, name, subscription)

    def chats(self, name: str) -> AsyncChats:
        """A handle for all chats below a name, such as those of one user."""
        return AsyncChats(self._transport, name)

    @overload
    async def answer(
        self, pattern: str, generate: Generate, *, webhook: str, **options: Unpack[AnswerOptions]
    ) -> AsyncReceiver: ...

    @overload
    async def answer(self, pattern: str, generate: Generate, **options: Unpack[PoolOptions]) -> None: ...

    async def answer(self, pattern: str, generate: Generate, **options: Any) -> AsyncReceiver | None:
        """Subscribes to the chats that match a pattern, and answers their questions until `stop` is set.

        With the URL `webhook`, it returns a receiver instead: a function from the header `Webhook-Signature` and the
        raw body to the JSON body for the response.
        """
        answerer = Answerer(self._transport, pattern, generate, options)
        handler = answerer.handler(self.respond)
        await answerer.subscribe()

        async def receive(signature: str | None, body: bytes | str) -> dict[str, Any]:
            webhook = await self.verify_webhook(answerer.subscription, signature, body)
            return await self.handle_webhook(webhook, handler, timeout=answerer.timeout)

        if answerer.webhook:
            return receive
        await self.work(answerer.subscription, handler, timeout=answerer.timeout, **answerer.pool)
        return None

    async def respond(
        self,
        stream: str,
        source: Source,
        *,
        content_type: str = "text/plain",
        idle_timeout: int | EllipsisType | None = ...,
        ttl: int | None = None,
        headers: Mapping[str, str] | None = None,
        on_created: Callable[[], object] | None = None,
        encode: Encode | None = None,
        job: Job | None = None,
        max_attempts: int | None = None,
        retry_after_tools: bool = False,
        source_thread: bool = False,
    ) -> Ending:
        """Creates a stream, stores the chunks of `source`, and closes both. Another client's close stops it.

        A function as `source` is called only once this call owns the stream. `encode` converts each chunk. With `job`,
        a failure leaves the stream open for the job's next attempt. `idle_timeout` is 60, or 3600 with `job`.
        No attempt follows a finished tool, unless `retry_after_tools` is set.
        """
        require(job is not None or max_attempts is None, "max_attempts needs job")
        require(job is not None or not retry_after_tools, "retry_after_tools needs job")
        require(encode is None or callable(encode), f"encode must be a function, not {type(encode).__name__}")
        if isinstance(idle_timeout, EllipsisType):
            idle_timeout = _IDLE_TIMEOUT if job is None else _IDLE_TIMEOUT_WITH_JOB
        chunks = Chunks(is_json(content_type), encode, is_prose(source))
        copier = Copier(source, chunks, in_caller=not source_thread)
        # What cancels a blocking call is a signal or a deadline, never a stop.
        is_blocking = running_loop() is io_loop()
        running = job or current_job.get()

        def is_aborted_by_caller() -> bool:
            has_job_ended = running is not None and running.cancelled.is_set()
            return not (is_blocking or has_job_ended or is_shutting_down() or self._transport.is_closed)

        target = Target(self._transport, stream, content_type)
        response = Response(target, copier, ttl, idle_timeout, headers or {}, on_created, is_aborted_by_caller)
        with watch_shutdown() as is_shutting_down:
            return await self._respond(response, job, max_attempts, retry_after_tools)

    @operation
    async def _respond(
        self, response: Response, job: Job | None, max_attempts: int | None, retry_after_tools: bool
    ) -> Ending:
        # The first call in a forked process has just reset the access token.
        response.target.author = self._transport.author()
        try:
            attempt = (
                SingleAttempt(response) if job is None else JobAttempt(response, job, max_attempts, retry_after_tools)
            )
            return await attempt.run()
        finally:
            await response.release()

    @operation
    async def cancel(
        self, stream: str, *, create: bool = False, content_type: str = "text/plain", ttl: int | None = None
    ) -> Ending:
        """Closes a stream as `cancelled`, which stops its `respond()` in any process.

        With `create`, a missing stream is created closed, so that a response that has not begun never does.
        """
        target = Target(self._transport, stream, content_type)
        return await (cancel_or_create(target, ttl) if create else cancel_existing(target))

    @operation
    async def read(
        self, stream: str, *, last: int | None = None, since: datetime | None = None, snapshot: bool = False
    ) -> list[Message]:
        """Returns the messages so far. It raises if the stream is missing, trimmed, failed or abandoned."""
        reader = Reader(self._transport, [stream], None, None, last, since, snapshot, live=False)
        return await read_all(reader, stream)

    @operation
    async def fork(
        self,
        source: str,
        target: str,
        *,
        offset: str | None = None,
        ttl: int | None = None,
        headers: Mapping[str, str] | None = None,
    ) -> str:
        """Creates `target` with the data of `source` before `offset`, or its tail. Returns the fork's tail."""
        # The tail may move before a retry, which would then conflict with the first attempt.
        if offset is None:
            tail = await self._transport.send(Call("GET", stream_path(source), {"offset": "now", **QUALIFIED}))
            offset = tail.headers["stream-next-offset"]
        fields = {"content-type": None, "stream-forked-from": stream_path(source), "stream-fork-offset": offset}
        fork = Target(self._transport, target, JSON)
        created = await fork.create(ttl, None, {**fields, **(headers or {})})
        return created.headers["stream-next-offset"]

    @operation
    async def snapshot(self, stream: str, offset: str, value: object, *, content_type: str = JSON) -> None:
        """Publishes `value` as the state before `offset`. Readers get the elements of a list as separate messages."""
        require(isinstance(offset, str), f"offset must be a str such as message.next, not {type(offset).__name__}")
        path = stream_path(stream, "snapshot")
        body = encode(value, is_json(content_type))
        headers = {"content-type": content_type}
        call = Call("PUT", path, {"offset": offset}, headers, body, author=self._transport.author())
        await self._transport.send(call)

    @operation
    async def request(
        self,
        method: str,
        path: str,
        *,
        query: Mapping[str, object] | None = None,
        headers: Mapping[str, str] | None = None,
        body: bytes | str | dict[str, Any] = b"",
        idempotent: bool | None = None,
    ) -> HttpResponse:
        """Sends any request of the HTTP API, with the access token and failover. It raises an error response.

        `path` is percent-encoded, and a `dict` is sent as JSON. A request whose outcome is unknown is repeated only if
        it is `idempotent`, which by default only reads are.
        """
        require(isinstance(path, str) and path.startswith("/"), f"path must begin with a slash, but is {path!r}")
        is_read = method.upper() in ("GET", "HEAD", "OPTIONS")
        parameters = {
            name: str(value).lower() if isinstance(value, bool) else value for name, value in (query or {}).items()
        }
        content = body if isinstance(body, dict) else encode(body, as_json=False)
        call = Call(method.upper(), path, parameters, dict(headers or {}), content, is_raw=True)
        call.is_live = "live" in parameters or "live=" in path.partition("?")[2]
        call.is_idempotent = is_read if idempotent is None else idempotent
        call.author = None if is_read else self._transport.author()
        return await self._transport.send(call)

    def history(
        self,
        stream: str,
        *,
        last: int | None = None,
        since: datetime | None = None,
        snapshot: bool = False,
        position: Position | None = None,
        live: bool = True,
        heartbeat: float | None = None,
    ) -> AsyncHistory:
        """Yields the updates of a stream until it is closed or, without `live`, up to its tail.

        After `heartbeat` seconds without an update, it yields one of the type `heartbeat`.
        """
        require(
            heartbeat is None or 0.001 <= heartbeat <= 86_400,
            f"heartbeat must be 0.001 to 86400 seconds, not {heartbeat}",
        )
        saved = None if position is None else {stream: position}
        reader = Reader(self._transport, [stream], None, saved, last, since, snapshot, live, ends_at_close=True)
        return AsyncHistory(reader, stream, (heartbeat, Update("heartbeat", stream)) if heartbeat else None)

    def follow(
        self,
        streams: Iterable[str] | None = None,
        *,
        prefix: str | None = None,
        last: int | None = None,
        since: datetime | None = None,
        snapshot: bool = False,
        positions: Mapping[str, Position] | None = None,
    ) -> AsyncFollow:
        """Yields the updates of a list of streams, or of all with a prefix, over one connection."""
        return AsyncFollow(Reader(self._transport, streams, prefix, positions, last, since, snapshot))

    @operation
    async def work(
        self,
        subscription: str,
        handler: Handler,
        *,
        concurrency: int = 1,
        stop: asyncio.Event | threading.Event | None = None,
        timeout: float | None = None,
        turn: float = DEFAULT_TURN,
        on_close: CloseHandler | None = None,
        worker: str | None = None,
    ) -> None:
        """Passes the messages of a pull-wake subscription to `handler`, at least once, until `stop` is set."""
        handling = Handling(handler, on_close, timeout, turn, (stop or threading.Event()).is_set)
        worker = worker or f"worker-{uuid.uuid4().hex[:8]}"
        pool = Pool(self._transport, subscription_path(subscription), handling, concurrency, worker)
        await pool.run()

    @operation
    async def verify_webhook(self, subscription: str, signature: str | None, body: bytes | str) -> Webhook:
        """Checks the header `Webhook-Signature` against the raw body, or raises `InvalidWebhook`."""
        return await self._verifier.verify(subscription, signature, body)

    @operation
    async def handle_webhook(
        self,
        webhook: Webhook,
        handler: Handler,
        *,
        timeout: float | None = None,
        turn: float | None = None,
        on_close: CloseHandler | None = None,
        acknowledge: bool = False,
    ) -> dict[str, Any]:
        """Passes the messages of a webhook to `handler`, and returns the JSON body for the response.

        Only a successful response acknowledges them, unless `acknowledge` is set.
        """
        handling = Handling(handler, on_close, timeout, turn, acknowledges=acknowledge)
        wake = Wake(self._transport, subscription_path(webhook.subscription), webhook.body, handling)
        await wake.run()
        return wake.response()

    async def list_streams(self, prefix: str) -> AsyncIterator[StreamInfo]:
        """Yields the streams of a bucket, or those with a prefix such as `rooms/team-`, sorted by name."""
        cursor = None
        while True:
            entries, cursor = await self._list(prefix, cursor)
            for name, entry in entries.items():
                closed = entry["status"] == "closed"
                reason = entry.get("close_reason", "complete") if closed else None
                yield StreamInfo(name, entry["content_type"], closed, reason, entry["tail_offset"])
            if not cursor:
                return

    @operation
    async def _list(self, prefix: str, after: str | None) -> tuple[dict[str, Any], str | None]:
        return await list_page(self._transport, prefix, after=after)

    @operation
    async def reset_token(self) -> None:
        """Discards the cached access token, and reconnects live reads. Call it when the user changes."""
        self._transport.tokens.reset()
        for reconnect in self._transport.readers.values():
            reconnect()

    async def aclose(self) -> None:
        """Cancels the calls in progress, flushes the open writers, and closes the connections."""
        await run_async(self._transport.close())

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.aclose()
