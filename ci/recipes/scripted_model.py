"""Replaces the model of docs/chat.md. Each call connects to the test, and does what that sends: see `ModelCall`."""

import asyncio
import json
import os
from collections.abc import AsyncIterator
from contextlib import closing
from importlib import import_module


async def generate(messages: list[dict[str, str]]) -> AsyncIterator[str]:
    reader, writer = await asyncio.open_connection("127.0.0.1", int(os.environ["MODEL_PORT"]))
    with closing(writer):
        writer.write(f"{json.dumps(messages)}\n".encode())
        async for line in reader:
            match json.loads(line):
                case ["fail", _]:
                    raise RuntimeError("a scripted error of the model")
                case ["finish", _]:
                    return
                case ["delegate", _]:
                    async for text in import_module("guide_model").generate(messages):
                        yield text
                    return
                case [_, text]:
                    yield text
