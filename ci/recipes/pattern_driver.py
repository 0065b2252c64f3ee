"""Calls the functions of one recipe of docs/guides/patterns.md for test_patterns.py. pattern-driver.mjs is its counterpart.

Each line of the input is a function's name and arguments in JSON, and each line of the output is a result.
"""

import asyncio
import importlib
import json
import os
import signal
import sys
import time
from collections.abc import Coroutine
from pathlib import Path

NAME = sys.argv[1]
sys.path.insert(0, os.getcwd())
recipe = importlib.import_module(NAME)
tasks: list[asyncio.Task[None]] = []


async def handle(value: object, key: str) -> None:
    """Records the call, and fails as the value says."""
    with Path(f"{NAME}.calls").open("a") as calls:  # noqa: ASYNC230
        calls.write(json.dumps({"key": key, "value": value, "time": time.time()}) + "\n")
    if value == "throw":
        raise RuntimeError("scripted failure")
    crashed = Path(f"{NAME}.crashed")
    if value == "crash" or (value == "crash once" and not crashed.exists()):
        crashed.touch()
        os.kill(os.getpid(), signal.SIGKILL)


def start(coroutine: Coroutine[None, None, None]) -> None:
    task = asyncio.create_task(coroutine)
    # The event loop logs what a callback raises. Otherwise a test would time out without a cause.
    task.add_done_callback(lambda _: task.cancelled() or task.result())
    tasks.append(task)


async def main() -> None:
    while line := await asyncio.to_thread(sys.stdin.readline):
        command, *arguments = json.loads(line)
        result = None
        match command:
            case "work":
                start(recipe.work(handle, *arguments))
            case "stay":
                start(recipe.stay(*arguments))
            case "leave":
                tasks.pop().cancel()
            case _:
                result = await getattr(recipe, command)(*arguments)
        print(json.dumps(result, default=sorted), flush=True)


asyncio.run(main())
