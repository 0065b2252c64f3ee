"""Runs the examples of the user guides unmodified, and compares their output with the documented output.

    check.py SERVER NODE_MODULES [PAGE…]

The examples of a guide run in order, in one shell and an empty directory. They are its `sh` blocks, and its `js` blocks
that begin with an import, which are complete programs. Every command must succeed. A `text` block that directly follows
an example is its expected standard output. A program runs twice, as after a crash, and must print the same both times.
The final check of the production checklist runs too, against a protected, an open and a local node.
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
EXAMPLE = re.compile(r"^```(sh|js(?=\nimport ))\n(.*?)^```\n(?:\n```text\n(.*?)^```\n)?", re.MULTILINE | re.DOTALL)
RUN_PROGRAM = "cat >example.mjs <<'END'\n{}END\nnode example.mjs\n"
# Defines `final_check MODE`, which starts a node with TLS in that mode, and prints whether `checklist.sh` passes.
FINAL_CHECK = r"""
holdfast cluster init localhost:4437
. cluster/admin.env
files=cluster/node1
# A node without a cluster is ready sooner.
sed '/^\[cluster\]$/,/^$/d' $files/holdfast.toml >$files/protected.toml
sed '/^\[access\]$/,/^$/d' $files/protected.toml >$files/local.toml
printf '[access]\nrequired = false\n' | cat $files/local.toml - >$files/open.toml
final_check() {
  holdfast serve --config $files/$1.toml --data-dir $1 2>$1.log &
  # A healthy node, so that only its mode can fail the check.
  until holdfast cluster status >&2; do kill -0 $!; sleep 0.1; done
  if bash checklist.sh >&2; then echo "$1 passes"; else echo "$1 fails"; fi
  kill -KILL $!
  wait $! || true
}
"""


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
        examples: list[tuple[str, str]] = []
        for language, code, expected in EXAMPLE.findall(text):
            examples += [(code, expected)] if language == "sh" else [(RUN_PROGRAM.format(code), expected)] * 2
        return examples


class Checklist(Guide):
    """The commands of this section must succeed only on a protected node."""

    def examples(self) -> list[tuple[str, str]]:
        [(commands, _)] = super().examples()
        return [
            (f"cat >checklist.sh <<'CHECKLIST'\n{commands}CHECKLIST\n{FINAL_CHECK}", ""),
            ("final_check protected\n", "protected passes"),
            ("final_check open\n", "open fails"),
            ("final_check local\n", "local fails"),
        ]


GUIDES = (
    Guide("guides/forks.md"),
    Guide("guides/reading.md"),
    Guide("guides/snapshots.md"),
    Guide("guides/retention.md"),
    Guide("guides/subscriptions.md"),
    Guide("operations/erasure.md"),
    Guide("operations/copy.md"),
    Guide("operations/backup.md", "Back up a single node"),
    Guide("operations/clusters.md", "Three nodes on one machine"),
    Guide("operations/clusters.md", "A secured cluster"),
    Guide("operations/clusters.md", "Example of adding a node"),
    Checklist("operations/production.md", "Final check"),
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


def main(binary: Path, node_modules: Path, pages: list[str]) -> int:
    """Checks the guides on these pages, or else all, and returns the exit code."""
    if unknown := set(pages) - {guide.page for guide in GUIDES}:
        sys.exit(f"not among the pages that check.py lists: {', '.join(sorted(unknown))}")
    guides = [guide for guide in GUIDES if not pages or guide.page in pages]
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
    for guide in guides:
        with tempfile.TemporaryDirectory() as name:
            directory = Path(name)
            (directory / "holdfast").symlink_to(binary)
            (directory / "node_modules").symlink_to(node_modules)
            failure = check(guide, directory, inherited | {"PATH": f"{directory}:{inherited['PATH']}"})
            if failure:
                failed += 1
                print(f"FAILED  docs/{guide.page}: {failure}")
                for log in sorted(directory.glob("*.log")):
                    print(f"--- {log.name}\n{log.read_text(errors='replace')[-2000:]}")
            else:
                print(f"passed  docs/{guide.page}")
    print(f"guides: {len(guides) - failed} passed, {failed} failed")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main(Path(sys.argv[1]).resolve(strict=True), Path(sys.argv[2]).resolve(strict=True), sys.argv[3:]))
