"""The application's route for one chat, which the transport of `useChat` calls. It depends on no web framework.

docs/internals/chats.md has its requests, each of which can be repeated. The writes are PUT and DELETE, which a browser
does not send from another site without CORS.
"""

import asyncio
import re
from collections.abc import AsyncGenerator, AsyncIterable, Mapping
from contextlib import aclosing, suppress
from dataclasses import dataclass, field, replace
from typing import Any

from . import _json
from ._chat import AsyncChat
from ._chat_asking import decide, require_id
from ._chat_layout import Question, fields_of, is_user_part, parts_of_input, prompt_of
from ._chat_log import ChatLog, despite_deletion
from ._chat_turns import LoadedTurn, StoredTurn, load_turn
from ._chat_updates import Progress, TurnFollower
from ._chat_values import folded, join_deltas
from ._errors import HoldfastError, invalid, require
from ._heartbeat import Event, with_heartbeat
from ._positions import BEGINNING
from ._transport import operation
from ._wire import EVENT_STREAM, JSON, present

# Shorter than the time limit of a serverless function, so that the page can tell that limit from an outage.
_HEARTBEAT = 5
# Shorter than the page's `timeoutMs`.
_WAIT = 8
# The URL is the same for all users. `no-transform` prevents compression, which would buffer the events.
_NOT_CACHED = {"cache-control": "no-store, no-transform"}
_OFFSET = re.compile(r"-1|\d{1,20}~\d{1,20}", re.ASCII)
_CURSOR = re.compile(r"(\d{1,20}~\d{1,20})\.(\d{1,15})", re.ASCII)
_WRITES = ("ask", "decide", "stop")
_CHAT_DELETED = {
    "values": [{"type": "error", "errorText": "The chat was deleted."}],
    "discard": True,
    "closeReason": "failed",
}
# The page gets no message of the client, which names the chat's stream.
_CONFLICTS = {
    "question_exists": "The chat has another message with this id.",
    "parent_not_found": "The chat was deleted. Start a new one.",
    "call_not_open": "The answer does not wait for this decision.",
}


@dataclass(frozen=True)
class RouteResponse:
    status: int
    body: bytes | AsyncGenerator[bytes, None] = b""
    headers: dict[str, str] = field(default_factory=dict)


class _TooLarge(Exception):
    pass


class Route:
    def __init__(self, chat: AsyncChat, last: int, max_question_bytes: int, max_request_bytes: int) -> None:
        limits = {"last": last, "max_question_bytes": max_question_bytes, "max_request_bytes": max_request_bytes}
        for name, value in limits.items():
            require(isinstance(value, int) and value > 0, f"{name} must be a positive integer, not {value!r}")
        self._chat = chat
        self._call = chat._call
        self._transport = chat._transport
        self._last = last
        self._max_question_bytes = max_question_bytes
        self._max_request_bytes = max(max_request_bytes, max_question_bytes)

    async def serve(self, method: str, query: Mapping[str, str], body: AsyncIterable[bytes]) -> RouteResponse:
        """Raises the errors that are not the page's. It repeats the request after a 500."""
        action = next((action for action in ("answer", *_WRITES, "before", "after") if action in query), None)
        allowed = ["PUT"] if action in _WRITES else ["GET"] if action else ["GET", "DELETE"]
        if method not in allowed:
            allow = ", ".join(allowed)
            return _text(405, f"this request needs the method {allow}", allow=allow)
        try:
            if method == "GET":
                return await self._read(action, query)
            if action:
                return await self._write(action, query[action], body)
            await self._chat.delete()
            return RouteResponse(204)
        except _TooLarge as error:
            return _text(413, str(error))
        except HoldfastError as error:
            if error.code == "invalid_argument" and error.status is None:
                return _text(400, error.message)
            if error.status in (400, 413):
                return _text(error.status, f"The request was rejected: {error.code}.")
            if error.status != 409 and error.code != "stream_gone":
                raise
            return _text(409, _CONFLICTS.get(error.code, "The chat is closed or deleted. Start a new one."))

    async def _read(self, action: str | None, query: Mapping[str, str]) -> RouteResponse:
        if action == "answer":
            return self._answer_events(query)
        offset = query[action] if action else None
        require(offset is None or _OFFSET.fullmatch(offset), "the offset is not one of this route")
        page = await self._new_turns(query["after"]) if action == "after" else await self._last_turns(offset)
        return _as_json(page)

    async def _write(self, action: str, id: str, body: AsyncIterable[bytes]) -> RouteResponse:
        if action == "stop":
            await self._chat.stop(id)
            return RouteResponse(204)
        fields = await _fields_of(body, self._max_request_bytes)
        if action == "decide":
            question = await self._decide(id, fields)
            return _as_json(question)
        _require_input(fields.get("input"), self._max_question_bytes)
        await self._chat.ask(id, fields["input"], parent=fields.get("parent", ...))
        return RouteResponse(204)

    @operation
    async def _decide(self, id: str, fields: dict[str, Any]) -> Question:
        return await decide(self._call, id, fields.get("decisions"), fields.get("input", ...))

    async def _last_turns(self, before: str | None) -> dict[str, Any]:
        page = await self._chat._load_page(self._last, before)
        older = page.turns[0].asked.offset if page.has_older and page.turns else None
        return present({"turns": [*map(_route_turn_of, page.turns)], "before": older, "after": page.next or BEGINNING})

    async def _new_turns(self, offset: str) -> dict[str, Any]:
        """Waits for questions after the offset, or for the deletion of the chat."""
        deleted = {"turns": [], "after": BEGINNING, "deleted": True}
        log = ChatLog(self._call, offset)
        async with self._chat._history(self._call.chat, position={"next": offset}) as history:
            limit = asyncio.get_running_loop().call_later(_WAIT, history.close)
            try:
                async for update in history:
                    if update.type == "deleted":
                        return deleted
                    log.append(update.messages)
                    if log.questions:
                        break
            finally:
                limit.cancel()
        after = log.next
        turns = await self._chat._load_turns(log)
        return deleted if turns is None else {"turns": [*map(_route_turn_of, turns)], "after": after}

    def _answer_events(self, query: Mapping[str, str]) -> RouteResponse:
        require_id(self._call.chat, query["answer"])
        cursor = query.get("cursor", "")
        match = _CURSOR.fullmatch(cursor)
        require(match or not cursor, "the cursor is not one of this route")
        progress = Progress(match[1], int(match[2])) if match else None
        body = _event_stream(self._updates_of(query["answer"], progress), is_poll="poll" in query)
        return RouteResponse(200, body, {**_NOT_CACHED, "content-type": EVENT_STREAM, "x-accel-buffering": "no"})

    async def _updates_of(self, id: str, progress: Progress | None) -> AsyncGenerator[Event, None]:
        found = await self._find_turn(id)
        if not isinstance(found, LoadedTurn):
            yield found
            return
        async with aclosing(TurnFollower(self._chat._history, self._call, found, progress).updates()) as updates:
            async for update in updates:
                if not update:
                    yield _CHAT_DELETED
                    return
                event = {"values": join_deltas(update.values), "discard": update.discard, **update.outcome}
                if update.progress:
                    event["cursor"] = f"{update.progress.offset}.{update.progress.size}"
                yield event

    @operation
    async def _find_turn(self, id: str) -> LoadedTurn | Event:
        """Returns the last event if the question is missing."""

        async def find() -> LoadedTurn | Event:
            log = await ChatLog.open(self._call, 1)
            if asked := await log.find(id):
                return await load_turn(log, asked)
            return {"values": [], "discard": True, "closeReason": "failed"} if log.is_trimmed else _CHAT_DELETED

        return await despite_deletion(find)


def _text(status: int, message: str, **headers: str) -> RouteResponse:
    return RouteResponse(status, message.encode(errors="replace"), {"content-type": "text/plain", **headers})


def _as_json(value: object) -> RouteResponse:
    return RouteResponse(200, _json.serialize(value), {**_NOT_CACHED, "content-type": JSON})


def _require_input(input: object, max_bytes: int) -> None:
    parts = parts_of_input(input)
    is_valid = isinstance(input, str) or (parts is not None and all(map(is_user_part, parts)))
    require(is_valid, "a question is a text, or has parts with text, files and data")
    if len(prompt_of(input).encode(errors="surrogatepass")) > max_bytes:
        raise _TooLarge(f"the question is longer than {max_bytes} bytes")


def _route_turn_of(turn: LoadedTurn) -> StoredTurn:
    """The page gets an open answer from its beginning when it resumes."""
    return replace(turn, values=folded(turn.values) if turn.outcome else []).as_stored()


async def _event_stream(updates: AsyncGenerator[Event, None], is_poll: bool) -> AsyncGenerator[bytes, None]:
    """A poll ends after one event, so that a host that buffers responses passes it on."""
    # The page takes the absence of this heartbeat for buffering.
    if not is_poll:
        yield b"data: {}\n\n"
    async with aclosing(with_heartbeat(updates, _HEARTBEAT)) as events:
        async for event in events:
            yield b"data: %b\n\n" % _json.serialize(event)
            if is_poll:
                return


async def _fields_of(body: AsyncIterable[bytes], max_bytes: int) -> dict[str, Any]:
    """Fails as soon as the body exceeds the limit."""
    content = bytearray()
    async for chunk in body:
        content += chunk
        if len(content) > max_bytes:
            raise _TooLarge(f"the request is larger than {max_bytes} bytes")
    with suppress(ValueError):
        return fields_of(_json.parse(bytes(content)))
    raise invalid("the body is not JSON; reload the page")
