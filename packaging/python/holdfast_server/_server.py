"""The processes of the nodes, and their temporary directory."""

from __future__ import annotations

import os
import secrets
import subprocess
import tempfile
import time
from collections.abc import Mapping, Sequence
from contextlib import ExitStack, closing, suppress
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from typing import TYPE_CHECKING

from ._binary import StartError, find_binary
from ._ports import reserve_port

if TYPE_CHECKING:
    from typing_extensions import Self

Settings = Mapping[str, str | int | bool | Sequence[str]]

# Each line of its input lists the running nodes. The input ends when this process does, for any reason.
WATCHDOG = 'pids=; while read -r line; do pids=$line; done; [ -z "$pids" ] || { kill -9 $pids; sleep 1; }; rm -rf "$0"'
# A node starts only once the watchdog knows of it.
LAUNCHER = 'read -r line && exec "$0" "$@"'


class Node:
    """One node of a `Server`."""

    def __init__(self, server: Server, address: str, command: list[str], log: Path) -> None:
        self.url = f"http://{address}"
        self._server = server
        self._address = address
        self._command = command
        self._log = log
        self._process: subprocess.Popen[bytes] | None = None

    @property
    def pid(self) -> int | None:
        """The process, while it runs."""
        return self._process.pid if self._process and self._process.poll() is None else None

    def kill(self) -> None:
        """Sends SIGKILL, and waits for the exit."""
        if process := self._process:
            self._process = None
            process.kill()
            process.wait()
            self._server._report()

    def restart(self) -> None:
        """Kills the node if it runs, and starts it with the same URL and data."""
        self.kill()
        self._spawn()
        self._wait()

    def log(self) -> str:
        """What the node has logged."""
        return self._log.read_text(encoding="utf-8", errors="replace")

    def _spawn(self) -> None:
        if self._server._pipe.closed:
            raise StartError("the Holdfast server has been stopped")
        command = ["/bin/sh", "-c", LAUNCHER, *self._command]
        with self._log.open("ab") as log:
            process = subprocess.Popen(command, env=self._server._env, stdin=subprocess.PIPE, stdout=log, stderr=log)
        self._process = process
        self._server._report()
        assert process.stdin
        with process.stdin:
            process.stdin.write(b"\n")

    def _wait(self) -> None:
        server = self._server
        deadline = time.monotonic() + server._timeout
        # Without a quorum, a node cannot become ready.
        while not self._responds("/readyz/cluster" if len(server._running()) > len(server.nodes) / 2 else "/healthz"):
            if self.pid is None or time.monotonic() > deadline:
                what = f"is not ready after {server._timeout} s" if self.pid else "has exited"
                raise StartError(f"Holdfast node {server.nodes.index(self) + 1} {what}:\n{self.log()[-2000:]}")
            time.sleep(0.02)

    def _responds(self, path: str) -> bool:
        with suppress(OSError, HTTPException), closing(HTTPConnection(self._address, timeout=5)) as connection:
            connection.request("GET", path)
            return connection.getresponse().status == 200
        return False


class Server:
    """The nodes of `start_server()`. `url` is the first of `urls`."""

    def __init__(self, count: int, settings: Settings, timeout: float) -> None:
        binary = find_binary()
        self._env = environment({**cluster_settings(settings), **settings} if count > 1 else settings)
        self._timeout = timeout
        self.nodes: list[Node] = []
        with ExitStack() as stack:
            addresses = [f"127.0.0.1:{stack.enter_context(reserve_port())}" for _ in range(count)]
            directory = Path(tempfile.mkdtemp(prefix="holdfast-test-")).absolute()
            watchdog = subprocess.Popen(
                ["/bin/sh", "-c", WATCHDOG, directory],
                bufsize=0,
                stdin=subprocess.PIPE,
                stdout=subprocess.DEVNULL,
                stderr=subprocess.DEVNULL,
                start_new_session=True,
            )
            stack.enter_context(watchdog)
            assert watchdog.stdin
            self._pipe = watchdog.stdin
            # A forked child, as of `multiprocessing`, would keep the pipe open.
            os.register_at_fork(after_in_child=self._pipe.close)
            # Otherwise the nodes would read a holdfast.toml in the application's directory.
            config = directory / "holdfast.toml"
            config.write_text("version = 1\n", encoding="utf-8")
            cluster = ["--cluster-name", directory.name, "--join", ",".join(addresses)] if count > 1 else []
            for number, address in enumerate(addresses, 1):
                data = directory / f"node{number}"
                flags = ["--node-id", str(number), "--listen", address, "--data-dir", str(data), *cluster]
                node = Node(self, address, [binary, "serve", "--config", str(config), *flags], data.with_suffix(".log"))
                self.nodes.append(node)
                stack.callback(node.kill)
                node._spawn()
            for node in self.nodes:
                node._wait()
            self._resources = stack.pop_all()
        self.urls = [node.url for node in self.nodes]
        self.url = self.urls[0]

    def stop(self) -> None:
        """Kills the nodes, and removes their data."""
        self._resources.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exception: object) -> None:
        self.stop()

    def _running(self) -> list[int]:
        return [pid for node in self.nodes if (pid := node.pid)]

    def _report(self) -> None:
        self._pipe.write(f"{' '.join(map(str, self._running()))}\n".encode())


def cluster_settings(settings: Settings) -> Settings:
    """What a cluster with these settings needs besides. With access control, its nodes must authenticate each other."""
    needed = {"cluster.bootstrap_node_id": "1"}
    if any(name.startswith("access.") for name in settings):
        needed["cluster.secret"] = secrets.token_hex()
    return needed


def environment(settings: Settings) -> dict[str, str]:
    """The variables of this process, with `settings` instead of those that would configure a node."""
    env = {name: value for name, value in os.environ.items() if not name.startswith("HOLDFAST_")}
    for name, value in settings.items():
        if not isinstance(value, str):
            value = ",".join(value) if isinstance(value, Sequence) else str(value).lower()
        env[f"HOLDFAST_{name.replace('.', '_').upper()}"] = value
    return env


def start_server(*, nodes: int = 1, settings: Settings | None = None, timeout: float = 60) -> Server:
    """Starts nodes on free ports with temporary data, and waits up to `timeout` seconds for each to be ready.

    `settings` are such as `{"http.max_body": "1MiB"}`. `stop()` removes the processes and the data, and so does the
    end of a `with` block or of this process.
    """
    if not isinstance(nodes, int) or not 1 <= nodes <= 12:
        raise ValueError(f"nodes must be an integer from 1 to 12, not {nodes!r}")
    return Server(nodes, settings or {}, timeout)
