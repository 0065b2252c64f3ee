"""Branches, decisions, forks, listings, and the lifetime of a chat."""

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from datetime import datetime, timedelta, timezone

import pytest
from chat_support import (
    JSON,
    TWO_TURNS,
    answering,
    answers_of,
    asked,
    buffer_of,
    echo,
    ended,
    scratch_of,
    tool_call,
    until_ending,
)
from support import stored, until

from holdfast import Conflict, InvalidRequest, NotFound


def prompts(_, question):
    return " ".join(turn["prompt"] for turn in question.turns)


def test_a_question_gets_its_branch_and_its_input(client, name):
    chat, seen = asked(client, f"{name}/1", "a", "b"), {}
    chat.ask("edit", {"text": "B", "model": "large"}, parent="a")
    chat.ask("next", [1])
    chat.ask("root", None, parent=None)
    chat.ask("back", "c", parent="b")

    def generate(messages, question):
        seen[question.id] = (question.input, question.parent)
        return prompts(messages, question)

    with answering(client, f"{name}/*", generate):
        assert [text for _, text, _ in ended(chat)] == ["a", "a b", "a B", "a B [1]", "null", "a b c"]
    assert seen == {turn.id: (turn.input, turn.parent) for turn in chat.read()}
    assert (seen["edit"], seen["next"]) == (({"text": "B", "model": "large"}, "a"), ([1], ...))
    assert [turn.id for turn in chat.read(last=2, before=chat.read(last=3)[0].offset)] == ["b", "edit"]


def test_an_id_with_other_content_or_a_missing_parent_is_a_conflict(client, name):
    chat = asked(client, f"{name}/1", "a")
    chat.ask("b", {"x": 1, "y": "😀"}, parent="a")
    chat.ask("b", {"y": "\ud83d\ude00", "x": 1.0}, parent="a")
    others = [({"x": True, "y": "😀"}, "a"), ({"x": 1, "y": "😀"}, None), ({"x": 1, "y": "😀"}, ...)]
    for input, parent in others:
        with pytest.raises(Conflict, match="question_exists"):
            chat.ask("b", input, parent=parent)
    with pytest.raises(Conflict, match="question_exists"):
        chat.ask("a", "a", parent=None)
    assert len(chat.read()) == 2
    chat.delete()
    with pytest.raises(Conflict, match="parent_not_found"):
        chat.ask("c", "c", parent="b")
    assert client.chats(chat.name).list() == chat.read() == []


def test_only_the_first_decision_on_an_open_call_counts(client, name):
    chat, approval = asked(client, f"{name}/1", "a"), {"toolCallId": "1", "approved": True}

    def generate(messages, question):
        if question.decisions:
            return [f"{question.input}: {messages[-1]['content']}"]
        return [*tool_call("1", needs_approval=True), *tool_call("2")]

    def decide(approved):
        try:
            return chat.decide("a", [approval | {"approved": approved}], input="model")
        except Conflict as error:
            return error.code

    with pytest.raises(Conflict, match="call_not_open.*has not ended"):
        chat.decide("a", [approval])
    with pytest.raises(Conflict, match="parent_not_found"):
        chat.decide("missing", [approval])
    with answering(client, f"{name}/*", generate, content_type=JSON), ThreadPoolExecutor(6) as threads:
        ended(chat)
        for id in ("2", "unknown"):
            with pytest.raises(Conflict, match="call_not_open"):
                chat.decide("a", [approval | {"toolCallId": id}])
        results = list(threads.map(decide, [True, False] * 3))
        assert sorted(results) == ["already_decided"] * 3 + ["decision-0"] * 3
        verdict = "approved" if results[0] == "decision-0" else "denied"
        assert ended(chat)[1:] == [("decision-0", f"model: [Tool call {verdict}: order]", "complete")]
        with pytest.raises(Conflict, match="call_not_open"):
            chat.decide("decision-0", [approval])
        chat.decide("decision-0", [{"toolCallId": "2", "output": None}])
        assert ended(chat)[-1][1:] == ("None: [Tool result: order]", "complete")


def test_a_stop_that_precedes_its_question_prevents_the_answer(client, name):
    chat = client.chat(f"{name}/1")
    assert chat.stop("a").close_reason == "cancelled"
    chat.ask("a", "a")
    with answering(client, f"{name}/*", echo):
        assert ended(chat) == [("a", "", "cancelled")]
    assert scratch_of(client, chat) == []


def test_a_deletion_aborts_the_model_and_a_reused_id_gets_a_new_answer(client, name):
    aborted = threading.Event()

    async def generate(_, question):
        await question.once("key", lambda: "secret")
        yield question.prompt
        if question.prompt == "old":
            try:
                await asyncio.Event().wait()
            finally:
                aborted.set()

    chat, below = client.chat(f"{name}/1"), asked(client, f"{name}/1/below", "a")
    below.stop("a")
    kept = scratch_of(client, below)
    chat.ask("a", "old")
    with answering(client, f"{name}/*", generate):
        until(lambda: chat.read()[0].text)
        chat.delete()
        aborted.wait()
        chat.ask("a", "new")
        assert ended(chat) == [("a", "new", "complete")]
        until(lambda: scratch_of(client, chat) == kept != [])


@pytest.mark.parametrize("header", ["stream-ttl", "stream-expires-at"])
def test_a_buffer_lasts_no_longer_than_its_chat(client, name, header):
    in_an_hour = datetime.now(timezone.utc) + timedelta(hours=1)
    value = "3600" if header == "stream-ttl" else in_an_hour.isoformat().replace("+00:00", "Z")
    client.stream(f"{name}/1").create(headers={header: value})
    chat = asked(client, f"{name}/1", "a")

    def lifetime(stream):
        return client.request("HEAD", f"/v1/stream/{stream}").headers[header]

    with answering(client, f"{name}/*", lambda _: lifetime(buffer_of(client, chat, "a")), max_attempts=1):
        assert ended(chat) == [("a", lifetime(chat.name), "complete")]
    assert scratch_of(client, chat) == []


def test_the_answers_of_a_closed_chat_stay_readable_until_its_deletion(client, name):
    chat = asked(client, f"{name}/1", "a", "b")
    client.stream(chat.name).close()
    with closing(chat.follow()) as events:
        next(events)
        with answering(client, f"{name}/*", echo):
            assert ended(chat) == TWO_TURNS
        updates = [event["answer"] for event in events if "answer" in event]
    assert "".join(update["text"] for update in updates) == "".join(text for _, text, _ in TWO_TURNS)
    assert {stream.rpartition(".")[2] for stream in scratch_of(client, chat)} >= {"ending"}
    chat.delete()
    assert scratch_of(client, chat) == []


def test_a_reader_finds_a_substitute_beside_an_open_buffer(client, name):
    chat = asked(client, f"{name}/1", "a")
    buffer = client.stream(buffer_of(client, chat, "a"))
    buffer.create()
    buffer.append("void")
    with closing(chat.follow()) as events:
        next(events)
        client.cancel(f"{buffer.name}.ending", create=True)
        *_, last = until_ending(events, "a")
    assert (last["answer"]["closeReason"], last["answer"]["discard"]) == ("cancelled", True)


def test_a_question_whose_job_was_skipped_is_abandoned(client, name):
    chat = asked(client, f"{name}/1", "a")
    client.subscription(name).create(pattern=f"{name}/*", wake_stream=f"wake/{name}", start="now")
    chat.ask("b", "b")
    with answering(client, f"{name}/*", prompts):
        assert ended(chat) == [("a", "", "abandoned"), ("b", "a b", "complete")]


def test_a_fork_has_the_answers_and_outlives_its_source(client, name):
    source = asked(client, f"{name}/1", "a", "b", "c")
    source.fork(f"{name}/early", at="a")
    with answering(client, f"{name}/*", prompts):
        ended(source)
        source.rename("Title")
        source.fork(f"{name}/2", at="b")
        with pytest.raises(NotFound, match="question_not_found"):
            source.fork(f"{name}/3", at="missing")
        source.delete()
        fork = asked(client, f"{name}/2", "c")
        assert ended(fork) == [("a", "a", "complete"), ("b", "a b", "complete"), ("c", "a b c", "complete")]
        assert ended(client.chat(f"{name}/early")) == [("a", "", "abandoned")]
    assert stored(client, fork.name)[-1]["title"] == "a"


async def test_chats_are_listed_by_activity_and_deleted_together(client, aclient, name):
    chats, other = aclient.chats(f"{name}/ann/"), asked(client, f"{name}/anna/1", "a")
    for number in range(12):
        await aclient.chat(f"{name}/ann/{number}").ask("a", f" Question\n{number} ")
    client.stream(f"{name}/ann/text", "text/plain").create()
    await asyncio.sleep(0.01)
    await aclient.chat(f"{name}/ann/3").stop("a")
    await asyncio.sleep(0.01)
    await aclient.chat(f"{name}/ann/5").rename("Books")
    first = await chats.list(limit=2)
    rest = client.chats(f"{name}/ann").list(after=first[-1].cursor)
    assert [listed.title for listed in first] == ["Books", "Question 3"]
    assert sorted(listed.title for listed in rest) == sorted(f"Question {n}" for n in range(12) if n not in (3, 5))
    times = [listed.last_write_at for listed in first + rest]
    assert times == sorted(times, reverse=True)
    other.stop("a")
    await chats.delete()
    remaining = [stream.name for bucket in (name, f"{name}-answers") for stream in client.list_streams(f"{bucket}/")]
    assert remaining == [other.name, buffer_of(client, other, "a")]


def test_50_turns_take_one_request(client, proxy, proxied, name):
    chat, values = proxied.chat(f"{name}/1"), []
    for id in map(str, range(60)):
        record = {"answer": id, "token": "0" * 24, "closeReason": "complete", "values": [id]}
        values += [{"id": id, "prompt": id, "token": "0" * 24}, record]
    client.respond(chat.name, values, content_type=JSON)
    assert [turn.text for turn in chat.read()] == [str(id) for id in range(10, 60)]
    assert len(proxy.requests) == 1


def test_a_reader_continues_in_the_record_after_a_part_of_the_buffer(client, name):
    chat = asked(client, f"{name}/1", "a")
    buffer = client.stream(buffer_of(client, chat, "a"))
    buffer.create()
    attempt = buffer.append("😀 one").partition("~")[2]
    with closing(chat.follow()) as events:
        next(events)
        assert next(events)["answer"]["text"] == "😀 one"
        token = buffer.name.removeprefix(f"{answers_of(chat)}a.")
        record = {"answer": "a", "token": token, "closeReason": "complete", "attempt": attempt}
        client.stream(chat.name).append(record | {"values": ["😀 one two"]})
        [event] = until_ending(events, "a")
    assert (event["answer"]["text"], event["answer"]["discard"]) == (" two", False)


def test_a_fork_has_the_title_as_of_its_question(client, name):
    chat = asked(client, f"{name}/1", "a")
    chat.rename("Early")
    chat.ask("b", "b")
    chat.rename("Late")
    for at, title in [("a", "a"), ("b", "Early"), (None, "Late")]:
        chat.fork(f"{name}/at-{at}", at=at)
        assert stored(client, f"{name}/at-{at}")[-1]["title"] == title


def test_the_ids_of_decisions_are_reserved(client, name):
    chat = asked(client, f"{name}/1", "decision-1a")
    with pytest.raises(InvalidRequest, match="reserved"):
        chat.ask("decision-0", "text")
