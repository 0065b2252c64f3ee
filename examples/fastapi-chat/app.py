"""A chat backend: a worker streams each answer, and a page can resume or stop it through any process."""

import asyncio
import json
import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Annotated
from uuid import UUID, uuid4

from fastapi import Body, FastAPI, Header, Request
from fastapi.middleware.trustedhost import TrustedHostMiddleware
from fastapi.responses import FileResponse, PlainTextResponse, StreamingResponse

from holdfast import AsyncHoldfast, HoldfastError, Job, Message, NotFound, Position

TTL = 86400
HEARTBEAT = 15

urls = os.environ.get("HOLDFAST_URL", "http://127.0.0.1:4437").split(",")
holdfast = AsyncHoldfast(urls, token=os.environ.get("HOLDFAST_TOKEN"))


async def model(question: str) -> AsyncIterator[str]:
    """Put your model here: anything that yields text."""
    for word in f"You asked: {question} Reload this page, or kill a node, and you still miss no word of it.".split():
        await asyncio.sleep(0.3)
        yield word + " "


async def answer(question: Message, job: Job) -> None:
    # With `job`, a model error or a crash leads to another attempt, which replaces the partial answer.
    stream = job.stream.replace("questions/", "answers/")
    await holdfast.respond(stream, lambda: model(question.value), job=job, ttl=TTL)


@asynccontextmanager
async def lifespan(app: FastAPI) -> AsyncIterator[None]:
    async with holdfast:
        await holdfast.subscription("chat").create(
            pattern="questions/*",
            wake_stream="wake/chat",
            concurrency=64,
            lease=5,
            max_attempts=10,
            start="earliest",
        )
        shutdown = asyncio.Event()
        worker = asyncio.create_task(holdfast.work("chat", answer, concurrency=16, stop=shutdown))
        worker.add_done_callback(asyncio.Task.result)  # Logs a failure at once.
        yield
        shutdown.set()
        await worker


app = FastAPI(lifespan=lifespan)
# A page of another site can reach this server by pointing its own name at 127.0.0.1, but it cannot change `Host`.
app.add_middleware(TrustedHostMiddleware, allowed_hosts=["127.0.0.1", "localhost"])
app.get("/")(lambda: FileResponse(Path(__file__).with_name("index.html")))


@app.post("/answers")
async def ask(question: Annotated[str, Body(max_length=4000)], id: Annotated[UUID | None, Body()] = None) -> UUID:
    """A request that is repeated with the same `id` stores its question once."""
    id = id or uuid4()
    stream = holdfast.stream(f"questions/{id}")
    await stream.create(ttl=TTL)
    await stream.append(question, key=str(id))
    return id


@app.get("/answers/{id}")
async def read(id: UUID, last_event_id: Annotated[str | None, Header()] = None) -> StreamingResponse:
    await holdfast.stream(f"questions/{id}").info()

    async def events() -> AsyncIterator[str]:
        position: Position | None = {"next": last_event_id} if last_event_id else None
        history = holdfast.history(f"answers/{id}", position=position, heartbeat=HEARTBEAT)
        async for update in history:
            if update.type == "heartbeat":
                # A write reveals a page that is gone, and keeps proxies from closing a silent connection.
                yield ":\n\n"
                continue
            text, discard = "".join(update.values), update.type == "deleted"
            data = json.dumps({"text": text, "discard": discard, "closeReason": update.close_reason})
            yield f"data: {data}\nid: {history.position['next'] if history.position else ''}\n\n"

    return StreamingResponse(events(), media_type="text/event-stream", headers={"Cache-Control": "no-transform"})


@app.post("/answers/{id}/stop")
async def stop(id: UUID) -> None:
    await holdfast.stream(f"questions/{id}").info()
    # `create` also stops a question that still waits for a worker.
    await holdfast.cancel(f"answers/{id}", create=True, ttl=TTL)


@app.exception_handler(HoldfastError)
def report(request: Request, error: HoldfastError) -> PlainTextResponse:
    return PlainTextResponse(error.code, 404 if isinstance(error, NotFound) else 503)
