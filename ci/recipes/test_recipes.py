"""Each recipe of docs/guides/responses.md with each behaviour of a provider, judged by what a reader gets."""

import ast
import asyncio
import gc
import json
import os
import re
from contextlib import AsyncExitStack
from pathlib import Path
from subprocess import PIPE, check_call, check_output
from uuid import uuid4

import pytest
from declared_reasons import declared_reasons
from holdfast_server import start_server
from provider import ERROR, REJECTIONS, WORDS, Behaviour, Provider

from holdfast import AsyncHoldfast, Job, _finish_reasons, _provider_streams

BLOCK = re.compile(r"^```(\w+)\n(.*?)^```", re.DOTALL | re.MULTILINE)
GUIDE = Path(os.environ["DOCS"], "guides/responses.md").read_text()
INTRODUCTION, *SECTIONS = GUIDE.partition("\n## Model SDKs\n")[2].partition("\n## ")[0].split("\n### ")
CALLS = dict(BLOCK.findall(INTRODUCTION))
RECIPES = {
    f"{section.splitlines()[0]}, {language}": (language, code)
    for section in SECTIONS
    for language, code in BLOCK.findall(section)
}
assert RECIPES, "the page has no recipes"
# The other streams that the page says to work.
MESSAGES = '[{"role": "user", "content": prompt}]'
VARIANTS = {
    "chat.completions.stream": ("OpenAI", f"openai.chat.completions.stream(model=MODEL, messages={MESSAGES})"),
    "responses.create": ("OpenAI", "openai.responses.create(model=MODEL, input=prompt, stream=True)"),
    "responses.stream": ("OpenAI", "openai.responses.stream(model=MODEL, input=prompt)"),
    "messages.create": (
        "Anthropic",
        f"anthropic.messages.create(model=MODEL, max_tokens=1, messages={MESSAGES}, stream=True)",
    ),
}
for variant, (sdk, call) in VARIANTS.items():
    RECIPES[variant] = ("python", f"{RECIPES[f'{sdk}, python'][1]}\ngenerate = lambda prompt: {call}")
RAW_STREAMS = ["OpenAI, python", "Anthropic, python", *VARIANTS]


def behaviours_of(sdk):
    # Each case starts a process. ai-sdk.test.mjs has the other behaviours of these.
    if sdk in ("OpenAI, js", "Anthropic, js"):
        return [Behaviour.SUCCESS, Behaviour.SILENCE]
    if sdk == "AI SDK, js":
        return [behaviour for behaviour in Behaviour if behaviour not in (*CUTS, Behaviour.BAD_REQUEST)]
    # That helper of the SDK raises at a choice without a delta.
    if sdk == "chat.completions.stream":
        return [behaviour for behaviour in Behaviour if behaviour is not Behaviour.COMPATIBLE_SERVER]
    return list(Behaviour)


ENDINGS = {
    Behaviour.SUCCESS: "complete",
    Behaviour.COMPATIBLE_SERVER: "complete",
    Behaviour.SILENCE: "cancelled",
}
CUTS = {
    Behaviour.TOKEN_LIMIT: ("length", "max_tokens", "max_output_tokens"),
    Behaviour.CONTENT_FILTER: ("content_filter", "refusal"),
}
NORMAL_ENDINGS = {
    *("compaction", "complete", "completed", "end_turn", "eos_token", "stop", "stop_sequence"),
    *("function_call", "tool-calls", "tool_call", "tool_calls", "tool_use"),
    # It stands for any reason that an SDK does not know. The adapter of the AI SDK decides from the provider's own.
    "other",
}
ANSWER = "".join(WORDS)
GIVEN = {"prompt": "Why?", "MODEL": "mock"}
# Only ends a test that hangs.
TIMEOUT = 300


@pytest.fixture(scope="module", autouse=True)
def without_garbage_collection():
    """A finalizer must not close a connection that a recipe has leaked. The SDKs also load and exit faster."""
    gc.disable()
    yield
    gc.freeze()


@pytest.fixture(scope="module")
def url():
    with start_server() as server:
        yield server.url


def direct_sdks_to(origin, monkeypatch):
    """No credential, proxy or tracing endpoint of the developer's environment may take effect."""
    for name in list(os.environ):
        if re.match(r"(OPENAI|ANTHROPIC|LANGCHAIN|LANGSMITH|LOGFIRE|OTEL)_|.*_PROXY$", name.upper()):
            monkeypatch.delenv(name)
    for provider, base_url in {"OPENAI": f"{origin}/v1", "ANTHROPIC": origin}.items():
        monkeypatch.setenv(f"{provider}_BASE_URL", base_url)
        monkeypatch.setenv(f"{provider}_API_KEY", "mock")
    monkeypatch.setenv("LANGSMITH_TRACING", "false")
    monkeypatch.setenv("OTEL_SDK_DISABLED", "true")


async def run_python(recipe, url, stream, resources):
    names = {"holdfast": await resources.enter_async_context(AsyncHoldfast(url)), "stream": stream, **GIVEN}
    exec(recipe, names)  # noqa: S102
    try:
        await eval(compile(CALLS["python"], "call", "exec", ast.PyCF_ALLOW_TOP_LEVEL_AWAIT), names)
    except Exception as error:  # noqa: BLE001
        return f"failed: {error!r}"
    return f"{names['ending'].close_reason} {names['ending'].finish_reason}"


async def run_javascript(recipe, url, stream, resources):
    program = f"""
        import {{ Holdfast }} from "@holdfast/client";
        const {{ url, stream, prompt, MODEL }} = {json.dumps(GIVEN | {"url": url, "stream": stream})};
        const holdfast = new Holdfast({{ urls: url }});
        // The process outlives the response, because its exit would close the provider's connection too.
        process.stdin.resume().on("end", () => process.exit());
        {recipe}
        try {{
          {CALLS["js"]}
          console.log(ending.closeReason);
        }} catch (error) {{
          console.log("failed:", error.message);
        }}"""
    process = await asyncio.create_subprocess_exec(
        "node", "--input-type=module", "-e", program, stdin=PIPE, stdout=PIPE
    )

    @resources.push_async_callback
    async def finish():
        process.stdin.close()
        assert await process.wait() == 0, "the process has crashed, for example with an unhandled rejection"

    outcome = await process.stdout.readline()
    assert outcome, "the program has not called respond()"
    return outcome.decode().strip()


async def read(holdfast, stream, provider):
    text = ""
    async for update in holdfast.history(stream):
        text += "".join(update.values)
        if text == ANSWER:
            provider.words_were_read.set()
            if provider.behaviour is Behaviour.SILENCE:
                await holdfast.cancel(stream)
                await provider.client_has_left.wait()
    return text, update.close_reason


async def listen(provider, resources, monkeypatch):
    listener = await resources.enter_async_context(await asyncio.start_server(provider.serve, "127.0.0.1", 0))
    direct_sdks_to(f"http://127.0.0.1:{listener.sockets[0].getsockname()[1]}", monkeypatch)


@pytest.mark.parametrize(
    ("sdk", "behaviour"),
    [(sdk, behaviour) for sdk in RECIPES for behaviour in behaviours_of(sdk)],
    ids=lambda value: value if isinstance(value, str) else value.name.lower(),
)
def test_recipe(sdk, behaviour, url, monkeypatch):
    language, recipe = RECIPES[sdk]
    run = {"python": run_python, "js": run_javascript}[language]
    provider, stream = Provider(behaviour), f"answers/{uuid4()}"

    async def respond_and_read():
        async with AsyncExitStack() as resources:
            await listen(provider, resources, monkeypatch)
            reader = await resources.enter_async_context(AsyncHoldfast(url))
            reading = asyncio.create_task(read(reader, stream, provider))
            outcome = await run(recipe, url, stream, resources)
            assert provider.requests, outcome
            return outcome, await reading

    outcome, (text, close_reason) = asyncio.run(asyncio.wait_for(respond_and_read(), TIMEOUT))
    assert close_reason == ENDINGS.get(behaviour, "failed"), outcome
    assert outcome.startswith(close_reason)
    if behaviour in REJECTIONS:
        assert text == ""
    else:
        assert (text, provider.requests) == (ANSWER, 1), outcome
    if behaviour in (*REJECTIONS, Behaviour.ERROR_EVENT):
        assert ERROR["message"] in outcome, "the caller gets the provider's own error"
    if behaviour is Behaviour.FAILING_REASON:
        assert "its finish reason is abort" in outcome
    if behaviour in CUTS:
        assert outcome.removeprefix("failed ") in CUTS[behaviour]


def respond_to(sdk, provider, url, monkeypatch, **options):
    """Returns the ending and the values of a response, without a pause of the provider."""
    provider.words_were_read.set()
    stream = f"answers/{uuid4()}"

    async def respond():
        async with AsyncExitStack() as resources:
            await listen(provider, resources, monkeypatch)
            holdfast = await resources.enter_async_context(AsyncHoldfast(url))
            names = dict(GIVEN)
            exec(RECIPES[sdk][1], names)  # noqa: S102
            ending = await holdfast.respond(stream, lambda: names["generate"]("Why?"), **options)
            return ending, [value async for update in holdfast.history(stream) for value in update.values]

    return asyncio.run(asyncio.wait_for(respond(), TIMEOUT))


@pytest.mark.parametrize("sdk", [sdk for sdk in RECIPES if sdk.endswith("python")])
def test_rejected_request_gets_no_further_attempt(sdk, url, monkeypatch):
    provider, job = Provider(Behaviour.BAD_REQUEST), Job("questions/1", 1, 1, fence=f"f{1:040}")
    ending, _ = respond_to(sdk, provider, url, monkeypatch, job=job)
    assert (ending.close_reason, provider.requests) == ("failed", 1)


@pytest.mark.filterwarnings("error::UserWarning")
@pytest.mark.parametrize("sdk", RAW_STREAMS)
def test_json_stream_has_the_events_of_the_provider(sdk, url, monkeypatch):
    has_own_reason = Behaviour.COMPATIBLE_SERVER in behaviours_of(sdk)
    provider = Provider(Behaviour.COMPATIBLE_SERVER if has_own_reason else Behaviour.SUCCESS)
    ending, events = respond_to(sdk, provider, url, monkeypatch, content_type="application/json")
    text = "".join(map(_provider_streams.text_of_provider, events))
    assert (ending.close_reason, text) == ("complete", ANSWER)
    assert not any("snapshot" in event for event in events)


@pytest.mark.parametrize("table", ["FAILURES", "CUTS"])
def test_both_clients_have_the_documented_finish_reasons(table):
    [section] = [section for section in SECTIONS if section.startswith("Finish reasons")]
    [rows] = [block for block in section.split("\n\n") if block.upper().startswith(f"| {table[:-1]} |")]
    program = f'import {{ {table} }} from "./client/dist/finish_reasons.js"; console.log(...{table})'
    in_typescript = check_output(["node", "--input-type=module", "-e", program], text=True).split()
    assert set(re.findall(r"`([\w-]+)`", rows)) == getattr(_finish_reasons, table) == set(in_typescript)


def test_every_finish_reason_of_the_sdks_is_classified():
    failures, cuts = _finish_reasons.FAILURES, _finish_reasons.CUTS
    assert not failures & cuts and not NORMAL_ENDINGS & (failures | cuts)
    declared = {sdk: {reason.lower() for reason in reasons} for sdk, reasons in declared_reasons().items()}
    assert [sdk for sdk, reasons in declared.items() if not reasons & cuts] == [], "a declaration has moved"
    # Those of Gemini and Bedrock.
    assert {"spii", "guardrail_intervened"} <= declared["pydantic-ai, providers"]
    missing = {sdk: reasons - failures - cuts - NORMAL_ENDINGS for sdk, reasons in declared.items()}
    assert {sdk: reasons for sdk, reasons in missing.items() if reasons} == {}


def test_adapter_of_the_ai_sdk_and_streams_of_the_npm_sdks(url):
    runner = ["node", "--test", "--test-reporter=spec"]
    check_call([*runner, "ai-sdk.test.mjs"], env=os.environ | {"URL": url}, timeout=TIMEOUT)


def test_types_of_the_adapter():
    options = ["--ignoreConfig", "--noEmit", "--strict", "--skipLibCheck", "--module", "nodenext", "--types", "node"]
    check_call(["node_modules/.bin/tsc", *options, "ai-sdk-types.ts"], timeout=TIMEOUT)
