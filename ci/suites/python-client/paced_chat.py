"""Serves examples/fastapi-chat on an inherited socket, with a model that a test controls through files.

Each call of the model yields words up to the number in `limit`, and then waits. It fails if it can remove `fail`.
It appends its question to `calls`, and creates `aborted` if it is cancelled.
"""

import asyncio
import socket
import sys
from collections.abc import AsyncIterator
from pathlib import Path

import uvicorn

sys.path.insert(0, str(Path(__file__).parents[3] / "examples/fastapi-chat"))
import app

model = app.model


async def paced(question: str) -> AsyncIterator[str]:
    calls = Path("calls")
    calls.write_text(f"{calls.read_text()}{question}\n")
    count = 0
    try:
        async for word in model(question):
            # The file is empty while the test rewrites it.
            while count >= int(Path("limit").read_text() or 0):
                if Path("fail").exists():
                    Path("fail").unlink()
                    raise RuntimeError("scripted model error")
                await asyncio.sleep(0.02)
            count += 1
            yield word
    except asyncio.CancelledError:
        Path("aborted").touch()
        raise


app.model = paced
app.HEARTBEAT = 1
uvicorn.Server(uvicorn.Config(app.app, log_level="warning")).run([socket.socket(fileno=int(sys.argv[1]))])
