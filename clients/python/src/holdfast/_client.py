"""The asyncio API."""

import asyncio
import ssl
import threading
import uuid
from collections.abc import AsyncIterator, Callable, Iterable, Mapping, Sequence
from datetime import datetime
from typing import Any

from typing_extensions import Self

from ._errors import NotFound
from ._loops import AsyncFollow, AsyncHistory
from ._positions import Position
from ._reader import Reader
from ._respond import Source, respond
from ._runtime import run_async
from ._stream import AsyncStream, StreamInfo
from ._subscription import AsyncSubscription
from ._tokens import TokenSource
from ._transport import Call, Transport, operation
from ._wake import CloseHandler, Handler, Handling, Wake
from ._webhook import Verifier, Webhook
from ._wire import JSON, segment, stream_path, subscription_path
from ._work import Pool
from ._writes import Ending, Target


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
    ) -> None:
        self._transport = Transport(
            urls, token, timeout, live_timeout, retry_time, wait_for_cluster, poll, headers, tls
        )
        self._verifier = Verifier(self._transport)


class AsyncHoldfast(Client):
    """A client of one cluster. All durations are in seconds. It may be shared by tasks, threads and event loops."""

    def stream(self, name: str, content_type: str = JSON) -> AsyncStream:
        """A handle for a stream, which need not exist. The name is not percent-encoded."""
        return AsyncStream(self._transport, name, content_type)

    def subscription(self, name: str) -> AsyncSubscription:
        """A handle for a subscription, which need not exist."""
        return AsyncSubscription(self._transport, name)

    @operation
    async def respond(
        self,
        stream: str,
        source: Source,
        *,
        content_type: str = "text/plain",
        idle_timeout: int | None = 60,
        ttl: int | None = None,
        headers: Mapping[str, str] | None = None,
        on_created: Callable[[], object] | None = None,
    ) -> Ending:
        """Creates a stream, stores the chunks of `source`, and closes both. Another client's close stops it."""
        target = Target(self._transport, stream_path(stream), content_type)
        return await respond(target, source, ttl, idle_timeout, headers, on_created)

    async def cancel(self, stream: str) -> Ending:
        """Closes a stream as `cancelled`, which stops its `respond()` in any process."""
        return await self.stream(stream).close("cancelled")

    def history(
        self,
        stream: str,
        *,
        last: int | None = None,
        since: datetime | None = None,
        snapshot: bool = False,
        position: Position | None = None,
        live: bool = True,
    ) -> AsyncHistory:
        """Yields the updates of a stream until it is closed or, without `live`, up to its tail."""
        saved = None if position is None else {stream: position}
        reader = Reader(self._transport, [stream], None, saved, last, since, snapshot, live, ends_at_close=True)
        return AsyncHistory(reader, stream)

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
        turn: float = 2,
        on_close: CloseHandler | None = None,
        worker: str | None = None,
    ) -> None:
        """Passes the messages of a pull-wake subscription to `handler`, at least once, until `stop` is set."""
        handling = Handling(handler, on_close, timeout, turn, (stop or threading.Event()).is_set)
        worker = worker or f"worker-{uuid.uuid4().hex[:8]}"
        await Pool(self._transport, subscription_path(subscription), handling, concurrency, worker).run()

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
        turn: float = 2,
        on_close: CloseHandler | None = None,
    ) -> dict[str, Any]:
        """Passes the messages of a webhook to `handler`, and returns the JSON body for the response."""
        handling = Handling(handler, on_close, timeout, turn)
        wake = Wake(self._transport, subscription_path(webhook.subscription), webhook.body, handling)
        await wake.run()
        return wake.response()

    async def list_streams(self, prefix: str) -> AsyncIterator[StreamInfo]:
        """Yields the streams of a bucket, or those with a prefix such as `rooms/team-`, sorted by name."""
        bucket, _, start = prefix.partition("/")
        page: dict[str, Any] = {"has_more": True, "next_cursor": None}
        while page["has_more"]:
            page = await self._list(bucket, {"prefix": start, "after": page["next_cursor"]})
            for entry in page["streams"]:
                name, closed = f"{bucket}/{entry['stream_id']}", entry["status"] == "closed"
                reason = entry.get("close_reason", "complete") if closed else None
                yield StreamInfo(name, entry["content_type"], closed, reason, entry["tail_offset"])

    @operation
    async def _list(self, bucket: str, query: dict[str, Any]) -> Any:
        try:
            return (await self._transport.send(Call("GET", f"/{segment(bucket)}/streams", query))).json()
        except NotFound as error:
            if error.code != "bucket_not_found":
                raise
            return {"has_more": False, "streams": []}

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
