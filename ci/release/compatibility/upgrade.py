"""Upgrades three nodes of an earlier release under load, as docs/operations/upgrading.md describes.

It also restores their backups and imports their archive. If the log format stays the same, it downgrades them again.

    upgrade.py OLD NEW DIRECTORY

OLD and NEW are the two servers. DIRECTORY is emptied first, and keeps the logs.
"""

import http.client
import itertools
import json
import os
import shutil
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from holdfast_server._ports import reserve_port

ROOT = Path(__file__).resolve().parents[3]
RESERVED_PORTS = ExitStack()
# Only ends a test that hangs.
TIMEOUT = 300
# Enough for all four groups to be likely to have one.
STREAMS = 8
JSON = {"Content-Type": "application/json"}

# Data is tiered within a second, and reads of it have no cache to hide a wrong location.
CONFIG = """
version = 1
[server]
node_id = {number}
listen = "{address}"
advertise = "{address}"
data_dir = "{directory}/data"
[cluster]
name = "upgrade"
bootstrap_node_id = 1
routes = {routes}
[cache]
tail = "0B"
[cold]
backend = "s3"
hot_age = "1s"
every = "500ms"
cache = "0B"
record_every = "2s"
sweep_every = "5s"
grace = "10s"
backup_retention = "1h"
[s3]
bucket = "streams"
prefix = "{prefix}"
endpoint = "http://{s3}"
region = "us-east-1"
addressing = "path"
access_key_id = "test"
secret_access_key = "$S3_SECRET"
"""


@dataclass
class Response:
    status: int
    headers: http.client.HTTPMessage
    body: bytes


def request(address: str, method: str, path: str, body: str = "", headers: Mapping[str, str] = JSON) -> Response | None:
    """Returns None if the request must be repeated: the node is unreachable or unavailable."""
    connection = http.client.HTTPConnection(address, timeout=60)
    try:
        connection.request(method, path, body, headers)
        response = connection.getresponse()
        if response.status in (503, 504):
            return None
        return Response(response.status, response.headers, response.read())
    except (OSError, http.client.HTTPException):
        return None
    finally:
        connection.close()


def until(what: str, is_met: Callable[[], object]) -> None:
    deadline = time.monotonic() + TIMEOUT
    while not is_met():
        assert time.monotonic() < deadline, f"timed out waiting until {what}"
        time.sleep(0.2)


def free_addresses(count: int) -> list[str]:
    return [f"127.0.0.1:{RESERVED_PORTS.enter_context(reserve_port())}" for _ in range(count)]


def run(*command: str | Path) -> str:
    result = subprocess.run(command, input="", capture_output=True, text=True, timeout=TIMEOUT, check=False)
    assert result.returncode == 0, f"{command} exited with {result.returncode}:\n{result.stdout}{result.stderr}"
    return result.stdout


@contextmanager
def process(log: Path, *command: str | Path) -> Iterator[None]:
    with (
        log.open("w") as output,
        subprocess.Popen(command, stdin=subprocess.PIPE, stdout=output, stderr=output) as child,
    ):
        try:
            yield
        finally:
            child.kill()


class Cluster:
    """Nodes that are started through one symbolic link, as if a package had installed it on every machine."""

    def __init__(self, directory: Path, binary: Path, s3: str, prefix: str, nodes: int) -> None:
        self.addresses = free_addresses(nodes)
        self.binary = directory / "holdfast"
        self.authorization: dict[str, str] = {}
        self.configs = [directory / f"node{number}/holdfast.toml" for number in range(1, nodes + 1)]
        routes = json.dumps(self.addresses)
        for number, (address, config) in enumerate(zip(self.addresses, self.configs, strict=True), 1):
            config.parent.mkdir(parents=True)
            values = {"number": number, "address": address, "directory": config.parent}
            config.write_text(CONFIG.format(routes=routes, s3=s3, prefix=prefix, **values))
        self.install(binary)

    def install(self, binary: Path) -> None:
        link = self.binary.with_suffix(".new")
        link.symlink_to(binary)
        link.replace(self.binary)

    @contextmanager
    def running(self) -> Iterator[None]:
        """The nodes are killed at the end, so they get no chance to complete their backup."""
        with ExitStack() as stack:
            for config in self.configs:
                run(self.binary, "config", "check", "--config", config)
                stack.enter_context(process(config.with_name("log"), self.binary, "serve", "--config", config))
            self.wait_until_healthy()
            yield

    def wait_until_healthy(self) -> None:
        command = [str(self.binary), "cluster", "status", "--url", self.addresses[0]]
        until("it is healthy", lambda: subprocess.run(command, capture_output=True, check=False).returncode == 0)

    def command(self, *arguments: str) -> str:
        return run(self.binary, *arguments, "--url", ",".join(self.addresses))

    def send(self, node: int, method: str, path: str, body: str = "", headers: Mapping[str, str] = JSON) -> Response:
        """Begins with this node, and tries the others in turn."""
        headers = {**headers, **self.authorization}
        deadline = time.monotonic() + TIMEOUT
        while not (response := request(self.addresses[node % len(self.addresses)], method, path, body, headers)):
            assert time.monotonic() < deadline, f"no node responds to {method} {path}"
            node += 1
            time.sleep(0.1)
        return response

    def report(self, node: int, path: str) -> Any:
        return json.loads(self.send(node, "GET", path).body)

    def versions(self) -> list[str]:
        return [node["version"] for node in json.loads(self.command("cluster", "status", "--json"))["nodes"]]

    def log_formats(self) -> set[int]:
        return {self.report(node, "/cluster/status")["log_format"] for node in range(len(self.addresses))}

    def cold_bytes(self) -> int:
        return int(self.report(0, "/cluster/hot-cold-stats")["total"]["cold_bytes"])

    def page(self, node: int, path: str, offset: str) -> tuple[list[int], Response]:
        response = self.send(node, "GET", f"{path}?offset={offset}")
        assert response.status == 200, f"{path} at {offset}: {response.status} {response.body!r}"
        messages = json.loads(response.body)
        assert all(it == message(it["number"]) for it in messages), f"{path} is corrupt after {offset}"
        return [it["number"] for it in messages], response

    def count(self, node: int, path: str) -> int:
        """The length of a stream, which must have every number once, in order."""
        numbers: list[int] = []
        offset = "-1"
        while True:
            page, response = self.page(node, path, offset)
            numbers += page
            offset = response.headers["Stream-Next-Offset"]
            if response.headers["Stream-Up-To-Date"]:
                assert numbers == list(range(len(numbers))), f"{path} has lost or repeated messages: {numbers}"
                return len(numbers)

    def append(self, node: int, path: str, number: int) -> int:
        """Appends as an idempotent producer, and returns the status: 200, or 204 for a duplicate."""
        producer = {"Producer-Id": "writer", "Producer-Epoch": "0", "Producer-Seq": str(number)}
        response = self.send(node, "POST", path, json.dumps(message(number)), JSON | producer)
        assert response.status in (200, 204), f"append {number} to {path}: {response.status} {response.body!r}"
        return response.status

    def create(self, path: str) -> None:
        assert self.send(0, "PUT", path).status in (200, 201)


def message(number: int) -> dict[str, object]:
    return {"number": number, "text": f"{number:08}" * 20}


class Load:
    """A writer and a reader for each stream, which change nodes with every request. Readers keep their offsets."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.acknowledged = {f"/v1/stream/load/{number}": 0 for number in range(STREAMS)}
        self.read = dict(self.acknowledged)
        self.stopping = threading.Event()
        self.clients: list[Future[None]] = []

    @contextmanager
    def running(self) -> Iterator[None]:
        with ThreadPoolExecutor(2 * STREAMS) as threads:
            try:
                for path in self.acknowledged:
                    self.cluster.create(path)
                    self.clients += [threads.submit(client, path) for client in (self.write, self.follow)]
                yield
            finally:
                self.stopping.set()
        for client in self.clients:
            client.result()

    def write(self, path: str) -> None:
        while not self.stopping.wait(0.2):
            number = self.acknowledged[path]
            self.cluster.append(number, path, number)
            # As after a lost response. The next node may run the other version.
            if number % 5 == 0:
                assert self.cluster.append(number + 1, path, number) == 204, f"{path} has stored {number} twice"
            self.acknowledged[path] += 1

    def follow(self, path: str) -> None:
        offset = "-1"
        for node in itertools.count():
            if self.stopping.wait(1):
                return
            first, acknowledged = self.read[path], self.acknowledged[path]
            page, response = self.cluster.page(node, path, offset)
            assert page == list(range(first, first + len(page))), f"{path} continues after {first} with {page}"
            self.read[path] += len(page)
            offset = response.headers["Stream-Next-Offset"]
            if response.headers["Stream-Up-To-Date"]:
                assert self.read[path] >= acknowledged, f"a read of {path} lacks acknowledged messages"

    def progress(self, phase: str) -> None:
        """Waits until every stream has grown and more data is tiered, and then reads all of it."""
        goal, cold_bytes = {path: count + 10 for path, count in self.acknowledged.items()}, self.cluster.cold_bytes()

        def has_grown() -> bool:
            for client in filter(Future.done, self.clients):
                client.result()
            return all(self.read[path] >= goal[path] for path in goal) and self.cluster.cold_bytes() > cold_bytes

        until(f"the streams grow {phase}", has_grown)
        for node, path in enumerate(goal):
            assert self.cluster.count(node, path) >= goal[path]
        print(f"{phase}: {sum(self.acknowledged.values())} appends, {self.cluster.cold_bytes()} cold bytes", flush=True)


@dataclass
class Moment:
    """A time, and the possible lengths of each stream then."""

    time: str
    lengths: dict[str, range]

    @staticmethod
    def now(load: Load) -> "Moment":
        before = dict(load.acknowledged)
        # Commit times have milliseconds, and the leader's clock need not be read in the same one.
        time.sleep(0.1)
        at = datetime.now(UTC).isoformat(timespec="milliseconds").replace("+00:00", "Z")
        time.sleep(0.1)
        # One append may be in flight.
        return Moment(at, {path: range(before[path], count + 2) for path, count in load.acknowledged.items()})


def check_restore(cluster: Cluster, lengths: Mapping[str, range], absent: str, *arguments: str) -> None:
    """Follows docs/operations/backup.md#restore-a-lost-cluster."""
    run(cluster.binary, "restore", "--yes", "--config", cluster.configs[0], *arguments)
    with cluster.running():
        assert cluster.send(0, "GET", absent).status == 404, f"{absent} exists"
        for node, (path, expected) in enumerate(lengths.items()):
            count = cluster.count(node, path)
            assert count in expected, f"{path} has {count} messages instead of {expected}"
            assert cluster.append(node, path, count - 1) == 204, f"{path} has forgotten its producer"
            cluster.append(node, path, count)
            assert cluster.count(node, path) == count + 1
    print(f"restore {' '.join(arguments)}: {len(lengths)} streams are complete", flush=True)


def check_import(cluster: Cluster, archive: Path, lengths: Mapping[str, range]) -> None:
    with cluster.running():
        cluster.command("import", str(archive))
        for path, expected in lengths.items():
            count = cluster.count(0, path)
            assert count in expected, f"{path} has {count} messages instead of {expected}"
    print(f"import {archive.name}: {len(lengths)} streams are complete", flush=True)


def export(cluster: Cluster, load: Load, archive: Path) -> dict[str, range]:
    """Exports with the installed binary, and returns the possible lengths of each stream in the archive."""
    before = dict(load.acknowledged)
    cluster.command("export", str(archive))
    # One append may be in flight.
    return {path: range(before[path], count + 2) for path, count in load.acknowledged.items()}


def restart_with(cluster: Cluster, load: Load, binary: Path) -> None:
    cluster.install(binary)
    cluster.command("cluster", "restart", "--wait", "--to", version(binary))
    assert cluster.versions() == [version(binary)] * 3
    load.progress(f"after a restart with {version(binary)}")


def version(binary: Path) -> str:
    return run(binary, "version").split()[1]


def newest_log_format(cluster: Cluster) -> int:
    """That of a new cluster."""
    with cluster.running():
        cluster.create("/v1/stream/any")
        [log_format] = cluster.log_formats()
    return log_format


def check_upgrade(old: Path, new: Path, directory: Path, s3: str) -> None:
    before, after = version(old), version(new)
    assert before != after, f"both servers have the version {after}"
    deleted, created = "/v1/stream/deleted-after-the-upgrade", "/v1/stream/created-after-the-upgrade"
    one = range(1, 2)
    newest = newest_log_format(Cluster(directory / "new", new, s3, "new", 1))
    old_archive, new_archive = directory / f"{before}.tar", directory / f"{after}.tar"
    cluster = Cluster(directory / "original", old, s3, "original", 3)
    load = Load(cluster)
    with cluster.running():
        with load.running():
            cluster.create(deleted)
            cluster.append(0, deleted, 0)
            load.progress(f"with {before}")
            earlier, [log_format] = Moment.now(load), cluster.log_formats()
            earlier.lengths[deleted] = one
            assert newest - log_format in (0, 1), f"more than one log format follows {log_format}"
            load.progress("before the upgrade")
            exported = export(cluster, load, old_archive) | {deleted: one}
            check_import(Cluster(directory / "imported", new, s3, "imported", 1), old_archive, exported)

            # Only old nodes have written this backup. They go on while it is cloned.
            backed_up = {path: range(count, sys.maxsize) for path, count in load.acknowledged.items()}
            cluster.command("backup", "now")
            clone = Cluster(directory / "clone", new, s3, "clone", 1)
            check_restore(clone, backed_up | {deleted: one}, created, "--clone", "--from", "s3://streams/original")

            cluster.install(new)
            # The first node separately, so that both versions lead, tier and back up side by side for a while.
            cluster.command("cluster", "restart", "1", "--wait", "--to", after)
            assert cluster.versions() == [after, before, before]
            load.progress("with both versions")
            assert cluster.log_formats() == {log_format}
            restart_with(cluster, load, new)
            until("the log format is the newest", lambda: cluster.log_formats() == {newest})
            assert cluster.send(0, "DELETE", deleted).status == 204
            cluster.create(created)
            cluster.append(0, created, 0)
            load.progress(f"with {after}")
            if newest == log_format:
                exported = export(cluster, load, new_archive) | {created: one}
                check_import(Cluster(directory / "imported-by-old", old, s3, "imported-by-old", 1), new_archive, exported)
                restart_with(cluster, load, old)
                restart_with(cluster, load, new)
        for node, (path, count) in itertools.product(range(3), load.acknowledged.items()):
            assert cluster.count(node, path) == count, f"{path} differs from its {count} acknowledged appends"
        cluster.wait_until_healthy()
        cluster.command("backup", "now")

    latest = {path: range(count, count + 1) for path, count in load.acknowledged.items()}
    check_restore(Cluster(directory / "latest", new, s3, "original", 3), latest | {created: one}, deleted)
    check_restore(
        Cluster(directory / "earlier", new, s3, "original", 1), earlier.lengths, created, "--at", earlier.time
    )


def main(check: Callable[[Path, Path, Path, str], None]) -> None:
    """Runs a check with the arguments of this process, and the address of an object store."""
    old, new, directory = (Path(argument).resolve() for argument in sys.argv[1:])
    shutil.rmtree(directory, ignore_errors=True)
    directory.mkdir(parents=True)
    print(f"the logs are in {directory}", flush=True)
    # Nodes would take these for settings.
    for name in [name for name in os.environ if name.startswith("HOLDFAST_")]:
        del os.environ[name]
    os.environ["S3_SECRET"] = "test"
    [s3] = free_addresses(1)
    with process(directory / "s3.log", ROOT / "ci/harness/s3/moto", s3.split(":")[1], "tied"):
        until("the S3 bucket exists", lambda: (it := request(s3, "PUT", "/streams", headers={})) and it.status == 200)
        check(old, new, directory, s3)


if __name__ == "__main__":
    main(check_upgrade)
