"""The counterpart of worker.mjs. PYTHONPATH selects the package."""

import asyncio
import sys
from collections.abc import AsyncIterator
from typing import Any

from holdfast import AsyncHoldfast


async def begin() -> AsyncIterator[str]:
    yield "The old worker "
    await asyncio.Event().wait()


async def main(url: str, chats: str, role: str) -> None:
    async with AsyncHoldfast(url) as holdfast:

        async def handle(question: Any, job: Any) -> None:
            answers = job.stream.replace("/", "-answers/", 1)
            await holdfast.respond(f"{answers}/{question.value['id']}", begin, job=job)

        if role == "begin":
            await holdfast.work(chats, handle)
        else:
            await holdfast.answer(f"{chats}/*", lambda *_: ["The new ", "answer"])


asyncio.run(main(*sys.argv[1:4]))
