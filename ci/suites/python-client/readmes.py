"""Runs the Python blocks of both READMEs against TEST_SERVER_URLS, and checks their effects."""

import ast
import asyncio
import inspect
import os
import re
import time
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from typing import Any
from uuid import uuid4

import httpx

from holdfast import AsyncHoldfast

ROOT = Path(__file__).parents[3]
URLS = os.environ["TEST_SERVER_URLS"].split()
WORDS = [f"{number} " for number in range(100)]


async def model(question: str = "") -> AsyncIterator[str]:
    for word in WORDS:
        await asyncio.sleep(0.2)
        yield word


async def generate(messages: list[dict[str, str]]) -> AsyncIterator[str]:
    yield f"You asked: {messages[-1]['content']}"


def blocking_model() -> Iterator[str]:
    for word in WORDS:
        time.sleep(0.2)
        yield word


async def run(page: str, **names: Any) -> dict[str, Any]:
    for block in re.findall(r"^```python\n(.*?)^```", (ROOT / page).read_text(), re.DOTALL | re.MULTILINE):
        # ci/recipes/test_pydantic_chat.py runs this one, with the SDK.
        if "pydantic_ai" in block:
            continue
        # The faults may begin before the first request, which must not be taken for a wrong URL.
        block = re.sub(r"Holdfast\(.*?\)", f"Holdfast({URLS}, wait_for_cluster=True)", block)
        # The caller provides an output that lasts into the faults.
        block = re.sub(r"(?m)^model_output = .*", "", block)
        if inspect.iscoroutine(result := eval(compile(block, page, "exec", ast.PyCF_ALLOW_TOP_LEVEL_AWAIT), names)):
            await result
    return names


async def main() -> None:
    shutdown = asyncio.Event()
    mails: dict[str, object] = {}
    shown: dict[str, list[object]] = {}
    orders = [{"number": number} for number in range(1000)]

    async def send_mail(value: object, idempotency_key: str) -> None:
        mails[idempotency_key] = value
        if value == orders[-1]:
            shutdown.set()

    def show(stream: str, values: list[object]) -> None:
        shown.setdefault(stream, []).extend(values)

    given = {"saved": None, "show": show, "send_mail": send_mail, "shutdown": shutdown}
    pages = await asyncio.gather(
        run("clients/python/README.md", call_model=model, generate=generate, signed_in_user=lambda: "ann", **given),
        asyncio.to_thread(asyncio.run, run("README.md", model_output=blocking_model())),
    )
    assert shown == {"rooms/lobby": [{"text": "hello"}], "orders/1": orders[-20:]}, shown
    assert pages[0]["text"] == "Hello, world"
    assert pages[0]["reply"] == "You asked: Why?"
    assert list(mails.values()) == orders
    async with AsyncHoldfast(URLS, wait_for_cluster=True) as client:
        for stream in map(client.stream, ["answers/7", "answers/43"]):
            assert "".join(await stream.read()) == "".join(WORDS)
            assert (await stream.info()).close_reason == "complete"
    async with httpx.AsyncClient(transport=httpx.ASGITransport(pages[0]["app"])) as receiver:
        assert (await receiver.post("http://receiver/shipping", json={})).status_code == 401
    async with httpx.AsyncClient(transport=httpx.ASGITransport(pages[0]["api"])) as page:
        assert (await page.get(f"http://application/api/chats/{uuid4()}")).json()["turns"] == []


asyncio.run(main())
