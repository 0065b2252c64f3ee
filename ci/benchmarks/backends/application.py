"""The Python process of a measurement. Its argument is a Task of processes.py, which describes the roles."""

import asyncio
import json
import os
import sys
import time
from collections import deque
from collections.abc import AsyncIterator
from typing import Any

import nats
from processes import TEXT, Task
from redis.asyncio import Redis

from holdfast import AsyncHoldfast

# Keeps the pipelines of an overloaded process much shorter than a measurement.
MAX_PIPELINE = 1000

task = Task(**json.loads(sys.argv[1]))
# Tokens that are due together share a timer, so that the source costs little.
timers: dict[int, asyncio.Event] = {}
started: set[int] = set()
delays: list[int] = []


def report(value: object) -> None:
    print(json.dumps(value), flush=True)


def now() -> int:
    return time.monotonic_ns() // 1000 - task.epoch_us


async def model(id: int) -> AsyncIterator[Any]:
    started.add(id)
    if len(started) == len(task.ids):
        report("ready")
    phase = id * task.phases // len(task.ids) * (task.interval_ms // task.phases)
    start = (now() // 1000 // task.interval_ms + 1) * task.interval_ms + phase
    for index in range(task.length):
        due = start + index * task.interval_ms
        # A late token waits too: a source that never suspends would starve the client's other tasks.
        if due not in timers:
            timers[due] = asyncio.Event()
            asyncio.get_running_loop().call_later(due / 1e3 - now() / 1e6, lambda at: timers.pop(at).set(), due)
        await timers[due].wait()
        text = f"{min(now(), (due + task.max_lateness_ms) * 1000)}:{index} "
        yield text if task.content_type == TEXT else {"text": text}


async def write_holdfast() -> None:
    client = AsyncHoldfast(f"http://127.0.0.1:{task.port}")
    await asyncio.gather(
        *(client.respond(f"answers/{id}", model(id), content_type=task.content_type) for id in task.ids)
    )


async def write_redis() -> None:
    """redis-py does not pipeline by itself, so one task sends the tokens of all responses."""
    client = Redis(host="127.0.0.1", port=task.port)
    queue: asyncio.Queue[tuple[str, str]] = asyncio.Queue(MAX_PIPELINE)

    async def write(id: int) -> None:
        async for token in model(id):
            await queue.put((f"answers/{id}", token))

    async def send() -> None:
        while True:
            pipeline = client.pipeline(transaction=False)
            for key, token in [await queue.get(), *(queue.get_nowait() for _ in range(queue.qsize()))]:
                pipeline.xadd(key, {"d": token})
            await pipeline.execute()

    await asyncio.gather(send(), *map(write, task.ids))


async def write_nats() -> None:
    """The reader has created the stream."""
    client = (await nats.connect(f"nats://127.0.0.1:{task.port}")).jetstream(timeout=60)

    async def write(id: int) -> None:
        in_flight: deque[asyncio.Future[Any]] = deque()
        async for token in model(id):
            in_flight.append(await client.publish_async(f"answers.{id}", token.encode()))
            if len(in_flight) == task.max_in_flight:
                await in_flight.popleft()

    await asyncio.gather(*map(write, task.ids))


async def follow_holdfast() -> None:
    client = AsyncHoldfast(f"http://127.0.0.1:{task.port}")

    async def follow(id: int) -> None:
        expected = 0
        async for update in client.history(f"answers/{id}"):
            texts = update.values if task.content_type == TEXT else (value["text"] for value in update.values)
            for token in "".join(texts).split():
                yielded_at, index = map(int, token.split(":"))
                assert index == expected, "a token is missing or repeated"
                expected += 1
                delays.append(now() - yielded_at)

    report("ready")
    await asyncio.gather(*map(follow, task.ids))


def on_request() -> None:
    if not sys.stdin.readline():
        os._exit(0)
    report(delays)
    delays.clear()


async def main() -> None:
    asyncio.get_running_loop().add_reader(sys.stdin, on_request)
    roles = {
        "write": {"holdfast": write_holdfast, "redis": write_redis, "nats": write_nats},
        "follow": {"holdfast": follow_holdfast},
    }
    await roles[task.role][task.system]()


asyncio.run(main())
