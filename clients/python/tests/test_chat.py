"""`answer()` and `chat()`."""

import asyncio
import json
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import aclosing, closing

import httpx
import pytest
from chat_support import (
    JSON,
    TWO_TURNS,
    answering,
    answers_of,
    asked,
    asked_by_0_6,
    buffer_of,
    echo,
    ended,
    scratch_of,
    until_ending,
)
from support import Proxy, compact, eventually, stored, until

from holdfast import Conflict, FailResponse, InvalidRequest, InvalidWebhook, Park, RetryLater

if sys.version_info < (3, 11):
    from exceptiongroup import ExceptionGroup


def test_each_question_is_answered_once_with_the_usable_turns_before_it(client, name, caplog):
    def generate(messages, question):
        if question.id == "unpaid":
            raise FailResponse(f"no credit in {question.chat}")
        yield from echo(messages)

    chat = asked(client, f"{name}/ann ü/1", "a", "a", "unpaid", "stopped", "b")
    for value in (None, {"id": "../x", "prompt": ""}):
        client.stream(chat.name).append(value)
    chat.ask("c", "c")
    chat.stop("stopped")
    stopped = "u:stopped a:[The user stopped this answer.]"
    with answering(client, f"{name}/*/*", generate, turns=3):
        assert ended(chat) == [
            ("a", "u:a", "complete"),
            ("unpaid", f"no credit in {chat.name}", "failed"),
            ("stopped", "", "cancelled"),
            ("b", f"u:a a:u:a {stopped} u:b", "complete"),
            ("c", f"{stopped} u:b a:u:a a:u:a {stopped} u:b u:c", "complete"),
        ]
        until(lambda: not scratch_of(client, chat))
    assert [turn.id for turn in chat.read() if turn.rejected] == ["unpaid"]
    assert caplog.text.count("not a question") == 2
    assert chat.stop("c").close_reason == "complete"


@pytest.mark.parametrize("ask", [asked, asked_by_0_6])
def test_turns_whose_answers_have_unusable_names_fail_and_the_chat_continues(client, url, name, caplog, ask):
    unusable = ["gone", "foreign", "claimed"]
    chat = ask(client, f"{name}/1", *unusable, "stopped", "next")

    def send(method, id, headers=None, **body):
        response = httpx.request(method, f"{url}/v1/stream/{buffer_of(client, chat, id)}", headers=headers, **body)
        response.raise_for_status()

    for id in ("gone", "stopped"):
        send("PUT", id, json=["old"])
        client.fork(buffer_of(client, chat, id), f"{name}-forks/{id}")
        send("DELETE", id)
    send("PUT", "foreign", json=["kept"])
    send("PUT", "claimed", {"content-type": "text/plain"})
    send("POST", "claimed", {"stream-claim": "true", "stream-seq": "z"})
    assert chat.stop("stopped").close_reason == "cancelled"
    expected = [*((id, "", "failed") for id in unusable), ("stopped", "", "cancelled"), ("next", "u:next", "complete")]
    with closing(chat.follow()) as events:
        # The turns are loaded now, so their endings arrive live.
        assert next(events)["question"]["id"] == "gone"
        with answering(client, f"{name}/*", echo, max_attempts=2, turns=0):
            assert ended(chat) == expected
        endings = filter(None, (event.get("answer", {}).get("closeReason") for event in events))
        assert [next(endings) for _ in expected] == [turn[2] for turn in expected]
    assert "not retried: stream_gone" in caplog.text and "not retried: stream_exists" in caplog.text
    if ask is asked_by_0_6:
        assert stored(client, buffer_of(client, chat, "foreign")) == ["kept"]
        send("POST", "foreign", {"stream-closed": "true"})
    assert ended(chat) == expected


def test_a_fork_of_the_streams_of_0_6_continues(client, name):
    source, target = asked_by_0_6(client, f"{name}/1", "a", "omitted"), client.chat(f"{name}/2")
    with answering(client, f"{name}/*", echo), closing(target.follow()) as events:
        ended(source)
        turn = source.read()[0]
        headers = {"Stream-Closed": "true", "Stream-Close-Reason": turn.close_reason}
        client.fork(buffer_of(client, source, "a"), f"{answers_of(target)}a", headers=headers)
        client.fork(source.name, target.name, offset=turn.next)
        target.ask("b", "b")
        list(until_ending(events, "b"))
        assert ended(target) == TWO_TURNS


@pytest.mark.parametrize("cause", ["retention", "snapshot", "emptied"])
def test_no_trimmed_answer_is_taken_for_a_whole_one(client, url, name, cause):
    chat = asked_by_0_6(client, f"{name}/1", "a", "b")
    answer = client.stream(buffer_of(client, chat, "a"))
    answer.create(headers={"stream-retention-bytes": "8"} if cause == "retention" else None)
    early, late = chat.follow(), chat.follow()
    next(early)
    offset = answer.append("Do not ")
    if cause != "retention":
        compact(url, answer.name, offset, {})
    if cause != "emptied":
        answer.append("delete it.")
    until(lambda: int(client.request("HEAD", f"/v1/stream/{answer.name}").headers["stream-earliest-offset"][:20]))
    assert [(turn.text, turn.close_reason) for turn in chat.read()] == [("", None)] * 2
    next(late)
    answer.close()
    for events in (early, late, chat.follow()):
        with closing(events):
            updates = [event["answer"] for event in until_ending(events, "a") if "answer" in event]
        assert ({update["text"] for update in updates}, updates[-1]["closeReason"]) == ({""}, "failed")
    with answering(client, f"{name}/*", echo):
        assert ended(chat) == [("a", "", "failed"), ("b", "u:a a:[There was no answer.] u:b", "complete")]


@pytest.mark.parametrize("state", ["queued", "running", "ended"])
async def test_the_deletion_of_a_chat_is_reported_and_its_successor_is_followed(client, aclient, name, state):
    chat = asked(client, f"{name}/1", "a")
    answer = client.stream(buffer_of(client, chat, "a"))
    if state != "queued":
        answer.create()
    if state == "ended":
        chat.stop("a")
    [turn] = chat.read()
    blocking, asynchronous = chat.follow(), aclient.chat(chat.name).follow()
    assert next(blocking) == await anext(asynchronous)
    chat.delete()
    assert scratch_of(client, chat) == []
    chat.ask("b", "b")
    chat.stop("b")
    expected = [{"deleted": True}, {"question": {"id": "b", "prompt": "b"}}]
    for events in (blocking, chat.follow(after=turn.next)):
        with closing(events):
            assert [event for event in until_ending(events, "b") if "answer" not in event] == expected
    async with aclosing(asynchronous):
        others = (event async for event in asynchronous if "answer" not in event)
        assert [await anext(others) for _ in expected] == expected


async def test_a_trimmed_question_fails_if_it_is_queued_but_not_if_it_is_running(client, aclient, url, name):
    chat = asked(client, f"{name}/1", "running", "queued")
    answer = client.stream(buffer_of(client, chat, "running"))
    answer.create()
    blocking, asynchronous = chat.follow(), aclient.chat(chat.name).follow()
    assert next(blocking) == await anext(asynchronous)
    last = chat.read()[-1]
    with closing(chat.follow(after=chat.read()[0].next)) as waiting:
        next(waiting)
        compact(url, chat.name, last.next, {})
        assert next(waiting)["answer"]["closeReason"] == "failed"
    answer.close()
    with closing(blocking):
        endings = [event.get("answer", {}).get("closeReason") for event in until_ending(blocking, "queued")]
    assert list(filter(None, endings)) == ["complete", "failed"]
    async with aclosing(asynchronous):
        reasons = (reason async for event in asynchronous if (reason := event.get("answer", {}).get("closeReason")))
        assert [await anext(reasons), await anext(reasons)] == ["complete", "failed"]


def test_a_question_that_is_trimmed_after_the_worker_has_read_it_fails(client, url, name):
    chat = asked(client, f"{name}/1", "a", "b")
    end = chat.read()[-1].next

    def generate(_):
        compact(url, chat.name, end, {})
        return ["whole"]

    with closing(chat.follow()) as events:
        next(events)
        with answering(client, f"{name}/*", generate):
            endings = [event.get("answer", {}).get("closeReason") for event in until_ending(events, "b")]
    assert list(filter(None, endings)) == ["complete", "failed"]


def test_a_deleted_chat_with_a_fork_is_empty_and_rejects_questions(client, name):
    chat = asked(client, f"{name}/1", "a")
    client.fork(chat.name, f"{name}/2")
    client.stream(chat.name).delete()
    assert chat.read() == []
    with pytest.raises(Conflict, match="stream_gone"):
        chat.ask("b", "b")


def test_the_queued_questions_of_a_deleted_chat_are_not_answered(client, name):
    chat, called = asked(client, f"{name}/1", "a", "b", "c"), []

    def generate(_, question):
        called.append(question.id)
        if question.id == "a":
            client.stream(chat.name).delete()
            chat.ask("d", "d")
        return [question.id]

    with answering(client, f"{name}/*", generate, turns=0, concurrency=1):
        until(lambda: "d" in called)
    assert set(called) == {"a", "d"}
    assert scratch_of(client, chat) == []


def test_park_fails_the_turn_and_the_chat_continues(client, name, caplog):
    def generate(messages, question):
        if question.id == "a":
            raise Park("no credit")
        yield from echo(messages)

    chat = asked(client, f"{name}/1", "a", "b")
    with answering(client, f"{name}/*", generate, turns=0):
        assert ended(chat) == [("a", "", "failed"), ("b", "u:b", "complete")]
    assert "not retried: no credit" in caplog.text and "parked" not in caplog.text


def test_content_type_that_the_server_rejects_fails_the_turn(client, name):
    chat = asked(client, f"{name}/1", "a")
    with answering(client, f"{name}/*", echo, content_type="text/" + "x" * 300, max_attempts=1):
        assert ended(chat) == [("a", "", "failed")]


def test_text_that_looks_like_an_event_stream_stays_text(client, name):
    text = 'data: {"type":"start-step"}\n\ndata: {"type":"error","errorText":"x"}\n\n'
    chat = asked(client, f"{name}/1", "a")
    with answering(client, f"{name}/*", lambda messages: [text], max_attempts=1):
        assert ended(chat) == [("a", text, "complete")]


def test_fail_response_inside_an_exception_group_fails_at_once(client, name):
    async def generate(messages):
        raise ExceptionGroup("outer", [ValueError(), ExceptionGroup("inner", [FailResponse("no credit")])])

    chat = asked(client, f"{name}/1", "a")
    with answering(client, f"{name}/*", generate, max_attempts=2):
        assert ended(chat) == [("a", "no credit", "failed")]


async def coroutine(messages):
    return echo(messages)


async def async_generator(messages, model="default"):
    assert model == "default"
    yield echo(messages)[0]


@pytest.mark.parametrize("generate", [echo, coroutine, async_generator])
async def test_both_apis_accept_each_kind_of_function(client, aclient, name, generate):
    chat, stop = asked(client, f"{name}/1", "a"), asyncio.Event()
    worker = asyncio.create_task(aclient.answer(f"{name}/*", generate, stop=stop))
    await eventually(lambda: ended(chat))
    stop.set()
    await worker
    chat.ask("b", "b")
    with answering(client, f"{name}/*", generate):
        assert ended(chat) == TWO_TURNS


def test_the_blocking_api_runs_all_answers_on_one_event_loop(client, name):
    loops = set()

    async def generate(messages, question):
        loops.add(asyncio.get_running_loop())
        if question.id == "exit":
            raise SystemExit
        return echo(messages)

    with answering(client, f"{name}/*", generate, max_attempts=1):
        assert ended(asked(client, f"{name}/1", "a", "b", "exit")) == [*TWO_TURNS, ("exit", "", "failed")]
    assert len(loops) == 1


@pytest.mark.parametrize("is_async", [False, True])
def test_a_stop_releases_the_chat_of_a_silent_model(client, name, is_async):
    began, released, closed = threading.Event(), threading.Event(), threading.Event()

    def blocking(_, question):
        if question.id == "a":
            began.set()
            released.wait()
        yield question.id

    async def asynchronous(_, question):
        if question.id == "a":
            began.set()
            try:
                await asyncio.Event().wait()
            finally:
                closed.set()
        yield question.id

    chat = asked(client, f"{name}/1", "a", "b")
    with answering(client, f"{name}/*", asynchronous if is_async else blocking, timeout=None):
        try:
            began.wait()
            chat.stop("a")
            assert ended(chat) == [("a", "", "cancelled"), ("b", "b", "complete")]
            assert closed.is_set() == is_async
        finally:
            released.set()


async def test_blocking_models_do_not_share_the_executor_of_the_application(client, aclient, name):
    asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(1))
    together, stop = threading.Barrier(3), asyncio.Event()

    def generate(messages):
        together.wait(60)
        yield from echo(messages)

    chats = [asked(client, f"{name}/{number}", "a") for number in range(together.parties)]
    worker = asyncio.create_task(aclient.answer(f"{name}/*", generate, stop=stop, max_attempts=1))
    for chat in chats:
        while not chat.read()[0].close_reason:
            await asyncio.sleep(0.02)
    stop.set()
    await worker
    assert [ended(chat) for chat in chats] == [TWO_TURNS[:1]] * len(chats)


async def test_a_turn_is_followed_through_its_attempts_and_resumed(client, aclient, name):
    chat, shown, stop = aclient.chat(f"{name}/1"), asyncio.Event(), asyncio.Event()

    async def generate(_, question):
        yield f"attempt {question.job.attempt}"
        await shown.wait()
        if question.job.attempt == 1:
            raise RuntimeError("overloaded")

    worker = asyncio.create_task(aclient.answer(f"{name}/*", generate, stop=stop))
    await chat.ask("a", "Why?")
    text = ""
    async with aclosing(chat.follow()) as events:
        assert await anext(events) == {"question": {"id": "a", "prompt": "Why?"}}
        while True:
            answer = (await anext(events))["answer"]
            if text := ("" if answer["discard"] else text) + answer["text"]:
                shown.set()
            if "closeReason" in answer:
                break
    stop.set()
    await worker
    assert text == "attempt 2"
    with closing(client.chat(chat.name).follow(after=answer["next"], heartbeat=0.01)) as resumed:
        assert next(resumed) == {}
        await chat.ask("b", "And?")
        assert next(filter(None, resumed)) == {"question": {"id": "b", "prompt": "And?"}}
        assert next(resumed) == {}


def test_50_turns_of_0_6_take_a_few_requests(client, proxy, proxied, name):
    ids = [str(number) for number in range(52)]
    chat = proxied.chat(f"{name}/1")
    client.respond(chat.name, [{"id": id, "prompt": id} for id in ids], content_type=JSON)
    with ThreadPoolExecutor(16) as threads:
        list(threads.map(lambda id: client.respond(f"{name}-answers/1/{id}", [f"{id}\n\u2028"]), ids))
    expected = [f"{id}\n\u2028" for id in ids[2:]]
    assert [turn.text for turn in chat.read()] == expected
    assert [event["answer"]["text"] for event in chat.follow() if "answer" in event] == expected
    assert len(proxy.requests) <= 12
    assert client.chat(f"{name}/missing").read() == []


def test_two_attempts_of_an_answer_that_takes_several_requests_are_not_mixed(client, proxy, proxied, name):
    stream = buffer_of(client, asked(client, f"{name}/1", "a"), "a")
    client.respond(stream, ["1" * (3 << 20)])

    def replace(request):
        client.stream(stream).delete()
        client.respond(stream, ["2" * (3 << 20)])
        request.forward()

    proxy.script(lambda request: request.forward(), replace, when=lambda request: stream.encode() in request.body)
    [turn] = proxied.chat(f"{name}/1").read()
    assert (set(turn.text), len(turn.text)) == ({"2"}, 3 << 20)


def test_the_model_gets_the_text_of_json_answers(client, name):
    def parts(text):
        return [{"type": "data-note", "data": 1}, {"type": "text-delta", "id": "0", "delta": text}]

    chat = asked(client, f"{name}/1", "a", "b")
    with answering(client, f"{name}/*", lambda messages: parts(*echo(messages)), content_type=JSON):
        assert ended(chat) == TWO_TURNS
    assert [turn.parts for turn in chat.read(last=1)] == [parts("u:a a:u:a u:b")]


def test_retracted_steps_are_omitted_and_the_deltas_of_full_stream_are_read(client, name):
    shown = threading.Event()

    def generate(messages, question):
        if question.id == "b":
            yield from echo(messages)
            return
        yield from [{"type": "start-step"}, {"type": "text-delta", "text": "one "}]
        yield from [{"type": "start-step"}, {"type": "text-delta", "delta": "wrong"}]
        assert shown.wait(60)
        yield from [{"type": "reset-step"}, "two"]

    chat = asked(client, f"{name}/1", "a", "b")
    text = ""
    with answering(client, f"{name}/*", generate, content_type=JSON), closing(chat.follow()) as events:
        for answer in (event["answer"] for event in events if "answer" in event):
            text = ("" if answer["discard"] else text) + answer["text"]
            if text.endswith("wrong"):
                shown.set()
            if "closeReason" in answer:
                break
        assert text == "one two"
        assert ended(chat) == [("a", "one two", "complete"), ("b", "u:a a:one two u:b", "complete")]


def test_a_question_is_rejected_or_skipped_if_the_name_of_its_answer_would_be_too_long(client, name):
    chat = client.chat(f"{name}/{'é' * 450}")
    longest = "i" * (1017 - len(f"{answers_of(chat)}.".encode()) - 24)
    chat.ask(longest, "a")
    with pytest.raises(InvalidRequest, match="would exceed 1017 bytes"):
        chat.ask(f"{longest}i", "b")
    client.stream(chat.name).append({"id": f"{longest}i", "prompt": "b", "token": "0" * 24})
    chat.ask("c", "c")
    with answering(client, f"{name}/*", echo):
        assert ended(chat) == [(longest, "u:a", "complete"), ("c", "u:a a:u:a u:c", "complete")]


def test_a_stop_ends_a_delay_that_the_response_does_not_record(client, name):
    def generate(messages, question):
        if question.id == "a":
            raise RetryLater(86_400)
        return echo(messages)

    # The name does not fit into the claim.
    chat = asked(client, f"{name}/{'x' * 200}", "a", "b")
    client.subscription(name).create(pattern=f"{name}/*", wake_stream=f"wake/{name}", start="earliest")
    with answering(client, f"{name}/*", generate, turns=0):
        until(lambda: client.subscription(name).status()["deferred_streams"])
        chat.stop("a")
        assert ended(chat) == [("a", "", "cancelled"), ("b", "u:b", "complete")]


@pytest.mark.parametrize("is_async", [False, True])
def test_a_webhook_is_served(url, client, aclient, name, is_async):
    def result_of(call):
        return asyncio.run(call) if is_async else call

    def handle(request):
        result = result_of(receive(request.headers["webhook-signature"], request.body))
        request.reply(200, json.dumps(result).encode(), [("content-type", "application/json")])

    with Proxy(url) as receiver:
        receive = result_of((aclient if is_async else client).answer(f"{name}/*", echo, webhook=receiver.url))
        receiver.handle = handle
        assert ended(asked(client, f"{name}/1", "a", "b")) == TWO_TURNS
    with pytest.raises(InvalidWebhook):
        result_of(receive(None, b"{}"))
    with pytest.raises(Conflict, match=r"has webhook.url 'http.*' instead of None"):
        client.answer(f"{name}/*", echo)


def test_an_existing_subscription_keeps_its_tuning_or_is_rejected_with_the_cause(client, name):
    config = {"pattern": f"{name}/*", "wake_stream": f"wake/own-{name}", "start": "now", "lease": 60}
    client.subscription(name).create(**config)
    client.subscription(f"forking-{name}").create(**config, fork_start="earliest")
    with pytest.raises(Conflict, match="has pattern"):
        client.answer(f"{name}/*/*", echo)
    with pytest.raises(Conflict, match="has fork_start 'earliest'"):
        client.answer(f"{name}/*", echo, subscription=f"forking-{name}")
    with answering(client, f"{name}/*", echo):
        assert ended(asked(client, f"{name}/1", "a", "b")) == TWO_TURNS
    assert client.subscription(name).status()["lease_ttl_ms"] == 60_000


def test_the_default_subscription_has_a_bounded_wake_stream(client, name):
    chat = asked(client, f"{name}/1", "a")
    with answering(client, f"{name}/*", echo, subscription=None, content_type="text/markdown; charset=utf-8"):
        assert ended(chat) == TWO_TURNS[:1]
    assert client.request("HEAD", f"/v1/stream/wake/{name}").headers["stream-retention-age"] == "3600"


def test_invalid_arguments_are_rejected_before_any_request(proxy, proxied):
    chat = proxied.chat("bad/1")
    for id in ("", "a/b", "..", "a\n", None):
        with pytest.raises(InvalidRequest, match="the id of a question"):
            chat.ask(id, "")
        with pytest.raises(InvalidRequest, match="the id of a question"):
            chat.stop(id)
    with pytest.raises(InvalidRequest, match="cannot be encoded"):
        chat.ask("a", {1, 2}, parent="b")
    with pytest.raises(InvalidRequest, match="parent must be"):
        chat.ask("a", "", parent="")
    repeated = [{"toolCallId": "1", "approved": True}] * 2
    for decisions in (None, [{"toolCallId": "1"}], [{"toolCallId": "1", "approved": 1}], repeated):
        with pytest.raises(InvalidRequest, match="each decision"):
            chat.decide("a", decisions)
    for title in (" ", None, "x" * 1001):
        with pytest.raises(InvalidRequest, match="title must be"):
            chat.rename(title)
    with pytest.raises(InvalidRequest, match="last must be"):
        chat.read(last=-1)
    with pytest.raises(InvalidRequest, match="name of a bucket"):
        proxied.chats("bad/")
    for pattern in ("bad", "*/*", "bad/../*"):
        with pytest.raises(InvalidRequest, match="name"):
            proxied.answer(pattern, echo)
    with pytest.raises(InvalidRequest, match="bucket _default"):
        proxied.chat("_default/1")
    with pytest.raises(InvalidRequest, match="bucket _default"):
        proxied.answer("_default/*", echo)
    for generate in (None, lambda: ["text"]):
        with pytest.raises(InvalidRequest, match="generate must"):
            proxied.answer("bad/*", generate)
    invalid = {"turns": -1, "max_attempts": 0, "timeout": 0, "webhook": None, "unknown": 1}
    wrong_types = {
        "max_attempts": 2.5,
        "concurrency": None,
        "timeout": "5",
        "content_type": None,
        "retry_after_tools": 1,
    }
    not_text = [("content_type", "json"), ("content_type", "application/x-ndjson")]
    for option, value in [*invalid.items(), *wrong_types.items(), *not_text]:
        with pytest.raises(InvalidRequest, match=option):
            proxied.answer("bad/*", echo, **{option: value})
    assert proxy.requests == []
