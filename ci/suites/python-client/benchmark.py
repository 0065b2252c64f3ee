"""Compares the writer with a loop of POST requests, and measures the memory of a slow reader."""

import asyncio
import subprocess
import sys
import time
from pathlib import Path

import httpx
from holdfast_server import start_server

from holdfast import AsyncHoldfast, Holdfast

# 50 bytes as JSON.
MESSAGE = {"text": "x" * 39}
MESSAGES = 1_000_000
POSTS = 2000


def post_rate(url: str) -> float:
    with httpx.Client(base_url=url) as client:
        client.put("/v1/stream/posts", headers={"content-type": "application/json"}).raise_for_status()
        start = time.perf_counter()
        for _ in range(POSTS):
            client.post("/v1/stream/posts", json=MESSAGE).raise_for_status()
        return POSTS / (time.perf_counter() - start)


def blocking_rate(url: str) -> float:
    with Holdfast(url) as client:
        client.stream("written").create()
        start = time.perf_counter()
        with client.stream("written").writer() as writer:
            for _ in range(MESSAGES // 2):
                writer.append(MESSAGE)
        return MESSAGES / 2 / (time.perf_counter() - start)


async def asyncio_rate(url: str) -> float:
    start = time.perf_counter()
    async with AsyncHoldfast(url) as client, client.stream("written").writer() as writer:
        for _ in range(MESSAGES // 2):
            await writer.append(MESSAGE)
    return MESSAGES / 2 / (time.perf_counter() - start)


def peak_mib() -> float:
    return int(Path("/proc/self/status").read_text().split("VmHWM:")[1].split()[0]) / 1024


def read_slowly(url: str) -> None:
    count, early = 0, 0.0
    with Holdfast(url) as client:
        for update in client.history("written", live=False):
            count += len(update.messages)
            time.sleep(len(update.messages) * 20e-6)
            if count <= MESSAGES // 10:
                early = peak_mib()
    print(f"slow reader: peak of {early:.0f} MiB after a tenth, {peak_mib():.0f} MiB after {count} messages")
    assert count == MESSAGES and peak_mib() < 1.2 * early


def main() -> None:
    with start_server() as server:
        posts = post_rate(server.url)
        for api, rate in ("blocking", blocking_rate(server.url)), ("asyncio", asyncio.run(asyncio_rate(server.url))):
            print(f"{api} writer: {rate:.0f} messages/s, {rate / posts:.0f} times a loop of POSTs ({posts:.0f}/s)")
            assert rate >= 10 * posts
        # In a new process, whose peak does not include the writer's buffer.
        subprocess.run([sys.executable, __file__, server.url], check=True)


if len(sys.argv) > 1:
    read_slowly(sys.argv[1])
else:
    main()
