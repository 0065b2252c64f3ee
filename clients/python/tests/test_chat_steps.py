"""`once()`, and the attempts that follow tools and errors."""

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from chat_support import JSON, answering, asked, buffer_of, ended, scratch_of, tool_call
from support import stored, until

from holdfast import HoldfastError, require_finished


class ProviderError(Exception):
    def __init__(self, status_code):
        super().__init__(f"secret {status_code}")
        self.status_code = status_code


def output(value):
    return [*tool_call("1"), {"type": "tool-output-available", "toolCallId": "1", "output": value}]


@pytest.mark.parametrize("caller", ["blocking", "thread", "coroutine"])
def test_a_step_of_any_kind_runs_in_one_attempt(client, name, caller):
    effects = []

    def plain(default="own"):
        effects.append(default)
        return (1, 2.0)

    async def asynchronous(idempotency_key):
        effects.append(idempotency_key)
        return {"key": idempotency_key}

    def steps(question):
        key = {"a": 1, "b": 2} if question.job.attempt == 1 else {"b": 2.0, "a": 1}
        return [(key, plain), (key, plain), ("async", asynchronous), ("lambda", lambda key: asynchronous(key))]

    def finish(question, results):
        for result in results[1:]:
            yield from output(result)
        if question.job.attempt == 1:
            raise ProviderError(503)

    def blocking(_, question):
        yield from finish(question, [question.once(*step) for step in steps(question)])

    async def thread(_, question):
        with ThreadPoolExecutor() as threads:
            calls = [asyncio.wrap_future(threads.submit(question.once, *step)) for step in steps(question)]
            for chunk in finish(question, await asyncio.gather(*calls)):
                yield chunk

    async def coroutine(_, question):
        for chunk in finish(question, await asyncio.gather(*(question.once(*step) for step in steps(question)))):
            yield chunk

    chat = asked(client, f"{name}/1", "a")
    generate = {"blocking": blocking, "thread": thread, "coroutine": coroutine}[caller]
    with answering(client, f"{name}/*", generate, content_type=JSON, max_attempts=2):
        assert ended(chat) == [("a", "", "complete")]
    [pair, *keyed] = [part["output"] for part in chat.read()[0].parts if "output" in part]
    assert pair == [1, 2]
    assert sorted(effects) == sorted({"own", *(result["key"] for result in keyed)}) and len(effects) == 3
    assert scratch_of(client, chat) == []


def test_a_step_that_raises_runs_again_with_the_same_idempotency_key(client, name):
    keys = []

    def step(idempotency_key):
        keys.append(idempotency_key)
        if len(keys) == 1:
            raise KeyError("lost")
        return "done"

    def generate(_, question):
        try:
            yield question.once("key", step)
        except KeyError:
            yield {"type": "tool-output-error", "toolCallId": "1", "errorText": "lost"}
            raise

    chat = asked(client, f"{name}/1", "a", "b")
    with answering(client, f"{name}/*", generate, content_type=JSON):
        assert ended(chat) == [("a", "done", "complete"), ("b", "done", "complete")]
    assert keys[0] == keys[1] != keys[2]


def test_a_blocking_step_keeps_its_result_although_its_caller_is_cancelled(client, name):
    began, released, effects = threading.Event(), threading.Event(), []
    chat = asked(client, f"{name}/1", "a")

    def step():
        began.set()
        released.wait()
        effects.append("order")
        return "done"

    async def generate(_, question):
        if question.job.attempt > 1:
            return await question.once("key", step)
        call = asyncio.ensure_future(question.once("key", step))
        await asyncio.to_thread(began.wait)
        call.cancel()
        await asyncio.wait([call])
        released.set()
        steps = f"{await asyncio.to_thread(buffer_of, client, chat, 'a')}.steps"
        await asyncio.to_thread(until, lambda: steps in scratch_of(client, chat))
        raise ProviderError(503)

    with answering(client, f"{name}/*", generate):
        assert ended(chat) == [("a", "done", "complete")]
    assert effects == ["order"]


def test_a_stop_cancels_an_asynchronous_step_and_prevents_later_ones(client, name):
    began, cancelled, questions = threading.Event(), threading.Event(), []

    async def step():
        began.set()
        try:
            await asyncio.Event().wait()
        finally:
            cancelled.set()

    async def generate(_, question):
        questions.append(question)
        return await question.once("key", step)

    chat = asked(client, f"{name}/1", "a")
    with answering(client, f"{name}/*", generate):
        began.wait()
        chat.stop("a")
        cancelled.wait()
    with pytest.raises(HoldfastError, match="job_interrupted"):
        questions[0].once("late", pytest.fail)
    assert scratch_of(client, chat) == []


@pytest.mark.parametrize(("retry_after_tools", "attempts"), [(False, 1), (True, 2)])
def test_no_attempt_follows_an_unprotected_tool_by_default(client, name, retry_after_tools, attempts):
    calls = []

    def generate(_, question):
        calls.append(question.once("before the output", lambda: "other"))
        return chunks(question)

    def chunks(question):
        question.once("key", lambda: "protected")
        yield from output("other")
        raise ProviderError(503)

    chat = asked(client, f"{name}/1", "a")
    options = {"content_type": JSON, "max_attempts": 2, "retry_after_tools": retry_after_tools}
    with answering(client, f"{name}/*", generate, **options):
        assert ended(chat) == [("a", "", "failed")]
    assert (len(calls), chat.read()[0].parts) == (attempts, output("other"))


def test_a_permanent_error_or_a_limit_ends_the_answer_at_once(client, name):
    calls = []

    def generate(messages, question):
        calls.append(" ".join(message["content"] for message in messages))
        if question.id in ("bad", "denied"):
            raise ProviderError(400 if question.id == "bad" else 401)
        yield "Half"
        require_finished("length" if question.id == "long" else "stop")

    chat = asked(client, f"{name}/1", "bad", "denied", "long", "next")
    with answering(client, f"{name}/*", generate):
        ended(chat)
    endings = [(turn.close_reason, turn.finish_reason, turn.rejected) for turn in chat.read()]
    assert endings == [
        ("failed", None, True),
        ("failed", None, False),
        ("failed", "length", False),
        ("complete", None, False),
    ]
    assert calls[3:] == ["denied [There was no answer.] long Half next"]
    assert chat.stop("long").finish_reason == "length"
    assert stored(client, f"wake/{name}.errors") == [
        {"chat": chat.name, "id": "bad", "error": "ProviderError: secret 400"},
        {"chat": chat.name, "id": "denied", "error": "ProviderError: secret 401"},
    ]
    assert "secret" not in str(stored(client, chat.name))


def test_a_timeout_of_the_last_attempt_is_recorded(client, name):
    async def generate(_):
        await asyncio.Event().wait()

    chat = asked(client, f"{name}/1", "a")
    with answering(client, f"{name}/*", generate, timeout=1, max_attempts=1):
        assert ended(chat) == [("a", "", "failed")]


STEP = {"type": "start-step"}
EARLIER = [chunk | {"toolCallId": "1-earlier-0"} for chunk in output("placed")]


@pytest.mark.parametrize(
    ("first", "last", "appended"),
    [
        (output("placed"), [], [STEP, *EARLIER, STEP]),
        (output("placed"), output("placed"), []),
        (output("placed"), tool_call("2", needs_approval=True), EARLIER),
        (output("placed")[1:], [], output("placed")[1:]),
    ],
)
def test_an_answer_keeps_the_protected_tools_of_earlier_attempts(client, name, first, last, appended):
    def generate(_, question):
        question.once("order", lambda: "placed")
        yield from first if question.job.attempt == 1 else last
        raise ProviderError(503 if question.job.attempt == 1 else 400)

    chat = asked(client, f"{name}/1", "a")
    with answering(client, f"{name}/*", generate, content_type=JSON):
        ended(chat)
        until(lambda: not scratch_of(client, chat))
    [turn] = chat.read()
    assert (turn.parts, turn.rejected) == ([*last, *appended], False)


@pytest.mark.parametrize("is_approved", [False, True])
@pytest.mark.parametrize(("is_protected", "ending"), [(False, "failed"), (True, "complete")])
def test_no_attempt_follows_a_timeout_during_an_unprotected_tool(client, name, is_approved, is_protected, ending):
    runs = []

    async def tool():
        runs.append("order")
        if len(runs) == 1:
            await asyncio.Event().wait()

    async def generate(_, question):
        if not question.decisions:
            for chunk in tool_call("1", is_approved):
                yield chunk
        if question.decisions or not is_approved:
            await (question.once("order", tool) if is_protected else tool())
            yield "Done."

    chat = asked(client, f"{name}/1", "a")
    with answering(client, f"{name}/*", generate, content_type=JSON, timeout=2):
        if is_approved:
            ended(chat)
            chat.decide("a", [{"toolCallId": "1", "approved": True}])
        assert ended(chat)[-1][2] == ending
    assert len(runs) == 1 + is_protected


def test_a_result_without_json_is_returned_and_protects_no_tool(client, name, caplog):
    result, results = {}, []
    result["cycle"] = result

    def generate(_, question):
        results.extend([question.once("key", lambda: result), question.once("key", pytest.fail)])
        yield {"type": "tool-output-error", "toolCallId": "1", "errorText": "no JSON"}
        raise ProviderError(503)

    chat = asked(client, f"{name}/1", "a")
    with answering(client, f"{name}/*", generate, content_type=JSON):
        assert ended(chat) == [("a", "", "failed")]
    assert [each is result for each in results] == [True, True]
    assert "its result has no JSON" in caplog.text


def test_a_result_that_the_provider_has_refused_does_not_reach_it_again(client, name):
    def generate(messages, question):
        if question.decisions:
            yield STEP
            raise ProviderError(400)
        yield from tool_call("1") if question.id == "a" else [messages[2]["content"]]

    chat = asked(client, f"{name}/1", "a")
    with answering(client, f"{name}/*", generate, content_type=JSON):
        ended(chat)
        chat.decide("a", [{"toolCallId": "1", "output": "too long"}])
        chat.ask("b", "b")
        assert ended(chat)[-1] == ("b", '[Tool error: order "The result was refused."]', "complete")
