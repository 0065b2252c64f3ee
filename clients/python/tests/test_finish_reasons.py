"""A response is complete only if its source is understood, and the provider has finished."""

import json
from types import SimpleNamespace

import pytest
from pydantic import BaseModel
from support import state

from holdfast import HoldfastError, InvalidRequest, require_finished

STEP = {"type": "start-step"}


def as_events(parts):
    return [f"data: {json.dumps(part)}\n\n" for part in parts]


FORMS = {
    "dicts": lambda parts: parts,
    "objects": lambda parts: [SimpleNamespace(**part) for part in parts],
    "events": as_events,
    "one chunk of bytes": lambda parts: ["".join(as_events(parts)).encode()],
}


def test_finish_reason_tells_a_normal_end_from_a_failure():
    for reason in ("stop", "tool_calls", "eos", "end_turn", "COMPLETE"):
        require_finished(reason)
    for reason in (None, "", "abort", "ERROR", "length", "SAFETY"):
        with pytest.raises(HoldfastError, match="source_failed"):
            require_finished(reason)


@pytest.mark.parametrize("form", FORMS.values(), ids=FORMS)
def test_last_part_of_a_ui_message_stream_decides_the_ending(client, name, form):
    failures = [
        {"type": "finish", "finishReason": "interrupted"},
        {"type": "finish", "finish_reason": "error"},
        {"type": "abort"},
    ]
    for index, last in enumerate(failures):
        with pytest.raises(HoldfastError, match="source_failed"):
            client.respond(f"{name}/{index}", form([STEP, last]), encode=repr)
    log = {"type": "log"}
    # Without a step, they are the application's own events.
    assert client.respond(f"{name}/own", form([log, *failures]), encode=repr).close_reason == "complete"
    for index, own in enumerate([[STEP, log, {"type": "end-step"}], [STEP | {"name": "build"}, log, *failures]]):
        assert client.respond(f"{name}/own-{index}", form(own), encode=repr).close_reason == "complete"
    finished = [STEP, log, {"type": "finish", "finishReason": "stop"}]
    assert client.respond(f"{name}/finished", form(finished), encode=repr).close_reason == "complete"
    cut = [STEP, {"type": "finish", "finishReason": "content-filter"}]
    assert client.respond(f"{name}/cut", form(cut), encode=repr).finish_reason == "content-filter"


def test_fields_of_a_pydantic_model_are_not_stored_as_the_answer(client, name):
    class Reply(BaseModel):
        text: str = "Hello"

    class Words(Reply):
        def __iter__(self):
            yield self.text

    with pytest.raises(InvalidRequest, match="must yield chunks, but is a Reply"):
        client.respond(f"{name}/whole", Reply, content_type="application/json")
    client.respond(f"{name}/words", Words())
    assert state(client, f"{name}/words") == ("Hello", "complete")


def test_keys_of_a_whole_result_are_not_stored_as_the_answer(client, name):
    with pytest.raises(InvalidRequest, match="must yield chunks, but is a dict"):
        client.respond(name, lambda: {"messages": ["Hello"]})
    assert state(client, name) == ("", "failed")
