"""`asyncio.Timeout` for Python 3.10. That of async-timeout cancels the task that has rescheduled it."""

import asyncio


class Timeout:
    def __init__(self, when: float | None) -> None:
        self._task = asyncio.current_task()
        self._timer: asyncio.TimerHandle | None = None
        self._is_expired = False
        self.reschedule(when)

    def expired(self) -> bool:
        return self._is_expired

    def reschedule(self, when: float | None) -> None:
        if self._timer:
            self._timer.cancel()
        self._timer = None if when is None else asyncio.get_running_loop().call_at(when, self._expire)

    def _expire(self) -> None:
        assert self._task, "a timeout is used in a task"
        self._is_expired = True
        self._task.cancel()

    async def __aenter__(self) -> None:
        pass

    async def __aexit__(self, kind: type[BaseException] | None, *_: object) -> None:
        self.reschedule(None)
        if self._is_expired and kind is asyncio.CancelledError:
            raise asyncio.TimeoutError
