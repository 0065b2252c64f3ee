"""The application of docs/chat.md in both languages: its commands and files, and its page in Chromium.

The dependencies are those of this directory, and the model is scripted. Everything else comes from the guide.
"""

import json
import os
import re
import select
import shutil
import socket
import socketserver
import subprocess
import threading
import time
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path
from uuid import uuid4

import httpx
import pytest
from holdfast_server import start_server
from holdfast_server._ports import reserve_port
from playwright.sync_api import expect, sync_playwright

from holdfast import Holdfast, NotFound

HERE = Path(__file__).parent
GUIDE = Path(os.environ["DOCS"], "chat.md").read_text()
BLOCKS = re.findall(r"^```(\w+)\n(.*?)^```", GUIDE, re.DOTALL | re.MULTILINE)
# The first line of a file is a comment with its name.
FILES = {code.split()[1]: code for language, code in BLOCKS if language not in ("sh", "text")}
NODE, USERS, NPM, PIP, RUN_TYPESCRIPT, RUN_PYTHON = (
    code.replace("\\\n", "").splitlines() for language, code in BLOCKS if language == "sh"
)
LANGUAGES = {
    "typescript": (RUN_TYPESCRIPT, "model.js", "scripted-model.mjs"),
    "python": (RUN_PYTHON, "model.py", "scripted_model.py"),
}
# Only ends a test that hangs.
TIMEOUT = 120


def until(condition):
    deadline = time.monotonic() + TIMEOUT
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.02)


@contextmanager
def recording_relay(url):
    """Yields the URL of a TCP relay to a node, and the bytes that clients have sent through it."""
    sent, target = bytearray(), httpx.URL(url)

    class Relay(socketserver.BaseRequestHandler):
        def handle(self):
            with suppress(OSError), socket.create_connection((target.host, target.port)) as node:
                peers = {self.request: node, node: self.request}
                while data := (source := select.select(list(peers), [], [])[0][0]).recv(65536):
                    if source is self.request:
                        sent.extend(data)
                    peers[source].sendall(data)

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Relay) as relay:
        relay.daemon_threads = True
        threading.Thread(target=relay.serve_forever, args=[0.01], daemon=True).start()
        try:
            yield f"http://127.0.0.1:{relay.server_address[1]}", sent
        finally:
            relay.shutdown()


class ModelCall:
    """One call of the scripted model, which waits for commands."""

    def __init__(self, connection):
        connection.settimeout(TIMEOUT)
        self.file = connection.makefile("rw")
        self.messages = [(message["role"], message["content"]) for message in json.loads(self.file.readline())]

    def send(self, command, text=""):
        """`yield` a text, `fail`, `finish`, or `delegate` to the guide's own mock."""
        print(json.dumps([command, text]), file=self.file, flush=True)
        return self

    def wait_for_abort(self):
        assert self.file.read() == ""


class Application:
    """The guide's directory, with a node, the worker and the web server."""

    def __init__(self, language, directory, resources):
        self.directory, self.resources, self.processes = directory, resources, {}
        self.port = resources.enter_context(reserve_port())
        self.url = f"http://127.0.0.1:{self.port}"
        self.model = resources.enter_context(socket.create_server(("127.0.0.1", 0)))
        self.model.settimeout(TIMEOUT)
        self.env = {
            name: value for name, value in os.environ.items() if not re.match("HOLDFAST_|.*_PROXY$", name.upper())
        }
        self.env |= {"PATH": f"{directory}:{os.environ['PATH']}", "MODEL_PORT": str(self.model.getsockname()[1])}
        (directory / "holdfast").symlink_to(os.environ["HOLDFAST"])
        for installed in ("node_modules", "venv"):
            (directory / installed).symlink_to(HERE / installed)
        for name, code in FILES.items():
            (directory / name).write_text(self.with_port(code))
        self.start_node()

        (*build, worker, server), model, scripted = LANGUAGES[language]
        self.run(NPM[0], *build)
        (directory / model).rename(directory / f"guide_{model}")
        shutil.copy(HERE / scripted, directory / model)
        self.commands = {"worker": worker, "server": server}
        for role in self.commands:
            self.start(role)
            resources.callback(self.kill, role)
        self.wait_for_server()
        until(self.extend_lease)

    def extend_lease(self):
        """On a busy machine a lease must not expire by itself, because the tests count the attempts."""
        assert self.processes["worker"].poll() is None
        try:
            self.subscription.update(lease=600)
        except NotFound:
            # The worker has not created the subscription yet.
            return False
        return True

    def with_port(self, code):
        return re.sub(r"\b8000\b", str(self.port), code)

    def run(self, *lines):
        subprocess.run(["bash", "-ec", "\n".join(lines)], cwd=self.directory, env=self.env, check=True, timeout=TIMEOUT)

    def start_node(self):
        *preparation, serve = NODE
        self.run(*preparation)
        assert serve == "holdfast serve"
        config = self.directory / "holdfast.toml"
        rules = self.directory / re.search(r'(?m)^rules = "(.*)"$', config.read_text())[1]
        [self.node] = self.resources.enter_context(start_server(settings={"access.rules": str(rules)})).nodes
        self.env["HOLDFAST_URL"] = self.node.url
        self.relay_url, self.sent_by_server = self.resources.enter_context(recording_relay(self.node.url))
        self.run(*USERS)
        token = self.env["HOLDFAST_TOKEN"] = (self.directory / "backend.token").read_text().strip()
        self.holdfast = self.resources.enter_context(Holdfast(self.node.url, token=token))
        self.subscription = self.holdfast.subscription("chats")
        passwords = self.directory / "passwords.json"
        for secret in (self.directory / "backend.token", passwords):
            assert secret.stat().st_mode & 0o077 == 0, f"other users can access {secret.name}"
        self.passwords = json.loads(passwords.read_text()) | {"bob/../ann": "secret"}
        passwords.write_text(json.dumps(self.passwords))

    def start(self, role):
        env = {"HOLDFAST_URL": self.relay_url} if role == "server" else {}
        command = f"exec {self.with_port(self.commands[role]).removesuffix('&')}"
        self.processes[role] = subprocess.Popen(["bash", "-c", command], cwd=self.directory, env=self.env | env)

    def kill(self, role):
        self.processes[role].kill()
        self.processes[role].wait()

    def wait_for_server(self):
        def is_listening():
            assert self.processes["server"].poll() is None
            with socket.socket() as probe:
                return probe.connect_ex(("127.0.0.1", self.port)) == 0

        until(is_listening)

    def model_call(self):
        return ModelCall(self.resources.enter_context(self.model.accept()[0]))

    def expire_lease(self):
        [wake] = self.subscription.status()["wakes"]
        self.holdfast.request("DELETE", f"/v1/stream/__ds/subscriptions/chats/wakes/{wake['generation']}")

    def assert_no_further_model_call(self):
        until(lambda: self.subscription.status()["pending_streams"] == 0)
        assert not select.select([self.model], [], [], 0)[0]

    def client(self, user, password=None):
        auth = user and (user, password or self.passwords[user])
        # Without `verify`, each client would load the system's certificates, although it uses no TLS.
        return httpx.Client(base_url=self.url, auth=auth, timeout=TIMEOUT, trust_env=False, verify=False)


class Window:
    """Ann's page, with a new chat unless its URL names one."""

    def __init__(self, page, url):
        self.page = page
        page.goto(url)
        self.chat = page.evaluate("location.hash.slice(1)")

    def ask(self, question):
        self.page.get_by_label("Question").fill(question)
        self.press("Ask")

    def press(self, button):
        self.page.get_by_role("button", name=button).click()

    def shows(self, *turns):
        """Each turn is a question, the text of its answer, and its state."""
        expect(self.page.locator("article > *")).to_have_text([text for turn in turns for text in turn])


@pytest.fixture(scope="module")
def browser():
    expect.set_options(timeout=TIMEOUT * 1000)
    with sync_playwright() as playwright:
        yield playwright.chromium.launch(executable_path=os.environ["CHROMIUM"])


@pytest.fixture(scope="module", params=LANGUAGES)
def app(request, tmp_path_factory):
    with ExitStack() as resources:
        yield Application(request.param, tmp_path_factory.mktemp(request.param), resources)


@pytest.fixture(scope="module")
def page(app, browser):
    with closing(browser.new_page(http_credentials={"username": "ann", "password": app.passwords["ann"]})) as page:
        page.set_default_timeout(TIMEOUT * 1000)
        yield page


@pytest.fixture
def window(app, page):
    yield Window(page, app.url)
    app.assert_no_further_model_call()


def test_the_guide_installs_the_tested_versions():
    dependencies = json.loads((HERE / "package.json").read_text())["dependencies"]
    assert set(NPM[-1].split()[3:]) <= {f"{name}@{version}" for name, version in dependencies.items()}
    assert set(PIP[-1].split()[3:]) <= set((HERE / "requirements.txt").read_text().split())


@pytest.mark.parametrize("extension", ["ts", "py"])
def test_the_backend_has_at_most_35_lines_besides_the_sign_in_and_the_model(extension):
    files = [code for name, code in FILES.items() if re.fullmatch(rf"(?!sign.in|model).*\.{extension}", name)]
    assert len(files) == 3
    assert sum(bool(line) for code in files for line in code.splitlines()[1:]) <= 35


def test_the_node_does_not_restart_without_its_access_rules(tmp_path):
    (tmp_path / "holdfast").symlink_to(os.environ["HOLDFAST"])
    *preparation, serve = NODE
    with reserve_port() as port:
        env = {"PATH": f"{tmp_path}:{os.environ['PATH']}", "HOLDFAST_SERVER_LISTEN": f"127.0.0.1:{port}"}
        script = "\n".join([*preparation, f"exec {serve}"])

        def is_serving():
            assert node.poll() is None
            with suppress(httpx.TransportError):
                return httpx.get(f"http://127.0.0.1:{port}/readyz", trust_env=False, verify=False).is_success

        with subprocess.Popen(["bash", "-ec", script], cwd=tmp_path, env=env) as node:
            try:
                until(is_serving)
            finally:
                node.kill()
        (tmp_path / "holdfast.toml").unlink()
        restart = subprocess.run(
            ["holdfast", "serve"], cwd=tmp_path, env=env, capture_output=True, text=True, timeout=TIMEOUT, check=False
        )
    assert restart.returncode != 0
    assert "requires access control" in restart.stderr


def test_an_answer_resumes_after_a_reload_and_after_restarts(app, window):
    first = ("<b>Why?</b>", "<i>Because</i> 😀", "complete")
    window.ask(first[0])
    app.model_call().send("yield", first[1]).send("finish")
    window.shows(first)
    window.ask("And then?")
    call = app.model_call().send("yield", "1")
    assert call.messages == [("user", first[0]), ("assistant", first[1]), ("user", "And then?")]
    window.shows(first, ("And then?", "1", "answering"))

    window.page.reload()
    call.send("yield", "2")
    window.shows(first, ("And then?", "12", "answering"))

    # The page must recover from the error page of a proxy too.
    window.page.route("**/chats/*", lambda route: route.fulfill(status=502), times=1)
    app.kill("server")
    call.send("yield", "3")
    app.start("server")
    window.shows(first, ("And then?", "123", "answering"))

    app.node.kill()
    call.send("yield", "4")
    app.node.restart()
    call.send("yield", "5").send("finish")
    window.shows(first, ("And then?", "12345", "complete"))


def test_retries_store_one_question_and_one_answer(app, window):
    # The question is stored, but the page does not learn that.
    window.page.route("**/chats/*/*", lambda route: (route.fetch(), route.abort()), times=1)
    window.ask("Why?")
    expect(window.page.get_by_label("Question")).to_have_value("")
    call = app.model_call().send("yield", "first")
    window.shows(("Why?", "first", "answering"))

    call.send("fail")
    app.model_call().send("yield", "second")
    window.shows(("Why?", "second", "answering"))

    app.kill("worker")
    app.expire_lease()
    app.start("worker")
    call = app.model_call().send("yield", "third").send("finish")
    assert call.messages == [("user", "Why?")]
    window.shows(("Why?", "third", "complete"))

    # As after a crash between the close and the acknowledgement.
    app.assert_no_further_model_call()
    questions = f"chats/ann/{window.chat}"
    app.subscription.seek(questions, "-1")
    assert [(turn.prompt, turn.text) for turn in app.holdfast.chat(questions).read()] == [("Why?", "third")]


def test_stop_aborts_a_running_answer_and_prevents_a_queued_one(app, window):
    window.ask("Running")
    call = app.model_call().send("yield", "Well")
    window.shows(("Running", "Well", "answering"))
    window.press("Stop")
    call.wait_for_abort()

    app.subscription.pause()
    window.ask("Queued")
    window.shows(("Running", "Well", "cancelled"), ("Queued", "", "answering"))
    window.press("Stop")
    window.shows(("Running", "Well", "cancelled"), ("Queued", "", "cancelled"))
    app.subscription.resume()

    window.ask("Next")
    stopped = [("user", "Running"), ("assistant", "Well"), ("user", "Queued")]
    notice = ("assistant", "[The user stopped this answer.]")
    assert app.model_call().send("delegate").messages == [*stopped, notice, ("user", "Next")]
    expect(window.page.locator("article").last).to_contain_text("You asked: Next 1")
    # Unlike `press`, this does not wait for the button, which is disabled if the mock has already finished.
    window.page.evaluate("document.forms[0].stop.click()")


def test_the_page_forgets_a_deleted_chat(app, window):
    app.subscription.pause()
    window.ask("Old")
    window.shows(("Old", "", "answering"))
    app.holdfast.stream(f"chats/ann/{window.chat}").delete()
    window.shows()
    app.subscription.resume()
    window.ask("New")
    app.model_call().send("yield", "Yes").send("finish")
    window.shows(("New", "Yes", "complete"))


def test_a_question_to_a_deleted_chat_with_a_fork_is_rejected(app):
    chat = uuid4()
    questions = app.holdfast.stream(f"chats/ann/{chat}")
    questions.create()
    app.holdfast.fork(questions.name, f"{questions.name}-fork")
    questions.delete()
    with app.client("ann") as ann:
        assert ann.put(f"/chats/{chat}/{uuid4()}", content="Why?").status_code == 409


def test_the_page_loads_50_turns_in_one_request(app, page):
    chat_id = uuid4()
    ids = [str(uuid4()) for _ in range(51)]
    page.goto("about:blank")
    messages = []
    for id in ids:
        token = uuid4().hex[:24]
        messages.append({"id": id, "prompt": id, "token": token})
        messages.append({"answer": id, "token": token, "closeReason": "complete", "values": [f"Answer {id}"]})
    stream = app.holdfast.stream(f"chats/ann/{chat_id}")
    stream.create()
    with stream.writer() as writer:
        for message in messages:
            writer.append(message)

    app.sent_by_server.clear()
    Window(page, f"{app.url}/#{chat_id}").shows(*[(id, f"Answer {id}", "complete") for id in ids[1:]])
    # The other request waits for later questions.
    assert 0 < app.sent_by_server.count(b" HTTP/1.1\r\n") <= 2
    app.assert_no_further_model_call()


@pytest.mark.parametrize("user", ["bob", "bob/../ann"])
def test_another_user_can_neither_read_nor_stop_a_chat(app, user):
    chat, question = f"/chats/{uuid4()}", uuid4()

    def events(client):
        with client.stream("GET", chat) as response:
            yield from (json.loads(line[5:]) for line in response.iter_lines() if line.startswith("data:"))

    def first_turn(client):
        prompt, text = None, ""
        with closing(events(client)) as received:
            for event in received:
                prompt = event.get("question", {}).get("prompt", prompt)
                text += event.get("answer", {}).get("text", "")
                if ending := event.get("answer", {}).get("closeReason"):
                    return prompt, text, ending

    with app.client("ann") as ann, app.client(user) as other:
        ann.put(f"{chat}/{question}", content="Private").raise_for_status()
        call = app.model_call().send("yield", "Secret")
        # With the same ids, the other user gets a question and an answer of their own.
        other.put(f"{chat}/{question}/stop").raise_for_status()
        other.put(f"{chat}/{question}", content="Mine").raise_for_status()
        assert first_turn(other) == ("Mine", "", "cancelled")
        assert other.put(f"{chat.replace('/chats/', '/chats/..%2Fann%2F')}/{question}/stop").is_client_error
        call.send("yield", " answer").send("finish")
        assert first_turn(ann) == ("Private", "Secret answer", "complete")
    app.assert_no_further_model_call()


def test_requests_without_a_sign_in_or_beyond_the_size_limit_are_rejected(app):
    chat = f"/chats/{uuid4()}"
    question = f"{chat}/{uuid4()}"
    for login in ((None,), ("ann", app.passwords["bob"]), ("nobody", "undefined")):
        with app.client(*login) as client:
            for method, path in (("GET", chat), ("PUT", question), ("PUT", f"{question}/stop")):
                assert client.request(method, path).status_code == 401
    with app.client("ann") as ann, app.client(None) as anonymous:
        assert ann.put(question, content="x" * 16_001).status_code == 413
        assert anonymous.get(f"{app.node.url}/v1/stream/chats/ann").status_code == 401
