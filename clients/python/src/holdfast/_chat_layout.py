"""Where a chat keeps its questions and answers, and which subscription serves it. TypeScript has the same layout."""

import re

from ._errors import invalid, require
from ._wire import stream_path

# An id is one segment of a name, so it cannot reach the answers of another chat.
_ID = re.compile(r"[\w-]{1,128}", re.ASCII)
# An id has no dot, so no answer has such a name.
_SUBSTITUTE_SUFFIX = ".ending"
# The server's limit, which the name of the substitute must meet too.
_MAX_NAME_BYTES = 1024 - len(_SUBSTITUTE_SUFFIX)


def _problem_of_id(chat: str, id: object) -> str | None:
    """Why a question with this id could get no answer in this chat."""
    if not isinstance(id, str) or not _ID.fullmatch(id):
        return f"the id of a question must be 1 to 128 letters, digits, '-' or '_', not {id!r}"
    if len((_answers_of(chat) + id).encode()) > _MAX_NAME_BYTES:
        return f"the name of the answer would exceed {_MAX_NAME_BYTES} bytes; shorten the name of the chat or the id"
    return None


def is_question(chat: str, value: object) -> bool:
    """Any client that may append can store other values in a chat."""
    if not isinstance(value, dict):
        return False
    return isinstance(value.get("prompt"), str) and not _problem_of_id(chat, value.get("id"))


def bucket_of(name: str) -> str:
    """The bucket of a chat or a pattern, which is also the default id of its subscription."""
    stream_path(name)
    bucket, _, rest = name.partition("/")
    # A wildcard there would match the answers too.
    is_valid = bool(rest) and "*" not in bucket
    require(is_valid, f"{name!r} must begin with the name of a bucket and a slash, such as chats/")
    # Wakes name the streams of this bucket without it.
    require(bucket != "_default", "chats cannot be in the bucket _default; use another, such as chats/")
    return bucket


def answer_stream_of(chat: str, id: str) -> str:
    if problem := _problem_of_id(chat, id):
        raise invalid(problem)
    return _answers_of(chat) + id


def substitute_of(answer: str) -> str:
    """The empty stream that holds the ending of an answer whose own name is unusable. It overrides the answer."""
    return answer + _SUBSTITUTE_SUFFIX


def _answers_of(chat: str) -> str:
    """Each bucket of chats has its own bucket of answers, so that equal names in two of them share no answer."""
    bucket = bucket_of(chat)
    answers = "answers" if bucket == "chats" else f"{bucket}-answers"
    return f"{answers}{chat.removeprefix(bucket)}/"
