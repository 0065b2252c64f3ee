"""One HTTP request to one node, and its response."""

import asyncio
import json
import re
import ssl
from collections.abc import Callable
from contextlib import suppress
from urllib.parse import quote, urlencode

import aiohttp
from yarl import URL

from ._call import Call, is_success
from ._errors import HoldfastError, error_of, require
from ._node import PIECE_BYTES, Node
from ._request import Request, Response, chunks, load
from ._settings import Settings
from ._tokens import Token
from ._wire import JSON, encode, media_type, present

_MAX_ERROR_BYTES = 1 << 20
_MAX_REDIRECTS = 3
_REDIRECTS = (301, 302, 303, 307, 308)
# In bytes per second. It bounds the time for which a body may still be on its way after it has left this machine.
_SLOWEST_LINK = 2000
_HEADER_NAMES = re.compile(r"[-!#$%&'*+.^_`|~0-9a-z]*")


async def _read_error(request: Request, response: Response) -> HoldfastError:
    body = bytearray()
    if media_type(response.headers.get("content-type", "")) == JSON:
        async for chunk in chunks(response):
            body += chunk
            if len(body) > _MAX_ERROR_BYTES:
                break
    parsed = None
    with suppress(ValueError, RecursionError):
        parsed = json.loads(body)
    if request.method == "HEAD" and 400 <= response.status_code < 500:
        parsed = {"error": {"code": "rejected", "message": f"HEAD {URL(request.url).path} got {response.status_code}"}}
    return error_of(request.url, response.status_code, response.headers, parsed)


def root_cause(error: BaseException) -> str:
    while not isinstance(error, asyncio.TimeoutError | ssl.SSLError):
        cause = error.__cause__ or error.__context__
        if not cause:
            break
        error = cause
    # Its text has the URL of the proxy, which may have a password.
    if isinstance(error, aiohttp.ClientHttpProxyError):
        return f"the proxy has responded with {error.status} {error.message}"
    return f"{type(error).__name__} {error}".strip()


async def exchange(
    settings: Settings, nodes: list[Node], node: Node, call: Call, token: Token, on_success: Callable[[], None]
) -> Response | HoldfastError:
    """Returns an error response instead of raising it, so that its connection is reused.

    A redirect carries the credentials only to one of `nodes`. `on_success` precedes the body, which may be endless.
    """
    headers = settings.headers | ({"authorization": f"Bearer {token.value}"} if token.value else {})
    headers |= {name.lower(): str(value) for name, value in present(call.headers).items()}
    values = "".join(headers.values())
    is_valid = _HEADER_NAMES.fullmatch("".join(headers)) and values.isascii() and values.isprintable()
    require(is_valid, "a header of the request is invalid: names and values must be printable ASCII")
    body = call.body
    if isinstance(body, dict):
        headers["content-type"] = JSON
        body = encode(body, as_json=True)
    url = node.url + call.path
    if query := urlencode(present(call.query), doseq=True, quote_via=quote):
        url += ("&" if "?" in call.path else "?") + query
    limit = call.timeout or settings.timeout
    # The progress of an upload through a proxy's buffers is invisible, so each timeout doubles the next one.
    limit = min(limit * 2 ** min(call.timeouts, 20), limit + len(body) / _SLOWEST_LINK)
    read_limit = settings.live_timeout if call.is_live else limit
    # These would hold their shared connections for a whole timeout after the client has left a frozen node.
    # A long upload continues, because on a slow link it may be why the other request has timed out.
    is_interruptible = call.is_live or (bool(call.stream or call.consume) and len(call.body) <= PIECE_BYTES)

    async def handle(response: Response) -> Response | HoldfastError:
        node.record_response()
        if not is_success(call, response):
            return await _read_error(request, response)
        on_success()
        await (call.consume(response) if call.consume else load(response))
        return response

    for _ in range(_MAX_REDIRECTS):
        request = Request(call.method, url, headers, body, limit, read_limit, call.is_raw)
        result = await node.send(request, handle, is_interruptible)
        location = _redirect_of(url, result) if isinstance(result, HoldfastError) else None
        if not location:
            break
        url = location
        if not any(url.startswith(f"{known.url}/") for known in nodes):
            headers = {name: headers[name] for name in headers.keys() - {"authorization", *settings.headers}}
    return result


def _redirect_of(url: str, error: HoldfastError) -> str | None:
    """Only the redirects of a node are followed: to a leader, and to a snapshot."""
    is_followed = error.code == "not_leader" or "stream-snapshot-offset" in error.headers
    if not is_followed or error.status not in _REDIRECTS or "location" not in error.headers:
        return None
    try:
        return str(URL(url, encoded=True).join(URL(error.headers["location"])).with_fragment(None))
    except ValueError as invalid:
        raise aiohttp.ClientPayloadError(f"the location of a redirect is invalid: {invalid}") from None
