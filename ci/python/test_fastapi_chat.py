"""examples/fastapi-chat in Chromium. The test lets the example's model yield one word at a time."""

import asyncio
import importlib
import shutil
import socket
import threading
from contextlib import contextmanager
from pathlib import Path

import uvicorn
from playwright.sync_api import expect, sync_playwright

QUESTION = "<b>Why?</b>"
ANSWER = f"You asked: {QUESTION} Reload this page, or kill a node, and you still miss no word of it."


@contextmanager
def serving(app):
    with socket.create_server(("127.0.0.1", 0)) as listener:
        server = uvicorn.Server(uvicorn.Config(app, log_level="warning"))
        thread = threading.Thread(target=server.run, args=[[listener]], daemon=True)
        thread.start()
        yield f"http://127.0.0.1:{listener.getsockname()[1]}"
        server.should_exit = True
        thread.join()


def test_answer_survives_reloads_and_leader_kills_and_can_be_stopped(holdfast_cluster, monkeypatch):
    monkeypatch.setenv("HOLDFAST_URL", ",".join(holdfast_cluster.urls))
    monkeypatch.syspath_prepend(Path(__file__).parents[2] / "examples/fastapi-chat")
    example = importlib.import_module("app")
    model, permits, aborted = example.model, threading.Semaphore(0), threading.Event()

    async def paced(question):
        try:
            async for word in model(question):
                while not permits.acquire(blocking=False):
                    await asyncio.sleep(0.01)
                yield word
        except asyncio.CancelledError:
            aborted.set()
            raise

    def shows(count, state="The model is writing…"):
        expect(page.locator("#answer")).to_have_text(" ".join(ANSWER.split()[:count]))
        expect(page.get_by_role("status")).to_have_text(state)

    def ask():
        page.get_by_label("Question").fill(QUESTION)
        page.get_by_role("button", name="Ask").click()
        permits.release(3)
        shows(3)

    example.model = paced
    expect.set_options(timeout=60_000)
    chromium = next(filter(None, map(shutil.which, ["chromium", "chromium-browser", "google-chrome"])))
    with serving(example.app) as url, sync_playwright() as playwright:
        page = playwright.chromium.launch(executable_path=chromium).new_page()
        page.goto(url)
        ask()
        # Each node is killed in turn, and so is the leader of every group.
        for node, count in zip(holdfast_cluster.nodes, (7, 11, 15), strict=True):
            permits.release(4)
            node.kill()
            shows(count)
            node.restart()
        page.reload()
        shows(15)
        permits.release(len(ANSWER.split()) - 15)
        shows(None, "Complete.")
        resumed = page.request.get(page.url.replace("#", "answers/"), headers={"Last-Event-ID": "4"})
        assert resumed.text().startswith('data: {"text": "asked:')

        ask()
        page.get_by_role("button", name="Stop").click()
        shows(3, "Stopped.")
        aborted.wait()
        page.reload()
        shows(3, "Stopped.")
