"""A branch as UI messages of the AI SDK, with nothing that a provider rejects. No I/O.

Providers reject blank text, a message without content, reasoning that was cut off, and a tool call without a result.
"""

from dataclasses import dataclass
from itertools import groupby, zip_longest
from typing import Any

from ._chat_conversation import EMPTY_QUESTION, notice_of, values_of_model, without_rejected
from ._chat_layout import Decision, fields_of, is_decision, is_user_part, parts_of_input
from ._chat_tool_calls import OpenCalls, exchanges_of
from ._chat_turns import StoredTurn
from ._chat_values import as_delta, is_blank, text_of_value
from ._wire import present, well_formed

Part = dict[str, Any]
UiMessage = dict[str, Any]

_STEP_START = {"type": "step-start"}


@dataclass(frozen=True)
class UiConversation:
    messages: list[UiMessage]
    """They end with the question, or with the answer that it continues."""
    approvals: list[Decision]
    """The decisions on the only calls that have no result. Those are in the last step."""


def ui_conversation_of(branch: list[StoredTurn]) -> UiConversation:
    question = branch[-1]
    messages = []
    approvals: list[Decision] = []
    exchanges = exchanges_of(without_rejected(branch))
    for exchange, following in zip_longest(exchanges, exchanges[1:]):
        id = exchange[0]["id"]
        messages.append({"id": id, "role": "user", "parts": _with_content(_parts_of(exchange[0]), EMPTY_QUESTION)})
        if exchange[0] is question:
            break
        answer = _Answer(exchange, _decisions_before(following[0]) if following else [])
        if exchange[-1] is question:
            approvals = [decision for decision in question["decisions"] if answer.awaits_run(decision["toolCallId"])]
        parts = answer.settled([decision["toolCallId"] for decision in approvals])
        notice = notice_of(exchange[-1])
        messages.append({"id": f"{id}-answer", "role": "assistant", "parts": _with_content(parts, notice)})
    return UiConversation(messages, approvals)


def _decisions_before(question: StoredTurn) -> list[Decision]:
    """A page may settle calls, and then send a new question instead of a continuation. An approval runs nothing."""
    decisions = fields_of(question.get("input")).get("decisions")
    return [*filter(is_decision, decisions)] if isinstance(decisions, list) else []


def _parts_of(question: StoredTurn) -> list[Part]:
    """It omits data and metadata, with which a user could control the agent's requests."""
    parts = parts_of_input(question.get("input"))
    kept = []
    for part in filter(is_user_part, [{"type": "text", "text": question["prompt"]}] if parts is None else parts):
        if part["type"] == "text":
            kept.append({"type": "text", "text": well_formed(part["text"])})
        elif part["type"] == "file":
            names = ("type", "url", "mediaType", "filename")
            kept.append({name: well_formed(part[name]) for name in names if isinstance(part.get(name), str)})
    return kept


def _is_content(part: Part) -> bool:
    return part["type"] == "file" or "toolCallId" in part or (part["type"] == "text" and not is_blank(part["text"]))


def _without_empty_steps(parts: list[Part]) -> list[Part]:
    """Such a step keeps only its data: providers reject reasoning that leads to nothing."""
    kept = []
    for is_start, members in groupby(parts, lambda part: part is _STEP_START):
        step = [] if is_start else list(members)
        if any(map(_is_content, step)):
            kept += [_STEP_START, *step]
        else:
            kept += [part for part in step if "data" in part]
    return kept


def _with_content(parts: list[Part], notice: str) -> list[Part]:
    kept = [part for part in parts if part["type"] != "text" or not is_blank(part["text"])]
    return kept if any(map(_is_content, kept)) else [*kept, {"type": "text", "text": notice}]


class _Answer:
    """The answer to a question, with those to the decisions that continue it."""

    def __init__(self, exchange: list[StoredTurn], later: list[Decision]) -> None:
        self._parts: list[Part] = []
        self._texts: dict[tuple[str, str], Part] = {}
        self._calls: dict[str, Part] = {}
        calls = OpenCalls()
        for turn in [*exchange, {"decisions": later, "values": []}]:
            for chunk in calls.replay(turn):
                self._add(chunk)
            self._add({"type": "start-step"})
            for value in values_of_model(turn):
                self._add(value)

    def awaits_run(self, id: str) -> bool:
        call = self._calls.get(id, {})
        return call.get("state") == "input-available" and "approved" in call.get("approval", {})

    def settled(self, pending: list[str]) -> list[Part]:
        """Gives each call a result, except for the pending ones."""
        waiting = [self._calls[id] for id in pending]
        parts = [part if part in waiting else _settled(part) for part in self._parts]
        kept = _without_empty_steps([part for part in parts if part])
        start = max((index for index, part in enumerate(kept) if part is _STEP_START), default=0)
        if all(part in kept[start:] for part in waiting):
            return kept
        # The model has continued after a decision on other calls.
        return [*(part for part in kept if part not in waiting), _STEP_START, *waiting]

    def _add(self, value: object) -> None:
        chunk = as_delta(value) or fields_of(value)
        kind = chunk.get("type")
        if not isinstance(kind, str):
            kind = ""
        if kind == "start-step":
            self._texts.clear()
            self._parts.append(_STEP_START)
        elif kind in ("text-start", "text-delta", "text-end", "reasoning-start", "reasoning-delta", "reasoning-end"):
            self._add_text(chunk)
        elif kind.startswith("tool-"):
            self._add_tool(chunk)
        elif kind == "file" and is_user_part(chunk):
            self._parts.append({name: chunk[name] for name in ("type", "url", "mediaType")})
        elif kind.startswith("data-") and "data" in chunk and not chunk.get("transient"):
            self._parts.append({"type": kind, "data": chunk["data"]})
        elif text := text_of_value(value):
            self._add_text({"type": "text-delta", "delta": text})

    def _add_text(self, chunk: dict[str, Any]) -> None:
        kind, _, stage = chunk["type"].partition("-")
        key = (kind, str(chunk.get("id")))
        if stage == "start" or key not in self._texts:
            self._texts[key] = {"type": kind, "text": "", "state": "streaming"}
            self._parts.append(self._texts[key])
        part = self._texts[key]
        if isinstance(chunk.get("delta"), str):
            part["text"] += chunk["delta"]
        part |= present({"providerMetadata": chunk.get("providerMetadata")})
        if stage == "end":
            part["state"] = "done"

    def _add_tool(self, chunk: dict[str, Any]) -> None:
        id = str(chunk.get("toolCallId"))
        kind = chunk["type"]
        if kind in ("tool-input-start", "tool-input-available", "tool-input-error", "tool-call"):
            self._add_call(id, chunk)
        if kind == "tool-approval-response":
            for call in self._calls.values():
                if "approval" in call and call["approval"]["id"] == chunk.get("approvalId"):
                    call["approval"] |= present({"approved": chunk.get("approved"), "reason": chunk.get("reason")})
        if id not in self._calls or chunk.get("preliminary"):
            return
        call = self._calls[id]
        match kind:
            case "tool-approval-request":
                call["approval"] = {"id": chunk.get("approvalId")}
            case "tool-output-available" | "tool-result":
                call |= {"state": "output-available", "output": chunk.get("output")}
            case "tool-input-error" | "tool-output-error" | "tool-error":
                call |= {"state": "output-error", "errorText": str(chunk.get("errorText", chunk.get("error")))}
            case "tool-output-denied":
                call["state"] = "output-denied"

    def _add_call(self, id: str, chunk: dict[str, Any]) -> None:
        """A call keeps the position of its start, because its input may become available after that of a later one."""
        # An approved call may be announced again, and a provider may reuse the id of one that has its result.
        if not self._calls.get(id, {}).get("state", "").startswith("input-"):
            self._calls[id] = {"type": f"tool-{chunk.get('toolName')}", "toolCallId": id}
            self._parts.append(self._calls[id])
        call = self._calls[id]
        call["state"] = "input-streaming" if chunk["type"] == "tool-input-start" else "input-available"
        call |= present({"input": chunk.get("input"), "providerExecuted": chunk.get("providerExecuted")})
        call |= present({"callProviderMetadata": chunk.get("providerMetadata")})


def _settled(part: Part) -> Part | None:
    if part.get("state") == "input-streaming" or (part["type"] == "reasoning" and part["state"] != "done"):
        return None
    if "text" in part:
        return part | {"text": well_formed(part["text"])}
    if part.get("state") != "input-available":
        return part
    if part.get("providerExecuted"):
        return None
    if part.get("approval", {}).get("approved") is False:
        return part | {"state": "output-denied"}
    return part | {"state": "output-error", "errorText": "The call has got no result."}
