"""The driver of ci/clients for the asyncio API or, with --blocking, the blocking one."""

import asyncio
import itertools
import json
import logging
import os
import sys
import threading
from collections.abc import AsyncIterator, Awaitable, Callable
from concurrent.futures import Future, ThreadPoolExecutor
from functools import partial
from typing import Any

from holdfast import AsyncHoldfast, Holdfast, HoldfastError, Job, Message, Receipt

IS_BLOCKING = "--blocking" in sys.argv
output = threading.Lock()
call_numbers = itertools.count()
replies: dict[int, Future[Any]] = {}


def emit(**line: object) -> None:
    with output:
        print(json.dumps(line), flush=True)


def describe(error: Exception) -> dict[str, object]:
    return {"code": getattr(error, "code", None), "message": repr(error)}


async def invoke(method: Callable[..., Any], *args: object, **options: object) -> Any:
    return await (asyncio.to_thread(method, *args, **options) if IS_BLOCKING else method(*args, **options))


class Command:
    client: Any

    def __init__(self, fields: dict[str, Any]) -> None:
        self.fields = fields

    async def run(self) -> None:
        try:
            await getattr(self, self.fields["op"])(self.fields)
            emit(id=self.fields["id"], result=None)
        except Exception as error:  # noqa: BLE001
            emit(id=self.fields["id"], error=describe(error))

    def send(self, name: str, argument: object = None) -> Future[Any]:
        reply = replies[(number := next(call_numbers))] = Future()
        reply.set_running_or_notify_cancel()
        emit(id=self.fields["id"], call=number, name=name, argument=argument)
        return reply

    def ask(self, name: str, argument: object = None) -> Awaitable[Any]:
        return asyncio.wrap_future(self.send(name, argument))

    def callback(self, name: str, argument: Callable[..., object] = lambda: None) -> Callable[..., Any]:
        async def asynchronous(*args: object) -> Any:
            return await self.ask(name, argument(*args))

        return (lambda *args: self.send(name, argument(*args)).result()) if IS_BLOCKING else asynchronous

    async def connect(self, fields: dict[str, Any]) -> None:
        Command.client = (Holdfast if IS_BLOCKING else AsyncHoldfast)(
            fields["urls"],
            token=self.callback("token"),
            timeout=fields["timeoutMs"] / 1000,
            live_timeout=fields["liveTimeoutMs"] / 1000,
            retry_time=fields["retryMs"] / 1000,
        )

    async def create(self, fields: dict[str, Any]) -> None:
        await invoke(self.client.stream(fields["stream"]).create)

    async def close(self, fields: dict[str, Any]) -> None:
        await invoke(self.client.stream(fields["stream"]).close)

    async def append(self, fields: dict[str, Any]) -> None:
        await invoke(self.client.stream(fields["stream"]).append, fields["value"])

    async def write(self, fields: dict[str, Any]) -> None:
        async def report(value: object, receipt: Receipt) -> None:
            try:
                await self.ask("settled", {"value": value, "offset": await receipt})
            except HoldfastError as error:
                await self.ask("settled", {"value": value, "error": describe(error)})

        writer, reports = self.client.stream(fields["stream"]).writer(), []
        while (values := await self.ask("next")) is not None:
            for value in values:
                reports.append(asyncio.create_task(report(value, await invoke(writer.append, value))))
        await asyncio.gather(*reports)
        await invoke(writer.close if IS_BLOCKING else writer.aclose)

    async def respond(self, fields: dict[str, Any]) -> None:
        async def chunks() -> AsyncIterator[str]:
            while (chunk := await self.ask("next")) is not None:
                yield chunk

        source = iter(self.callback("next"), None) if IS_BLOCKING else chunks()
        await invoke(self.client.respond, fields["stream"], source, idle_timeout=fields["idleMs"] // 1000)

    async def history(self, fields: dict[str, Any]) -> None:
        await self.read(self.client.history(fields["stream"], position=fields["from"]), "position")

    async def follow(self, fields: dict[str, Any]) -> None:
        await self.read(self.client.follow(fields["streams"], positions=fields["from"]), "positions")

    async def read(self, loop: Any, position: str) -> None:
        advance = partial(next, iter(loop)) if IS_BLOCKING else partial(anext, aiter(loop))
        while update := await invoke(advance, None):
            seen = {name: getattr(update, name) for name in ("stream", "type", "values", "closed")}
            if await self.ask("update", {**seen, "outcome": update.close_reason, "position": getattr(loop, position)}):
                break

    async def subscribe(self, fields: dict[str, Any]) -> None:
        await invoke(
            self.client.subscription(fields["subscription"]).create,
            pattern=fields["pattern"],
            wake_stream=fields["wakeStream"],
            lease=fields["leaseMs"] / 1000,
            concurrency=fields["concurrency"],
            max_attempts=fields["maxAttempts"],
        )

    async def work(self, fields: dict[str, Any]) -> None:
        def argument(message: Message, job: Job) -> object:
            return {"stream": job.stream, "value": message.value, "generation": job.generation, "attempt": job.attempt}

        stop, handler = threading.Event(), self.callback("job", argument)
        self.send("stopped").add_done_callback(lambda _: stop.set())
        await invoke(self.client.work, fields["subscription"], handler, concurrency=fields["concurrency"], stop=stop)


def main() -> None:
    # The suite makes jobs fail on purpose.
    logging.getLogger("holdfast").addFilter(lambda record: not record.exc_info)
    loop = asyncio.new_event_loop()
    loop.set_default_executor(ThreadPoolExecutor(100))
    threading.Thread(target=loop.run_forever, daemon=True).start()
    for line in map(json.loads, sys.stdin.buffer):
        if "op" in line:
            asyncio.run_coroutine_threadsafe(Command(line).run(), loop)
        elif "error" in line:
            replies.pop(line["reply"]).set_exception(RuntimeError(line["error"]))
        else:
            replies.pop(line["reply"]).set_result(line.get("result"))
    # Blocking commands may still be running.
    os._exit(0)


main()
