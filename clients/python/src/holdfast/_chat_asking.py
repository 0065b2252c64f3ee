"""Stores questions and decisions, and stops their answers."""

from typing import Any

from ._chat_folding import fold, store_record
from ._chat_layout import (
    Decision,
    Outcome,
    Question,
    buffer_of,
    early_stop_of,
    is_decision,
    is_id,
    new_token,
    problem_of_id,
)
from ._chat_log import ChatLog, despite_deletion
from ._chat_tool_calls import OpenCalls
from ._chat_turns import LoadedTurn, StoredTurn, load_turn, load_turns
from ._chat_values import canonical_json
from ._chat_writes import ChatCall, append_value, cancel_stream
from ._errors import Conflict, HoldfastError, invalid, require
from ._wire import byte_offset, encode, incarnation_of
from ._writes import Ending, condition_of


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

    async def require_same_content() -> None:
        log = await ChatLog.open(call, 0, next)
        # It may be trimmed, or deleted with its chat.
        first = await log.find(id)
        if first and _content_of(first.question) != _content_of(content):
            raise conflict("question_exists", f"{call.chat!r} has another question with the id {id}; use a new id")

    if is_id(parent):
        next, is_duplicate = await despite_deletion(store_after_parent)
    else:
        next, is_duplicate = await append_value(call, call.chat, question, {"stream-create": "true"}, id)
    if is_duplicate:
        await despite_deletion(require_same_content)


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
    question = _given(id=id, parent=parent, decisions=decisions, input=input, token=token)
    while True:
        for other in log.questions:
            if other.offset > asked.offset and "decisions" in other.question and other.question["parent"] == parent:
                return other.question
        _require_open([turn.as_stored() for turn in turns], decisions)
        require_id(call.chat, id, token)
        try:
            await append_value(call, call.chat, question, {"if-match": condition_of(log.next)})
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


async def stop(call: ChatCall, id: str) -> Ending:
    """A stop that finds no question leaves a stream for its worker, and looks again.

    The question is then either found, or stored after that stream, for which its worker looks.
    """
    require_id(call.chat, id)
    if ending := await despite_deletion(lambda: _stop_if_asked(call, id)):
        return ending
    early = await cancel_stream(call, early_stop_of(call.chat, id), is_scratch=True)
    return await despite_deletion(lambda: _stop_if_asked(call, id)) or early


async def _stop_if_asked(call: ChatCall, id: str) -> Ending | None:
    def ending_of(outcome: Outcome) -> Ending:
        return Ending(outcome["closeReason"], log.next, finish_reason=outcome.get("finishReason"))

    log = await ChatLog.open(call, 1)
    if not (asked := await log.find(id)):
        return None
    turn = await load_turn(log, asked)
    if turn.outcome:
        return ending_of(turn.outcome)
    try:
        ending = await cancel_stream(call, buffer_of(call.chat, asked), is_scratch=bool(asked.token))
        if not asked.token:
            return ending
        # No worker may be running. The one that gets the job removes the buffer.
        outcome = await fold(log, asked)
    except HoldfastError as error:
        if error.code != "stream_gone":
            raise
        # The buffer was deleted while it had a fork, such as its substitute.
        turn = await load_turn(log, asked)
        outcome = turn.outcome or await store_record(log, LoadedTurn(asked, [], {"closeReason": "cancelled"}))
    return ending_of(outcome)
