"""Loads the answers to many questions in few requests, without waiting for those that are missing or open."""

from dataclasses import dataclass, field
from typing import Any

from . import _json
from ._call import Call
from ._chat_layout import answer_stream_of, is_question, substitute_of
from ._errors import UNEXPECTED_RESPONSE, Unavailable
from ._positions import UNAVAILABLE, Item
from ._transport import Transport
from ._wire import QUALIFIED, Message, byte_offset

# Each has two streams, which stay below the default of `http.follow_streams`.
_MAX_QUESTIONS = 100


@dataclass(frozen=True)
class Turn:
    """A question, and its answer so far."""

    id: str
    prompt: str
    text: str
    """Of a JSON answer: its strings, and the deltas of the AI SDK's text parts, without those of retracted steps."""
    parts: list[Any]
    """The values of a JSON answer other than strings."""
    close_reason: str | None
    """`None` while the answer is queued or running."""
    next: str
    """The offset after the question, for `after`."""


@dataclass(frozen=True)
class LoadedTurn:
    turn: Turn
    values: list[Any]
    """The answer as it is stored. A turn lacks the order of strings and parts."""
    offset: str | None
    """The offset at which the answer continues, unless its stream is missing or trimmed."""


@dataclass
class _Answer:
    chunks: list[Any] = field(default_factory=list)
    offset: str | None = None
    close_reason: str | None = None
    is_trimmed: bool = False


def content_of(chunks: list[Any]) -> tuple[str, list[Any]]:
    """The text and the parts of an answer, or of a piece of one that has no retraction."""
    pieces: list[str] = []
    step_start = 0
    for chunk in chunks:
        if _type_of(chunk) == "start-step":
            step_start = len(pieces)
        elif is_retraction(chunk):
            del pieces[step_start:]
        else:
            pieces.append(_text_of(chunk))
    return "".join(pieces), [chunk for chunk in chunks if not isinstance(chunk, str)]


def is_retraction(chunk: object) -> bool:
    """Whether the chunk removes the output since the last `start-step`."""
    return _type_of(chunk) == "reset-step"


def _type_of(chunk: object) -> object:
    return chunk.get("type") if isinstance(chunk, dict) else None


def _text_of(chunk: Any) -> str:
    # In a part of the AI SDK's `fullStream`, the delta is named `text`.
    text = chunk.get("delta", chunk.get("text")) if _type_of(chunk) == "text-delta" else chunk
    return text if isinstance(text, str) else ""


async def load_turns(transport: Transport, chat: str, messages: list[Message]) -> list[LoadedTurn]:
    """A turn for each question among the messages, in their order."""
    questions = [message for message in messages if is_question(chat, message.value)]
    streams = [answer_stream_of(chat, question.value["id"]) for question in questions]
    answers: dict[str, _Answer] = {}
    for start in range(0, len(streams), _MAX_QUESTIONS):
        page = streams[start : start + _MAX_QUESTIONS]
        answers |= await _load_answers(transport, [*page, *map(substitute_of, page)])
    turns = []
    for question, stream in zip(questions, streams, strict=True):
        substitute = answers[substitute_of(stream)]
        answer = substitute if substitute.close_reason else answers[stream]
        text, parts = content_of(answer.chunks)
        turn = Turn(question.value["id"], question.value["prompt"], text, parts, answer.close_reason, question.next)
        turns.append(LoadedTurn(turn, answer.chunks, answer.offset))
    return turns


async def _load_answers(transport: Transport, streams: list[str]) -> dict[str, _Answer]:
    answers = {stream: _Answer() for stream in streams}
    unread = set(streams)
    while unread:
        items = await _poll(transport, {stream: answers[stream].offset for stream in unread})
        # A stream without an item does not exist, so it is not requested again.
        unread.clear()
        for item in items:
            stream = item["stream"]
            error = item.get("error")
            if error == UNAVAILABLE:
                raise Unavailable(UNAVAILABLE, f"{stream!r}: {item['message']}")
            if item.get("upToDate") or item.get("streamClosed"):
                unread.discard(stream)
            else:
                unread.add(stream)
            if error == "stream_deleted":
                # Another attempt has begun since the previous request.
                answers[stream] = _Answer()
                continue
            answer = answers[stream]
            starts_late = not answer.offset and byte_offset(item["offset"]) > 0
            answer.is_trimmed |= starts_late or error == "offset_trimmed"
            data = item.get("data", [])
            answer.chunks += [data] if isinstance(data, str) else data
            answer.offset = item["streamNextOffset"]
            if item.get("streamClosed"):
                answer.close_reason = item.get("closeReason", "complete")
    for stream, answer in answers.items():
        # The rest of an answer can say the opposite of the whole.
        if answer.is_trimmed:
            answers[stream] = _Answer(close_reason=answer.close_reason and "failed")
    return answers


async def _poll(transport: Transport, offsets: dict[str, str | None]) -> list[Item]:
    """Reads one event. Unlike `follow()`, this tells which streams are missing."""
    query = {"live": "false", "errors": "inline", **QUALIFIED}
    # The transport expects JSON unless the call is raw.
    response = await transport.send(Call("POST", "/v1/follow", query, body={"streams": offsets}, is_raw=True))
    # The bytes after the last line break are incomplete.
    for line in response.content.split(b"\n")[:-1]:
        if line.startswith(b"data:"):
            return list(_json.parse(line.removeprefix(b"data:")))
    raise Unavailable(UNEXPECTED_RESPONSE, "the response of /v1/follow has no event")
