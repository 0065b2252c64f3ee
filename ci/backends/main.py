"""Measures many responses in one backend process through each system's client packages, and prints Markdown tables.

Live workloads are measured for a fixed time after a warm-up, so they exclude creations and closes, and an overloaded
system cannot prolong the run. Costs are per token that has reached a reader.
"""

import argparse
import os
import resource
import statistics
import time
from contextlib import ExitStack
from dataclasses import dataclass

from processes import JSON, LANGUAGES, SYSTEMS, TEXT, Server, Task, application, connections, cpu_seconds, server

TABLES = ["write", "relay", "replay"]
WARM_UP_SECONDS = 3
BACKLOG_MS = 300
# With a reader for every response, the readers' process would take the CPU that the backend needs.
SAMPLED_READERS = 10
RELAYED_RESPONSES = 200
REPLAYED_IDS = list(range(100))
REPLAY_ROUNDS = 3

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


def measure(live: Live, role: str, seconds: float) -> list[str]:
    """Returns the cells of LIVE_COLUMNS. The client is the application with this role."""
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
        return ["0", "", "", str(peak), "", ""]
    tokens = len(delays) * live.responses / live.readers
    quantiles = [f"{delays[int(len(delays) * quantile)]:,} ms" for quantile in (0.5, 0.99)]
    # With a backlog, the tokens that arrive during the measurement are not those whose cost it includes.
    mark = "~" if statistics.median(delays) > BACKLOG_MS else ""
    costs = [f"{mark}{cpu / tokens * 1e6:.1f} µs" for cpu in used]
    return [f"{mark}{tokens / elapsed:,.0f}", *quantiles, str(peak), *costs]


def print_write(counts: list[int], seconds: float) -> None:
    title = f"One process writes responses of {1000 // Task.interval_ms} tokens/s; {SAMPLED_READERS} have a reader."
    table(title, "Responses", "Client", "Server", *LIVE_COLUMNS)
    for count in counts:
        for language in LANGUAGES:
            for name, system in available.items():
                if language in system.clients:
                    live = Live(name, count, min(count, SAMPLED_READERS), writer_language=language)
                    cells = measure(live, "write", seconds)
                    row(f"{count:,}", f"{language}, {system.clients[language]}", system.title, *cells)


def print_relay(seconds: float) -> None:
    table(f"One process reads {RELAYED_RESPONSES} live responses with history().", "Client", "Content", *LIVE_COLUMNS)
    for language in LANGUAGES:
        for content in (TEXT, JSON):
            live = Live(
                "holdfast", RELAYED_RESPONSES, RELAYED_RESPONSES, reader_language=language, content_type=content
            )
            row(language, content, *measure(live, "follow", seconds))


def fill(nodes: dict[str, Server], length: int) -> None:
    """Writes at a model's pace. A faster source would give larger appends, which are cheaper to replay."""
    with ExitStack() as stack:
        tasks = [Task("write", name, node.port, REPLAYED_IDS, JSON, length) for name, node in nodes.items()]
        for writer in [stack.enter_context(application("Node.js", task)) for task in tasks]:
            assert writer.receive() == "done"


def print_replay(nodes: dict[str, Server], length: int) -> None:
    title = f"Node.js replays {len(REPLAYED_IDS)} finished responses of {length:,} JSON tokens."
    table(title, "Client", "Server", *LIVE_COLUMNS[-2:])
    for name, node in nodes.items():
        with application("Node.js", Task("replay", name, node.port, REPLAYED_IDS, JSON, length)) as reader:
            rounds = []
            for _ in range(REPLAY_ROUNDS):
                before = {pid: cpu_seconds(pid) for pid in (reader.pid, node.pid)}
                assert reader.request() == "done"
                rounds.append([(cpu_seconds(pid) - cpu) / len(REPLAYED_IDS) / length for pid, cpu in before.items()])
        cells = [f"{statistics.median(costs) * 1e9:,.0f} ns" for costs in zip(*rounds, strict=True)]
        row(SYSTEMS[name].clients["Node.js"], SYSTEMS[name].title, *cells)


def positive(text: str) -> int:
    if int(text) < 1:
        raise ValueError(text)
    return int(text)


def main() -> None:
    parser = argparse.ArgumentParser("ci/compare backends", description=__doc__)
    parser.add_argument("--tables", nargs="+", choices=TABLES, default=TABLES)
    parser.add_argument("--responses", nargs="+", type=positive, default=[10, 200, 500, 1000], help="for `write`")
    parser.add_argument("--seconds", type=positive, default=5, help="of each live measurement")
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
            print_write(options.responses, options.seconds)
        if "relay" in options.tables:
            print_relay(options.seconds)
        if replayed:
            print_replay(replayed, options.length)
    print(f"\n~ marks an estimate: the median delay exceeds {BACKLOG_MS} ms, so the system has not kept up.")


main()
