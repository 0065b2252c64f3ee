"""Prints the precision and the costs that docs/guides/patterns.md states. The gate does not run this.

DOCS=$PWD/docs ci/with-clients recipes -m pytest -s test_pattern_costs.py
"""

import json
import statistics
import time
from contextlib import ExitStack, contextmanager

import pytest
from test_patterns import DRIVERS, Cluster, Process, Recipe, Worker, until


@pytest.fixture
def cluster(request, tmp_path):
    with ExitStack() as resources:
        yield Cluster(tmp_path, resources, groups=getattr(request, "param", 4))


def report(what, values):
    print(f"\n{what}: {min(values):.2f} to {max(values):.2f}, median {statistics.median(values):.2f}")


@contextmanager
def count_entries(cluster, what, count):
    def applied():
        return sum(group["applied"]["index"] for group in cluster.status()["groups"])

    before = applied()
    yield
    print(f"\nlog entries per {what}: {(applied() - before) / count:.1f}")


def schedule(application, name, seconds):
    """The job's value is its due time."""
    application("schedule", name, time.time() + seconds, seconds)


def lateness(worker):
    return {call["key"]: call["time"] - call["value"] for call in worker.calls()}


@pytest.mark.parametrize("language", DRIVERS)
def test_timers(cluster, language):
    recipe = Recipe(cluster, "timers", language)
    application, worker = Process(recipe), Worker(recipe, "timers")
    application("cancel", "warm-up")
    # A new leader postpones timers as after a failover.
    time.sleep(3)
    with count_entries(cluster, "timer", 100):
        for number in range(100):
            schedule(application, str(number), 2)
            time.sleep(0.07)
        worker.until(lambda: len(lateness(worker)) == 100)
        worker.until_idle()
    report("seconds late", lateness(worker).values())


@pytest.mark.parametrize("cluster", [1], indirect=True)
def test_failover(cluster):
    recipe = Recipe(cluster, "timers", "ts")
    application, worker = Process(recipe), Worker(recipe, "timers")
    steady, killed = (Process(Recipe(cluster, "presence", "ts")) for _ in range(2))
    killed("stay", "lobby", "bob")
    schedule(application, "90 s", 90)
    schedule(application, "30 s", 30)
    time.sleep(24)
    schedule(application, "5 s", 5)
    time.sleep(4)
    assert steady("online", "lobby") == ["bob"]
    assert not worker.calls()
    killed.child.kill()
    cluster.kill_leader()
    began = time.time()
    until(lambda: steady("online", "lobby") == [])
    print(f"\nseconds until a killed process is offline: {time.time() - began:.1f}")
    worker.until(lambda: len(lateness(worker)) == 3)
    print(f"seconds late: {lateness(worker)}")


@pytest.mark.parametrize("language", DRIVERS)
def test_presence(cluster, language):
    recipe = Recipe(cluster, "presence", language)
    observer, *members = (Process(recipe) for _ in range(5))
    for number in range(100):
        members[number % 4]("stay", "lobby", str(number))
    until(lambda: len(observer("online", "lobby")) == 100)
    with count_entries(cluster, "session and minute", 100 / 3):
        time.sleep(20)
    killed_at, offline_after = {}, {}
    for index, member in enumerate(members):
        member.child.kill()
        killed_at |= {str(number): time.time() for number in range(index, 100, 4)}
        time.sleep(1)

    def all_are_offline():
        for user in killed_at.keys() - observer("online", "lobby"):
            offline_after.setdefault(user, time.time() - killed_at[user])
        return len(offline_after) == 100

    until(all_are_offline)
    report("seconds until a killed process is offline", offline_after.values())


@pytest.mark.parametrize("language", DRIVERS)
def test_dead_letters(cluster, language):
    def append(name, values):
        path, headers = f"/v1/stream/{language}-orders/{name}", {"Content-Type": "application/json"}
        cluster.holdfast.request("PUT", path, headers=headers, body=json.dumps(values))

    def backlog_rate(name):
        with count_entries(cluster, f"message, {name}", 500):
            append(name, [name] * 500)
            worker.until(lambda: worker.values().count(name) >= 500)
        times = [call["time"] for call in worker.calls() if call["value"] == name]
        print(f"messages per second: {len(times) / (times[-1] - times[0]):.0f}")

    recipe = Recipe(cluster, "dead_letters", language)
    worker = Worker(recipe, "mailer")
    backlog_rate("one per wake")
    append("failing", ["throw", "next"])
    worker.until(lambda: "next" in worker.values())
    *failures, following = worker.calls()[500:]
    assert len(failures) == 5
    print(f"seconds for which a failing message blocks its stream: {following['time'] - failures[0]['time']:.1f}")

    # The same worker with the default turn, for comparison.
    worker.process.child.kill()
    path = recipe.directory / ("dead-letters.js" if language == "ts" else "dead_letters.py")
    path.write_text(path.read_text().replace("turnMs: Number.MIN_VALUE,", "").replace("turn=0,", ""))
    backlog_rate("default turn")
