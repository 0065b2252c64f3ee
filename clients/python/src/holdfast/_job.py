"""The context of a handler, and its link to the responses that the handler streams."""

import asyncio
import contextvars
import itertools
import threading
from collections.abc import Iterator
from dataclasses import dataclass, field


@dataclass
class JobState:
    """What a wake shares with `respond()`. Only the I/O thread uses it."""

    responses: Iterator[int] = field(default_factory=itertools.count)
    """Numbers the calls of `respond()` within the wake."""
    interrupted: asyncio.Event = field(default_factory=asyncio.Event)
    has_timed_out: bool = False
    last_attempts: int = 0
    """The running responses that must still close their streams if the job times out."""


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
    """Sorts after that of every earlier wake, also if the subscription was recreated. It needs version 0.5.0."""
    max_attempts: int | None = None
    """That of the subscription."""
    _state: JobState = field(default_factory=JobState, repr=False, compare=False)

    def _interrupt(self) -> None:
        self.cancelled.set()
        self._state.interrupted.set()


current_job = contextvars.ContextVar[Job | None]("current_job", default=None)
