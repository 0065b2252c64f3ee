"""An HTTP/1.1 connection that connects h11, the protocol implementation of httpx, directly to asyncio.

The layers of httpx above h11 cost several times as much as the rest of a request, and a token that is sent at once
has a request of its own. Timeouts have the meaning that they have in httpx, and failures raise its exceptions.
"""

import asyncio
import select
import ssl
from collections.abc import Iterable
from typing import cast

import h11
import httpx

from ._greenlets import native_poll
from ._runtime import spawn

# The timeout applies to each piece of an upload.
PIECE_BYTES = 32 << 10
# These have the values of httpx.
_IDLE_TIMEOUT = 5
_MAX_HEAD_BYTES = 100 << 10
_HAPPY_EYEBALLS_DELAY = 0.25
# Reading pauses while the consumer of a response has not taken this much.
_MAX_UNREAD_BYTES = 64 << 10
# What h11 reports as unparsed if the input has ended in an orderly way, and nothing precedes its end.
_EOF = (b"", True)


class Connection(asyncio.Protocol):
    """Carries one request at a time: `send`, then `read` until the end of the body, then `release`."""

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._http = h11.Connection(h11.CLIENT, _MAX_HEAD_BYTES)
        self._socket: asyncio.Transport | None = None
        self._failure: Exception | None = None
        self._is_idle = self._has_input_ended = self._is_output_full = False
        self._unread_bytes = 0
        self._waiter: asyncio.Future[None] | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._deadline = 0.0
        self._timeout_type: type[httpx.TimeoutException] | None = None
        """What the deadline raises. `None` while the caller is not waiting for the network."""

    async def open(
        self, host: str, port: int, tls: ssl.SSLContext | None, options: Iterable[tuple[int, int, int]], timeout: float
    ) -> None:
        if tls:
            tls.set_alpn_protocols(["http/1.1"])
        opening = spawn(
            self._loop.create_connection(
                lambda: self,
                host,
                port,
                ssl=tls,
                # The default would end a handshake before a longer `timeout` does.
                ssl_handshake_timeout=2 * timeout if tls else None,
                happy_eyeballs_delay=_HAPPY_EYEBALLS_DELAY,
            )
        )
        opening.add_done_callback(lambda _: self._wake())
        try:
            while not opening.done():
                await self._wait(timeout, httpx.ConnectTimeout)
            opening.result()
            socket = self._socket.get_extra_info("socket") if self._socket else None
            if socket:
                for option in options:
                    socket.setsockopt(*option)
        except OSError as error:
            raise httpx.ConnectError(str(error)) from error
        finally:
            opening.cancel()

    async def send(
        self, method: str, target: str, headers: dict[str, str], body: bytes, timeout: float, read_timeout: float
    ) -> h11.Response:
        """Sends a request, and returns the head of its response."""
        self._is_idle = False
        self._timeout_type = None
        try:
            head = self._http.send(h11.Request(method=method, target=target, headers=list(headers.items())))
            content = self._http.send(h11.Data(body))
            end = self._http.send(h11.EndOfMessage())
            data = b"".join((head, content, end))
        except h11.LocalProtocolError as error:
            raise httpx.LocalProtocolError(str(error)) from error
        for start in range(0, len(data), PIECE_BYTES):
            # A server may reject a request and close before it has read the body. The response must then be read
            # before a failing write discards it.
            if start:
                await asyncio.sleep(0)
            while self._is_output_full and not self._has_input_ended:
                await self._wait(timeout, httpx.WriteTimeout)
            if self._has_input_ended or self._failure or not self._socket:
                break
            self._socket.write(data[start : start + PIECE_BYTES])
        while True:
            event = self._next_event()
            if isinstance(event, h11.Response):
                return event
            if event is h11.NEED_DATA:
                await self._wait_for_input(read_timeout)
            elif not isinstance(event, h11.InformationalResponse):
                raise httpx.RemoteProtocolError("the server has switched to another protocol")

    async def read(self, timeout: float) -> bytes:
        """Returns all of the body that has arrived since the previous call, and nothing only at its end."""
        pieces: list[bytes] = []
        while self._http.their_state is h11.SEND_BODY:
            try:
                event = self._next_event()
            except httpx.RemoteProtocolError as error:
                if not pieces:
                    raise
                # What precedes the error is valid, and may hold acknowledgements.
                self._failure = error
                break
            if isinstance(event, h11.Data):
                pieces.append(event.data)
            elif pieces:
                break
            elif event is h11.NEED_DATA:
                await self._wait_for_input(timeout)
        if self._http.their_state is h11.ERROR and not pieces:
            assert self._failure, "an earlier call has deferred the error"
            raise self._failure
        return b"".join(pieces)

    def release(self) -> bool:
        """Ends a request. Returns whether the connection stays open for another."""
        is_complete = self._http.our_state is self._http.their_state is h11.DONE
        # Bytes after a response would pass for the response to the next request.
        if not is_complete or self._failure or self._is_output_full or any(self._http.trailing_data):
            self.close()
            return False
        self._http.start_next_cycle()
        self._is_idle = True
        self._resume_reading()
        self._set_deadline(_IDLE_TIMEOUT, httpx.PoolTimeout)
        return True

    def is_usable(self) -> bool:
        """Whether an idle connection is still open. The event loop may not have seen the server's close yet."""
        if not self._socket or self._failure or self._has_input_ended or self._loop.time() >= self._deadline:
            return False
        socket = self._socket.get_extra_info("socket")
        # The transport of TLS gives up its socket before it reports the close.
        return socket is not None and not self._socket.is_closing() and not _is_readable(socket.fileno())

    def close(self, failure: Exception | None = None) -> None:
        """A request in flight raises `failure`."""
        self._failure = self._failure or failure or httpx.ReadError("the connection is closed")
        if self._timer:
            self._timer.cancel()
        if self._socket:
            self._socket.abort()
        self._wake()

    def _next_event(self) -> object:
        if self._has_input_ended and self._http.their_state is h11.SEND_RESPONSE and self._http.trailing_data == _EOF:
            raise httpx.RemoteProtocolError("the server has closed the connection without a response")
        try:
            return self._http.next_event()
        except h11.RemoteProtocolError as error:
            raise httpx.RemoteProtocolError(str(error)) from error

    async def _wait_for_input(self, timeout: float) -> None:
        self._resume_reading()
        await self._wait(timeout, httpx.ReadTimeout)

    def _resume_reading(self) -> None:
        if self._unread_bytes > _MAX_UNREAD_BYTES and self._socket and not self._failure:
            self._socket.resume_reading()
        self._unread_bytes = 0

    async def _wait(self, timeout: float, timeout_type: type[httpx.TimeoutException]) -> None:
        """Waits for the next event of the socket. After a failure, the caller first gets what had arrived."""
        if self._failure:
            raise self._failure
        self._set_deadline(timeout, timeout_type)
        self._waiter = self._loop.create_future()
        await self._waiter

    def _wake(self) -> None:
        self._timeout_type = None
        if self._waiter and not self._waiter.done():
            self._waiter.set_result(None)

    def _set_deadline(self, timeout: float, timeout_type: type[httpx.TimeoutException]) -> None:
        """One timer serves many waits: it is set again when it fires before the current deadline."""
        self._deadline = self._loop.time() + timeout
        self._timeout_type = timeout_type
        if not self._timer or self._deadline < self._timer.when():
            if self._timer:
                self._timer.cancel()
            self._timer = self._loop.call_at(self._deadline, self._check_deadline)

    def _check_deadline(self) -> None:
        self._timer = None
        if not self._timeout_type:
            return
        remaining = self._deadline - self._loop.time()
        if remaining > 0:
            self._set_deadline(remaining, self._timeout_type)
        else:
            self.close(self._timeout_type(""))

    # The callbacks of asyncio.

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._socket = cast(asyncio.Transport, transport)
        # What waits in this process must not count as a wait for the response.
        self._socket.set_write_buffer_limits(PIECE_BYTES)
        if self._failure:
            self._socket.abort()

    def data_received(self, data: bytes) -> None:
        assert self._socket, "the connection is open"
        if self._is_idle:
            # Such as a proxy's 408 before it closes.
            self.close()
            return
        self._http.receive_data(data)
        was_reading = self._unread_bytes <= _MAX_UNREAD_BYTES
        self._unread_bytes += len(data)
        if was_reading and self._unread_bytes > _MAX_UNREAD_BYTES:
            self._socket.pause_reading()
        self._wake()

    def eof_received(self) -> None:
        self._has_input_ended = True
        self._http.receive_data(b"")
        self._wake()

    def connection_lost(self, error: Exception | None) -> None:
        if not self._socket:
            # The TLS handshake has failed, which `open` reports.
            return
        # Only an orderly close may complete a body that has no length. A reset may have cut it.
        if not error and not self._failure and not self._has_input_ended:
            self.eof_received()
        self._socket = None
        self._has_input_ended = True
        failure = httpx.ReadError(str(error or "the connection is closed"))
        failure.__cause__ = error
        self.close(failure)

    def pause_writing(self) -> None:
        self._is_output_full = True

    def resume_writing(self) -> None:
        self._is_output_full = False
        if not self._is_idle:
            self._wake()


def _is_readable(descriptor: int) -> bool:
    # `select` fails for descriptors above 1023, except on Windows, which has no `poll`.
    if not hasattr(select, "poll"):
        return bool(select.select([descriptor], [], [], 0)[0])
    poll = native_poll()
    poll.register(descriptor, select.POLLIN)
    return bool(poll.poll(0))
