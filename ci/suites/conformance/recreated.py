"""recreated.py URL LIVE RECREATE_AT: the Python counterpart of `typescript` in recreated.mjs. Prints the result as JSON."""

import itertools
import json
import sys

import httpx  # type: ignore[import-not-found]
from durable_streams import DurableStreamError, stream  # type: ignore[import-not-found]

LAST = 9
url, live, recreate_at = sys.argv[1], sys.argv[2], int(sys.argv[3])
writer = httpx.Client(trust_env=False, timeout=60)
requests = itertools.count(1)


def intercept(_request: object) -> None:
    number = next(requests)
    if number < recreate_at:
        writer.post(url, json=number)
    elif number == recreate_at:
        writer.delete(url)
        writer.put(url, json=[7, 8, LAST])


def follow(messages: list[int]) -> None:
    client = httpx.Client(trust_env=False, timeout=60, event_hooks={"request": [intercept]})
    offset = "-1"
    # This client does not reconnect when an SSE response ends.
    while True:
        with stream(url, offset=offset, live=live, client=client) as response:
            for message in response.iter_json():
                messages.append(message)
                if message == LAST:
                    return
            offset = response.offset


received: list[int] = []
result: dict[str, object] = {"messages": received}
try:
    follow(received)
except DurableStreamError as error:
    result["status"] = error.status
print(json.dumps(result))
