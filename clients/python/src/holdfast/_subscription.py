"""Creates and manages a subscription."""

from collections.abc import Sequence
from contextlib import suppress
from typing import Any, Literal

from ._call import Call
from ._errors import AccessDenied, Conflict, require
from ._transport import Transport, operation
from ._wire import JSON, present, subscription_path
from ._writes import Target

# Workers read only new wake events.
_WAKE_RETENTION = {"stream-retention-age": "3600"}


class AsyncSubscription:
    def __init__(self, transport: Transport, name: str) -> None:
        self.name = name
        self._transport = transport
        self._path = subscription_path(name)

    @operation
    async def create(
        self,
        *,
        start: Literal["now", "earliest"],
        pattern: str | None = None,
        streams: Sequence[str] | None = None,
        wake_stream: str | None = None,
        webhook: str | None = None,
        lease: float | None = None,
        concurrency: int | None = None,
        max_streams: int | None = None,
        max_attempts: int | None = None,
        fork_start: Literal["earliest", "fork_offset"] | None = None,
        wake_on_close: bool = False,
        description: str | None = None,
    ) -> None:
        """Creates the subscription and its wake stream, unless they exist. `webhook` is the URL of a receiver.

        With `start="earliest"`, the messages that exist already are handled too; with `"now"`, they never are.
        """
        require(start in ("now", "earliest"), f'start must be "earliest" or "now", not {start!r}')
        require((wake_stream is None) != (webhook is None), "a subscription needs either wake_stream or webhook")
        if wake_stream:
            # Another client may have created it.
            with suppress(AccessDenied, Conflict):
                await Target(self._transport, wake_stream, JSON).create(None, None, _WAKE_RETENTION)
        fields = {
            "type": "webhook" if webhook else "pull-wake",
            "pattern": pattern,
            "streams": streams,
            "wake_stream": wake_stream,
            "webhook": webhook and {"url": webhook},
            "lease_ttl_ms": lease and round(lease * 1000),
            "concurrency": concurrency,
            "max_streams": max_streams,
            "max_attempts": max_attempts,
            "description": description,
            "start": start,
            "fork_start": fork_start,
            "wake_on_close": wake_on_close or None,
        }
        await self._write("PUT", "", present(fields))

    @operation
    async def update(self, /, *, webhook: str | None = None, lease: float | None = None, **fields: object) -> None:
        """Also changes `concurrency`, `max_streams`, `max_attempts` or `description`, which `None` resets."""
        converted = {"webhook": webhook and {"url": webhook}, "lease_ttl_ms": lease and round(lease * 1000)}
        await self._write("PATCH", "", present(converted) | fields)

    @operation
    async def status(self) -> dict[str, Any]:
        """The backlog, the wakes and the failing streams, as the HTTP API reports them."""
        response = await self._transport.send(Call("GET", f"{self._path}/status"))
        return dict(response.json())

    @operation
    async def pause(self) -> None:
        """Starts no further wakes. Those in flight continue."""
        await self._write("POST", "/pause")

    @operation
    async def resume(self) -> None:
        await self._write("POST", "/resume")

    @operation
    async def retry(self, streams: Sequence[str] | None = None) -> None:
        """Retries these, or all, parked and delayed streams now."""
        await self._write("POST", "/retry", present({"streams": streams}))

    @operation
    async def seek(self, stream: str, offset: str) -> None:
        """Sets the acknowledged offset of a stream. The `next` of a message skips that message."""
        # A repetition could skip newer messages, or undo the progress since.
        await self._write("POST", "/seek", {"stream": stream, "offset": offset}, is_idempotent=False)

    @operation
    async def delete(self) -> None:
        await self._write("DELETE", "")

    async def _write(self, method: str, route: str, body: Any = b"", is_idempotent: bool = True) -> Any:
        call = Call(method, self._path + route, body=body, author=self._transport.author(), is_idempotent=is_idempotent)
        response = await self._transport.send(call)
        return response.json() if response.content else None
