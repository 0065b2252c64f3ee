"""The streams of OpenAI and Anthropic, as their JSON. ci/recipes tests the objects of the released SDKs."""

import pytest
from support import state, stored

from holdfast import HoldfastError


def chunk(reason=None, index=0, **delta):
    return {"object": "chat.completion.chunk", "choices": [{"index": index, "delta": delta, "finish_reason": reason}]}


def response_event(kind, **fields):
    return {"type": f"response.{kind}", "sequence_number": 0, **fields}


def stop_event(reason):
    return {"type": "message_delta", "delta": {"stop_reason": reason}}


# The events with the text, and those of a normal end and of a limit.
STREAMS = {
    "Chat Completions": (
        [{"object": "", "choices": []}, chunk(content="a"), chunk("stop", 1, content="x"), chunk(refusal="b")],
        chunk("eos"),
        chunk("length"),
    ),
    "Responses": (
        [response_event("reasoning_text.delta", delta="x"), response_event("output_text.delta", delta="ab")],
        response_event("completed"),
        response_event("incomplete", response={"incomplete_details": {"reason": "length"}}),
    ),
    "Responses without sequence numbers": (
        [{"type": "response.created", "response": {}}, {"type": "response.output_text.delta", "delta": "ab"}],
        {"type": "response.completed"},
        {"type": "response.incomplete", "response": {"incomplete_details": {"reason": "length"}}},
    ),
    "Messages": (
        [
            {"type": "message_start", "message": {"role": "assistant"}},
            {"type": "content_block_delta", "delta": {"type": "thinking_delta", "thinking": "x"}},
            {"type": "content_block_delta", "delta": {"type": "text_delta", "text": "ab"}},
        ],
        stop_event("end_turn"),
        stop_event("length"),
    ),
}


@pytest.mark.parametrize(("words", "end", "limit"), STREAMS.values(), ids=STREAMS)
def test_finish_reason_decides_the_ending(client, name, words, end, limit):
    client.respond(f"{name}/text", [*words, end])
    assert state(client, f"{name}/text") == ("ab", "complete")
    client.respond(f"{name}/json", [*words, end], content_type="application/json")
    assert stored(client, f"{name}/json") == [*words, end]
    assert client.respond(f"{name}/cut", [*words, limit]).finish_reason == "length"
    for index, truncated in enumerate([words, [*words, end, *words]]):
        with pytest.raises(HoldfastError, match="without a finish reason"):
            client.respond(f"{name}/{index}", truncated)


def test_encoder_gets_the_events_and_does_not_replace_the_check(client, name):
    with pytest.raises(HoldfastError, match="without a finish reason"):
        client.respond(name, [chunk(content="a")], encode=lambda event: event["object"])
    assert state(client, name) == ("chat.completion.chunk", "failed")


def test_similar_events_of_the_application_are_only_data(client, name):
    events = [
        {"choices": ["yes", "no"]},
        {"choices": [{"label": "yes"}]},
        {"type": "response.sent"},
        stop_event("error"),
    ]
    assert client.respond(name, events, content_type="application/json").close_reason == "complete"


@pytest.mark.parametrize(
    ("opening", "content", "end"),
    [
        (chunk(role="assistant", content="", tool_calls=[]), chunk(tool_calls=[{"index": 0}]), chunk("stop")),
        (
            response_event("output_item.added", item={"type": "message"}),
            response_event("output_item.added", item={"type": "function_call"}),
            response_event("completed"),
        ),
        (
            {"type": "message_start", "message": {"role": "assistant"}},
            {"type": "content_block_start", "content_block": {"type": "thinking"}},
            stop_event("end_turn"),
        ),
    ],
)
def test_events_without_content_are_no_output(client, name, opening, content, end):
    with pytest.raises(HoldfastError, match="without any output"):
        client.respond(f"{name}/empty", [opening, end], content_type="application/json")
    assert client.respond(name, [opening, content, end], content_type="application/json").close_reason == "complete"
