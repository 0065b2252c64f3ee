"""A pool of handlers for a pull-wake subscription."""

import asyncio
import uuid
from contextlib import suppress
from dataclasses import replace
from typing import Any

from ._call import FOREVER, Call
from ._errors import DELETED, HoldfastError, StreamClosed, require
from ._request import Response
from ._runtime import Interrupted, cancel, spawn, until
from ._stop import watch_stop
from ._transport import Transport
from ._wake import Handling, Wake
from ._wire import QUALIFIED, stream_path


class Pool:
    def __init__(self, transport: Transport, path: str, handling: Handling, concurrency: int, worker: str) -> None:
        require(isinstance(concurrency, int) and concurrency > 0, f"concurrency must be positive, not {concurrency!r}")
        self._transport = transport
        self._path = path
        self._worker = worker
        self._stopping = handling.stopping
        self._handling = replace(handling, is_stopping=lambda: self._stopping.is_set() or handling.is_stopping())
        self._slots = asyncio.Semaphore(concurrency)
        self._wakes: set[asyncio.Task[None]] = set()

    async def run(self) -> None:
        dispatcher = spawn(self._dispatch())
        try:
            with watch_stop(self._handling.is_stopping, self._stopping):
                await asyncio.wait([dispatcher])
        except asyncio.CancelledError:
            self._stopping.set()
            for wake in self._wakes:
                # Deferred, because a task that is cancelled before its first step cannot release its lease.
                asyncio.get_running_loop().call_soon(wake.cancel)
            await asyncio.wait([dispatcher], timeout=self._transport.settings.timeout)
            await cancel(dispatcher, *self._wakes)
            raise
        dispatcher.result()

    async def _dispatch(self) -> None:
        try:
            with suppress(Interrupted):
                subscription = await self._get(self._path)
                wake_stream = subscription.json().get("wake_stream")
                require(wake_stream, "work() needs a pull-wake subscription, but this one has a webhook")
                while True:
                    await until(self._slots.acquire(), self._stopping)
                    claim = await self._claim(stream_path(wake_stream))
                    handling = Wake(self._transport, self._path, claim, self._handling).run()
                    wake = asyncio.create_task(handling)
                    self._wakes.add(wake)
                    wake.add_done_callback(self._wakes.discard)
                    wake.add_done_callback(lambda _: self._slots.release())
        finally:
            self._stopping.set()
            if self._wakes:
                await asyncio.wait(self._wakes)

    async def _claim(self, wake_stream: str) -> Any:
        while True:
            # Read before the claim, so that no later wake event is missed.
            response = await self._get(wake_stream, offset="now", **QUALIFIED)
            tail = response.headers
            if "stream-closed" in tail:
                raise StreamClosed("stream_closed", f"the wake stream {wake_stream} is closed")
            if self._handling.is_stopping():
                raise Interrupted
            try:
                # A claim is not cancelled in flight: its streams would stay blocked until the lease expires.
                body = {"worker": self._worker, "claim_id": uuid.uuid4().hex}
                call = Call("POST", f"{self._path}/claim", body=body, retry_time=FOREVER, stop=self._stopping)
                claimed = await self._transport.send(call)
                return claimed.json()
            except HoldfastError as error:
                if error.code not in ("NO_PENDING_WORK", "ALREADY_CLAIMED"):
                    raise
            try:
                await self._get(wake_stream, offset=tail["stream-next-offset"], live="long-poll", **QUALIFIED)
            except HoldfastError as error:
                if error.code not in ("offset_trimmed", *DELETED):
                    raise

    async def _get(self, path: str, **query: str) -> Response:
        call = Call("GET", path, query, retry_time=FOREVER, is_live="live" in query)
        return await until(self._transport.send(call), self._stopping)
