"""A branch as the text messages that every provider accepts: none is blank, and the roles alternate. No I/O."""

from typing import Any

from . import _json
from ._chat_layout import Decision, fields_of, parts_of_input
from ._chat_turns import StoredTurn
from ._chat_values import content_of, is_blank, without_retracted

Conversation = list[dict[str, str]]
# By the id of the call.
_ToolNames = dict[str, object]

EMPTY_QUESTION = "[Empty message.]"
CONTINUE = "[Continue.]"


def without_rejected(branch: list[StoredTurn]) -> list[StoredTurn]:
    """The turns that a model may get. The last is the question."""
    kept = []
    # The page may continue a refused question, which then remains refused.
    is_dropped = False
    for turn in branch[:-1]:
        if "decisions" not in turn:
            is_dropped = bool(turn.get("rejected"))
        if is_dropped:
            continue
        if turn.get("rejected"):
            kept.append(turn | {"decisions": [*map(_without_result, turn["decisions"])]})
        else:
            kept.append(turn)
    return kept + branch[-1:]


def _without_result(decision: Decision) -> Decision:
    if "output" not in decision and "errorText" not in decision:
        return decision
    rest = {name: field for name, field in decision.items() if name != "output"}
    return rest | {"errorText": "The result was refused."}


def values_of_model(turn: StoredTurn) -> list[Any]:
    """The values that the model has written. A string in a failed answer may be the application's message."""
    may_have_message = turn.get("closeReason") == "failed" and not turn.get("finishReason")
    return [value for value in without_retracted(turn["values"]) if not (may_have_message and isinstance(value, str))]


def notice_of(turn: StoredTurn) -> str:
    """Stands in for an answer without content."""
    return "[The user stopped this answer.]" if turn.get("closeReason") == "cancelled" else "[There was no answer.]"


def note_of_file(part: dict[str, Any]) -> str:
    return f"[File: {_json.serialize(part.get('filename', part.get('mediaType'))).decode()}]"


def conversation_of(branch: list[StoredTurn]) -> Conversation:
    names: _ToolNames = {}
    turns = without_rejected(branch)
    messages = []
    for turn in turns:
        messages.append({"role": "user", "content": _text_of_question(turn, names)})
        if turn is not turns[-1]:
            messages.append({"role": "assistant", "content": _text_of_answer(turn, names) or notice_of(turn)})
    return messages


def _paragraphs(texts: list[str]) -> str:
    return "\n\n".join(text for text in texts if not is_blank(text))


def _text_of_question(turn: StoredTurn, names: _ToolNames) -> str:
    if "decisions" in turn:
        return _paragraphs([_text_of_decision(decision, names) for decision in turn["decisions"]]) or CONTINUE
    files = [part for part in parts_of_input(turn.get("input")) or () if part.get("type") == "file"]
    return _paragraphs([*map(note_of_file, files), turn["prompt"]]) or EMPTY_QUESTION


def _text_of_decision(decision: Decision, names: _ToolNames) -> str:
    name = names.get(decision["toolCallId"])
    if "errorText" in decision:
        return _note("Tool error", name, decision["errorText"])
    if "output" in decision:
        return _note("Tool result", name, decision["output"])
    return _note("Tool call approved" if decision["approved"] else "Tool call denied", name, decision.get("reason"))


def _text_of_answer(turn: StoredTurn, names: _ToolNames) -> str:
    texts = []
    run: list[Any] = []
    for value in values_of_model(turn):
        if tool := _text_of_tool(fields_of(value), names):
            texts += [content_of(run)["text"], tool]
            run = []
        else:
            run.append(value)
    return _paragraphs([*texts, content_of(run)["text"]])


def _text_of_tool(chunk: dict[str, Any], names: _ToolNames) -> str | None:
    """It knows the chunks of a UI message stream, and the parts of `fullStream`."""
    if "toolCallId" not in chunk or chunk.get("preliminary"):
        return None
    id = str(chunk["toolCallId"])
    if "toolName" in chunk:
        names[id] = chunk["toolName"]
    match chunk.get("type"):
        case "tool-input-available" | "tool-call":
            return _note("Tool call", names.get(id), chunk.get("input"))
        case "tool-output-available" | "tool-result":
            return _note("Tool result", names.get(id), chunk.get("output"))
        case "tool-input-error" | "tool-output-error" | "tool-error":
            return _note("Tool error", names.get(id), chunk.get("errorText", chunk.get("error")))
    return None


def _note(label: str, tool: object, value: object) -> str:
    name = tool if isinstance(tool, str) else "unknown"
    return f"[{label}: {name}]" if value is None else f"[{label}: {name} {_json.serialize(value).decode()}]"
