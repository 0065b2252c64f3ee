"""Measures many responses in one backend process through each system's client packages, and prints Markdown tables.

Live workloads are measured for a fixed time after a warm-up, so they exclude creations and closes, and an overloaded
system cannot prolong the run. Costs are per token that has reached a reader. Each figure is the median of several
rounds, which the rows take in turns. PEERS selects the other systems.
"""

import argparse
import math
import os
import resource
import statistics
import time
from collections.abc import Callable, Iterable, Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from typing import NamedTuple, TypeVar

from processes import JSON, LANGUAGES, SYSTEMS, TEXT, Server, Task, application, connections, cpu_seconds, server

TABLES = ["write", "relay", "replay"]
WARM_UP_SECONDS = 2
BACKLOG_MS = 300
# With a reader for every response, the readers' process would take the CPU that the backend needs.
SAMPLED_READERS = 10
RELAYED_RESPONSES = 200
REPLAYED_IDS = list(range(100))

K = TypeVar("K")

available = {name: system for name, system in SYSTEMS.items() if os.environ.get(system.variable)}


@dataclass(frozen=True)
class Live:
    system: str
    responses: int
    readers: int
    writer_language: str = "Node.js"
    reader_language: str = "Node.js"
    content_type: str = TEXT


def row(*cells: object) -> None:
    print("|", " | ".join(map(str, cells)), "|", flush=True)


def table(title: str, *columns: str) -> None:
    print(f"\n{title}\n")
    row(*columns)
    print("|---" * len(columns) + "|")


LIVE_COLUMNS = ["Tokens/s", "Median delay", "p99 delay", "Connections", "Client CPU per token", "Server CPU per token"]


class Figures(NamedTuple):
    """The values of LIVE_COLUMNS. If no token has arrived, its delay and its costs are infinite."""

    tokens_per_second: float
    median_ms: float
    p99_ms: float
    connections: float
    client_us: float
    server_us: float

    def cells(self) -> list[str]:
        # With a backlog, the tokens that arrive during the measurement are not those whose cost it includes.
        mark = "~" if self.median_ms > BACKLOG_MS else ""
        delays = [f"{delay:,.1f} ms" if delay < math.inf else "" for delay in (self.median_ms, self.p99_ms)]
        costs = [f"{mark}{cost:.1f} µs" if cost < math.inf else "" for cost in (self.client_us, self.server_us)]
        return [f"{mark}{self.tokens_per_second:,.0f}", *delays, f"{self.connections:.0f}", *costs]


def measure(live: Live, role: str, seconds: float) -> Figures:
    """One round. The client is the application with this role."""
    written = list(range(live.responses))
    read = [index * live.responses // live.readers for index in range(live.readers)]
    with (
        server(live.system) as node,
        application(live.reader_language, Task("follow", live.system, node.port, read, live.content_type)) as reader,
        application(live.writer_language, Task("write", live.system, node.port, written, live.content_type)) as writer,
    ):
        client = {"write": writer, "follow": reader}[role]
        peak = connections(client.pid)
        time.sleep(WARM_UP_SECONDS)
        reader.request()
        start, before = time.monotonic(), {pid: cpu_seconds(pid) for pid in (client.pid, node.pid)}
        while time.monotonic() < start + seconds:
            peak = max(peak, connections(client.pid))
            time.sleep(0.25)
        delays = sorted(reader.request())
        elapsed, used = time.monotonic() - start, [cpu_seconds(pid) - cpu for pid, cpu in before.items()]
    if not delays:
        return Figures(0, math.inf, math.inf, peak, math.inf, math.inf)
    tokens = len(delays) * live.responses / live.readers
    median_ms, p99_ms = (delays[int(len(delays) * quantile)] / 1000 for quantile in (0.5, 0.99))
    client_us, server_us = (cpu / tokens * 1e6 for cpu in used)
    return Figures(tokens / elapsed, median_ms, p99_ms, peak, client_us, server_us)


def in_turns(rows: Iterable[K], run: Callable[[K], Sequence[float]], rounds: int) -> dict[K, list[float]]:
    """The median of each figure of each row. The rows take turns, so that a slow period of the machine affects all."""
    results: dict[K, list[Sequence[float]]] = {key: [] for key in rows}
    for _ in range(rounds):
        for key, figures in results.items():
            figures.append(run(key))
    return {key: list(map(statistics.median, zip(*figures, strict=True))) for key, figures in results.items()}


def print_write(options: argparse.Namespace) -> None:
    title = f"One process writes responses of {1000 // Task.interval_ms} tokens/s; {SAMPLED_READERS} have a reader."
    table(title, "Responses", "Client", "Server", *LIVE_COLUMNS)
    for count in options.responses:
        rows = [
            Live(name, count, min(count, SAMPLED_READERS), writer_language=language)
            for language in options.languages
            for name, system in available.items()
            if language in system.clients
        ]
        results = in_turns(rows, lambda live: measure(live, "write", options.seconds), options.rounds)
        for live, figures in results.items():
            system, language = SYSTEMS[live.system], live.writer_language
            row(f"{count:,}", f"{language}, {system.clients[language]}", system.title, *Figures(*figures).cells())


def print_relay(options: argparse.Namespace) -> None:
    table(f"One process reads {RELAYED_RESPONSES} live responses with history().", "Client", "Content", *LIVE_COLUMNS)
    rows = [
        Live("holdfast", RELAYED_RESPONSES, RELAYED_RESPONSES, reader_language=language, content_type=content)
        for language in options.languages
        for content in (TEXT, JSON)
    ]
    results = in_turns(rows, lambda live: measure(live, "follow", options.seconds), options.rounds)
    for live, figures in results.items():
        row(live.reader_language, live.content_type, *Figures(*figures).cells())


def fill(nodes: dict[str, Server], length: int) -> None:
    """Writes at a model's pace. A faster source would give larger appends, which are cheaper to replay."""
    with ExitStack() as stack:
        tasks = [Task("write", name, node.port, REPLAYED_IDS, JSON, length) for name, node in nodes.items()]
        for writer in [stack.enter_context(application("Node.js", task)) for task in tasks]:
            assert writer.receive() == "done"


def print_replay(nodes: dict[str, Server], length: int, rounds: int) -> None:
    title = f"Node.js replays {len(REPLAYED_IDS)} finished responses of {length:,} JSON tokens."
    table(title, "Client", "Server", *LIVE_COLUMNS[-2:])
    with ExitStack() as stack:
        tasks = {name: Task("replay", name, node.port, REPLAYED_IDS, JSON, length) for name, node in nodes.items()}
        readers = {name: stack.enter_context(application("Node.js", task)) for name, task in tasks.items()}

        def replay(name: str) -> list[float]:
            before = {pid: cpu_seconds(pid) for pid in (readers[name].pid, nodes[name].pid)}
            assert readers[name].request() == "done"
            return [(cpu_seconds(pid) - cpu) / len(REPLAYED_IDS) / length for pid, cpu in before.items()]

        for name, costs in in_turns(nodes, replay, rounds).items():
            row(SYSTEMS[name].clients["Node.js"], SYSTEMS[name].title, *(f"{cost * 1e9:,.0f} ns" for cost in costs))


def positive(text: str) -> int:
    if int(text) < 1:
        raise ValueError(text)
    return int(text)


def main() -> None:
    parser = argparse.ArgumentParser("ci/compare backends", description=__doc__)
    parser.add_argument("--tables", nargs="+", choices=TABLES, default=TABLES)
    parser.add_argument("--responses", nargs="+", type=positive, default=[10, 200, 500, 1000], help="for `write`")
    parser.add_argument("--languages", nargs="+", choices=LANGUAGES, default=list(LANGUAGES), help="of live clients")
    parser.add_argument("--rounds", type=positive, default=3, help="of each row")
    parser.add_argument("--seconds", type=positive, default=3, help="of each live round")
    parser.add_argument("--length", type=positive, default=1000, help="tokens of each replayed response")
    options = parser.parse_args()
    # Electric's server needs a connection and a file for each response.
    _, limit = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (limit, limit))
    with ExitStack() as stack:
        # These are written first and read last, so that Holdfast has joined their appends by then.
        replayed = {name: stack.enter_context(server(name)) for name in available if "replay" in options.tables}
        fill(replayed, options.length)
        if "write" in options.tables:
            print_write(options)
        if "relay" in options.tables:
            print_relay(options)
        if replayed:
            print_replay(replayed, options.length, options.rounds)
    print(f"\n~ marks an estimate: the median delay exceeds {BACKLOG_MS} ms, so the system has not kept up.")


main()
