"""The context of a handler, and its link to the responses that the handler streams."""

import asyncio
import contextvars
import itertools
import threading
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Protocol

from ._errors import HoldfastError
from ._seq import JobAddress
from ._tool_results import ToolResult


class ResponseAttempt(Protocol):
    """A call of `respond()`, as its job sees it."""

    number: int
    """Its position among the attempts of the response."""
    has_unusable_name: bool
    """It has failed because no attempt can use the name of the response."""

    @property
    def is_last(self) -> bool:
        """Whether its failure ends the response."""

    async def has_ended(self) -> bool:
        """False if that is unknown."""

    async def suspend(self, stage: str) -> bool:
        """Records in the response why its job gives it up for now. Returns whether the response has ended instead."""


class Supervisor(Protocol):
    """What the worker of a chat adds to the attempts of a response. Its methods run on the I/O thread."""

    @property
    def final_mark(self) -> object:
        """Is appended to a JSON response once no attempt can replace it, unless it is `None`."""

    @property
    def approved_calls(self) -> list[str]:
        """The calls that the source runs because a user has approved them."""

    @property
    def guarded_calls(self) -> int:
        """The number of unfinished tools that another attempt may safely call again."""

    def protects(self, result: ToolResult) -> bool:
        """Whether another attempt would get this result without running the tool."""

    async def before_failure(self, error: Exception, has_output: bool) -> None:
        """Precedes the close as `failed`."""

    async def is_obsolete(self) -> bool:
        """Whether the stream is missing because the response is no longer needed."""


@dataclass
class JobState:
    """What a wake shares with `respond()`. Only the I/O thread uses it.

    The job succeeds only when all its responses have ended, whatever its handler does with their errors.
    """

    responses: Iterator[int] = field(default_factory=itertools.count)
    """Numbers the calls of `respond()` within the wake."""
    address: JobAddress | None = None
    confirm_delivery: Callable[[], Awaitable[None]] | None = None
    """Makes the server count a death of this process as a failure of the job."""
    interrupted: asyncio.Event = field(default_factory=asyncio.Event)
    has_timed_out: bool = False
    has_succeeded: bool = False
    """The job will not retry a response that begins now."""
    was_retried: bool = False
    """A response or its job has needed more than one attempt."""
    may_park: bool = True
    """Otherwise a source that raises `Park` only fails its response."""
    supervisor: Supervisor | None = None
    """That of the calls of `respond()` that begin from now on."""
    handled_up_to: str | None = None
    """The end of what the handler has appended right behind its message, and what needs no job of its own."""
    _running: dict[ResponseAttempt, asyncio.Event] = field(default_factory=dict)
    _open: dict[str, ResponseAttempt] = field(default_factory=dict)
    """The latest attempt of each response that is not known to have ended, by stream."""
    _errors: dict[str, Exception] = field(default_factory=dict)

    @property
    def has_last_attempt(self) -> bool:
        """Whether a running response must still close its stream if the job times out."""
        return any(attempt.is_last for attempt in self._running)

    def is_running(self, attempt: ResponseAttempt) -> bool:
        return attempt in self._running

    @contextmanager
    def track(self, stream: str, attempt: ResponseAttempt) -> Iterator[None]:
        """Surrounds an attempt, which returns only with an ending."""
        self._open[stream] = attempt
        self._running[attempt] = asyncio.Event()
        try:
            yield
        except BaseException as error:
            cancellation = HoldfastError("job_interrupted", f"the handler has cancelled the response {stream!r}")
            self._errors[stream] = error if isinstance(error, Exception) else cancellation
            raise
        else:
            self._open.pop(stream, None)
        finally:
            self._running.pop(attempt).set()
            self.was_retried |= attempt.number > 1

    def is_unusable(self, stream: str) -> bool:
        """Whether the last attempt of a response has found its name unusable."""
        attempt = self._open.get(stream)
        return attempt is not None and attempt.has_unusable_name and attempt.is_last

    def dismiss(self, stream: str) -> None:
        """Lets the job succeed without this response. The caller must give its readers an ending in another way."""
        self._open.pop(stream, None)

    async def finish(self) -> None:
        """Follows the return of the handler. Waits for its responses, and raises the error of one that is open."""
        while self._running or self._open:
            if self._running:
                await next(iter(self._running.values())).wait()
                continue
            stream, attempt = next(iter(self._open.items()))
            # The handler may have ended the response in another way.
            if not await attempt.has_ended():
                raise self._errors[stream]
            if self._open.get(stream) is attempt:
                del self._open[stream]
        self.has_succeeded = True

    async def suspend(self, stage: str) -> bool:
        """Precedes the report that the job has failed. Returns whether a response was stopped since its failure."""
        suspensions = [attempt.suspend(stage) for attempt in self._open.values()]
        have_ended = await asyncio.gather(*suspensions)
        return any(have_ended)


@dataclass(frozen=True)
class Job:
    """The context of one call of a handler."""

    stream: str
    generation: int
    """Higher in each later wake: a fencing token for the handler's effects on this stream."""
    attempt: int
    """1, plus the failures of this message."""
    cancelled: threading.Event = field(default_factory=lambda: threading.Event())  # gevent may replace the class.
    """Is set when the handler must stop, because another worker may get the message."""
    fence: str | None = None
    """Sorts after that of every earlier wake, also if the subscription was recreated."""
    max_attempts: int | None = None
    """That of the subscription."""
    _state: JobState = field(default_factory=JobState, repr=False, compare=False)

    def _interrupt(self) -> None:
        self.cancelled.set()
        self._state.interrupted.set()


current_job = contextvars.ContextVar[Job | None]("current_job", default=None)
