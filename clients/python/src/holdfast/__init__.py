"""Client for Holdfast: `AsyncHoldfast` for asyncio, and `Holdfast` for blocking code."""

from ._blocking import Chat, Chats, Holdfast, Stream, Subscription, Writer
from ._chat import AsyncChat, ChatEvent
from ._chat_answering import QuestionContext
from ._chat_starlette import serve_chat
from ._chat_turns import Turn
from ._chats import AsyncChats, ListedChat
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
from ._request import Response
from ._stream import AsyncStream, StreamInfo
from ._subscription import AsyncSubscription
from ._webhook import Webhook
from ._wire import Message
from ._writer import AsyncWriter, Receipt
from ._writes import Ending

__all__ = [
    "AccessDenied",
    "AsyncChat",
    "AsyncChats",
    "AsyncFollow",
    "AsyncHistory",
    "AsyncHoldfast",
    "AsyncStream",
    "AsyncSubscription",
    "AsyncWriter",
    "Chat",
    "ChatEvent",
    "Chats",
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
    "ListedChat",
    "Message",
    "NotFound",
    "OutcomeUnknown",
    "Park",
    "Position",
    "QuestionContext",
    "Receipt",
    "Response",
    "RetryLater",
    "Stream",
    "StreamClosed",
    "StreamInfo",
    "Subscription",
    "Turn",
    "Unavailable",
    "Update",
    "Webhook",
    "Writer",
    "require_finished",
    "serve_chat",
]
