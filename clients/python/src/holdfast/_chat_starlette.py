"""Serves the route of a chat with FastAPI or Starlette, which this package does not depend on."""

from typing import TYPE_CHECKING

from ._blocking import Holdfast
from ._chat_route import Route
from ._chat_turns import LAST
from ._client import AsyncHoldfast

if TYPE_CHECKING:
    from starlette.requests import Request
    from starlette.responses import Response


async def serve_chat(
    holdfast: AsyncHoldfast | Holdfast,
    name: str,
    request: "Request",
    *,
    subscription: str | None = None,
    last: int = LAST,
    max_question_bytes: int = 65_536,
    max_request_bytes: int = 8 << 20,
) -> "Response":
    """Serves the GET, PUT and DELETE requests of `loadChat()` and its transport.

    Derive `name` from the signed-in user: nothing else checks access.
    """
    # FastAPI would send any other class as JSON.
    from starlette.responses import Response, StreamingResponse

    client = holdfast._async if isinstance(holdfast, Holdfast) else holdfast
    route = Route(client.chat(name, subscription=subscription), last, max_question_bytes, max_request_bytes)
    response = await route.serve(request.method, request.query_params, request.stream())
    if isinstance(response.body, bytes):
        return Response(response.body, response.status, response.headers)
    return StreamingResponse(response.body, response.status, response.headers)
