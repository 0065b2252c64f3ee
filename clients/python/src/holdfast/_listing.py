"""Lists the streams that have a prefix."""

from typing import Any

from ._call import Call
from ._errors import NotFound
from ._transport import Transport
from ._wire import segment


async def list_page(transport: Transport, prefix: str, **query: object) -> tuple[dict[str, Any], str | None]:
    """Returns the entries by the name of their stream, and the cursor of the next page if there is one."""
    bucket, _, start = prefix.partition("/")
    try:
        response = await transport.send(Call("GET", f"/{segment(bucket)}/streams", {"prefix": start, **query}))
    except NotFound as error:
        if error.code != "bucket_not_found":
            raise
        return {}, None
    page = response.json()
    entries = {f"{bucket}/{entry['stream_id']}": entry for entry in page["streams"]}
    return entries, page["next_cursor"] if page["has_more"] else None


async def list_all(transport: Transport, prefix: str, **query: object) -> dict[str, Any]:
    entries, cursor = await list_page(transport, prefix, **query)
    while cursor:
        page, cursor = await list_page(transport, prefix, after=cursor, **query)
        entries |= page
    return entries
