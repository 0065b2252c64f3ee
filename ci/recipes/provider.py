"""A mock of OpenAI's Chat Completions and Responses, and of Anthropic's Messages, with one scripted behaviour."""

import asyncio
import json
import re
from contextlib import closing, suppress
from dataclasses import dataclass
from enum import Enum, auto

WORDS = ["One ", "two ", "thrée 😀"]
ERROR = {"type": "overloaded_error", "message": "scripted failure"}


class Behaviour(Enum):
    SUCCESS = auto()
    TOKEN_LIMIT = auto()
    CONTENT_FILTER = auto()
    COMPATIBLE_SERVER = auto()
    """Finishes with a reason of its own, after a choice without a delta."""
    FAILING_REASON = auto()
    RATE_LIMIT = auto()
    BAD_REQUEST = auto()
    ERROR_EVENT = auto()
    BROKEN_CONNECTION = auto()
    NO_FINAL_EVENT = auto()
    SILENCE = auto()


@dataclass(frozen=True)
class Events:
    """The parts of an event stream in the format of one provider."""

    words: list[str]
    final: list[str]
    error: str


OTHER_REASONS = {Behaviour.COMPATIBLE_SERVER: "eos", Behaviour.FAILING_REASON: "abort"}
REJECTIONS = {
    Behaviour.RATE_LIMIT: ("429 Too Many Requests", "rate_limit_error"),
    Behaviour.BAD_REQUEST: ("400 Bad Request", "invalid_request_error"),
}


def event(kind: str, **fields: object) -> str:
    return f"event: {kind}\ndata: {json.dumps({'type': kind, **fields})}\n\n"


def openai_events(behaviour: Behaviour) -> Events:
    def chunk(**fields: object) -> str:
        data = {"id": "c", "object": "chat.completion.chunk", "created": 1, "model": "mock", **fields}
        return f"data: {json.dumps(data)}\n\n"

    def delta(finish_reason: str | None = None, **fields: str) -> str:
        return chunk(choices=[{"index": 0, "delta": fields, "finish_reason": finish_reason}])

    usage = chunk(choices=[], usage={"prompt_tokens": 1, "completion_tokens": 3, "total_tokens": 4})
    cuts = {Behaviour.TOKEN_LIMIT: "length", Behaviour.CONTENT_FILTER: "content_filter"}
    reason = (OTHER_REASONS | cuts).get(behaviour, "stop")
    # Azure's asynchronous content filter sends such choices.
    annotation = chunk(choices=[{"index": 0, "finish_reason": None, "content_filter_results": {}}])
    annotations = [annotation] if behaviour is Behaviour.COMPATIBLE_SERVER else []
    return Events(
        words=[delta(role="assistant", content=""), *(delta(content=word) for word in WORDS)],
        final=[*annotations, delta(reason), usage, "data: [DONE]\n\n"],
        error=f"data: {json.dumps({'error': ERROR})}\n\n",
    )


def responses_events(behaviour: Behaviour) -> Events:
    def numbered(kind: str, **fields: object) -> str:
        return event(f"response.{kind}", sequence_number=0, **fields)

    reasons = {Behaviour.TOKEN_LIMIT: "max_output_tokens", Behaviour.CONTENT_FILTER: "content_filter"}
    reason = (reasons | {Behaviour.FAILING_REASON: "abort"}).get(behaviour)
    response = {"id": "r", "object": "response", "model": "mock", "output": []}
    incomplete = numbered("incomplete", response=response | {"incomplete_details": {"reason": reason}})
    place = {"item_id": "m", "output_index": 0, "content_index": 0}
    item = {"id": "m", "type": "message", "role": "assistant", "content": []}
    completed = numbered("completed", response=response | {"output": [item]})
    return Events(
        words=[
            numbered("created", response=response),
            numbered("output_item.added", output_index=0, item=item),
            numbered("content_part.added", part={"type": "output_text", "text": "", "annotations": []}, **place),
            *(numbered("output_text.delta", delta=word, logprobs=[], **place) for word in WORDS),
        ],
        final=[incomplete if reason else completed],
        error=event("error", sequence_number=0, message=ERROR["message"]),
    )


def anthropic_events(behaviour: Behaviour) -> Events:
    cuts = {Behaviour.TOKEN_LIMIT: "max_tokens", Behaviour.CONTENT_FILTER: "refusal"}
    reason = (OTHER_REASONS | cuts).get(behaviour, "end_turn")
    usage = {"input_tokens": 1, "output_tokens": 3}
    message = {"id": "m", "type": "message", "role": "assistant", "model": "m", "content": [], "usage": usage}
    return Events(
        words=[
            event("message_start", message=message),
            event("content_block_start", index=0, content_block={"type": "text", "text": ""}),
            event("ping"),
            *(event("content_block_delta", index=0, delta={"type": "text_delta", "text": word}) for word in WORDS),
        ],
        final=[
            event("content_block_stop", index=0),
            event("message_delta", delta={"stop_reason": reason}, usage=usage),
            event("message_stop"),
        ],
        error=event("error", error=ERROR),
    )


ROUTES = {"/v1/chat/completions": openai_events, "/v1/responses": responses_events, "/v1/messages": anthropic_events}


class Provider:
    def __init__(self, behaviour: Behaviour) -> None:
        self.behaviour = behaviour
        self.requests = 0
        self.words_were_read = asyncio.Event()
        """The stream pauses until this is set, so a recipe that buffers its output cannot pass."""
        self.client_has_left = asyncio.Event()

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        def begin(status: str, *headers: str) -> None:
            lines = [f"HTTP/1.1 {status}", "connection: close", "transfer-encoding: chunked", *headers, "", ""]
            writer.write("\r\n".join(lines).encode())

        def send(*chunks: str) -> None:
            """An empty chunk ends the body."""
            writer.writelines(b"%x\r\n%s\r\n" % (len(chunk), chunk) for chunk in map(str.encode, chunks))

        # Node.js opens a spare connection after an abort, and sends nothing on it.
        with closing(writer), suppress(asyncio.IncompleteReadError):
            head = (await reader.readuntil(b"\r\n\r\n")).decode().lower()
            await reader.readexactly(int(re.findall(r"content-length: (\d+)", head)[0]))
            events = ROUTES[head.split()[1]](self.behaviour)
            self.requests += 1
            if self.behaviour in REJECTIONS:
                status, kind = REJECTIONS[self.behaviour]
                begin(status, "content-type: application/json", "retry-after-ms: 1")
                send(json.dumps({"error": ERROR | {"type": kind}}), "")
                return
            begin("200 OK", "content-type: text/event-stream")
            send(*events.words)
            await self.words_were_read.wait()
            match self.behaviour:
                case Behaviour.ERROR_EVENT:
                    send(events.error, "")
                case Behaviour.NO_FINAL_EVENT:
                    send("")
                case Behaviour.BROKEN_CONNECTION:
                    writer.transport.abort()
                case Behaviour.SILENCE:
                    with suppress(ConnectionError):
                        await reader.read()
                    self.client_has_left.set()
                case _:
                    send(*events.final, "")
