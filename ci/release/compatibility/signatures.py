"""Compares the public API of the Python packages in two checkouts: signatures.py OLD NEW

mypy checks only the calls that the old programs make. This finds every name, member or parameter that has gone or moved.
"""

import sys
from pathlib import Path

import griffe  # type: ignore[import-not-found]  # Only ci/release/compatibility/run installs it.

PACKAGES = {"holdfast": "clients/python/src", "holdfast_server": "packaging/python"}

# Changes of parameters that change no result, by function and parameter.
EXEMPT = {
    ("AsyncHoldfast.respond", "idle_timeout"): "the default is still 60, except with the new parameter `job`",
    ("AsyncHoldfast.work", "turn"): "the default is a constant with the same value",
    ("AsyncHoldfast.handle_webhook", "turn"): "the default is still 2, except with an older server",
    ("Client.__init__", "batch_interval"): "by default, an append is sent sooner; a number means what it did",
    ("Job.__init__", "cancelled"): "the default is still a new event",
    ("Receipt.__init__", "batch"): "only the package has the arguments",
    ("Receipt.__init__", "pipeline"): "only the package has the arguments",
}


def is_noticeable(change: griffe.Breakage) -> bool:
    # This kind compares the source of the expression that initializes an attribute.
    if change.kind is griffe.BreakageKind.ATTRIBUTE_CHANGED_VALUE:
        return False
    function, parameter = ".".join(change.obj.path.split(".")[-2:]), change.old_value or change.new_value
    return not isinstance(parameter, griffe.Parameter) or (function, parameter.name) not in EXEMPT


def main(old: Path, new: Path) -> int:
    breaks = 0
    for package, directory in PACKAGES.items():
        before, now = (
            griffe.load(package, search_paths=[root / directory], resolve_aliases=True) for root in (old, new)
        )
        for change in filter(is_noticeable, griffe.find_breaking_changes(before, now)):
            print(change.explain())
            breaks += 1
    print(f"Python signatures: {breaks} incompatible changes")
    return 1 if breaks else 0


if __name__ == "__main__":
    sys.exit(main(Path(sys.argv[1]), Path(sys.argv[2])))
