"""The driver of ci/suites/client-faults for the asyncio API or, with --blocking, the blocking one."""

import asyncio
import itertools
import json
import logging
import os
import sys
import threading
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import AsyncExitStack, contextmanager
from functools import partial
from typing import Any

from holdfast import AsyncHoldfast, Holdfast, HoldfastError, Job, Message, QuestionContext, Receipt

IS_BLOCKING = "--blocking" in sys.argv
# Reentrant, because the garbage collector may finalize a source, which reports that.
output = threading.RLock()
call_numbers = itertools.count()
replies: dict[int, Future[Any]] = {}
clients: dict[str | None, Any] = {}
running: dict[str | None, "Command"] = {}


def emit(**line: object) -> None:
    with output:
        print(json.dumps(line) + "\n", end="", flush=True)


def describe(error: BaseException) -> dict[str, object]:
    return {"code": getattr(error, "code", None), "message": repr(error)}


class ProviderError(Exception):
    def __init__(self, status_code: int) -> None:
        super().__init__("the provider has rejected the request")
        self.status_code = status_code


async def invoke(method: Callable[..., Any], *args: object, **options: object) -> Any:
    return await (asyncio.to_thread(method, *args, **options) if IS_BLOCKING else method(*args, **options))


class Command:
    def __init__(self, fields: dict[str, Any]) -> None:
        self.fields = fields
        # Of the blocking API, only a loop can be ended from another thread.
        self.interrupt: Callable[[], object] | None = None

    @property
    def client(self) -> Any:
        return clients[self.fields.get("client")]

    async def run(self) -> None:
        fields, task = self.fields, asyncio.current_task()
        assert task
        running[fields.get("label")] = self
        if not IS_BLOCKING:
            self.interrupt = task.cancel
        if "deadlineMs" in fields:
            task.get_loop().call_later(fields["deadlineMs"] / 1000, self.expire)
        try:
            emit(id=fields["id"], result=await getattr(self, fields["op"])(fields))
        except (Exception, asyncio.CancelledError) as error:  # noqa: BLE001
            emit(id=fields["id"], error=describe(error))
        finally:
            running.pop(fields.get("label"), None)

    def expire(self) -> None:
        """Cancels the task, as `asyncio.timeout()` does. The package cannot tell that from any other cancellation."""
        if self.fields.get("label") in running and self.interrupt:
            self.send("aborted")
            self.interrupt()

    def try_interrupt(self) -> bool:
        if self.interrupt:
            self.interrupt()
        return self.interrupt is not None

    def send(self, name: str, argument: object = None) -> Future[Any]:
        reply = replies[(number := next(call_numbers))] = Future()
        reply.set_running_or_notify_cancel()
        emit(id=self.fields["id"], call=number, name=name, argument=argument)
        return reply

    def ask(self, name: str, argument: object = None) -> Awaitable[Any]:
        return asyncio.wrap_future(self.send(name, argument))

    def callback(self, name: str) -> Callable[[], Any]:
        async def asynchronous() -> Any:
            return await self.ask(name)

        return (lambda: self.send(name).result()) if IS_BLOCKING else asynchronous

    async def connect(self, fields: dict[str, Any]) -> None:
        clients[fields.get("client")] = (Holdfast if IS_BLOCKING else AsyncHoldfast)(
            fields["urls"],
            token=self.callback("token"),
            timeout=fields["timeoutMs"] / 1000,
            live_timeout=fields["liveTimeoutMs"] / 1000,
            retry_time=fields["retryMs"] / 1000,
        )

    async def disconnect(self, fields: dict[str, Any]) -> None:
        client = clients.pop(fields["client"])
        await invoke(client.close if IS_BLOCKING else client.aclose)

    async def reset(self, _: dict[str, Any]) -> None:
        await invoke(self.client.reset_token)

    async def abort(self, fields: dict[str, Any]) -> bool:
        return fields["target"] not in running or running[fields["target"]].try_interrupt()

    async def cancel(self, fields: dict[str, Any]) -> object:
        return (await invoke(self.client.cancel, fields["stream"], create=fields["create"])).close_reason

    async def read(self, fields: dict[str, Any]) -> object:
        return [message.value for message in await invoke(self.client.read, fields["stream"], last=fields.get("last"))]

    async def create(self, fields: dict[str, Any]) -> None:
        await invoke(self.client.stream(fields["stream"]).create)

    async def close(self, fields: dict[str, Any]) -> None:
        await invoke(self.client.stream(fields["stream"]).close)

    async def append(self, fields: dict[str, Any]) -> None:
        await invoke(self.client.stream(fields["stream"]).append, fields["value"], key=fields.get("key"))

    async def write(self, fields: dict[str, Any]) -> None:
        async def report(value: object, receipt: Receipt) -> None:
            try:
                await self.ask("settled", {"value": value, "offset": await receipt})
            except HoldfastError as error:
                await self.ask("settled", {"value": value, "error": describe(error)})

        writer, reports = self.client.stream(fields["stream"]).writer(), []
        async with AsyncExitStack() as stack:
            if IS_BLOCKING:
                stack.push_async_callback(invoke, writer.close)
            else:
                await stack.enter_async_context(writer)
            while (values := await self.ask("next")) is not None:
                for value in values:
                    reports.append(asyncio.create_task(report(value, await invoke(writer.append, value))))
            await asyncio.gather(*reports)

    async def respond(self, fields: dict[str, Any]) -> object:
        return (await invoke(self.call_respond, fields)).close_reason

    def call_respond(self, fields: dict[str, Any], job: Job | None = None) -> Any:
        label = fields.get("label")

        def release() -> None:
            if label:
                self.send("released", label)

        def blocking() -> Iterator[str]:
            try:
                while (chunk := self.send("next", label).result()) is not None:
                    yield chunk
            finally:
                release()

        async def asynchronous() -> AsyncIterator[str]:
            try:
                while (chunk := await self.ask("next", label)) is not None:
                    yield chunk
            finally:
                release()

        source = blocking() if IS_BLOCKING else asynchronous()
        if "maxAttempts" in fields:
            return self.client.respond(fields["stream"], source, job=job, max_attempts=fields["maxAttempts"])
        return self.client.respond(fields["stream"], source, idle_timeout=fields["idleMs"] // 1000)

    async def history(self, fields: dict[str, Any]) -> None:
        loop = self.client.history(fields["stream"], position=fields["from"], last=fields.get("last"))
        await self.iterate(loop, "position")

    async def follow(self, fields: dict[str, Any]) -> None:
        loop = self.client.follow(fields["streams"], positions=fields["from"], last=fields.get("last"))
        await self.iterate(loop, "positions")

    async def iterate(self, loop: Any, position: str) -> None:
        self.interrupt = self.interrupt or loop.close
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
            start="now",
            lease=fields["leaseMs"] / 1000,
            concurrency=fields["concurrency"],
            max_attempts=fields["maxAttempts"],
        )

    async def work(self, fields: dict[str, Any]) -> None:
        def argument(message: Message, job: Job) -> object:
            return {"stream": job.stream, "value": message.value, "generation": job.generation, "attempt": job.attempt}

        @contextmanager
        def reporting(response: dict[str, Any]) -> Iterator[dict[str, object]]:
            report = {"label": response["label"]}
            try:
                yield report
            except BaseException as error:
                report["error"] = describe(error)
                rethrows = "maxAttempts" in response and not response.get("catchesErrors")
                if rethrows or not isinstance(error, Exception):
                    raise
            finally:
                self.send("responded", report)

        def blocking(message: Message, job: Job) -> None:
            if response := self.send("job", argument(message, job)).result():
                with reporting(response) as report:
                    report["result"] = self.call_respond(response, job).close_reason

        async def asynchronous(message: Message, job: Job) -> None:
            reply = self.send("job", argument(message, job))
            try:
                response = await asyncio.wrap_future(reply)
            except asyncio.CancelledError as error:
                reply.add_done_callback(partial(report_cancelled, error))
                raise
            if response:
                with reporting(response) as report:
                    report["result"] = (await self.call_respond(response, job)).close_reason

        def report_cancelled(error: BaseException, reply: Future[Any]) -> None:
            """The suite expects a report of each response that it has ordered, even if that never began."""
            if not reply.exception() and (response := reply.result()):
                self.send("responded", {"label": response["label"], "error": describe(error)})

        stop = threading.Event()
        self.send("stopped").add_done_callback(lambda _: stop.set())
        await invoke(
            self.client.work,
            fields["subscription"],
            blocking if IS_BLOCKING else asynchronous,
            concurrency=fields["concurrency"],
            timeout=fields["timeoutMs"] / 1000 if "timeoutMs" in fields else None,
            stop=stop,
        )

    @property
    def chat(self) -> Any:
        return self.client.chat(self.fields["stream"], subscription=self.fields.get("subscription"))

    async def answer(self, fields: dict[str, Any]) -> None:
        def begin(messages: object, question: QuestionContext) -> Future[Any]:
            names = ("id", "prompt", "input", "decisions")
            turns = [{name: turn.get(name) for name in names} for turn in question.turns]
            return self.send("generate", {"question": question.id, "messages": messages, "turns": turns})

        def step(model: int, key: str, idempotency_key: str) -> Future[Any]:
            return self.send("step", {"model": model, "key": key, "idempotencyKey": idempotency_key})

        def blocking_step(model: int, key: str, idempotency_key: str) -> Any:
            return step(model, key, idempotency_key).result()

        async def asynchronous_step(model: int, key: str, idempotency_key: str) -> Any:
            return await asyncio.wrap_future(step(model, key, idempotency_key))

        def blocking(messages: object, question: QuestionContext) -> Iterator[object]:
            model = begin(messages, question).result()
            while instruction := self.send("next", model).result():
                if "status" in instruction:
                    raise ProviderError(instruction["status"])
                if key := instruction.get("once"):
                    result = question.once(key, partial(blocking_step, model, key))
                    self.send("stepped", {"model": model, "result": result}).result()
                else:
                    yield instruction["value"]

        async def asynchronous(messages: object, question: QuestionContext) -> AsyncIterator[object]:
            model = await asyncio.wrap_future(begin(messages, question))
            while instruction := await self.ask("next", model):
                if "status" in instruction:
                    raise ProviderError(instruction["status"])
                if key := instruction.get("once"):
                    result = await question.once(key, partial(asynchronous_step, model, key))
                    await self.ask("stepped", {"model": model, "result": result})
                else:
                    yield instruction["value"]

        stop = threading.Event()
        self.send("stopped").add_done_callback(lambda _: stop.set())
        generate = blocking if IS_BLOCKING else asynchronous
        options = {"subscription": fields["subscription"], "content_type": fields["contentType"], "stop": stop}
        await invoke(self.client.answer, fields["stream"], generate, **options)

    async def question(self, fields: dict[str, Any]) -> None:
        options = {"parent": fields["parent"]} if "parent" in fields else {}
        await invoke(self.chat.ask, fields["question"], fields["input"], **options)

    async def decide(self, fields: dict[str, Any]) -> object:
        return await invoke(self.chat.decide, fields["question"], fields["decisions"])

    async def delete(self, _: dict[str, Any]) -> None:
        await invoke(self.chat.delete)

    async def stop(self, fields: dict[str, Any]) -> object:
        return (await invoke(self.chat.stop, fields["question"])).close_reason

    async def turns(self, _: dict[str, Any]) -> object:
        return [
            {
                "id": turn.id,
                "prompt": turn.prompt,
                "text": turn.text,
                "outcome": turn.close_reason,
                "finishReason": turn.finish_reason,
            }
            for turn in await invoke(self.chat.read)
        ]

    async def events(self, fields: dict[str, Any]) -> None:
        events = self.chat.follow(after=fields.get("after"))
        while not await self.ask("event", await invoke(next if IS_BLOCKING else anext, events)):
            pass
        await invoke(events.close if IS_BLOCKING else events.aclose)


def main() -> None:
    # The suite causes failed jobs, retries and lost leases on purpose.
    logging.getLogger("holdfast").addFilter(lambda record: record.levelno >= logging.ERROR and not record.exc_info)
    loop = asyncio.new_event_loop()
    # Each blocking call of each program occupies a thread.
    loop.set_default_executor(ThreadPoolExecutor(2000))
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
