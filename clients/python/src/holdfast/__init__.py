"""Client for Holdfast: `AsyncHoldfast` for asyncio, and `Holdfast` for blocking code."""

from ._blocking import Holdfast, Stream, Subscription, Writer
from ._client import AsyncHoldfast
from ._errors import (
    AccessDenied,
    Conflict,
    FailResponse,
    HoldfastError,
    InvalidRequest,
    InvalidWebhook,
    NotFound,
    OutcomeUnknown,
    Park,
    RetryLater,
    StreamClosed,
    Unavailable,
)
from ._finish_reasons import require_finished
from ._job import Job
from ._loops import AsyncFollow, AsyncHistory, Follow, History
from ._positions import Position, Update
from ._stream import AsyncStream, StreamInfo
from ._subscription import AsyncSubscription
from ._webhook import Webhook
from ._wire import Message
from ._writer import AsyncWriter, Receipt
from ._writes import Ending

__all__ = [
    "AccessDenied",
    "AsyncFollow",
    "AsyncHistory",
    "AsyncHoldfast",
    "AsyncStream",
    "AsyncSubscription",
    "AsyncWriter",
    "Conflict",
    "Ending",
    "FailResponse",
    "Follow",
    "History",
    "Holdfast",
    "HoldfastError",
    "InvalidRequest",
    "InvalidWebhook",
    "Job",
    "Message",
    "NotFound",
    "OutcomeUnknown",
    "Park",
    "Position",
    "Receipt",
    "RetryLater",
    "Stream",
    "StreamClosed",
    "StreamInfo",
    "Subscription",
    "Unavailable",
    "Update",
    "Webhook",
    "Writer",
    "require_finished",
]
