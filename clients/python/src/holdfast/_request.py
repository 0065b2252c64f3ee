"""One HTTP request and its response."""

import json
from collections.abc import AsyncIterator, Mapping
from dataclasses import dataclass
from typing import Any

import aiohttp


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
    """The application has chosen the path, which may need to be encoded."""


class Response:
    """A response of the cluster. The names of its headers may have any case."""

    def __init__(self, response: aiohttp.ClientResponse) -> None:
        self.status_code = response.status
        self.headers: Mapping[str, str] = response.headers
        self.content = b""
        self._response = response

    @property
    def text(self) -> str:
        return self.content.decode(errors="replace")

    def json(self) -> Any:
        return json.loads(self.content)


def chunks(response: Response) -> AsyncIterator[bytes]:
    """Each is all of the body that has arrived since the previous one."""
    return response._response.content.iter_any()


async def load(response: Response) -> None:
    """Reads the body into `content`."""
    response.content = await response._response.content.read()
