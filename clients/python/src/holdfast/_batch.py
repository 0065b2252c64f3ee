"""The request that writes to many streams, `POST /v1/append`, and whether it gets through. No I/O."""

import base64
import json
import time
from collections.abc import Iterator, Mapping, Sequence

import aiohttp

from ._call import Call, Reply, is_outage, may_be_executed
from ._errors import UNEXPECTED_RESPONSE, HoldfastError, error_of
from ._runtime import T, log
from ._wire import encode

PATH = "/v1/append"
NDJSON = "application/x-ndjson"
MAX_ITEMS = 1024
# A larger body gains nothing from sharing a request, and would delay the other items.
MAX_ITEM_BYTES = 32 << 10
# An estimate for the name and the headers of an item.
ITEM_OVERHEAD = 256
# Leaves room for escapes below the server's limit of 2 MiB, and below nginx's default of 1 MiB.
_MAX_BYTES = 384 << 10
# A call of the parser for each line is several times slower, and one for all lines triggers garbage collections.
_LINES_PER_PARSE = 32
_PROBE_INTERVAL = 60
# The route counts as rejected when it has failed this often in a row, each time after a single write has succeeded.
_MAX_STRIKES = 3


def is_item_header(name: str) -> bool:
    return name == "content-type" or name.startswith(("stream-", "producer-"))


def request_body(calls: list[Call], client_headers: Mapping[str, str]) -> bytes:
    items = []
    for call in calls:
        assert isinstance(call.body, bytes), "the body of a write is encoded"
        item = {"stream": call.stream, "headers": call.headers}
        if call.method != "POST":
            item["method"] = call.method
        if call.body:
            try:
                item["body"] = call.body.decode()
            except UnicodeDecodeError:
                item["base64"] = base64.b64encode(call.body).decode()
        items.append(item)
    defaults = {name: value for name, value in client_headers.items() if is_item_header(name)}
    return encode({"headers": defaults, "items": items}, as_json=True)


def parse_results(lines: bytes, items: Sequence[T]) -> Iterator[tuple[T, Reply | HoldfastError]]:
    """The item and the result of each of these complete lines."""
    complete = list(filter(None, lines.splitlines()))
    try:
        for start in range(0, len(complete), _LINES_PER_PARSE):
            for line in json.loads(b"[%b]" % b",".join(complete[start : start + _LINES_PER_PARSE])):
                status = line["status"]
                headers = line.get("headers", {})
                result = Reply(status, headers) if status < 300 else error_of(PATH, status, headers, line)
                yield items[line["index"]], result
    except (ValueError, LookupError, TypeError) as error:
        raise aiohttp.ClientPayloadError(f"a result is malformed: {error!r}") from None


class Support:
    """Learns from responses whether the route can be used. A proxy may reject it in any way."""

    def __init__(self) -> None:
        self.max_bytes = _MAX_BYTES
        self.needs_control = False
        """The next write goes alone, which distinguishes a broken route from an outage."""
        self._rejection: HoldfastError | None = None
        self._probe_at = 0.0
        self._strikes = 0
        self._has_control_succeeded = False

    @property
    def is_rejected(self) -> bool:
        return time.monotonic() < self._probe_at

    def reject(self, error: HoldfastError) -> None:
        if not self.is_rejected:
            log.info("sending a request per append for %d s, because %s failed: %s", _PROBE_INTERVAL, PATH, error)
        self._rejection = error
        self._probe_at = time.monotonic() + _PROBE_INTERVAL

    def record_batch_success(self) -> None:
        self._strikes = 0
        self._probe_at = 0.0

    def record_batch_failure(self, error: HoldfastError, size: int) -> bool:
        """Returns whether the error concerns only the route, so that the items are sent again in another form."""
        status = error.status
        if status == 413:
            self.max_bytes = min(self.max_bytes, size // 2)
            return True
        is_throttled = status in (408, 429) and error.code != UNEXPECTED_RESPONSE
        if status and (status < 500 or status == 501) and not is_throttled:
            self.reject(error)
            return True
        if is_outage(error) and may_be_executed(error):
            self._strikes += self._has_control_succeeded
            self.needs_control = True
            self._has_control_succeeded = False
            if self._strikes >= _MAX_STRIKES:
                self.reject(error)
        return False

    def record_single(self, result: Reply | HoldfastError) -> None:
        if isinstance(result, Reply):
            self._has_control_succeeded = True
        elif self._rejection and (result.status, result.code) == (self._rejection.status, self._rejection.code):
            # Every route fails in this way, as with an expired access token or a proxy without backends.
            self._rejection = None
            self._probe_at = 0.0
