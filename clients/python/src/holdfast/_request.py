"""One HTTP request and its response, in the forms that both kinds of connections share."""

from collections.abc import AsyncIterator
from dataclasses import dataclass

import h11
import httpx

from ._connection import Connection


@dataclass(slots=True)
class Request:
    method: str
    url: str
    headers: dict[str, str]
    """The names are in lower case."""
    body: bytes
    timeout: float
    """For connecting, and for each piece of the body."""
    read_timeout: float
    is_raw: bool
    """The application has chosen the path, which httpx must validate and normalise."""


class DirectResponse(httpx.AsyncByteStream):
    """The part of `httpx.Response` that writes and live reads need."""

    def __init__(self, request: Request, head: h11.Response, connection: Connection) -> None:
        self.status_code = head.status_code
        self.headers: dict[str, str] = {}
        for raw_name, raw_value in head.headers.raw_items():
            name = raw_name.decode().lower()
            value = _decode(raw_value)
            self.headers[name] = f"{self.headers[name]}, {value}" if name in self.headers else value
        self._request = request
        self._head = head
        self._connection = connection
        self._content: bytes | None = None

    def __aiter__(self) -> "DirectResponse":
        return self

    async def __anext__(self) -> bytes:
        if chunk := await self._connection.read(self._request.read_timeout):
            return chunk
        raise StopAsyncIteration

    def aiter_bytes(self) -> AsyncIterator[bytes]:
        return self

    async def aread(self) -> None:
        self._content = b"".join([chunk async for chunk in self])

    def to_httpx(self) -> httpx.Response:
        """The complete interface. Unless `aread` has returned, the body is still read from the connection."""
        request = httpx.Request(self._request.method, self._request.url)
        stream = self if self._content is None else httpx.ByteStream(self._content)
        response = httpx.Response(self.status_code, headers=self._head.headers.raw_items(), stream=stream)
        response.request = request
        if self._content is not None:
            response.read()
        return response


Response = httpx.Response | DirectResponse


def as_httpx(response: Response) -> httpx.Response:
    return response.to_httpx() if isinstance(response, DirectResponse) else response


def _decode(value: bytes) -> str:
    try:
        return value.decode()
    except UnicodeDecodeError:
        return value.decode("latin-1")
