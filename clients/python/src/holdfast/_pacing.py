"""Decides when the next round of writes is due. The caller reads the clocks.

A pause adds to the delay of every token, but gathers items, so that both sides pay for fewer requests, and the
server for fewer syncs.
"""

import time
from collections import deque
from typing import NamedTuple

# The I/O thread shares the GIL with the application. Pauses keep it to this share of a core,
_IO_SHARE = 0.25
# but without an interval only as far as the whole process would otherwise exceed this share.
_PROCESS_SHARE = 0.85
# Unused time is saved up to this much, so that a garbage collection or a burst causes no pause.
_MAX_CREDIT = 0.05
# The limit of a pause: in seconds, and in intervals if there is one.
_MAX_PAUSE = 0.16
_MAX_STRETCH = 8

# This many requests are spread over a round trip.
PIPELINE_DEPTH = 3
# A nearby server responds within this time, so a round that waits for the response loses little.
_MIN_OVERLAP_DELAY = 0.004
_MAX_OVERLAP_DELAY = 0.05
# The round trip is the minimum over the latest small requests, which excludes the time that a busy server needs.
_ROUND_TRIP_SAMPLES = 32
_MAX_SAMPLED_ITEMS = 64


class Clocks(NamedTuple):
    wall: float
    thread: float
    """The CPU time of the I/O thread. Under gevent, it includes the application."""
    process: float


def read_clocks() -> Clocks:
    return Clocks(time.monotonic(), time.thread_time(), time.process_time())


class ClockPacing:
    """A round per interval, or less often while the I/O thread is busy."""

    def __init__(self, interval: float) -> None:
        self._interval = interval
        self._round = Clocks(0, 0, 0)

    def due(self, now: Clocks, in_flight_since: float | None) -> float:
        busy = (now.thread - self._round.thread) / _IO_SHARE
        return self._round.wall + min(max(self._interval, busy), self._interval * _MAX_STRETCH)

    def is_on_its_way(self, age: float) -> bool:
        return False

    def record_round(self, now: Clocks) -> None:
        self._round = now

    def record_round_trip(self, seconds: float, items: int) -> None:
        pass


class LoadPacing:
    """A round as soon as the previous one is answered, and pauses only while the process is short of CPU time."""

    def __init__(self) -> None:
        self._round = Clocks(0, 0, 0)
        self._credit = _MAX_CREDIT
        self._samples: deque[float] = deque(maxlen=_ROUND_TRIP_SAMPLES)
        self._round_trip = 0.0

    def due(self, now: Clocks, in_flight_since: float | None) -> float:
        """`in_flight_since` is the start of the newest request in flight."""
        due = self._round.wall + min(self._cost(now) - self._credit, _MAX_PAUSE)
        if in_flight_since is None:
            return due
        # Neither a distant server nor a slow request may hold back the next one.
        overlap_delay = min(max(self._round_trip / PIPELINE_DEPTH, _MIN_OVERLAP_DELAY), _MAX_OVERLAP_DELAY)
        return max(due, in_flight_since + overlap_delay)

    def is_on_its_way(self, age: float) -> bool:
        """Whether only the distance explains why a request of this age is unanswered. Thread-safe."""
        # A process that is short of CPU time is itself slow to read responses, and cannot afford more requests.
        return age + _MIN_OVERLAP_DELAY < self._round_trip and self._credit > _MAX_CREDIT / 2

    def record_round(self, now: Clocks) -> None:
        unused = now.wall - self._round.wall - self._cost(now)
        # A debt is not carried over: the next pause would punish a process that is idle again.
        self._credit = min(max(self._credit + unused, 0), _MAX_CREDIT)
        self._round = now

    def record_round_trip(self, seconds: float, items: int) -> None:
        if items <= _MAX_SAMPLED_ITEMS or seconds < self._round_trip:
            self._samples.append(seconds)
            self._round_trip = min(self._samples)

    def _cost(self, now: Clocks) -> float:
        """The time over which the CPU time since the last round must be spread."""
        for_thread = (now.thread - self._round.thread) / _IO_SHARE
        for_process = (now.process - self._round.process) / _PROCESS_SHARE
        return min(for_thread, for_process)
