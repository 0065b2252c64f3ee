"""Where a chat keeps its questions and answers, and which subscription serves it. TypeScript has the same layout."""

import re

from ._errors import require
from ._wire import stream_path

# An id is one segment of a name, so it cannot reach the answers of another chat.
_ID = re.compile(r"[\w-]{1,128}", re.ASCII)


def _is_id(id: object) -> bool:
    return isinstance(id, str) and _ID.fullmatch(id) is not None


def is_question(value: object) -> bool:
    """Any client that may append can store other values in a chat."""
    return isinstance(value, dict) and _is_id(value.get("id")) and isinstance(value.get("prompt"), str)


def bucket_of(name: str) -> str:
    """The bucket of a chat or a pattern, which is also the default id of its subscription."""
    stream_path(name)
    bucket, _, rest = name.partition("/")
    # A wildcard there would match the answers too.
    is_valid = bool(rest) and "*" not in bucket
    require(is_valid, f"{name!r} must begin with the name of a bucket and a slash, such as chats/")
    return bucket


def answer_stream_of(chat: str, id: str) -> str:
    """Each bucket of chats has its own bucket of answers, so that equal names in two of them share no answer."""
    require(_is_id(id), f"the id of a question must be 1 to 128 letters, digits, '-' or '_', not {id!r}")
    bucket = bucket_of(chat)
    answers = "answers" if bucket == "chats" else f"{bucket}-answers"
    return f"{answers}{chat.removeprefix(bucket)}/{id}"
