"""The messages of a chat's stream, and the names of the streams that serve its open questions. No I/O.

The TypeScript package has the same layout, which docs/internals/chats.md describes. Questions, decisions and records
stay in the form of their JSON, in which an absent field differs from `None`.
"""

import re
import secrets
from dataclasses import dataclass
from typing import Any

from . import _json
from ._errors import require
from ._wire import Message, stream_path

Question = dict[str, Any]
"""Has `id` and `prompt`, and may have `input`, `parent` and `decisions`."""
Decision = dict[str, Any]
"""Settles the call `toolCallId`. It has `approved` and maybe a `reason`, or `output` or `errorText`, or both."""
Outcome = dict[str, Any]
"""Has `closeReason`. With `failed`, it may have `finishReason` or `rejected`."""

# Holds an answer whose record the chat has rejected. It overrides the buffer.
SUBSTITUTE = ".ending"
# Holds the results of `once()`.
STEPS = ".steps"

# An id is one segment of a name, so it cannot reach the answers of another chat. It has no dot, unlike a suffix.
_ID = re.compile(r"[\w-]{1,128}", re.ASCII)
_TOKEN = re.compile(r"[0-9a-f]{24}")
_CLOSE_REASONS = ("complete", "failed", "cancelled", "abandoned")
# The server's limit, less the longest suffix.
_MAX_NAME_BYTES = 1024 - len(SUBSTITUTE)


@dataclass(frozen=True, eq=False)
class Asked:
    """A question in its chat. Its offsets sort as text."""

    question: Question
    token: str | None
    """Makes the name of its buffer unique. Without one, the answer stays in that stream, and gets no record."""
    offset: str
    next: str

    @property
    def id(self) -> str:
        return str(self.question["id"])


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


def answers_of(chat: str) -> str:
    """Each bucket of chats has its own bucket of answers, so that equal names in two of them share no answer."""
    bucket, _, rest = chat.partition("/")
    answers = "answers" if bucket == "chats" else f"{bucket}-answers"
    return f"{answers}/{rest}/"


def _buffer_name(chat: str, id: str, token: str | None) -> str:
    return answers_of(chat) + (f"{id}.{token}" if token else id)


def buffer_of(chat: str, asked: Asked) -> str:
    """The response into which the attempts write."""
    return _buffer_name(chat, asked.id, asked.token)


def streams_of(chat: str, asked: Asked) -> list[str]:
    """The buffer, and the streams that are named after it."""
    return [buffer_of(chat, asked) + suffix for suffix in ("", STEPS, SUBSTITUTE)]


def early_stop_of(chat: str, id: str) -> str:
    """Exists if a stop has arrived before its question."""
    return f"{answers_of(chat)}{id}.stop"


def _hash_of(chat: str) -> str:
    """FNV-1a. The name itself would show a reader of a fork whose chat it came from."""
    state = 0x811C9DC5
    for byte in chat.encode():
        state = ((state ^ byte) * 0x01000193) & 0xFFFFFFFF
    return f"{state:08x}"


def new_token(chat: str) -> str:
    return _hash_of(chat) + secrets.token_hex(8)


def is_inherited(chat: str, asked: Asked) -> bool:
    """Whether the question was asked in another chat. No worker answers it here."""
    return asked.token is not None and not asked.token.startswith(_hash_of(chat))


def is_id(id: object) -> bool:
    return isinstance(id, str) and bool(_ID.fullmatch(id))


def problem_of_id(chat: str, id: Any, token: str | None = None) -> str | None:
    """Why a question with this id could get no answer in this chat."""
    if not is_id(id):
        return f"the id of a question must be 1 to 128 letters, digits, '-' or '_', not {id!r}"
    if len(_buffer_name(chat, id, token).encode()) > _MAX_NAME_BYTES:
        return f"the name of the answer would exceed {_MAX_NAME_BYTES} bytes; shorten the name of the chat or the id"
    return None


def fields_of(value: object) -> dict[str, Any]:
    return value if isinstance(value, dict) else {}


def parts_of_input(input: object) -> list[dict[str, Any]] | None:
    """The parts of an input that has the shape of a UI message of the AI SDK."""
    parts = fields_of(input).get("parts")
    return [fields_of(part) for part in parts] if isinstance(parts, list) else None


def is_user_part(part: dict[str, Any]) -> bool:
    """Whether the AI SDK can show the part in a user's message, and pass it to a model."""
    match part:
        case {"type": "text", "text": str()}:
            return True
        case {"type": "file", "mediaType": str(), "url": str(url)}:
            return bool(re.match(r"[a-z][\w+.-]*:", url, re.ASCII | re.IGNORECASE))
        case {"type": str(kind)}:
            return kind.startswith("data-")
    return False


def prompt_of(input: object) -> str:
    if isinstance(input, str):
        return input
    parts = parts_of_input(input)
    if parts is not None:
        texts = (part.get("text") for part in parts if part.get("type") == "text")
        return "\n".join(text for text in texts if isinstance(text, str))
    text = fields_of(input).get("text")
    return text if isinstance(text, str) else _json.serialize(input).decode()


def is_decision(value: object) -> bool:
    fields = fields_of(value)
    texts = (fields.get("toolCallId"), fields.get("reason", ""), fields.get("errorText", ""))
    if not all(isinstance(text, str) for text in texts):
        return False
    if "approved" in fields:
        return isinstance(fields["approved"], bool)
    return "output" in fields or "errorText" in fields


def asked_in(chat: str, message: Message) -> Asked | None:
    """Any client that may append can store other values in a chat."""
    fields = fields_of(message.value)
    token = fields.get("token")
    if not isinstance(token, str) or not _TOKEN.fullmatch(token):
        token = None
    if problem_of_id(chat, fields.get("id"), token):
        return None
    # Without a token, the other fields are the application's own.
    question = _question_in(fields if token else {"id": fields["id"], "prompt": fields.get("prompt")})
    return Asked(question, token, message.offset, message.next) if question else None


def _question_in(fields: dict[str, Any]) -> Question | None:
    question = {"id": fields["id"], "prompt": ""}
    question |= {name: fields[name] for name in ("input", "parent", "decisions") if name in fields}
    parent = fields.get("parent")
    if parent is not None and not is_id(parent):
        return None
    if "decisions" in fields:
        decisions = fields["decisions"]
        return question if parent and isinstance(decisions, list) and all(map(is_decision, decisions)) else None
    if isinstance(fields.get("prompt"), str):
        return question | {"prompt": fields["prompt"]}
    return question | {"prompt": prompt_of(fields["input"])} if "input" in fields else None


def is_record(value: object) -> bool:
    fields = fields_of(value)
    has_values = isinstance(fields.get("values"), list)
    return is_id(fields.get("answer")) and has_values and fields.get("closeReason") in _CLOSE_REASONS


def title_in(value: object) -> str | None:
    """The title in a record, or in a message that has nothing else."""
    fields = fields_of(value)
    title = fields.get("title")
    return title if isinstance(title, str) and (len(fields) == 1 or is_record(value)) else None


def outcome_of(fields: dict[str, Any]) -> Outcome:
    return {name: fields[name] for name in ("closeReason", "finishReason", "rejected") if fields.get(name)}
