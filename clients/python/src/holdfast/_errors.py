"""The exception hierarchy."""

import copy
from collections.abc import Mapping
from typing import Any

from typing_extensions import Self


class HoldfastError(Exception):
    """The base of all errors. `status`, `headers` and `details` are those of the error response, if there was one."""

    def __init__(self, code: str, message: str) -> None:
        super().__init__(code, message)
        self.code = code
        self.message = message
        self.status: int | None = None
        self.headers: Mapping[str, str] = {}
        self.details: Mapping[str, Any] = {}

    def __str__(self) -> str:
        return f"{self.code}: {self.message}"

    def copy(self) -> Self:
        """The same error for another caller, which needs a traceback of its own."""
        duplicate = copy.copy(self)
        duplicate.__cause__ = self.__cause__
        return duplicate


class InvalidRequest(HoldfastError, ValueError):
    """The client or the server has rejected an argument."""


class AccessDenied(HoldfastError):
    """The access token is missing or invalid, or lacks a permission."""


class NotFound(HoldfastError):
    """The stream or subscription does not exist, or the data was trimmed."""


class Conflict(HoldfastError):
    """The request contradicts the state of the stream or subscription."""


class StreamClosed(Conflict):
    """The stream is closed, and the append was not stored."""

    @property
    def close_reason(self) -> str:
        return close_reason_of(self.headers)


class Unavailable(HoldfastError):
    """The cluster is unreachable, overloaded or full."""


class OutcomeUnknown(HoldfastError):
    """A write may or may not have been executed."""


class InvalidWebhook(HoldfastError):
    """The signature, timestamp or subscription of a webhook is wrong."""


class RetryLater(HoldfastError):
    """A handler raises this to get the message again after `delay` seconds. It counts as a failed attempt."""

    def __init__(self, delay: float, message: str = "requested by the handler") -> None:
        require(0 <= delay <= 86_400, f"delay must be 0 to 86400 seconds, not {delay}")
        super().__init__("retry_later", message)
        self.args = (delay, message)
        self.delay = delay


class Park(HoldfastError):
    """A handler raises this to park its stream at the current message."""

    def __init__(self, message: str = "requested by the handler") -> None:
        super().__init__("parked", message)
        self.args = (message,)


class FailResponse(HoldfastError):
    """A source raises this to end its response with a message, and close it as `failed` without further attempts.

    The message is for the readers: text, or any value in a JSON stream.
    """

    def __init__(self, message: object = None) -> None:
        super().__init__("response_failed", message if isinstance(message, str) else "requested by the application")
        self.args = (message,)
        self.output = message


class CutShort(FailResponse):
    """A limit or a filter of the provider has ended the answer."""

    def __init__(self, finish_reason: str) -> None:
        super().__init__()
        self.code = "source_failed"
        self.message = f"the answer was cut short: its finish reason is {finish_reason}"
        self.args = (finish_reason,)
        self.finish_reason = finish_reason


# The exceptions that SDKs raise in place of a finish reason, by package and class.
_CUT_ERRORS = {
    ("openai", "LengthFinishReasonError"): "length",
    ("openai", "ContentFilterFinishReasonError"): "content_filter",
    ("pydantic_ai", "OutputTokenLimitExceeded"): "length",
    ("pydantic_ai", "ContentFilterError"): "content_filter",
}
# The statuses below 500 that the SDKs of the providers retry.
_TRANSIENT = (408, 409, 425, 429)
# Bounds a cycle of causes.
_MAX_CAUSES = 5


def _members_of(error: BaseException) -> tuple[BaseException, ...]:
    # In Python 3.10, the class of a group comes from a backport.
    members = getattr(error, "exceptions", ())
    return members if isinstance(members, tuple) else ()


def failure_in(error: BaseException) -> FailResponse | None:
    """The error itself, or the first such error in an exception group, as a task group raises it."""
    if isinstance(error, FailResponse):
        return error
    for kind in type(error).__mro__:
        if reason := _CUT_ERRORS.get((kind.__module__.partition(".")[0], kind.__name__)):
            return CutShort(reason)
    return next(filter(None, map(failure_in, _members_of(error))), None)


def rejection_of(error: BaseException | None, depth: int = 0) -> int | None:
    """The status with which a provider has rejected the request for good."""
    # A request of the source to the cluster may succeed later, for example with a renewed access token.
    if error is None or isinstance(error, HoldfastError) or depth > _MAX_CAUSES:
        return None
    status = getattr(error, "status_code", None)
    if isinstance(status, int):
        return status if 400 <= status < 500 and status not in _TRANSIENT else None
    if members := _members_of(error):
        # They may be those of fallback models, one of which can recover.
        statuses = [rejection_of(member, depth + 1) for member in members]
        return statuses[0] if all(statuses) else None
    return rejection_of(error.__cause__, depth + 1)


# The codes with which a request reports that its incarnation of a stream no longer exists.
DELETED = ("stream_not_found", "stream_gone", "incarnation_mismatch")
UNEXPECTED_RESPONSE = "unexpected_response"
# These concern the request, also if a proxy has sent them.
TOO_LARGE = (413, 431)

_BY_STATUS = {401: AccessDenied, 403: AccessDenied, 404: NotFound, 409: Conflict, 410: NotFound, 412: Conflict}
_BY_CODE = {"stream_closed": StreamClosed, UNEXPECTED_RESPONSE: Unavailable}


def error_of(url: str, status: int, headers: Mapping[str, str], body: Any) -> HoldfastError:
    """Converts an error response, or one that is not Holdfast's. `body` is its parsed JSON, if any."""
    match body:
        case {"error": {"code": str(code), "message": str(message)} as details}:
            pass
        case _:
            code = UNEXPECTED_RESPONSE
            details = {}
            content_type = headers.get("content-type", "no content type")
            message = f"the response of {url} ({status}, {content_type}) is not Holdfast's; check the URL"
            if "location" in headers:
                message += f", which redirects to {headers['location'].partition('?')[0]}"
            if status in TOO_LARGE:
                message = f"a proxy at {url} has rejected the request as too large ({status})"
    default = InvalidRequest if 400 <= status < 429 else Unavailable
    kind = InvalidRequest if status in TOO_LARGE else _BY_CODE.get(code) or _BY_STATUS.get(status) or default
    error = kind(code, message)
    error.status = status
    error.headers = {name.lower(): value for name, value in headers.items()}
    error.details = details
    return error


def close_reason_of(headers: Mapping[str, str]) -> str:
    """How a closed stream ended."""
    return headers.get("stream-close-reason", "complete")


def invalid(message: str) -> InvalidRequest:
    return InvalidRequest("invalid_argument", message)


def require(condition: object, message: str) -> None:
    if not condition:
        raise invalid(message)
