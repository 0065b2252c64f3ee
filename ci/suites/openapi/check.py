"""Checks responses of a running server against its OpenAPI description, with requests that schemathesis generates.

Half of the requests are valid, half are not; and half go to a stream, bucket and snapshot that exist. A response fails if

- its status is 500, or it or the media type is not described for the operation,
- its body or a header violates the schema, or a required header is missing,
- it is an error without a message, or without a code that docs/reference/errors.md lists for the status,
- it lacks a header that every response has.

The same seed makes the same requests. Prints a line for each operation, and `N passed, N failed`.

Server-sent events are checked separately, because an open stream has no end: of a closed stream the whole response, of an open one the
existing data and an append during the read.

Generated webhook URLs are never sent: they are replaced with that of a receiver on loopback, so the server connects to nothing else.
"""

import collections
import http.server
import json
import os
import queue
import random
import re
import sys
import threading
import time
import urllib.parse
from collections.abc import Iterator

import jsonschema_rs
import requests
import schemathesis
from hypothesis import HealthCheck, Phase, given, seed, settings
from hypothesis.errors import Unsatisfiable
from schemathesis import GenerationMode
from schemathesis.core.failures import Failure, FailureGroup
from schemathesis.specs.openapi.checks import response_headers_conformance, response_schema_conformance

URL = os.environ["URL"]
EXAMPLES = int(os.environ["EXAMPLES"])
EVERYWHERE = ("date", "x-content-type-options", "cross-origin-resource-policy", "access-control-allow-origin")

described = requests.get(f"{URL}/openapi.json", timeout=10)
described.raise_for_status()
schema = schemathesis.openapi.from_dict(described.json())
schema.config.update(base_url=URL)
rng = random.Random(1)
SUBSCRIPTION = "/v1/stream/__ds/subscriptions/{id}"


class Receiver(http.server.BaseHTTPRequestHandler):
    """Keeps the bodies of webhooks, and leaves their wakes open for a callback."""

    wakes: queue.Queue[dict] = queue.Queue()

    def do_POST(self) -> None:
        self.wakes.put(json.loads(self.rfile.read(int(self.headers["content-length"]))))
        self.send_response(204)
        self.end_headers()

    def log_message(self, *_: object) -> None:
        pass


receiver = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Receiver)
threading.Thread(target=receiver.serve_forever, daemon=True).start()
# A server on another host cannot reach the receiver, and rejects an empty URL.
IS_LOCAL = urllib.parse.urlsplit(URL).hostname in ("127.0.0.1", "localhost")
WEBHOOK = {"url": f"http://127.0.0.1:{receiver.server_port}/" if IS_LOCAL else ""}


def documented_codes():
    """(status, code) of each row of the table in docs/reference/errors.md."""
    with open("docs/reference/errors.md", encoding="utf-8") as page:
        errors = page.read().split("\n## Codes")[1]
    return {(int(status), code) for status, code in re.findall(r"^\| (\d{3}) \| `(\w+)`", errors, re.MULTILINE)}


CODES = documented_codes()


def prepare(publish):
    """Creates a bucket, a stream, and optionally a snapshot at its tail. Returns the path parameters for them."""
    typed, log = {"content-type": "application/json"}, f"{URL}/openapi/log"
    requests.put(f"{URL}/openapi", timeout=10)
    requests.put(log, headers=typed, timeout=10)
    requests.post(log, data=b"[1]", headers=typed, timeout=10)
    offset = requests.head(log, timeout=10).headers.get("stream-next-offset", "0" * 20)
    if publish:
        requests.put(f"{log}/snapshot/{offset}", data=b"one", timeout=10)
    # There is no operation on the cluster: the node takes orders at its other listener.
    return {"path": "openapi/log", "bucket": "openapi", "stream": "log", "offset": offset, "number": "1", "generation": "1", "id": "openapi"}


def subscribe(**config: object) -> None:
    """Recreates the subscription of `prepare`, by default as pull-wake, and appends to its stream."""
    url = URL + SUBSCRIPTION.format(id="openapi")
    requests.delete(url, timeout=10)
    config = config or {"type": "pull-wake", "wake_stream": "openapi/wakes"}
    requests.put(url, json={"streams": ["openapi/log"], **config}, timeout=10)
    prepare(False)


def with_own_receiver(body: object) -> object:
    """A generated request body without its webhook URL."""
    if isinstance(body, dict):
        return {**body, "webhook": WEBHOOK} if "webhook" in body else body
    # Text may be sent as it is, and could spell an object.
    return "text" if isinstance(body, str | bytes) else body


def resolved(node):
    while "$ref" in node:
        found = described.json()
        for name in node["$ref"].removeprefix("#/").split("/"):
            found = found[name]
        node = found
    return node


def schema_violations(case, answer):
    """Yields violations of the schemas of body and headers."""
    for check in (response_schema_conformance, response_headers_conformance):
        try:
            case.validate_response(answer, checks=[check])
        except FailureGroup as several:
            failures = several.exceptions
        except Failure as one:
            failures = [one]
        else:
            failures = []
        for failure in failures:
            yield f"{answer.status_code}: {' '.join(str(failure).split())[:400]}"


def errors_in(operation, answer):
    """Yields everything else that is wrong with a response."""
    status, method = answer.status_code, operation.method.lower()
    shown = f"{status} {answer.content[:200]!r}"
    if status == 431 or (status == 400 and not answer.content and "date" not in answer.headers):
        return  # The request was no valid HTTP, so the response belongs to no operation.
    if status == 500:
        yield f"internal error: {shown}"
    responses = operation.definition.raw["responses"]
    if str(status) not in responses:
        yield f"not described: {shown}"
        return
    for name in EVERYWHERE:
        if name not in answer.headers:
            yield f"{status} without {name}"
    described_headers = {name.lower() for name in resolved(responses[str(status)]).get("headers", {})}
    for name in map(str.lower, answer.headers):
        if status < 300 and name.startswith(("stream-", "producer-")) and name not in described_headers:
            yield f"{status} with {name}, which is not described"
    content = resolved(responses[str(status)]).get("content", {})
    media = "".join(answer.headers.get("content-type", [])).split(";")[0].strip()
    if method != "head" and answer.content and not ({"*/*", media} & set(content)):
        yield f"a body of {media or 'no type'}, described are {sorted(content)}: {shown}"
    probes = operation.path.startswith(("/readyz", "/healthz"))
    if status >= 400 and method != "head" and not (probes and status == 503):
        try:
            error = answer.json()["error"]
            code, message = error["code"], error["message"]
        except (ValueError, KeyError, TypeError):
            yield f"an error without code and message: {shown}"
            return
        if (status, code) not in CODES or len(message) < 10:
            yield f"docs/reference/errors.md has no {status} {code}: {shown}"


def check_operation(operation, examples):
    """Returns all errors, and how often each status occurred."""
    wrong, statuses, validated = [], collections.Counter(), [0]

    def tried(mode):
        @seed(1)
        @settings(
            max_examples=examples,
            deadline=None,
            database=None,
            suppress_health_check=list(HealthCheck),
            phases=[Phase.generate],
        )
        @given(case=operation.as_strategy(generation_mode=mode))
        def every(case):
            if operation.path.count("{") and rng.random() < 0.5:
                there = prepare(operation.method.lower() != "put" or rng.random() < 0.2)
                case.path_parameters = {name: there[name] for name in case.path_parameters}
                if operation.path.startswith(("/v1/snapshot/", "/v1/retention/")):
                    case.query = {"offset": there["offset"]}
                if operation.path.startswith(SUBSCRIPTION):
                    subscribe()
            if operation.path == SUBSCRIPTION:
                case.body = with_own_receiver(case.body)
            # An event stream has no end: see `events` and `open_events`.
            query = case.query if isinstance(case.query, dict) else {}
            if query.get("live") == "sse":
                case.query = {**query, "live": "long-poll"}
            if operation.path == "/v1/follow":
                # Only rejections end: see `followed`.
                case.query = {**query, "stream": "openapi/log", "prefix": "openapi/"}
            answer = case.call(base_url=URL, timeout=20, allow_redirects=False)
            if operation.path == SUBSCRIPTION and answer.status_code == 201:
                requests.delete(answer.request.url, timeout=10)
            statuses[answer.status_code] += 1
            wrong.extend(errors_in(operation, answer))
            if str(answer.status_code) in operation.definition.raw["responses"] and "date" in answer.headers:
                validated[0] += 1
                wrong.extend(schema_violations(case, answer))

        return every

    # A route without parameters has no invalid requests.
    modes = [GenerationMode.POSITIVE]
    if operation.path_parameters or operation.query or operation.headers:
        modes.append(GenerationMode.NEGATIVE)
    for mode in modes:
        try:
            tried(mode)()
        except Unsatisfiable:
            # The description forbids nothing.
            if mode == GenerationMode.POSITIVE:
                raise
    if not validated[0]:
        wrong.append("no response was checked against a schema")
    return wrong, statuses


def other_methods(path, methods):
    """Checks that other methods are refused with a list of those described."""
    there = prepare(True)
    for name, value in there.items():
        path = path.replace("{" + name + "}", value)
    if path.startswith("/v1/snapshot/"):
        path += f"?offset={there['offset']}"
    for method in {"put", "post", "get", "delete", "patch"} - methods:
        answer = requests.request(method, URL + path, timeout=10)
        allowed = {word.strip().lower() for word in answer.headers.get("allow", "").split(",")}
        if answer.status_code != 405 or allowed - {"options"} != methods:
            yield f"{method.upper()} {path}: {answer.status_code}, Allow: {sorted(allowed)}, described: {sorted(methods)}"
    preflight = requests.options(URL + path, timeout=10)
    if preflight.status_code != 204:
        yield f"OPTIONS {path}: {preflight.status_code}"


def event_header_errors(media, answer, described):
    """Yields errors in the headers of an event stream."""
    came = answer.headers.get("content-type")
    if came != "text/event-stream" or came not in described["content"]:
        yield f"{media} comes as {came}, described are {sorted(described['content'])}"
    described_headers = {name.lower(): resolved(header) for name, header in described["headers"].items()}
    for name, header in described_headers.items():
        if header.get("required") and name not in answer.headers:
            yield f"{media} without {name}"
    for name, value in answer.headers.lower_items():
        if not name.startswith("stream-"):
            continue
        pattern = described_headers.get(name, {}).get("schema", {}).get("pattern", "")
        if name not in described_headers or not re.search(pattern, value):
            yield f"{media} with {name}: {value}, described is {described_headers.get(name)}"
    encoded = answer.headers.get("stream-sse-data-encoding")
    if (encoded == "base64") != (media == "application/octet-stream"):
        yield f"{media} encoded as {encoded}"


def open_events(path, operation):
    """Reads events of an open stream during an append."""
    described = resolved(operation["responses"]["200"])
    for media, first, then in (
        ("text/plain", b"one", b"two"),
        ("application/json", b"[1]", b"[2]"),
        ("application/octet-stream", b"\xff", b"\xfe"),
    ):
        url = URL + path.replace("{path}", "openapi/open").replace("{bucket}", "openapi").replace("{stream}", "open")
        requests.put(f"{URL}/openapi", timeout=10)
        requests.delete(url, timeout=10)
        requests.put(url, data=first, headers={"content-type": media}, timeout=10)
        answer = requests.get(url, params={"offset": "-1", "live": "sse"}, timeout=10, stream=True)
        if answer.status_code != 200:
            yield f"{media}: {answer.status_code}"
            continue
        kinds, controls = [], []
        for line in answer.iter_lines(decode_unicode=True):
            if line.startswith("event:"):
                kinds.append(line)
            if line.startswith("data:{") and kinds[-1] == "event: control":
                controls.append(json.loads(line.removeprefix("data:")))
                if len(controls) == 1:
                    requests.post(url, data=then, headers={"content-type": media}, timeout=10)
                if len(controls) == 2:
                    break
        answer.close()
        yield from event_header_errors(media, answer, described)
        if kinds != ["event: data", "event: control"] * 2:
            yield f"{media}: {kinds}"
        for control in controls:
            offset, cursor = control.get("streamNextOffset", ""), control.get("streamCursor", "")
            is_valid = re.fullmatch(r"[0-9]{20}~[0-9]{16}", offset) and re.fullmatch(r"[0-9]+", cursor) and control.get("upToDate") is True
            if not is_valid or "streamClosed" in control:
                yield f"{media}: {control}"
        tail = requests.head(url, timeout=10).headers.get("stream-next-offset")
        if not controls or controls[-1].get("streamNextOffset") != tail:
            yield f"{media}: the last of {controls} is not the tail, {tail}"
        requests.delete(url, timeout=10)


def events(path, operation):
    """Reads all events of a closed stream."""
    described = resolved(operation["responses"]["200"])
    for media, data in (("text/plain", b"one"), ("application/json", b"[1]"), ("application/octet-stream", b"\xff")):
        url = URL + path.replace("{path}", "openapi/events").replace("{bucket}", "openapi").replace("{stream}", "events")
        requests.put(f"{URL}/openapi", timeout=10)
        requests.delete(url, timeout=10)
        made = requests.put(url, data=data, headers={"content-type": media, "stream-closed": "true"}, timeout=10)
        answer = requests.get(url, params={"offset": "-1", "live": "sse"}, timeout=10)
        shown = f"{media}: {answer.status_code} {answer.text!r}"
        if made.status_code != 201 or answer.status_code != 200:
            yield f"{media}: {made.status_code}, then {shown}"
            continue
        yield from event_header_errors(media, answer, described)
        # One data event, and one control event that says that the stream is closed.
        kinds = [line for line in answer.text.split("\n") if line.startswith("event:")]
        if kinds != ["event: data", "event: control"] or '"streamClosed":true' not in answer.text:
            yield shown
    requests.delete(url, timeout=10)


def followed():
    """Checks the first event of /v1/follow against the schemas of its items and envelopes."""
    there = prepare(False)
    query = {"stream": there["path"], "tail": "100", "envelope": "true"}
    with requests.get(f"{URL}/v1/follow", params=query, timeout=10, stream=True) as answer:
        lines = answer.iter_lines(chunk_size=1, decode_unicode=True)
        [item] = json.loads(next(line for line in lines if line.startswith("data:")).removeprefix("data:"))
    schemas = described.json()["components"]["schemas"]
    for name, value in (("FollowItem", item), ("Envelope", item["data"][0])):
        strict = {**schemas[name], "additionalProperties": False}
        yield from (f"{name}: {error.message}" for error in jsonschema_rs.Draft202012Validator(strict).iter_errors(value))


def wakes() -> Iterator[str]:
    """Checks the successful responses that generated requests do not reach: most of them need a wake token."""
    errors: list[str] = []

    def call(method: str, resource: str, status: int, body: dict, token: str = "") -> dict:
        operation = schema[SUBSCRIPTION + resource][method]
        headers = {"Authorization": f"Bearer {token}"} if token else {}
        case = operation.Case(path_parameters={"id": "openapi"}, headers=headers, body=body, media_type="application/json")
        answer = case.call(base_url=URL, timeout=20)
        if answer.status_code != status:
            raise AssertionError(f"{method} {resource}: {answer.status_code} {answer.text}")
        errors.extend([*errors_in(operation, answer), *schema_violations(case, answer)])
        return answer.json() if answer.content else {}

    def named(wake: dict) -> dict:
        return {"wake_id": wake["wake_id"], "generation": wake["generation"]}

    url = URL + SUBSCRIPTION.format(id="openapi")
    subscribe()
    lease = call("POST", "/claim", 200, {"worker": "openapi"})
    call("POST", "/ack", 200, named(lease), lease["token"])
    call("GET", "/status", 200, {})
    call("POST", "/release", 204, {**named(lease), "failed": [{"error": "test", "delay_ms": 60_000}]}, lease["token"])
    call("GET", "/status", 200, {})
    call("POST", "/retry", 200, {})
    call("POST", "/pause", 204, {})
    call("GET", "/status", 200, {})
    call("POST", "/resume", 204, {})
    call("POST", "/seek", 200, {"stream": "openapi/log", "offset": "now"})
    call("GET", "/positions", 200, {})
    call("POST", "/positions", 200, {"streams": [{"path": "openapi/log", "action": "release"}]})
    call("PATCH", "", 204, {"concurrency": 2})
    requests.delete(url, timeout=10)
    config = {"type": "webhook", "streams": ["openapi/log"], "webhook": WEBHOOK}
    # Only a server that admits loopback can deliver to the receiver.
    if requests.put(url, json=config, timeout=10).status_code != 400:
        call("PUT", "", 200, config)
        Receiver.wakes = queue.Queue()
        prepare(False)
        wake = Receiver.wakes.get(timeout=10)
        call("POST", "/callback", 200, {**named(wake), "done": True}, wake["callback_token"])
        requests.delete(url, timeout=10)
    yield from errors


passed = failed = 0
began = time.monotonic()


def report(name, wrong, more=""):
    global passed, failed
    if wrong:
        failed += 1
        print("FAILED", name)
        for line in sorted(set(wrong))[:5]:
            print("      ", line)
    else:
        passed += 1
        print("ok    ", name, more)
    sys.stdout.flush()


for result in schema.get_all_operations():
    operation = result.ok()
    name = f"{operation.method.upper()} {operation.path}"
    try:
        wrong, statuses = check_operation(operation, EXAMPLES)
    except Exception as error:  # a lost connection, or an unusable description
        wrong, statuses = [f"{type(error).__name__}: {error}"], {}
    report(name, wrong, dict(sorted(statuses.items())))

for path, item in described.json()["paths"].items():
    methods = set(item) - {"parameters"}
    report(f"other methods of {path}", list(other_methods(path, methods)))

for path, item in described.json()["paths"].items():
    if {"$ref": "#/components/parameters/live"} in item.get("get", {}).get("parameters", []):
        report(f"GET {path} by events", list(events(path, item["get"])))
        report(f"GET {path} by events, open", list(open_events(path, item["get"])))

report("GET /v1/follow by events", list(followed()))

report("wakes of subscriptions", list(wakes()))

alive = requests.get(f"{URL}/healthz", timeout=10)
report("the server is alive", [] if alive.ok else [alive.text])
print(f"openapi: {passed} passed, {failed} failed in {time.monotonic() - began:.0f} s")
sys.exit(1 if failed else 0)
