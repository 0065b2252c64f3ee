"""Starts the tests of the transport for `useChat`, with a node and with the Python package's route and worker."""

import asyncio
import os
from pathlib import Path

import uvicorn
from fastapi import FastAPI, Request
from holdfast_server import start_server
from holdfast_server._ports import reserve_port

from holdfast import AsyncHoldfast, serve_chat

# Only ends a test that hangs.
TIMEOUT = 1800


async def generate(messages, question):
    """Runs the approved calls, and repeats the last answer. The script `pay` requests an approval."""
    for decision in question.decisions or []:
        yield {"type": "tool-output-available", "toolCallId": decision["toolCallId"], "output": "paid in Python"}
    yield {"type": "start-step"}
    if question.prompt == "pay":
        yield {"type": "tool-input-available", "toolCallId": "python", "toolName": "pay", "input": {"city": "Oslo"}}
        yield {"type": "tool-approval-request", "toolCallId": "python", "approvalId": "approval"}
    else:
        yield f"Python after {messages[-2]['content']}"


def application_of(holdfast):
    application = FastAPI()
    workers = {}

    @application.api_route("/chats/{name:path}", methods=["GET", "PUT", "DELETE"])
    async def chat(name: str, request: Request, last: int = 50):
        return await serve_chat(holdfast, name, request, last=last)

    @application.put("/workers/{bucket}")
    async def start_worker(bucket: str):
        stop = asyncio.Event()
        answering = holdfast.answer(f"{bucket}/*", generate, content_type="application/json", stop=stop)
        workers[bucket] = stop, asyncio.create_task(answering)

    @application.delete("/workers/{bucket}")
    async def stop_worker(bucket: str):
        stop, worker = workers.pop(bucket)
        stop.set()
        await worker

    return application


async def run_tests(url, port):
    async with AsyncHoldfast(url) as holdfast:
        config = uvicorn.Config(application_of(holdfast), port=port, log_level="warning", timeout_graceful_shutdown=1)
        server = uvicorn.Server(config)
        serving = asyncio.create_task(server.serve())
        while not server.started and not serving.done():
            await asyncio.sleep(0.01)
        # At once, because these tests mostly wait.
        runner = ["node", "--test", "--test-concurrency=3", "--test-reporter=spec"]
        files = Path(__file__).parent.glob(os.environ.get("CHAT_TESTS", "use-chat*.test.mjs"))
        env = os.environ | {"URL": url, "PYTHON_URL": f"http://127.0.0.1:{port}"}
        process = await asyncio.create_subprocess_exec(*runner, *sorted(files), env=env)
        try:
            return await asyncio.wait_for(process.wait(), TIMEOUT)
        finally:
            if process.returncode is None:
                process.terminate()
            server.should_exit = True
            await serving


def test_transport():
    with start_server() as node, reserve_port() as port:
        assert asyncio.run(run_tests(node.url, port)) == 0
