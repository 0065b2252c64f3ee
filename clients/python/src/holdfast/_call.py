"""A request, and what its failures mean. No I/O."""

import asyncio
import math
import random
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Any

import aiohttp

from ._errors import TOO_LARGE, UNEXPECTED_RESPONSE, HoldfastError, OutcomeUnknown, Unavailable
from ._node import Node
from ._request import Response
from ._runtime import Coro
from ._tokens import Author, Token
from ._wire import EVENT_STREAM, is_json, media_type

FOREVER = math.inf
_NOT_CONNECTED = (aiohttp.ClientConnectorError, aiohttp.ConnectionTimeoutError, aiohttp.ClientHttpProxyError)
_LASTING = ("quota_exceeded", "disk_full", "not_implemented", "client_overloaded")


@dataclass(slots=True, eq=False)
class Call:
    """A request, and the state of its attempts. Parameters and headers that are `None` are omitted."""

    method: str
    path: str
    query: dict[str, Any] = field(default_factory=dict)
    headers: dict[str, Any] = field(default_factory=dict)
    body: bytes | dict[str, Any] = b""
    stream: str | None = None
    """Marks a write to this stream that can be an item of a request for many streams. Its headers are strings."""
    author: Author | None = None
    """Marks a write whose outcome the application must learn."""
    prepare: Callable[[Token], None] | None = None
    """Updates the request before each attempt."""
    timeout: float | None = None
    retry_time: float | None = None
    max_backoff: float = 5.0
    stop: asyncio.Event | None = None
    """Ends the retries with `Interrupted`, but lets an attempt finish."""
    is_idempotent: bool = True
    is_anonymous: bool = False
    uses_last_token: bool = False
    """While the token function fails, it is sent with the last access token."""
    is_live: bool = False
    is_raw: bool = False
    """The application has chosen the route, so the form of its response is unknown."""
    consume: Callable[[Response], Coro[None]] | None = None
    """Reads a streamed response, whose media type is `streamed_type`."""
    streamed_type: str = EVENT_STREAM

    # The latest attempt. `node` is `None` until it is sent, and `error` until it has failed.
    node: Node | None = None
    token: Token | None = None
    sent_at: float = 0.0
    error: HoldfastError | None = None

    # All attempts.
    may_be_executed: bool = False
    timeouts: int = 0
    is_delayed: bool = False
    """A node has responded that it cannot write this stream now."""


@dataclass(slots=True)
class Reply:
    """The successful response to a write, or its line in the response for many streams."""

    status: int
    headers: Mapping[str, str]


def backoff(failures: int, limit: float = 5.0) -> float:
    return min(0.1 * 2.0 ** min(failures, 10), limit) * random.uniform(0.5, 1)


def is_success(call: Call, response: Response) -> bool:
    """A proxy's page with status 200 must not pass for an acknowledgement."""
    content_type = media_type(response.headers.get("content-type", ""))
    is_2xx = 200 <= response.status_code < 300
    if call.is_raw:
        is_page = content_type == "text/html" and "stream-next-offset" not in response.headers
        return (is_2xx or response.status_code == 304) and not is_page
    if not is_2xx:
        return False
    if call.consume:
        return content_type == call.streamed_type
    if "offsets" in call.query:
        return "stream-next-offset" in response.headers
    return response.status_code == 204 or is_json(content_type)


def is_temporary(error: HoldfastError) -> bool:
    if error.code == UNEXPECTED_RESPONSE:
        return error.status not in (401, *TOO_LARGE)
    return error.status == 408 or (isinstance(error, Unavailable) and error.code not in _LASTING)


def is_outage(error: HoldfastError | None) -> bool:
    """Whether no node has responded, so that the error says nothing about the request's streams."""
    return error is not None and error.code in ("unreachable", "token_unavailable", UNEXPECTED_RESPONSE)


def is_timeout(error: HoldfastError) -> bool:
    return isinstance(error.__cause__, asyncio.TimeoutError)


def may_be_executed(error: HoldfastError) -> bool:
    if error.code == "unreachable":
        return not isinstance(error.__cause__, _NOT_CONNECTED)
    return is_temporary(error) if error.code == UNEXPECTED_RESPONSE else error.status in (500, 502, 504)


def suggests_wrong_url(error: HoldfastError) -> bool:
    if error.code == UNEXPECTED_RESPONSE:
        return (error.status or 0) < 429 or error.status == 501
    return error.code == "unreachable" and isinstance(error.__cause__, _NOT_CONNECTED)


def unknown_outcome(path: str, cause: object) -> OutcomeUnknown:
    return OutcomeUnknown("outcome_unknown", f"a write to {path} may or may not have been executed ({cause})")


def rejection_code(error: BaseException | None) -> str | None:
    """The code with which the last attempt failed, also if the outcome of an earlier one is unknown."""
    cause = error.__cause__ if isinstance(error, OutcomeUnknown) else error
    return cause.code if isinstance(cause, HoldfastError) else None
