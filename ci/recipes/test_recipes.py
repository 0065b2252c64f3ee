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
from holdfast_server import start_server
from provider import ERROR, WORDS, Behaviour, Provider

from holdfast import AsyncHoldfast, _finish_reasons

BLOCK = re.compile(r"^```(\w+)\n(.*?)^```", re.DOTALL | re.MULTILINE)
GUIDE = Path(os.environ["DOCS"], "guides/responses.md").read_text()
INTRODUCTION, *SECTIONS = GUIDE.partition("\n## Model SDKs\n")[2].partition("\n## ")[0].split("\n### ")
CALLS = dict(BLOCK.findall(INTRODUCTION))
RECIPES = {section.splitlines()[0]: block for section in SECTIONS for block in BLOCK.findall(section)}
assert RECIPES, "the page has no recipes"

ENDINGS = {
    Behaviour.SUCCESS: "complete",
    Behaviour.TOKEN_LIMIT: "complete",
    Behaviour.COMPATIBLE_SERVER: "complete",
    Behaviour.SILENCE: "cancelled",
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
    return names["ending"].close_reason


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


@pytest.mark.parametrize("behaviour", Behaviour, ids=lambda behaviour: behaviour.name.lower())
@pytest.mark.parametrize("sdk", RECIPES)
def test_recipe(sdk, behaviour, url, monkeypatch):
    language, recipe = RECIPES[sdk]
    run = {"python": run_python, "js": run_javascript}[language]
    provider, stream = Provider(behaviour), f"answers/{uuid4()}"

    async def respond_and_read():
        async with AsyncExitStack() as resources:
            listener = await resources.enter_async_context(await asyncio.start_server(provider.serve, "127.0.0.1", 0))
            direct_sdks_to(f"http://127.0.0.1:{listener.sockets[0].getsockname()[1]}", monkeypatch)
            reader = await resources.enter_async_context(AsyncHoldfast(url))
            reading = asyncio.create_task(read(reader, stream, provider))
            outcome = await run(recipe, url, stream, resources)
            assert provider.requests, outcome
            return outcome, await reading

    outcome, (text, close_reason) = asyncio.run(asyncio.wait_for(respond_and_read(), TIMEOUT))
    assert close_reason == ENDINGS.get(behaviour, "failed"), outcome
    assert outcome.startswith(close_reason)
    if behaviour is Behaviour.RATE_LIMIT:
        assert text == ""
    else:
        assert (text, provider.requests) == (ANSWER, 1), outcome
    if behaviour in (Behaviour.RATE_LIMIT, Behaviour.ERROR_EVENT):
        assert ERROR["message"] in outcome, "the caller gets the provider's own error"
    if behaviour is Behaviour.FAILING_REASON:
        assert "its finish reason is abort" in outcome


def test_both_clients_have_the_documented_finish_reasons():
    [section] = [section for section in SECTIONS if section.startswith("Finish reasons")]
    rows = [line for line in section.splitlines() if line.startswith("|")]
    program = 'import { FAILURES } from "./client/dist/finish_reasons.js"; console.log(...FAILURES)'
    in_typescript = check_output(["node", "--input-type=module", "-e", program], text=True).split()
    assert set(re.findall(r"`(\w+)`", "".join(rows))) == _finish_reasons.FAILURES == set(in_typescript)


def test_adapter_and_transport_of_the_ai_sdk(url):
    # At once, because the tests of the transport mostly wait.
    runner = ["node", "--test", "--test-concurrency=2", "--test-reporter=spec"]
    check_call([*runner, "ai-sdk.test.mjs", "use-chat.test.mjs"], env=os.environ | {"URL": url}, timeout=TIMEOUT)
