"""The recipes of docs/guides/patterns.md in both languages, across killed processes and a killed leader.

They mostly wait for timeouts, so all six run at once on one cluster. A scenario is a generator of three phases: its
preparation, the steps just before the leader is killed, and the rest. Each phase begins when all have ended the last.
"""

import json
import os
import re
import select
import signal
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import ExitStack
from pathlib import Path

import pytest
from holdfast_server import start_server

from holdfast import Holdfast, NotFound

HERE = Path(__file__).parent
PAGE = Path(os.environ["DOCS"], "guides/patterns.md").read_text()
# The first line of a file is a comment with its name.
FILES = {code.split()[1]: code for code in re.findall(r"^```(?:ts|python)\n(.*?)^```", PAGE, re.DOTALL | re.MULTILINE)}
DRIVERS = {"ts": ["node", HERE / "pattern-driver.mjs"], "py": [sys.executable, HERE / "pattern_driver.py"]}
TSC = "node_modules/.bin/tsc --strict --module nodenext --lib es2023 --types node --skipLibCheck"
# Only ends a test that hangs.
TIMEOUT = 120
# Only an expired lease counts a crash as an attempt, so the tests wait for it.
LEASE = 3
ATTEMPTS = 3


def until(condition):
    deadline = time.monotonic() + TIMEOUT
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.25)


def install(language, directory):
    """Writes the page's files. Buckets and subscriptions get a prefix, because the languages share the cluster."""
    directory.mkdir()
    for name, code in FILES.items():
        if name.endswith(f".{language}"):
            renamed = re.sub(r'(?<=["`/])(timers|presence|orders|mailer)(?=["/])', rf"{language}-\1", code)
            (directory / name).write_text(renamed)
    if language == "ts":
        (directory / "node_modules").symlink_to(HERE / "node_modules")
        (directory / "package.json").write_text('{"type": "module"}')
        subprocess.run([*TSC.split(), *directory.glob("*.ts")], cwd=directory, check=True, timeout=TIMEOUT)


class Process:
    """A driver. Calling it calls a function of its recipe."""

    def __init__(self, recipe):
        command = [*DRIVERS[recipe.language], recipe.name]
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
        self.child = subprocess.Popen(command, cwd=recipe.directory, env=recipe.env, **pipes)
        recipe.resources.enter_context(self.child)
        recipe.resources.callback(self.child.kill)

    def send(self, *command):
        print(json.dumps(command), file=self.child.stdin, flush=True)

    def __call__(self, *command):
        self.send(*command)
        assert select.select([self.child.stdout], [], [], TIMEOUT)[0]
        return json.loads(self.child.stdout.readline())


class Worker:
    """Runs `work()` of a recipe. Like a supervisor, it restarts a process that a job has killed."""

    def __init__(self, recipe, subscription, *options):
        self.recipe, self.options, self.crashes = recipe, options, 0
        self.subscription = recipe.holdfast.subscription(f"{recipe.language}-{subscription}")
        self.log = recipe.directory / f"{recipe.name}.calls"
        self.log.touch()
        self.start()
        self.until(self.shorten_lease)

    def start(self):
        self.process = Process(self.recipe)
        self.process.send("work", *self.options)

    def shorten_lease(self):
        try:
            self.subscription.update(lease=LEASE)
        except NotFound:
            return False
        return True

    def until(self, condition):
        def supervise():
            if (code := self.process.child.poll()) is not None:
                assert code == -signal.SIGKILL
                self.crashes += 1
                self.start()
            return condition()

        until(supervise)

    def until_idle(self):
        self.until(lambda: self.subscription.status()["pending_streams"] == 0)

    def calls(self):
        """The key, value and time of each call of the handler. The last line may be incomplete."""
        return [json.loads(line) for line in self.log.read_text().split("\n")[:-1]]

    def values(self):
        return [call["value"] for call in self.calls()]


class Recipe:
    """One recipe in one language."""

    def __init__(self, cluster, name, language):
        self.name, self.language, self.directory = name, language, cluster.directories[language]
        self.holdfast, self.resources = cluster.holdfast, cluster.resources
        self.env = {key: value for key, value in os.environ.items() if not re.match("HOLDFAST_|.*_PROXY$", key.upper())}
        self.env["HOLDFAST_URL"] = ",".join(cluster.server.urls)


class Cluster:
    """Three nodes, and the page's files in both languages."""

    def __init__(self, directory, resources, groups):
        self.resources = resources
        self.directories = {language: directory / language for language in DRIVERS}
        for language, path in self.directories.items():
            install(language, path)
        self.server = resources.enter_context(start_server(nodes=3, settings={"cluster.groups": groups}))
        self.holdfast = resources.enter_context(Holdfast(self.server.urls))

    def status(self):
        return self.holdfast.request("GET", "/cluster/status").json()

    def kill_leader(self):
        assert len(self.status()["groups"]) == 1, "only then does one node lead every stream and subscription"
        until(lambda: self.status()["leader_id"])
        self.server.nodes[self.status()["leader_id"] - 1].kill()


def timers(recipe):
    bucket = f"{recipe.language}-timers"
    application = Process(recipe)
    # This timer fires before the subscription exists. A list must remain one job.
    application("schedule", "early é?", [1, 2], 0.5)
    until(lambda: recipe.holdfast.stream(f"{bucket}/early é?").info().closed)
    worker = Worker(recipe, "timers")
    worker.until(lambda: [1, 2] in worker.values())
    application("schedule", "early é?", "repeated after it has fired", 1)
    assert application("cancel", "early é?") is False

    application("schedule", "distant", "not due", 365 * 86_400)
    application("schedule", "distant", "repeated with another delay", 1)
    application("schedule", "cancelled", "cancelled", 3600)
    assert application("cancel", "cancelled") is True
    assert application("cancel", "cancelled") is True
    assert application("cancel", "overtaken") is True
    application("schedule", "overtaken", "cancelled before it was scheduled", 1)

    application("schedule", "fatal", "crash once", 1)
    worker.until(lambda: worker.crashes == 1)
    yield
    application("schedule", "pending", "before the failover", 5)
    application("schedule", "pending", "repeated before it has fired", 5)
    yield
    application("schedule", "late", "during the failover", 1)
    worker.until(lambda: worker.values().count("crash once") >= 2)
    worker.until(lambda: "before the failover" in worker.values() and "during the failover" in worker.values())
    worker.until_idle()
    due = {"early é?": [1, 2], "fatal": "crash once", "pending": "before the failover", "late": "during the failover"}
    handled = {call["key"]: call["value"] for call in worker.calls()}
    assert handled == {f"{bucket}/{id}": value for id, value in due.items()}


def presence(recipe):
    def sessions(user):
        listed = recipe.holdfast.list_streams(f"{recipe.language}-presence/lobby/{user}/")
        return sorted(session.close_reason or "open" for session in listed)

    steady, killed, suspended = (Process(recipe) for _ in range(3))
    assert steady("online", "lobby") == []
    steady("stay", "lobby", "ann")
    killed("stay", "lobby", "ann")
    killed("stay", "lobby", "bob")
    suspended("stay", "lobby", "eve")
    suspended("stay", "lobby2", "joe")
    until(lambda: steady("online", "lobby") == ["ann", "bob", "eve"] and sessions("ann") == ["open", "open"])
    yield
    killed.child.kill()
    suspended.child.send_signal(signal.SIGSTOP)
    yield
    until(lambda: steady("online", "lobby") == ["ann"] and "abandoned" in sessions("ann"))
    # The session of the steady process has outlasted both its idle timeout and the failover.
    assert sessions("ann") == ["abandoned", "open"]

    suspended.child.send_signal(signal.SIGCONT)
    until(lambda: steady("online", "lobby") == ["ann", "eve"])
    steady("leave")
    until(lambda: steady("online", "lobby") == ["eve"])
    assert sessions("ann") == ["abandoned", "cancelled"]


def dead_letters(recipe):
    def append(stream, *values):
        # In one append, so that one wake has them all.
        headers = {"Content-Type": "application/json"}
        recipe.holdfast.request("PUT", f"/v1/stream/{stream}", headers=headers, body=json.dumps(values))

    def assert_dead_letter(stream, value):
        [key] = {call["key"] for call in worker.calls() if call["value"] == value}
        assert recipe.holdfast.stream(f"dead/{stream}").read() == [{"key": key, "value": value}]

    throwing, crashing = (f"{recipe.language}-orders/{number}" for number in (1, 2))
    worker = Worker(recipe, "mailer", ATTEMPTS)
    append(throwing, "before the error", "throw", "after the error")
    worker.until(lambda: "after the error" in worker.values())
    worker.until_idle()
    assert_dead_letter(throwing, "throw")
    yield
    append(crashing, "before the crash", "crash", "after the crash")
    worker.until(lambda: worker.crashes == 1)
    yield
    worker.until(lambda: "after the crash" in worker.values())
    worker.until_idle()
    assert "before the crash" in worker.values()
    assert_dead_letter(crashing, "crash")

    # Delivers the message again, as a crash between the dead letter and the acknowledgement does.
    handled = worker.values().count("after the error")
    worker.subscription.seek(throwing, "-1")
    worker.until(lambda: worker.values().count("after the error") > handled)
    assert_dead_letter(throwing, "throw")


SCENARIOS = {scenario.__name__: scenario for scenario in (timers, presence, dead_letters)}


def advance(scenario, previous):
    # A scenario that has failed keeps its error, and the others continue.
    if previous:
        previous.result()
    return next(scenario, "finished")


@pytest.fixture(scope="module")
def outcomes(tmp_path_factory):
    with ExitStack() as resources:
        cluster = Cluster(tmp_path_factory.mktemp("patterns"), resources, groups=1)
        scenarios = {
            (name, language): scenario(Recipe(cluster, name, language))
            for name, scenario in SCENARIOS.items()
            for language in DRIVERS
        }
        pool = resources.enter_context(ThreadPoolExecutor(len(scenarios)))
        phases = {}

        def run_phase():
            phases.update({key: pool.submit(advance, steps, phases.get(key)) for key, steps in scenarios.items()})
            wait(phases.values())

        run_phase()
        run_phase()
        cluster.kill_leader()
        run_phase()
    return phases


@pytest.mark.parametrize("language", DRIVERS)
@pytest.mark.parametrize("name", SCENARIOS)
def test_a_recipe_survives_a_killed_process_and_a_killed_leader(outcomes, name, language):
    assert outcomes[name, language].result() == "finished"
