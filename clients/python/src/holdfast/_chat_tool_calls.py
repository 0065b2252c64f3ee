"""The tool calls of one message of the assistant that have no result. No I/O.

The message is the answer to a question, with the answers to the decisions that continue it.
"""

from dataclasses import dataclass
from typing import Any

from ._chat_layout import Decision, fields_of
from ._chat_turns import StoredTurn
from ._chat_values import without_retracted
from ._wire import present

_ENDS = ("tool-output-available", "tool-output-error", "tool-output-denied", "tool-input-error")


@dataclass
class _OpenCall:
    has_input: bool
    approval_id: object = None
    approved: object = None


class OpenCalls:
    def __init__(self) -> None:
        self.all: dict[str, _OpenCall] = {}
        """By the id of the call."""

    @classmethod
    def after(cls, turns: list[StoredTurn]) -> "OpenCalls":
        calls = cls()
        for turn in turns:
            calls.replay(turn)
        return calls

    def replay(self, turn: StoredTurn) -> list[Any]:
        """Returns the chunks that apply the decisions of the turn to a UI message."""
        decided = [chunk for decision in turn.get("decisions", ()) for chunk in self._chunks_of(decision)]
        for chunk in [*decided, *without_retracted(turn["values"])]:
            self._observe(fields_of(chunk))
        # The effect of a call that was interrupted is unknown, so it must not run again.
        if turn.get("closeReason") != "complete":
            self.all.clear()
        return decided

    def accepts(self, decision: Decision) -> bool:
        """Whether the call waits for this decision."""
        call = self.all.get(decision["toolCallId"])
        if not call or not call.has_input:
            return False
        return "approved" not in decision or (call.approval_id is not None and call.approved is None)

    def _observe(self, chunk: dict[str, Any]) -> None:
        kind = chunk.get("type")
        id = str(chunk.get("toolCallId", ""))
        if kind in ("tool-input-start", "tool-input-available"):
            self.all[id] = _OpenCall(has_input=kind == "tool-input-available")
        elif kind == "tool-approval-request" and id in self.all:
            self.all[id].approval_id = chunk.get("approvalId")
        elif kind == "tool-approval-response":
            for call in self.all.values():
                if call.approval_id == chunk.get("approvalId"):
                    call.approved = chunk.get("approved")
        elif kind in _ENDS and not chunk.get("preliminary"):
            self.all.pop(id, None)

    def _chunks_of(self, decision: Decision) -> list[dict[str, Any]]:
        if not self.accepts(decision):
            return []
        id = decision["toolCallId"]
        chunks = []
        if "approved" in decision:
            response = present({"approved": decision["approved"], "reason": decision.get("reason")})
            chunks.append({"type": "tool-approval-response", "approvalId": self.all[id].approval_id, **response})
        if "errorText" in decision:
            chunks.append({"type": "tool-output-error", "toolCallId": id, "errorText": decision["errorText"]})
        elif "output" in decision:
            chunks.append({"type": "tool-output-available", "toolCallId": id, "output": decision["output"]})
        return chunks


def exchanges_of(branch: list[StoredTurn]) -> list[list[StoredTurn]]:
    """Groups the turns of a branch by the question that their answers belong to. Leading decisions have none."""
    exchanges: list[list[StoredTurn]] = []
    for turn in branch:
        if "decisions" not in turn:
            exchanges.append([turn])
        elif exchanges:
            exchanges[-1].append(turn)
    return exchanges
