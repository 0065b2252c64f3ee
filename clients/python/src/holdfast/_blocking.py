"""The blocking API. Its methods take their signatures, documentation and behaviour from the asyncio API."""

import functools
from collections.abc import Callable, Generator, Iterator
from typing import Any, Concatenate, TypeVar, overload

from typing_extensions import Self, Unpack

from ._chat import AsyncChat, ChatEvent
from ._chat_turns import LAST
from ._chat_worker import AnswerOptions, AsyncReceiver, Generate, PoolOptions, Receiver
from ._chats import AsyncChats
from ._client import AsyncHoldfast, Client
from ._loops import Follow, History
from ._runtime import Coro, Remote, T, io_loop, run_blocking, shared_loop
from ._stream import AsyncStream, StreamInfo
from ._subscription import AsyncSubscription
from ._transport import P, Transport
from ._writer import MAX_BATCH_BYTES, MAX_BUFFER_BYTES, Pipeline, Receipt

U = TypeVar("U")


def _blocking(method: Callable[Concatenate[Any, P], Coro[T]]) -> Callable[Concatenate[Any, P], T]:
    @functools.wraps(method)
    def wrapper(self: Any, /, *args: P.args, **kwargs: P.kwargs) -> T:
        transport: Transport = self._async._transport
        return run_blocking(transport.operate(lambda: method(self._async, *args, **kwargs)))

    return wrapper


def _converted(method: Callable[Concatenate[Any, P], T], convert: Callable[[T], U]) -> Callable[Concatenate[Any, P], U]:
    @functools.wraps(method)
    def wrapper(self: Any, /, *args: P.args, **kwargs: P.kwargs) -> U:
        return convert(method(self._async, *args, **kwargs))

    return wrapper


class Writer:
    """Stores values exactly once and in order, across outages of any length. It leaves the stream open."""

    def __init__(self, pipeline: Pipeline) -> None:
        self._pipeline = pipeline

    def append(self, value: object) -> Receipt:
        """Buffers a value, and blocks only while the buffer is full. The receipt or `flush()` has the outcome."""
        return self._pipeline.append_blocking(value)

    def flush(self) -> None:
        """Waits until all earlier appends are stored, and raises if one has failed."""
        run_blocking(self._pipeline.flush())

    def close(self) -> None:
        """Flushes, and stops the keep-alives."""
        run_blocking(self._pipeline.close())

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        run_blocking(self._pipeline.leave(error))


class Stream:
    def __init__(self, stream: AsyncStream) -> None:
        self.name = stream.name
        self._async = stream

    create = _blocking(AsyncStream.create)
    append = _blocking(AsyncStream.append)
    read = _blocking(AsyncStream.read)
    info = _blocking(AsyncStream.info)
    close = _blocking(AsyncStream.close)
    delete = _blocking(AsyncStream.delete)

    def writer(self, *, max_buffer_bytes: int = MAX_BUFFER_BYTES, max_batch_bytes: int = MAX_BATCH_BYTES) -> Writer:
        """Opens a writer, for many appends."""
        return Writer(Pipeline(self._async._target(), None, max_buffer_bytes, max_batch_bytes))


class Subscription:
    def __init__(self, subscription: AsyncSubscription) -> None:
        self.name = subscription.name
        self._async = subscription

    create = _blocking(AsyncSubscription.create)
    update = _blocking(AsyncSubscription.update)
    status = _blocking(AsyncSubscription.status)
    pause = _blocking(AsyncSubscription.pause)
    resume = _blocking(AsyncSubscription.resume)
    retry = _blocking(AsyncSubscription.retry)
    seek = _blocking(AsyncSubscription.seek)
    delete = _blocking(AsyncSubscription.delete)


class Chat:
    def __init__(self, chat: AsyncChat) -> None:
        self.name = chat.name
        self._async = chat

    ask = _blocking(AsyncChat.ask)
    decide = _blocking(AsyncChat.decide)
    stop = _blocking(AsyncChat.stop)
    rename = _blocking(AsyncChat.rename)
    fork = _blocking(AsyncChat.fork)
    delete = _blocking(AsyncChat.delete)
    read = _blocking(AsyncChat.read)

    def follow(
        self, *, last: int = LAST, after: str | None = None, heartbeat: float | None = None
    ) -> Generator[ChatEvent, None, None]:
        """Yields the last questions and then new ones, each followed by the updates of its answer.

        `after` is the `next` of a turn, and overrides `last`. An empty event follows `heartbeat` seconds of silence.
        """
        events = self._async.follow(last=last, after=after, heartbeat=heartbeat)

        async def advance() -> ChatEvent | None:
            return await anext(events, None)

        async def close() -> None:
            await events.aclose()

        try:
            while True:
                event = run_blocking(self._async._transport.operate(advance))
                if event is None:
                    return
                yield event
        finally:
            # It must not wait, because the garbage collector may run it on the I/O thread.
            Remote(io_loop(), close(), None)


class Chats:
    def __init__(self, chats: AsyncChats) -> None:
        self.name = chats.name
        self._async = chats

    list = _blocking(AsyncChats.list)
    delete = _blocking(AsyncChats.delete)


class Holdfast(Client):
    """A blocking client of one cluster. All durations are in seconds. It may be shared by threads."""

    @functools.cached_property
    def _async(self) -> AsyncHoldfast:
        client = AsyncHoldfast.__new__(AsyncHoldfast)
        client._transport = self._transport
        client._verifier = self._verifier
        return client

    stream = _converted(AsyncHoldfast.stream, Stream)
    subscription = _converted(AsyncHoldfast.subscription, Subscription)
    chat = _converted(AsyncHoldfast.chat, Chat)
    chats = _converted(AsyncHoldfast.chats, Chats)
    history = _converted(
        AsyncHoldfast.history, lambda history: History(history._reader, history.stream, history._heartbeat)
    )
    follow = _converted(AsyncHoldfast.follow, lambda follow: Follow(follow._reader))
    respond = _blocking(AsyncHoldfast.respond)
    cancel = _blocking(AsyncHoldfast.cancel)
    read = _blocking(AsyncHoldfast.read)
    fork = _blocking(AsyncHoldfast.fork)
    snapshot = _blocking(AsyncHoldfast.snapshot)
    request = _blocking(AsyncHoldfast.request)
    work = _blocking(AsyncHoldfast.work)
    verify_webhook = _blocking(AsyncHoldfast.verify_webhook)
    handle_webhook = _blocking(AsyncHoldfast.handle_webhook)
    reset_token = _blocking(AsyncHoldfast.reset_token)

    @overload
    def answer(
        self, pattern: str, generate: Generate, *, webhook: str, **options: Unpack[AnswerOptions]
    ) -> Receiver: ...

    @overload
    def answer(self, pattern: str, generate: Generate, **options: Unpack[PoolOptions]) -> None: ...

    def answer(self, pattern: str, generate: Generate, **options: Any) -> Receiver | None:
        """Subscribes to the chats that match a pattern, and answers their questions until `stop` is set.

        With the URL `webhook`, it returns a receiver instead: a function from the header `Webhook-Signature` and the
        raw body to the JSON body for the response.
        """
        # All answers share a loop, because the pooled connections of an SDK belong to one. Unlike in `respond()`, a
        # blocking source gets a thread of its own, so that a stop does not wait for its next chunk.
        loop = shared_loop()
        answering = self._transport.operate(lambda: self._async.answer(pattern, generate, **options))
        receiver: AsyncReceiver | None = run_blocking(answering, loop)
        if receiver is None:
            return None

        def receive(signature: str | None, body: bytes | str) -> dict[str, Any]:
            # The process may have forked since, so the loop is looked up again.
            loop = shared_loop()
            return run_blocking(self._transport.operate(lambda: receiver(signature, body)), loop)

        return receive

    def list_streams(self, prefix: str) -> Iterator[StreamInfo]:
        """Yields the streams of a bucket, or those with a prefix such as `rooms/team-`, sorted by name."""
        streams = self._async.list_streams(prefix)

        async def advance() -> StreamInfo | None:
            return await anext(streams, None)

        while stream := run_blocking(self._transport.operate(advance)):
            yield stream

    def close(self) -> None:
        """Cancels the calls in progress, flushes the open writers, and closes the connections."""
        run_blocking(self._transport.close())

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()
