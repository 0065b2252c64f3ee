"""The installed wheel and npm package: their commands, and the same cases for both test helpers."""

import json
import os
import platform
import re
import shutil
import signal
import subprocess
import sys
import time
from contextlib import contextmanager, suppress
from importlib import metadata
from pathlib import Path
from urllib.request import ProxyHandler, Request, build_opener

import pytest
from holdfast_server._ports import reserve_port

COMMANDS = {"wheel": Path("venv/bin/holdfast").absolute(), "npm": Path("node_modules/.bin/holdfast").absolute()}

# Test processes. Each starts a server with the options in its argument, prints the URLs, and evaluates its input.
PYTHON = """
import json, os, sys, time
from holdfast_server import start_server
server = start_server(**json.loads(sys.argv[1]))
print(*server.urls, flush=True)
for line in sys.stdin:
    eval(line)
    print("done", flush=True)
"""
JAVASCRIPT = """
import { createInterface } from "node:readline";
import { startServer } from "@holdfast/server";
const server = await startServer(JSON.parse(process.argv[1]));
console.log(...server.urls);
for await (const line of createInterface(process.stdin)) {
  await eval(line);
  console.log("done");
}
"""
HELPERS = {"wheel": [sys.executable, "-c", PYTHON], "npm": ["node", "--input-type=module", "-e", JAVASCRIPT]}


@pytest.fixture(params=COMMANDS)
def package(request, tmp_path, monkeypatch):
    """Each package, with a PATH that has neither a compiler nor another server, and its own temporary directory."""
    for name in "bin", "tmp":
        (tmp_path / name).mkdir()
    for tool in "node", "ps", "rm", "sleep":
        (tmp_path / "bin" / tool).symlink_to(shutil.which(tool))
    monkeypatch.setenv("PATH", str(tmp_path / "bin"))
    monkeypatch.setenv("TMPDIR", str(tmp_path / "tmp"))
    yield request.param
    until(lambda: not leftovers())


def leftovers():
    directory = os.environ["TMPDIR"]
    processes = subprocess.check_output(["ps", "-Aww", "-o", "args"], errors="replace").splitlines()
    return [line for line in processes if directory in line] + os.listdir(directory)


def until(condition):
    deadline = time.monotonic() + 120
    while time.monotonic() < deadline:
        with suppress(OSError):
            if result := condition():
                return result
        time.sleep(0.05)
    pytest.fail("the condition has not become true")


def send(url, method="GET", body=None, **headers):
    request = Request(f"{url}/v1/stream/test", body, {"Content-Type": "text/plain", **headers}, method=method)
    with build_opener(ProxyHandler({})).open(request, timeout=120) as response:
        return response.read()


def append_and_read(url):
    send(url, "PUT")
    send(url, "POST", b"hello")
    assert send(url) == b"hello"


@contextmanager
def running(*command, stderr=None):
    pipe = subprocess.PIPE
    with subprocess.Popen(command, stdin=pipe, stdout=pipe, stderr=stderr, text=True, start_new_session=True) as child:
        try:
            yield child
        finally:
            with suppress(OSError):
                os.killpg(child.pid, signal.SIGKILL)


@contextmanager
def helper(package, **options):
    with running(*HELPERS[package], json.dumps(options)) as child:
        yield child, child.stdout.readline().split()


def evaluate(child, line):
    print(line, file=child.stdin, flush=True)
    assert child.stdout.readline() == "done\n"


def failure(package, **options):
    with running(*HELPERS[package], json.dumps(options), stderr=subprocess.PIPE) as child:
        _, error = child.communicate(timeout=120)
        assert child.returncode == 1
        return error


def test_the_packages_name_their_platform():
    wheel = metadata.distribution("holdfast-server").read_text("WHEEL")
    assert re.search(rf"^Tag: py3-none-(manylinux|macosx)_\d+_\d+_{platform.machine()}$", wheel, re.MULTILINE)
    manifest = json.loads(Path("node_modules/@holdfast/server/package.json").read_text())
    assert manifest["os"] == [sys.platform]
    assert manifest["cpu"] == ["x64" if platform.machine() == "x86_64" else "arm64"]


@pytest.fixture
def address():
    with reserve_port() as port:
        yield f"127.0.0.1:{port}"


@pytest.mark.parametrize(("sent", "status"), [(signal.SIGTERM, 0), (signal.SIGINT, 0), (signal.SIGKILL, -9)])
def test_serve_gets_signals(package, tmp_path, address, sent, status):
    with running(COMMANDS[package], "serve", "--listen", address, "--data-dir", tmp_path / "data") as child:
        until(lambda: send(f"http://{address}", "PUT") == b"")
        child.send_signal(signal.SIGHUP)
        append_and_read(f"http://{address}")
        child.send_signal(sent)
        assert child.wait(120) == status
        with pytest.raises(OSError, match="refused"):
            send(f"http://{address}")


def test_exit_codes_pass_through(package):
    assert subprocess.call([COMMANDS[package], "serve", "--no-such-flag"]) == 2


def test_demo_runs(package):
    with running(COMMANDS[package], "demo") as child:
        assert "Stopped all nodes" in child.communicate("quit\n", timeout=180)[0]
        assert child.returncode == 0


@pytest.mark.parametrize("run", range(2))
def test_the_fixture_gives_each_test_an_empty_node(holdfast_server, run):
    append_and_read(holdfast_server.url)


def test_a_cluster_survives_a_kill_and_restarts_from_its_data(package):
    with helper(package, nodes=3) as (child, urls):
        append_and_read(urls[0])
        evaluate(child, "server.nodes[0].kill()")
        with pytest.raises(OSError, match="refused"):
            send(urls[0])
        assert until(lambda: send(urls[1])) == b"hello"
        for call in "[1].kill()", "[2].kill()", "[0].restart()", "[1].restart()":
            evaluate(child, f"server.nodes{call}")
        assert until(lambda: send(urls[0])) == b"hello"
        for _ in range(2):
            evaluate(child, "server.stop()")
            assert not leftovers()


@pytest.mark.parametrize("end", ["exit", "kill", "kill the group"])
def test_nothing_outlives_the_test_process(package, end):
    with helper(package) as (child, _):
        evaluate(child, "server.nodes[0].restart()")
        assert len(leftovers()) == 3, "a node, its watchdog and its directory"
        if end == "exit":
            child.stdin.close()
        else:
            os.kill(child.pid if end == "kill" else -child.pid, signal.SIGKILL)
        child.wait(120)
        until(lambda: not leftovers())


@pytest.mark.parametrize("package", ["wheel"], indirect=True)
def test_a_forked_child_does_not_keep_the_node_alive(package):
    with helper(package) as (child, _):
        evaluate(child, "os.fork() or time.sleep(600)")
        child.kill()
        until(lambda: not leftovers())


def test_settings_apply_and_inherited_ones_do_not(package, monkeypatch):
    monkeypatch.setenv("HOLDFAST_NO_SUCH_SETTING", "1")
    settings = {"http.state_offsets": True, "http.stream_roots": ["/a", "/b"]}
    settings |= {"access.jwt_secret": "s" * 32, "access.jwt_issuer": "test", "access.jwt_audience": "holdfast"}
    # They include no cluster secret, without which the nodes would not start.
    with helper(package, nodes=3, settings=settings) as (_, urls), pytest.raises(OSError, match="401"):
        send(urls[0])


def test_a_node_is_local_and_ignores_the_configuration_of_the_application(package):
    config = Path("holdfast.toml")
    config.write_text("version = 1\n[access]\nrequired = false\n")
    try:
        with helper(package) as (_, urls):
            append_and_read(urls[0])
            assert send(urls[0], Origin="http://localhost:5173") == b"hello"
            with pytest.raises(OSError, match="403"):
                send(urls[0], Origin="https://example.org")
    finally:
        config.unlink()


def test_bad_options_are_named(package):
    assert "from 1 to 12, not 0" in failure(package, nodes=0)
    assert "HOLDFAST_HTTP_MAX_BODDY" in failure(package, nodes=3, settings={"http.max_boddy": "1MiB"})


def test_a_wrong_variable_is_not_ignored(package, monkeypatch):
    monkeypatch.setenv("HOLDFAST", "/no/such/holdfast")
    assert "/no/such/holdfast: not found" in failure(package)


def test_an_unsupported_platform_needs_another_binary(package, tmp_path, monkeypatch):
    packaged = COMMANDS[package].resolve()
    moved = packaged.rename(tmp_path / "holdfast")
    try:
        assert "ci/serve --build-only" in failure(package)
        packaged.write_bytes(b"\x7fELF" + bytes(60))
        packaged.chmod(0o755)
        assert "ci/serve --build-only" in failure(package)
        for name, value in ("HOLDFAST", str(moved)), ("PATH", f"{os.environ['PATH']}:{tmp_path}"):
            with monkeypatch.context() as patch:
                patch.setenv(name, value)
                with helper(package) as (_, urls):
                    append_and_read(urls[0])
    finally:
        moved.replace(packaged)
