"""Runs the shell examples of the user guides unmodified, and compares their output with the documented output.

The `sh` blocks of a guide run in order, in one shell and an empty directory. Every command must succeed. A `text` block
that directly follows an `sh` block is its expected standard output.
"""

import contextlib
import os
import re
import signal
import socket
import subprocess
import sys
import tempfile
from dataclasses import dataclass
from pathlib import Path

DOCS = Path(__file__).resolve().parents[3] / "docs"
PORTS = range(4437, 4442)
TIMEOUT_SECONDS = 120
START_NODE = "holdfast serve 2>node.log &\nuntil holdfast health; do kill -0 $!; sleep 0.1; done\n"
EXAMPLE = re.compile(r"^```sh\n(.*?)^```\n(?:\n```text\n(.*?)^```\n)?", re.MULTILINE | re.DOTALL)


@dataclass(frozen=True)
class Guide:
    """A page, or one section of it. The examples of a section start their own nodes."""

    page: str
    section: str | None = None

    def examples(self) -> list[tuple[str, str]]:
        """The commands of each example, and their expected output, which is empty if the page shows none."""
        text = (DOCS / self.page).read_text(encoding="utf-8")
        if self.section:
            text = text.partition(f"\n## {self.section}\n")[2].partition("\n## ")[0]
        return EXAMPLE.findall(text)


GUIDES = (
    Guide("forks.md"),
    Guide("reading.md"),
    Guide("follow.md"),
    Guide("snapshots.md"),
    Guide("retention.md"),
    Guide("erasure.md"),
    Guide("copy.md"),
    Guide("subscriptions.md"),
    Guide("backup.md", "Back up a single node"),
    Guide("clusters.md", "Three nodes on one machine"),
    Guide("clusters.md", "A secured cluster"),
    Guide("scaling.md", "Example"),
)


def run(script: str, directory: Path, environment: dict[str, str]) -> str | None:
    """Runs a script, and stops the nodes that it started. Returns the reason if it failed."""
    stop_nodes = "trap 'kill -KILL $(jobs -p) 2>/dev/null || true; wait' EXIT\n"
    with (directory / "shell.log").open("w") as log:
        shell = subprocess.Popen(
            ["bash", "-euxo", "pipefail", "-c", stop_nodes + script],
            cwd=directory,
            env=environment,
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
            start_new_session=True,
        )
    try:
        code = shell.wait(TIMEOUT_SECONDS)
    except subprocess.TimeoutExpired:
        return f"the examples did not finish within {TIMEOUT_SECONDS} s"
    finally:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(shell.pid, signal.SIGKILL)
        shell.wait()
    return f"a command exited with {code}" if code else None


def check(guide: Guide, directory: Path, environment: dict[str, str]) -> str | None:
    """Returns the first difference between a guide and the server's behaviour."""
    examples = guide.examples()
    if not any(expected for _, expected in examples):
        return "no example with expected output was found"
    script = "" if guide.section else START_NODE
    for number, (commands, _) in enumerate(examples):
        script += f"{{\n{commands}}} >{number}.out\n"
    if failure := run(script, directory, environment):
        return failure
    for number, (commands, expected) in enumerate(examples):
        printed = (directory / f"{number}.out").read_text(encoding="utf-8")
        if expected and printed.rstrip("\n") != expected.rstrip("\n"):
            return f"these commands:\n{commands}printed:\n{printed}\ninstead of:\n{expected}"
    return None


def main(binary: Path) -> int:
    """Checks all guides, and returns the exit code."""
    for port in PORTS:
        # The examples would reach another server instead of their own.
        with socket.socket() as probe:
            probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            try:
                probe.bind(("127.0.0.1", port))
            except OSError as error:
                sys.exit(f"the examples need port {port}: {error.strerror}")
    inherited = {name: value for name, value in os.environ.items() if not name.startswith("HOLDFAST")}
    failed = 0
    for guide in GUIDES:
        with tempfile.TemporaryDirectory() as name:
            directory = Path(name)
            (directory / "holdfast").symlink_to(binary)
            failure = check(guide, directory, inherited | {"PATH": f"{directory}:{inherited['PATH']}"})
            if failure:
                failed += 1
                print(f"FAILED  docs/{guide.page}: {failure}")
                for log in sorted(directory.glob("*.log")):
                    print(f"--- {log.name}\n{log.read_text(errors='replace')[-2000:]}")
            else:
                print(f"passed  docs/{guide.page}")
    print(f"guides: {len(GUIDES) - failed} passed, {failed} failed")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main(Path(sys.argv[1]).resolve(strict=True)))
