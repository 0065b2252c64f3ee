"""`holdfast.pydantic_ai` with the released Pydantic AI, and a scripted model."""

import json
import threading
import time
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, HTTPServer
from uuid import uuid4

import pytest
from holdfast.pydantic_ai import run_agent
from holdfast_server import start_server
from pydantic_ai import Agent, CallDeferred, DeferredToolRequests, RunContext, UsageLimits
from pydantic_ai.exceptions import ModelHTTPError
from pydantic_ai.models.fallback import FallbackModel
from pydantic_ai.models.function import DeltaThinkingPart, DeltaToolCall, FunctionModel
from pydantic_ai.models.openai import OpenAIChatModel
from pydantic_ai.models.wrapper import WrapperModel
from pydantic_ai.providers.openai import OpenAIProvider

from holdfast import Holdfast, QuestionContext

TIMEOUT = 120


@dataclass
class Script:
    """The responses of the model in one chat, each a list of deltas and exceptions, and what has happened there."""

    responses: list = field(default_factory=list)
    requests: list = field(default_factory=list)
    effects: list = field(default_factory=list)
    finish_reason: str | None = None
    provider: str | None = None
    options: dict = field(default_factory=dict)

    async def stream(self, messages, _):
        self.requests.append([describe(part) for message in messages for part in message.parts])
        for delta in self.responses.pop(0):
            if isinstance(delta, Exception):
                raise delta
            yield delta


class ScriptedModel(FunctionModel):
    def __init__(self, script):
        super().__init__(stream_function=script.stream)
        self.script = script

    @asynccontextmanager
    async def request_stream(self, *arguments, **options):
        async with super().request_stream(*arguments, **options) as response:
            response.finish_reason = self.script.finish_reason
            response.__class__ = type("Response", (type(response),), {"provider_name": self.script.provider})
            yield response


def describe(part):
    match part.part_kind:
        case "tool-call":
            return ("call", part.tool_call_id, part.args_as_dict())
        case "tool-return":
            return (part.outcome, part.tool_call_id, part.content)
        case "user-prompt" if not isinstance(part.content, str):
            return ("user-prompt", [getattr(item, "media_type", item) for item in part.content])
    return (part.part_kind, part.content)


def calls(**tools):
    """The id of each call is the name of its tool."""
    return {index: DeltaToolCall(name, json.dumps(tools[name]), tool_call_id=name) for index, name in enumerate(tools)}


SCRIPTS = defaultdict(Script)
SYSTEM = ("system-prompt", "Sell books.")
agent = Agent(deps_type=QuestionContext, output_type=[str, DeferredToolRequests], system_prompt=SYSTEM[1])


def effect(context, name):
    SCRIPTS[context.deps.chat].effects.append(name)
    return {"done": name, "price": 1.0, "note": None}


@agent.tool
def order(context: RunContext[QuestionContext], title: str):
    return context.deps.once(["order", title], lambda: effect(context, title))


@agent.tool
async def mail(context: RunContext[QuestionContext]):
    return effect(context, "mail")


@agent.tool(requires_approval=True)
async def pay(context: RunContext[QuestionContext]):
    return await context.deps.once(context.tool_call_id, lambda: effect(context, "pay"))


@agent.tool_plain
def locate():
    raise CallDeferred


def generate(_, question):
    script = SCRIPTS[question.chat]
    return run_agent(agent, question, deps=question, **{"model": ScriptedModel(script), **script.options})


@pytest.fixture(scope="module")
def holdfast():
    stop = threading.Event()
    with start_server() as server, Holdfast(server.url, timeout=60) as client, ThreadPoolExecutor() as threads:
        options = {"content_type": "application/json", "max_attempts": 2, "stop": stop}
        worker = threads.submit(client.answer, "chats/*", generate, **options)
        yield client
        stop.set()
        worker.result()


@pytest.fixture
def chat(holdfast):
    return holdfast.chat(f"chats/{uuid4()}")


@pytest.fixture
def script(chat):
    return SCRIPTS[chat.name]


def last_turn(chat):
    deadline = time.monotonic() + TIMEOUT
    while not (turn := chat.read()[-1]).close_reason:
        assert time.monotonic() < deadline
        time.sleep(0.02)
    return turn


def answer(chat, input):
    chat.ask(uuid4().hex, input)
    return last_turn(chat)


def result(name):
    return {"done": name, "price": 1, "note": None}


def test_the_agent_gets_its_steps_and_files_again(chat, script):
    thought = {0: DeltaThinkingPart(content="Hm.", signature="signed")}
    script.responses += [[thought, "Wait", ".", {1: calls(mail={})[0]}], ["Sent."], ["Yes."]]
    files = [
        {"type": "file", "mediaType": "image/png", "url": "data:image/png;base64,AAAA"},
        {"type": "file", "mediaType": "image/png", "url": "s3://private/key", "filename": "a.png"},
        {"type": "file", "mediaType": "image/png", "url": "data:broken"},
    ]
    turn = answer(chat, {"parts": [{"type": "text", "text": "Mail it"}, {"type": "text", "text": " "}, *files]})
    assert (turn.text, turn.close_reason) == ("Wait.\n\nSent.", "complete")
    assert (turn.parts[0]["type"], turn.parts[-1]["type"]) == ("start", "finish")
    answer(chat, " ")
    assert script.requests[-1] == [
        SYSTEM,
        ("user-prompt", ["Mail it", "image/png", '[File: "a.png"]', '[File: "image/png"]']),
        ("thinking", "Hm."),
        ("text", "Wait."),
        ("call", "mail", {}),
        ("success", "mail", result("mail")),
        ("text", "Sent."),
        ("user-prompt", "[Empty message.]"),
    ]


@pytest.mark.parametrize(
    ("decision", "returned", "effects"),
    [
        ({"approved": True}, ("success", "pay", result("pay")), ["pay"]),
        ({"approved": False, "reason": "Too much."}, ("denied", "pay", "Too much."), []),
        (None, ("failed", "pay", "The call has got no result."), []),
    ],
)
def test_decisions_continue_the_run_and_are_not_repeated_by_an_attempt(chat, script, decision, returned, effects):
    script.responses += [[calls(pay={}, locate={})], [ModelHTTPError(503, "model")], ["Done."], ["Yes."]]
    turn = answer(chat, "Buy")
    assert [part["toolCallId"] for part in turn.parts if part["type"] == "tool-approval-request"] == ["pay"]
    approvals = [{"toolCallId": "pay", **decision}] if decision else []
    chat.decide(turn.id, [*approvals, {"toolCallId": "locate", "output": "Oslo"}])
    continued = last_turn(chat)
    assert (continued.text, continued.close_reason, script.effects) == ("Done.", "complete", effects)
    assert "tool-input-available" not in [part["type"] for part in continued.parts]
    answer(chat, "Really?")
    for request in script.requests[2:]:
        assert request[:4] == [SYSTEM, ("user-prompt", "Buy"), ("call", "pay", {}), ("call", "locate", {})]
        assert sorted(request[4:6], key=lambda part: part[1]) == [("success", "locate", "Oslo"), returned]
    assert script.requests[-1][6:] == [("text", "Done."), ("user-prompt", "Really?")]


def test_a_call_can_be_approved_after_the_model_has_continued(chat, script):
    script.responses += [[calls(pay={}, locate={})], ["Waiting."], ["Paid."], ["More."]]
    id = chat.decide(answer(chat, "Buy").id, [{"toolCallId": "locate", "errorText": "No signal."}])
    last_turn(chat)
    id = chat.decide(id, [{"toolCallId": "pay", "approved": True}])
    assert (last_turn(chat).text, script.effects) == ("Paid.", ["pay"])
    chat.decide(id, [])
    assert last_turn(chat).text == "More."
    assert script.requests[-1][-1] == ("user-prompt", "[Continue.]")


def test_a_question_after_an_open_call_gives_it_a_result(chat, script):
    script.responses += [[calls(pay={})], ["Fine."]]
    answer(chat, "Buy")
    assert answer(chat, "No").close_reason == "complete"
    assert script.requests[-1][-2:] == [("failed", "pay", "The call has got no result."), ("user-prompt", "No")]


def test_a_question_can_carry_the_decisions_on_the_previous_answer(chat, script):
    script.responses += [[calls(pay={}, locate={})], ["Fine."]]
    answer(chat, "Buy")
    decisions = [{"toolCallId": "pay", "approved": True}, {"toolCallId": "locate", "output": "Oslo"}, "invalid"]
    answer(chat, {"parts": [{"type": "text", "text": "Wait"}], "decisions": decisions})
    results = [("failed", "pay", "The call has got no result."), ("success", "locate", "Oslo")]
    assert (script.requests[-1][4:], script.effects) == ([*results, ("user-prompt", "Wait")], [])


@pytest.mark.parametrize(("tool", "ending"), [({"order": {"title": "Emma"}}, "complete"), ({"mail": {}}, "failed")])
def test_another_attempt_follows_only_a_protected_tool(chat, script, tool, ending):
    script.responses += [[calls(**tool)], [ModelHTTPError(503, "model")], [calls(**tool)], ["Done."]]
    assert (answer(chat, "Go").close_reason, len(script.effects)) == (ending, 1)


def test_a_rejected_question_is_not_retried_and_does_not_reach_the_model_again(chat, script):
    script.responses += [[ModelHTTPError(400, "model", "secret")], ["Half", ModelHTTPError(400, "model", "secret")]]
    script.responses += [["Yes."]]
    rejected, cut = answer(chat, "Bad"), answer(chat, "Long")
    assert (rejected.close_reason, rejected.rejected, cut.close_reason, cut.rejected) == (
        "failed",
        True,
        "failed",
        False,
    )
    assert "secret" not in str(chat.read())
    answer(chat, "Good")
    assert script.requests[2:] == [[SYSTEM, ("user-prompt", "Long"), ("text", "Half"), ("user-prompt", "Good")]]


@pytest.mark.parametrize(
    ("reason", "ending", "attempts"),
    [
        ("stop", ("complete", None), 1),
        ("length", ("failed", "length"), 1),
        ("content_filter", ("failed", "content_filter"), 1),
        ("error", ("failed", None), 2),
        (None, ("failed", None), 2),
    ],
)
def test_the_ending_follows_the_finish_reason(chat, script, reason, ending, attempts):
    script.responses += [["Text"], ["Text"]]
    script.finish_reason, script.provider = reason, "openai"
    turn = answer(chat, "Go")
    assert (turn.text, (turn.close_reason, turn.finish_reason), len(script.requests)) == ("Text", ending, attempts)


def test_a_usage_limit_cuts_the_answer(chat, script):
    script.responses += [[calls(order={"title": "Emma"})]]
    script.options = {"usage_limits": UsageLimits(request_limit=1)}
    assert (answer(chat, "Go").finish_reason, len(script.requests)) == ("usage_limit", 1)


def test_the_next_model_learns_of_the_protected_tool_of_a_failed_answer(chat, script):
    outage = [ModelHTTPError(503, "model")]
    script.responses += [[calls(order={"title": "Emma"})], outage, outage, ["Yes."]]
    assert answer(chat, "Go").close_reason == "failed"
    answer(chat, "Done?")
    call, returned = ("call", "order-earlier-0", {"title": "Emma"}), ("success", "order-earlier-0", result("Emma"))
    assert script.requests[-1][2:] == [call, returned, ("user-prompt", "Done?")]


def test_a_refused_result_does_not_reach_the_model_again(chat, script):
    script.responses += [[calls(locate={})], [ModelHTTPError(400, "model")], ["Yes."]]
    chat.decide(answer(chat, "Where?").id, [{"toolCallId": "locate", "output": "too long"}])
    assert last_turn(chat).rejected
    answer(chat, "Hi")
    assert script.requests[-1][3:] == [("failed", "locate", "The result was refused."), ("user-prompt", "Hi")]


@pytest.mark.parametrize("wrap", [lambda model: model, lambda model: WrapperModel(FallbackModel(model))])
def test_a_truncated_stream_of_chat_completions_fails_its_attempt(chat, script, wrap):
    choices = [{"delta": {"content": "Half"}}, {"delta": {"content": "Whole"}, "finish_reason": "stop"}]

    class Provider(BaseHTTPRequestHandler):
        def do_POST(self):
            self.rfile.read(int(self.headers["content-length"]))
            chunk = {"id": "c", "created": 1, "model": "m", "choices": [{"index": 0, **choices.pop(0)}]}
            self.send_response(200)
            self.send_header("content-type", "text/event-stream")
            self.end_headers()
            self.wfile.write(f"data: {json.dumps(chunk)}\n\n".encode())

    with HTTPServer(("127.0.0.1", 0), Provider) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        provider = OpenAIProvider(base_url=f"http://127.0.0.1:{server.server_port}", api_key="unused")
        script.options = {"model": wrap(OpenAIChatModel("m", provider=provider))}
        turn = answer(chat, "Go")
        server.shutdown()
    assert (turn.text, turn.close_reason) == ("Whole", "complete")
