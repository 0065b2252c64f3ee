"""Starts the servers and applications of a measurement, and reads their resource usage. Needs Linux."""

import json
import os
import select
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any, Literal

from holdfast_server import start_server
from holdfast_server._ports import reserve_port

TEXT, JSON = "text/plain", "application/json"
LANGUAGES = {"Node.js": ["node", "application.mjs"], "Python": [sys.executable, "application.py"]}
# Only ends a measurement that hangs.
TIMEOUT = 120


@dataclass(frozen=True)
class System:
    title: str
    variable: str
    """The environment variable that names its server."""
    clients: dict[str, str]
    """By language."""
    arguments: tuple[str, ...] = ()


SYSTEMS = {
    "holdfast": System("Holdfast", "HOLDFAST", {"Node.js": "@holdfast/client", "Python": "holdfast-client"}),
    "redis": System(
        "Redis Streams",
        "REDIS_SERVER",
        {"Node.js": "ioredis", "Python": "redis-py"},
        ("--bind", "127.0.0.1", "--appendonly", "yes", "--appendfsync", "always")
        # Snapshots and rewrites run in child processes, whose CPU time is not measured.
        + ("--save", "", "--auto-aof-rewrite-percentage", "0"),
    ),
    # `sync_interval: always` syncs each message alone, which would measure the disk instead of the clients.
    "nats": System(
        "JetStream, no fsync",
        "NATS_SERVER",
        {"Node.js": "nats.js", "Python": "nats-py"},
        ("--addr", "127.0.0.1", "--jetstream", "--store_dir", "."),
    ),
    "electric": System("Electric", "PEER", {"Node.js": "plain HTTP"}, ("--data-dir", ".")),
}


@dataclass(frozen=True)
class Task:
    """What an application does. It prints lines of JSON, the first of which is "ready", and exits when its input ends.

    - `write` streams the responses, and prints "done" after their ends.
    - `follow` reads them live. For each line of input, it prints the delays of the tokens since the previous one.
    - `replay` reads them all for each line of input, and prints "done".

    A token is "TIME:INDEX ", with the time at which the source has yielded it. Times and delays are in microseconds.
    """

    role: Literal["write", "follow", "replay"]
    system: str
    port: int
    ids: list[int]
    content_type: str
    length: int = 1_000_000
    """Tokens per response. By default, a response outlasts the measurement."""
    interval_ms: int = 25
    phases: int = 25
    """The responses are spread over this many moments of an interval."""
    max_in_flight: int = 8
    """Unacknowledged tokens per response, for clients that leave backpressure to the application."""
    max_lateness_ms: int = 2
    """Timers are this imprecise. If a token is yielded later, the rest is a backlog, and counts towards its delay."""
    epoch_us: int = time.monotonic_ns() // 1000
    """The origin of all times, on the monotonic clock that the processes share."""


@dataclass(frozen=True)
class Server:
    pid: int
    port: int


@contextmanager
def server(name: str) -> Iterator[Server]:
    if name == "holdfast":
        with start_server() as started:
            assert started.nodes[0].pid
            yield Server(started.nodes[0].pid, int(started.url.rpartition(":")[2]))
        return
    with reserve_port() as port, peer(name, port) as process:
        yield process


@contextmanager
def peer(name: str, port: int) -> Iterator[Server]:
    command = [os.environ[SYSTEMS[name].variable], "--port", str(port), *SYSTEMS[name].arguments]
    with (
        tempfile.TemporaryDirectory() as directory,
        open(Path(directory, "log"), "w") as log,
        subprocess.Popen(command, cwd=directory, stdout=log, stderr=log) as process,
    ):
        try:
            deadline = time.monotonic() + TIMEOUT
            while not is_listening(port):
                if process.poll() is not None or time.monotonic() > deadline:
                    raise RuntimeError(f"{command[0]} has not started:\n{Path(log.name).read_text()}")
                time.sleep(0.02)
            yield Server(process.pid, port)
        finally:
            process.kill()


def is_listening(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


class Application(subprocess.Popen[bytes]):
    def receive(self) -> Any:
        assert self.stdout
        if not select.select([self.stdout], [], [], TIMEOUT)[0] or not (line := self.stdout.readline()):
            raise RuntimeError(f"the application has exited, or has printed nothing for {TIMEOUT} s")
        return json.loads(line)

    def request(self) -> Any:
        assert self.stdin
        self.stdin.write(b"\n")
        self.stdin.flush()
        return self.receive()


@contextmanager
def application(language: str, task: Task) -> Iterator[Application]:
    command = [*LANGUAGES[language], json.dumps(asdict(task))]
    with Application(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        try:
            assert process.receive() == "ready"
            yield process
            assert process.poll() is None, "the application has failed during the measurement"
        finally:
            process.kill()


def cpu_seconds(pid: int) -> float:
    # The clock of clock_getcpuclockid(3), which Python lacks. The ticks of /proc are too coarse for ten responses.
    return time.clock_gettime(~pid << 3 | 2)


def connections(pid: int) -> int:
    count = 0
    for descriptor in Path(f"/proc/{pid}/fd").iterdir():
        # It is no socket, or was closed meanwhile.
        with suppress(OSError):
            count += os.getxattr(descriptor, "system.sockprotoname").startswith(b"TCP")
    return count
