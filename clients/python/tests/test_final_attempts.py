"""No attempt follows a cut, a permanent error or a finished tool."""

import asyncio
import json
import subprocess
import sys
from dataclasses import dataclass, field
from types import SimpleNamespace

import pytest
from support import state, stored, subscribe

from holdfast import FailResponse, HoldfastError, Job, require_finished
from holdfast._errors import rejection_of
from holdfast._tool_results import ToolResult

JSON = {"content_type": "application/json"}
TOOL = {"type": "tool-output-available", "toolCallId": "c", "output": "ordered"}
CALL = {"type": "tool-input-available", "toolCallId": "c", "input": {}}
TOOL_AS_EVENT = f"data: {json.dumps(TOOL)}\n\n"


def job(attempt, supervisor=None):
    result = Job("questions/1", attempt, attempt, fence=f"f{attempt:040}")
    result._state.supervisor = supervisor
    return result


def untouched():
    pytest.fail("the model was called")


def failing(*chunks, error=None):
    yield from chunks
    raise error or RuntimeError("overloaded")


def error_with(cause=None, **fields):
    error = RuntimeError("of the provider")
    error.__cause__ = cause
    vars(error).update(fields)
    return error


def group_of(*statuses):
    return error_with(exceptions=tuple(error_with(status_code=status) for status in statuses))


@dataclass
class Supervisor:
    protected: object = None
    final_mark: object = None
    failures: list = field(default_factory=list)
    approved_calls: tuple = ()
    guarded_calls: int = 0

    def protects(self, result):
        return result.output == self.protected

    async def before_failure(self, error, has_output):
        self.failures.append((type(error).__name__, has_output))

    async def is_obsolete(self):
        return True


@pytest.mark.parametrize("has_job", [False, True])
def test_cut_answer_keeps_its_text_and_has_its_reason(client, name, has_job):
    def source():
        yield "partial"
        require_finished("MAX_TOKENS")

    ending = client.respond(name, source, job=job(1) if has_job else None)
    assert (ending.close_reason, ending.finish_reason) == ("failed", "max_tokens")
    assert state(client, name) == ("partial", "failed")


def test_stop_that_precedes_a_cut_has_no_finish_reason(client, name):
    def source():
        client.cancel(name)
        require_finished("length")

    ending = client.respond(name, source, job=job(1))
    assert (ending.close_reason, ending.finish_reason) == ("cancelled", None)


def test_only_a_lasting_rejection_by_the_provider_is_permanent():
    rejected = error_with(status_code=400)
    for error in (rejected, error_with(rejected), error_with(group_of(400, 404))):
        assert rejection_of(error) == 400
    ours = HoldfastError("unauthorized", "expired")
    ours.status = ours.status_code = 401
    cycle = error_with()
    cycle.__cause__ = cycle
    transient = [error_with(rejected, status_code=status) for status in (200, 408, 409, 425, 429, 500)]
    for error in (*transient, ours, error_with(ours), cycle, group_of(400, 429), error_with(status_code="400")):
        assert rejection_of(error) is None


def test_permanent_error_ends_the_first_attempt(client, name, caplog):
    assert client.respond(name, failing(error=error_with(status_code=400)), job=job(1)).close_reason == "failed"
    assert "of the provider" in caplog.text


def test_source_without_output_gets_another_attempt(client, name):
    with pytest.raises(HoldfastError, match="without any output"):
        client.respond(name, ["", None, b""], job=job(1))
    assert state(client, name) == ("", None)


def test_framing_is_no_output(client, name):
    kinds = ["start", "start-step", "text-start", "text-end", "message-metadata", "finish-step", "finish"]
    with pytest.raises(HoldfastError, match="without any output"):
        client.respond(name, [{"type": kind} for kind in kinds], **JSON)


@pytest.mark.parametrize(
    "chunk",
    [
        TOOL,
        {"type": "tool-output-error", "toolCallId": "c", "errorText": "sold out"},
        SimpleNamespace(type="tool-output-available", tool_call_id="c", output=1),
        SimpleNamespace(event_kind="function_tool_result", part=SimpleNamespace(content=1)),
        TOOL_AS_EVENT,
        TOOL_AS_EVENT.encode()[:50],
        ToolResult("ordered", is_error=False),
    ],
)
def test_failure_after_a_tool_is_final(client, name, chunk):
    assert client.respond(name, failing(chunk), job=job(1), encode=repr).close_reason == "failed"


@pytest.mark.parametrize(
    ("chunk", "options"),
    [
        (TOOL | {"preliminary": True}, {}),
        ({"type": "tool-result", "name": "an event of the application"}, {}),
        (SimpleNamespace(event_kind="function_tool_result", part=SimpleNamespace(outcome="denied")), {}),
        (CALL, {}),
        (TOOL, {"retry_after_tools": True}),
    ],
)
def test_attempt_follows_unless_a_tool_would_be_repeated(client, name, chunk, options):
    pytest.raises(RuntimeError, client.respond, name, failing(chunk), job=job(1), encode=repr, **options)
    client.respond(name, "answer", job=job(2))
    assert state(client, name) == ("answer", "complete")


def test_result_that_cannot_be_stored_is_not_repeated(client, name):
    assert client.respond(name, [TOOL | {"output": object()}], job=job(1), **JSON).close_reason == "failed"


@pytest.mark.parametrize("before", [[], ["first"]])
async def test_response_continues_after_a_tool(client, aclient, name, before):
    async def source():
        for chunk in [*before, ToolResult(1, is_error=False), TOOL, "last"]:
            yield chunk

    assert (await aclient.respond(name, source, job=job(1), **JSON)).close_reason == "complete"
    assert stored(client, name) == [*before, TOOL, "last"]


DIES = """
import os, sys
from holdfast import Holdfast, Job

def source():
    yield "kept"
    yield {"type": "tool-output-available", "toolCallId": "c"}
    os._exit(7)

job = Job("questions/1", 1, 1, fence=f"f{1:040}")
Holdfast(sys.argv[1]).respond(sys.argv[2], source, job=job, content_type="application/json")
"""


def test_death_after_a_tool_ends_the_response(client, proxy, proxied, url, name, caplog):
    assert subprocess.run([sys.executable, "-c", DIES, url, name], check=False).returncode == 7
    # The second attempt ends before its close too.
    proxy.script(lambda request: request.reject(400, "scripted"), when=lambda sent: "stream-closed" in sent.headers)
    with pytest.raises(HoldfastError, match="scripted"):
        proxied.respond(name, untouched, job=job(2), **JSON)
    assert client.respond(name, untouched, job=job(3), **JSON).close_reason == "failed"
    assert stored(client, name)[0] == "kept"
    assert "would repeat a tool" in caplog.text


def event_of_pydantic_ai(kind, **part):
    return SimpleNamespace(event_kind=f"function_tool_{kind}", part=SimpleNamespace(tool_call_id="c", **part))


@pytest.mark.parametrize(
    ("chunks", "retry_after_tools", "ending"),
    [
        ([TOOL], False, "failed"),
        ([CALL], False, "failed"),
        ([event_of_pydantic_ai("call")], False, "failed"),
        ([event_of_pydantic_ai("call"), event_of_pydantic_ai("result", outcome="denied")], False, "complete"),
        ([CALL, {"type": "tool-approval-request", "toolCallId": "c"}], False, "complete"),
        ([CALL], True, "complete"),
    ],
)
async def test_shutdown_does_not_hide_a_tool(client, aclient, name, chunks, retry_after_tools, ending):
    subscribe(client, name, {"a": [1]})
    stop, endings = asyncio.Event(), []

    async def model():
        for chunk in chunks:
            yield chunk
        worker.cancel()
        await asyncio.Event().wait()

    async def handle_again(message, job):
        endings.append(await aclient.respond(name, ["repeated"], job=job, **JSON))
        stop.set()

    async def handle(message, job):
        await aclient.respond(name, model, job=job, encode=repr, retry_after_tools=retry_after_tools, **JSON)

    await asyncio.wait([worker := asyncio.create_task(aclient.work(name, handle))])
    await aclient.work(name, handle_again, stop=stop)
    assert endings[0].close_reason == ending


def test_stop_is_found_by_the_claim_after_a_tool(client, name):
    def source():
        client.cancel(name)
        yield TOOL
        untouched()

    assert client.respond(name, source, job=job(1), **JSON).close_reason == "cancelled"


def test_supervisor_protects_tools_and_marks_the_final_attempt(client, name):
    supervisor = Supervisor(protected="ordered", final_mark={"type": "final"})
    pytest.raises(RuntimeError, client.respond, name, failing(TOOL), job=job(1, supervisor), **JSON)
    assert supervisor.failures == []
    other = TOOL | {"output": "sent"}
    client.respond(name, failing(TOOL, other, other), job=job(2, supervisor), **JSON)
    assert stored(client, name) == [TOOL, {"type": "final"}, other, other]
    client.respond(f"{name}/refused", failing(error=FailResponse("no")), job=job(1, supervisor))
    assert supervisor.failures == [("RuntimeError", True), ("FailResponse", False)]


def test_obsolete_response_is_not_awaited(client, name):
    def source():
        client.stream(name).delete()
        yield "late"

    with pytest.raises(HoldfastError, match="stream_not_found"):
        client.respond(name, source, job=job(1, Supervisor()))


async def test_job_can_acknowledge_what_it_has_appended(client, aclient, name):
    subscription, stream = subscribe(client, name, {}), aclient.stream(f"{name}/a")
    await stream.create()
    await stream.append("question")
    stop = asyncio.Event()

    async def handle(message, job):
        job._state.handled_up_to = await stream.append("record")
        stop.set()

    await aclient.work(name, handle, stop=stop)
    assert subscription.status()["pending_streams"] == 0
