"""examples/fastapi-chat in Chromium, with the model of paced_chat.py."""

import os
import socket
import subprocess
import sys
import time
from pathlib import Path

import httpx
import pytest
from playwright.sync_api import expect, sync_playwright

from holdfast import Holdfast

QUESTION = "<b>Why?</b>"
WORDS = f"You asked: {QUESTION} Reload this page, or kill a node, and you still miss no word of it.".split()


class Chat:
    """The backend's process and a page."""

    def __init__(self, urls, directory, listener, page):
        self.urls, self.directory, self.listener, self.page = urls, directory, listener, page
        (directory / "calls").touch()
        self.allow(3)
        self.start()

    def start(self):
        descriptor = self.listener.fileno()
        command = [sys.executable, Path(__file__).with_name("paced_chat.py"), str(descriptor)]
        env = os.environ | {"HOLDFAST_URL": ",".join(self.urls)}
        self.process = subprocess.Popen(command, cwd=self.directory, env=env, pass_fds=[descriptor])

    def kill(self):
        self.process.kill()
        self.process.wait()

    def allow(self, words):
        (self.directory / "limit").write_text(str(words))

    def press(self, button):
        self.page.get_by_role("button", name=button).click()

    def ask(self, question=QUESTION):
        self.page.get_by_label("Question").fill(question)
        self.press("Ask")

    def shows(self, words, state="The model is writing…"):
        expect(self.page.locator("#answer")).to_have_text(" ".join(WORDS[:words]))
        expect(self.page.get_by_role("status")).to_have_text(state)


@pytest.fixture(scope="module")
def browser():
    expect.set_options(timeout=60_000)
    with sync_playwright() as playwright:
        yield playwright.chromium.launch(executable_path=os.environ["CHROMIUM"])


@pytest.fixture
def chat(holdfast_cluster, tmp_path, browser):
    # The test owns the socket, so that a restarted backend has the same address.
    with socket.create_server(("127.0.0.1", 0)) as listener, browser.new_page() as page:
        chat = Chat(holdfast_cluster.urls, tmp_path, listener, page)
        try:
            page.goto(f"http://127.0.0.1:{listener.getsockname()[1]}", timeout=120_000)
            yield chat
        finally:
            chat.kill()


def until(condition):
    while not condition():
        time.sleep(0.05)


def test_answer_survives_a_model_error_a_killed_worker_and_killed_leaders(chat, holdfast_cluster):
    chat.ask()
    chat.shows(3)
    # Each attempt yields less than the one before, which the page can show only by discarding its text.
    chat.allow(2)
    (chat.directory / "fail").touch()
    chat.shows(2)
    chat.kill()
    chat.allow(1)
    chat.start()
    chat.shows(1)
    # Each node is killed in turn, and so is the leader of every group.
    for node, words in zip(holdfast_cluster.nodes, (6, 11, 16), strict=True):
        chat.allow(words)
        node.kill()
        chat.shows(words)
        node.restart()
    chat.page.reload()
    chat.shows(16)
    chat.allow(len(WORDS))
    chat.shows(len(WORDS), "Complete.")
    resumed = chat.page.request.get(chat.page.url.replace("#", "answers/"), headers={"Last-Event-ID": "4"})
    assert resumed.text().startswith('data: {"text": "asked:')


def test_repeated_question_is_stored_once_and_a_stop_is_final(chat):
    with Holdfast(chat.urls) as holdfast:
        # Another site can send these without a preflight; the last if its name resolves to loopback.
        rebound = {"content-type": "application/json", "host": "other.test"}
        for headers in {}, {"content-type": "text/plain"}, rebound:
            body = '{"question": "Forged"}'
            response = httpx.post(f"{chat.page.url}answers", content=body, headers=headers, trust_env=False)
            assert response.is_client_error, headers

        # The backend stores the question, but its response is lost.
        chat.page.route("**/answers", lambda route: (route.fetch(), route.abort()), times=1)
        chat.ask()
        chat.shows(0, "Failed to fetch")
        chat.press("Ask")
        chat.shows(3)
        assert [holdfast.stream(info.name).read() for info in holdfast.list_streams("questions/")] == [[QUESTION]]

        chat.press("Stop")
        expect(chat.page.get_by_role("status")).to_have_text("Stopped.")
        until((chat.directory / "aborted").exists)

        workers = holdfast.subscription("chat")
        workers.pause()
        chat.ask("Queued")
        chat.shows(0, "Waiting for a worker…")
        with httpx.stream("GET", chat.page.url.replace("#", "answers/"), timeout=60, trust_env=False) as silent:
            assert next(silent.iter_lines()) == ":", "the relay sends heartbeats"
        chat.press("Stop")
        chat.shows(0, "Stopped.")
        workers.resume()
        until(lambda: workers.status()["pending_streams"] == 0)
        assert "Queued" not in (chat.directory / "calls").read_text()
        chat.page.reload()
        chat.shows(0, "Stopped.")
