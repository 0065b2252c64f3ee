"""The fixtures of the layout, which the TypeScript package reads too."""

import json
from pathlib import Path

import pytest
from chat_support import JSON, answering, ended

CASES = json.loads((Path(__file__).parents[2] / "fixtures/chats.json").read_bytes())
ABSENT = {"input": None, "parent": ..., "decisions": None, "parts": [], "closeReason": None, "finishReason": None}


def json_of(turn):
    question = {name: getattr(turn, name) for name in ("id", "prompt", "input", "parent", "decisions", "text", "parts")}
    return question | {"closeReason": turn.close_reason, "finishReason": turn.finish_reason, "rejected": turn.rejected}


def store(client, name, content_type, values, close_reason=None):
    stream = client.stream(name, content_type)
    stream.create()
    with stream.writer() as writer:
        for value in values:
            writer.append(value)
    if close_reason:
        headers = {"stream-closed": "true", "stream-close-reason": close_reason}
        client.request("POST", f"/v1/stream/{name}", headers=headers)


@pytest.mark.parametrize("case", CASES, ids=lambda case: case["name"])
def test_fixture(client, case):
    for stream in case["streams"]:
        store(client, stream["name"], stream["contentType"], stream["values"], stream["closeReason"])
    store(client, case["chat"], JSON, case["messages"])
    chat = client.chat(case["chat"])
    assert [*map(json_of, chat.read())] == [ABSENT | {"rejected": False} | turn for turn in case["turns"]]
    owner = chat.name.rpartition("/")[0]
    assert [(listed.name, listed.title) for listed in client.chats(owner).list()] == [(chat.name, case["title"])]
    if not (question := case["next"]):
        return

    calls = []
    if "decisions" in question:
        assert chat.decide(question["parent"], question["decisions"]) == question["id"]
    else:
        chat.ask(question["id"], question["input"], parent=question.get("parent", ...))
    with answering(client, f"{owner}/*", lambda messages: calls.append(messages) or "Yes."):
        assert ended(chat)[-1] == (question["id"], "Yes.", "complete")
    assert calls == [case["conversation"]]
