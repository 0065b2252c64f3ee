"""A chat backend: a worker streams each answer, and a page can resume or stop it through any process."""

import asyncio
import json
import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import Annotated
from uuid import UUID, uuid4

from fastapi import Body, FastAPI, Header, Request
from fastapi.responses import FileResponse, PlainTextResponse, StreamingResponse

from holdfast import AsyncHoldfast, Conflict, HoldfastError, Job, Message, NotFound

urls = os.environ.get("HOLDFAST_URL", "http://127.0.0.1:4437").split(",")
holdfast = AsyncHoldfast(urls, token=os.environ.get("HOLDFAST_TOKEN"))


async def model(question: str) -> AsyncIterator[str]:
    """Put your model here: anything that yields text."""
    for word in f"You asked: {question} Reload this page, or kill a node, and you still miss no word of it.".split():
        await asyncio.sleep(0.3)
        yield word + " "


async def answer(question: Message, job: Job) -> None:
    # After a crash, the job is repeated. An answer that was begun stays as it is, and closes as abandoned.
    with suppress(Conflict):
        await holdfast.respond(job.stream.replace("questions/", "answers/"), model(question.value), ttl=86400)


@asynccontextmanager
async def lifespan(app: FastAPI) -> AsyncIterator[None]:
    async with holdfast:
        await holdfast.subscription("chat").create(pattern="questions/*", wake_stream="wake/chat", concurrency=64)
        shutdown = asyncio.Event()
        worker = asyncio.create_task(holdfast.work("chat", answer, concurrency=16, stop=shutdown))
        worker.add_done_callback(asyncio.Task.result)  # Logs a failure at once.
        yield
        shutdown.set()
        await worker


app = FastAPI(lifespan=lifespan)
app.get("/")(lambda: FileResponse(Path(__file__).with_name("index.html")))


@app.post("/answers")
async def ask(question: Annotated[str, Body(embed=True, max_length=4000)]) -> UUID:
    stream = holdfast.stream(f"questions/{(id := uuid4())}")
    await stream.create(ttl=86400)
    await stream.append(question)
    return id


@app.get("/answers/{id}")
async def read(id: UUID, last_event_id: Annotated[str | None, Header()] = None) -> StreamingResponse:
    await holdfast.stream(f"questions/{id}").info()

    async def events() -> AsyncIterator[str]:
        history = holdfast.history(f"answers/{id}", position={"next": last_event_id} if last_event_id else None)
        async for update in history:
            data = json.dumps({"text": "".join(update.values), "closeReason": update.close_reason})
            yield f"data: {data}\nid: {history.position and history.position['next']}\n\n"

    return StreamingResponse(events(), media_type="text/event-stream", headers={"Cache-Control": "no-transform"})


@app.post("/answers/{id}/stop")
async def stop(id: UUID) -> None:
    await holdfast.cancel(f"answers/{id}")


@app.exception_handler(HoldfastError)
def report(request: Request, error: HoldfastError) -> PlainTextResponse:
    return PlainTextResponse(error.code, 404 if isinstance(error, NotFound) else 503)
