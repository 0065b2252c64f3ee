"""Every public call that can wait, for both APIs. During an outage, none of these returns by itself."""

import inspect
import time
from collections.abc import AsyncIterable
from contextlib import AbstractAsyncContextManager

from holdfast import Webhook

START, TAIL = f"{0:020}~1", f"{9:020}~1"
POSITION = {"next": TAIL, "oldest": TAIL}
WAKE = {
    "wake_id": "wake",
    "generation": 1,
    "callback_token": "token",
    "lease_ttl_ms": 600_000,
    "fence": "f" * 41,
    "streams": [{"path": "a/b", "has_pending": True, "acked_offset": START, "tail_offset": TAIL}],
}


async def settled(result):
    return await result if inspect.iscoroutine(result) else result


async def first(iterable):
    return await anext(aiter(iterable)) if isinstance(iterable, AsyncIterable) else next(iter(iterable))


def close(closable):
    return closable.aclose() if hasattr(closable, "aclose") else closable.close()


def writing(step, **options):
    """Takes a step with a writer that has buffered a value, within its `with` block."""

    async def call(client):
        async def append_and_step():
            receipt = await settled(writer.append(1))
            await settled(step(writer, receipt))

        writer = client.stream("a/b").writer(**options)
        if isinstance(writer, AbstractAsyncContextManager):
            async with writer:
                await append_and_step()
        else:
            with writer:
                await append_and_step()

    return call


async def wait_for_receipt(writer, receipt):
    return await receipt if isinstance(writer, AbstractAsyncContextManager) else receipt.result()


async def close_with_a_writer(client):
    await settled(client.stream("a/b").writer().append(1))
    await settled(close(client))


def verify_webhook(client):
    return client.verify_webhook("a", f"t={int(time.time())},kid=key,ed25519={'a' * 86}", b"{}")


# By the name of the blocking class and its method.
CALLS = {
    "Holdfast.answer": lambda client: client.answer("a/*", lambda messages: ""),
    "Holdfast.cancel": lambda client: client.cancel("a/b", create=True),
    "Holdfast.close": close_with_a_writer,
    "Holdfast.follow": lambda client: first(client.follow(prefix="a/")),
    "Holdfast.fork": lambda client: client.fork("a/b", "a/c"),
    "Holdfast.handle_webhook": lambda client: client.handle_webhook(Webhook("a", 1, WAKE), print),
    "Holdfast.history": lambda client: first(client.history("a/b")),
    "Holdfast.list_streams": lambda client: first(client.list_streams("a/")),
    "Holdfast.read": lambda client: client.read("a/b"),
    "Holdfast.request": lambda client: client.request("GET", "/v1/stream/a/b"),
    "Holdfast.respond": lambda client: client.respond("a/b", "text"),
    "Holdfast.snapshot": lambda client: client.snapshot("a/b", TAIL, 1),
    "Holdfast.verify_webhook": verify_webhook,
    "Holdfast.work": lambda client: client.work("a", print),
    "Chat.ask": lambda client: client.chat("a/b").ask("id", "Why?"),
    "Chat.decide": lambda client: client.chat("a/b").decide("id", []),
    "Chat.delete": lambda client: client.chat("a/b").delete(),
    "Chat.follow": lambda client: first(client.chat("a/b").follow()),
    "Chat.fork": lambda client: client.chat("a/b").fork("a/c"),
    "Chat.read": lambda client: client.chat("a/b").read(),
    "Chat.rename": lambda client: client.chat("a/b").rename("Title"),
    "Chat.stop": lambda client: client.chat("a/b").stop("id"),
    "Chats.delete": lambda client: client.chats("a/b").delete(),
    "Chats.list": lambda client: client.chats("a/b").list(),
    "Follow.older": lambda client: client.follow(["a/b"], positions={"a/b": POSITION}).older("a/b"),
    "History.older": lambda client: client.history("a/b", position=POSITION).older(),
    "Receipt.result": writing(wait_for_receipt),
    "Stream.append": lambda client: client.stream("a/b").append(1),
    "Stream.close": lambda client: client.stream("a/b").close(),
    "Stream.create": lambda client: client.stream("a/b").create(),
    "Stream.delete": lambda client: client.stream("a/b").delete(),
    "Stream.info": lambda client: client.stream("a/b").info(),
    "Stream.read": lambda client: client.stream("a/b").read(),
    "Stream.writer": writing(lambda *_: None),
    "Subscription.create": lambda client: client.subscription("a").create(
        pattern="a/*", wake_stream="wake/a", start="now"
    ),
    "Subscription.delete": lambda client: client.subscription("a").delete(),
    "Subscription.pause": lambda client: client.subscription("a").pause(),
    "Subscription.resume": lambda client: client.subscription("a").resume(),
    "Subscription.retry": lambda client: client.subscription("a").retry(),
    "Subscription.seek": lambda client: client.subscription("a").seek("a/b", TAIL),
    "Subscription.status": lambda client: client.subscription("a").status(),
    "Subscription.update": lambda client: client.subscription("a").update(lease=5),
    "Writer.append": writing(lambda writer, _: writer.append(2), max_buffer_bytes=1),
    "Writer.close": writing(lambda writer, _: close(writer)),
    "Writer.flush": writing(lambda writer, _: writer.flush()),
}
# A client on which only an interruption ends a call. `timeout` bounds the cleanup that follows it.
PATIENT = {"timeout": 0.3, "retry_time": 3600, "wait_for_cluster": True}
# A timeout ends these, because they are not repeated.
NOT_IDEMPOTENT = ("Stream.delete", "Subscription.seek")


def options_of(name):
    return PATIENT | {"timeout": 3600} if name in NOT_IDEMPOTENT else PATIENT


def call_blocking(name, client):
    result = CALLS[name](client)
    if inspect.iscoroutine(result):
        # With a blocking client, the coroutines above never suspend.
        result.send(None)
        raise AssertionError(f"{name} has suspended")
