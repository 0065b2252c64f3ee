"""Answers the questions of chats, in a pool of workers or in the receiver of a webhook."""

import asyncio
import inspect
import threading
from collections.abc import AsyncIterable, Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import Any, TypedDict

from ._chat_answering import Answering, AnswerSettings, QuestionContext
from ._chat_conversation import Conversation, conversation_of
from ._chat_layout import asked_in, bucket_of, is_record, title_in
from ._chat_subscription import subscribe_to_chats
from ._errors import invalid, require
from ._job import Job
from ._runtime import Coro, Interrupted, in_thread, log
from ._stop import until_overdue, watch_stop
from ._transport import Transport, operation
from ._wake import Handler
from ._wire import Message, is_json

Generate = Callable[[Conversation], object] | Callable[[Conversation, QuestionContext], object]
AsyncReceiver = Callable[[str | None, bytes | str], Coro[dict[str, Any]]]
Receiver = Callable[[str | None, bytes | str], dict[str, Any]]


class AnswerOptions(TypedDict, total=False):
    subscription: str | None
    turns: int
    timeout: float | None
    max_attempts: int
    content_type: str
    retry_after_tools: bool


class PoolOptions(AnswerOptions, total=False):
    concurrency: int
    stop: asyncio.Event | threading.Event | None
    worker: str | None


class Answerer:
    """One call of `answer()`. It rejects invalid arguments, whose errors would recur in every job."""

    def __init__(self, transport: Transport, pattern: str, generate: Generate, options: dict[str, Any]) -> None:
        is_webhook = "webhook" in options
        schema = AnswerOptions if is_webhook else PoolOptions
        known = {"webhook", *schema.__optional_keys__}
        require(options.keys() <= known, f"answer() takes none of {sorted(options.keys() - known)} here")
        self._transport = transport
        self._pattern = pattern
        self._generate: Callable[..., Any] = generate
        self._takes_question = _takes_question(generate)
        bucket = bucket_of(pattern)
        self.subscription: str = options.get("subscription") or bucket
        self.webhook: str | None = options.get("webhook")
        self.timeout: float | None = options.get("timeout", 300)
        self.pool: dict[str, Any] = {"concurrency": 16} | _pick(options, "concurrency", "stop", "worker")
        self._turns: int = options.get("turns", 10)
        self._response = _pick(options, "content_type", "max_attempts", "retry_after_tools")
        # An unset variable must not turn a receiver into a worker, which would never return.
        require(not is_webhook or bool(self.webhook), f"webhook must be a URL, not {self.webhook!r}")
        _require_valid(options)

    @operation
    async def subscribe(self) -> None:
        """Gives up `timeout` seconds after a stop. The pool then returns at once."""
        stop = self.pool.get("stop") or threading.Event()
        stopping = asyncio.Event()
        subscribing = subscribe_to_chats(self._transport, self.subscription, self._pattern, self.webhook)
        with watch_stop(stop.is_set, stopping), suppress(Interrupted):
            await until_overdue(subscribing, stopping, self._transport.settings.timeout)

    def handler(self, respond: Callable[..., Awaitable[object]]) -> Handler:
        settings = AnswerSettings(self.subscription, self._turns, partial(respond, **self._response), self._call_model)

        async def handle(message: Message, job: Job) -> None:
            if asked := asked_in(job.stream, message):
                await Answering(self._transport, settings, asked, job).run()
            elif not is_record(message.value) and title_in(message.value) is None:
                # No retry could answer it, and the later questions must not wait.
                log.error("skipped the message of %r at %s, which is not a question", job.stream, message.offset)

        return handle

    async def _call_model(self, question: QuestionContext) -> object:
        generate = self._generate
        messages = conversation_of(question.turns)
        arguments = [messages, question] if self._takes_question else [messages]
        is_async = inspect.iscoroutinefunction(generate) or inspect.isasyncgenfunction(generate)
        # A plain function may block.
        output = generate(*arguments) if is_async else await in_thread(generate, *arguments)
        is_deferred = inspect.isawaitable(output) and not isinstance(output, AsyncIterable)
        return await output if is_deferred else output


def _require_valid(options: dict[str, Any]) -> None:
    for name, value in options.items():
        match name:
            case "turns":
                is_valid = isinstance(value, int) and value >= 0
                expected = "an integer of at least 0"
            case "concurrency" | "max_attempts":
                is_valid = isinstance(value, int) and value > 0
                expected = "a positive integer"
            case "timeout":
                is_valid = value is None or (isinstance(value, int | float) and value > 0)
                expected = "a positive number or None"
            case "retry_after_tools":
                is_valid = isinstance(value, bool)
                expected = "True or False"
            case "content_type":
                # Neither the conversation nor a page could use bytes.
                is_valid = isinstance(value, str) and (is_json(value) or value.lower().startswith("text/"))
                expected = "text/* or application/json"
            case _:
                continue
        require(is_valid, f"{name} must be {expected}, not {value!r}")


def _pick(options: dict[str, Any], *names: str) -> dict[str, Any]:
    return {name: options[name] for name in names if name in options}


def _takes_question(generate: Generate) -> bool:
    """A second parameter with a default is the function's own."""
    require(callable(generate), f"generate must be a function, not {type(generate).__name__}")
    signature = inspect.signature(generate)
    for arguments in (["messages"], ["messages", "question"]):
        try:
            signature.bind(*arguments)
        except TypeError:
            continue
        return "question" in arguments
    raise invalid(f"generate must take (messages) or (messages, question), not {signature}")
