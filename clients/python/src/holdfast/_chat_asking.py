"""Stores questions and decisions."""

import re
from typing import Any

from ._chat_layout import Decision, Question, is_decision, is_id, new_token, problem_of_id
from ._chat_log import ChatLog, despite_deletion
from ._chat_tool_calls import OpenCalls
from ._chat_turns import StoredTurn, load_turns
from ._chat_values import canonical_json
from ._chat_writes import ChatCall, append_value, is_denial
from ._errors import Conflict, HoldfastError, invalid, require
from ._wire import byte_offset, encode, incarnation_of
from ._writes import condition_of


def conflict(code: str, message: str) -> Conflict:
    error = Conflict(code, message)
    error.status = 409
    return error


def require_id(chat: str, id: object, token: str | None = None) -> None:
    if problem := problem_of_id(chat, id, token):
        raise invalid(problem)


def _given(**fields: object) -> dict[str, Any]:
    return {name: value for name, value in fields.items() if value is not ...}


def _content_of(question: Question) -> str:
    input = question.get("input", question.get("prompt"))
    return canonical_json(_given(input=input, parent=question.get("parent", ...)))


async def ask(call: ChatCall, id: str, input: object, parent: Any) -> None:
    """`parent` is `...` if it is absent."""
    token = new_token(call.chat)
    require_id(call.chat, id, token)
    require(not re.fullmatch("decision-[0-9]+", id), f"the id {id} is reserved for a decision")
    encode(input, as_json=True)
    require(parent in (..., None) or is_id(parent), f"parent must be the id of a question or None, not {parent!r}")
    content = {"prompt" if isinstance(input, str) else "input": input, **_given(parent=parent)}
    question = {"id": id, **content, "token": token}

    async def store_after_parent() -> tuple[str, bool]:
        log = await ChatLog.open(call, 0)
        if not await log.find(parent) and not log.is_trimmed:
            raise _unknown_parent(call, parent)
        # The incarnation keeps a question from following a turn of a deleted chat.
        return await append_value(call, call.chat, question, {"stream-incarnation": incarnation_of(log.next)}, id)

    async def require_same_content(end: str) -> None:
        log = await ChatLog.open(call, 0, end)
        # It may be trimmed, or deleted with its chat.
        first = await log.find(id)
        if first and _content_of(first.question) != _content_of(content):
            raise conflict("question_exists", f"{call.chat!r} has another question with the id {id}; use a new id")

    try:
        if is_id(parent):
            end, is_duplicate = await despite_deletion(store_after_parent)
        else:
            end, is_duplicate = await append_value(call, call.chat, question, {"stream-create": "true"}, id)
    except HoldfastError as error:
        # Unlike a missing chat, this one cannot be created.
        if error.code == "stream_gone":
            raise conflict(error.code, error.message) from error
        raise
    if not is_duplicate:
        return
    try:
        await despite_deletion(lambda: require_same_content(end))
    except HoldfastError as error:
        # A client that may only append cannot compare them.
        if not is_denial(error):
            raise


def _unknown_parent(call: ChatCall, parent: str) -> Conflict:
    return conflict("parent_not_found", f"{call.chat!r} has no question with the id {parent}; it may have been deleted")


async def decide(call: ChatCall, parent: str, decisions: Any, input: object) -> Question:
    """Continues the answer to `parent`, unless that has happened. Returns the question that does so."""
    require_id(call.chat, parent)
    is_valid = isinstance(decisions, list) and all(map(is_decision, decisions))
    require(
        is_valid and len({decision["toolCallId"] for decision in decisions}) == len(decisions),
        "each decision needs a toolCallId of its own, and one of approved, output and errorText",
    )
    return await despite_deletion(lambda: _store_decisions(call, parent, decisions, input))


async def _store_decisions(call: ChatCall, parent: str, decisions: list[Decision], input: object) -> Question:
    log = await ChatLog.open(call, 1)
    if not (asked := await log.find(parent)):
        raise _unknown_parent(call, parent)
    exchange = await log.branch_of(asked, 0)
    turns = await load_turns(log, exchange)
    # A position is unique in its chat, and unlike the parent's id it does not grow with each decision.
    id = f"decision-{byte_offset(asked.offset)}"
    token = new_token(call.chat)
    question = _given(id=id, parent=parent, decisions=decisions, input=input)
    while True:
        for other in log.questions:
            if other.offset > asked.offset and "decisions" in other.question and other.question["parent"] == parent:
                return other.question
        # The first decision may be trimmed too.
        if log.has_lost(asked):
            raise _unknown_parent(call, parent)
        _require_open([turn.as_stored() for turn in turns], decisions)
        require_id(call.chat, id, token)
        try:
            await append_value(call, call.chat, question | {"token": token}, {"if-match": condition_of(log.next)})
            return question | {"prompt": ""}
        except HoldfastError as error:
            if error.code != "precondition_failed":
                raise
        await log.refresh()


def _require_open(turns: list[StoredTurn], decisions: list[Decision]) -> None:
    id = turns[-1]["id"]
    if "closeReason" not in turns[-1]:
        raise conflict("call_not_open", f"the answer to {id} has not ended")
    calls = OpenCalls.after(turns)
    for decision in decisions:
        if not calls.accepts(decision):
            problem = f"the answer to {id} does not wait for this decision on {decision['toolCallId']}"
            raise conflict("call_not_open", problem)
