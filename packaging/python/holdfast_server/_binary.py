"""Finds a server binary that runs on this machine."""

import os
import platform
import subprocess
import sys
from importlib import metadata
from pathlib import Path

REMEDY = (
    "Build the server with `ci/serve --build-only` in a clone of Holdfast (docs/install.md; on Windows, use WSL), "
    "and set HOLDFAST to the path that it prints."
)


class StartError(RuntimeError):
    """A node could not be started."""


def packaged() -> list[str]:
    """The binary of the wheel. Its directory is on the `PATH` only while the environment is activated."""
    try:
        paths = [Path(file.locate()) for file in metadata.files("holdfast-server") or [] if file.name == "holdfast"]
    except metadata.PackageNotFoundError:
        paths = []
    # `pip install --target` moves it after recording its path.
    paths.append(Path(__file__).parent.parent / "bin" / "holdfast")
    return [str(path) for path in paths if path.is_file()]


def find_binary() -> str:
    """The binary that `HOLDFAST` names, or else the first that runs of the packaged one and the one on the `PATH`."""
    named = os.environ.get("HOLDFAST")
    failures = []
    for binary in [named] if named else [*packaged(), "holdfast"]:
        try:
            result = subprocess.run([binary, "version"], capture_output=True, errors="replace", timeout=60, check=False)
        except FileNotFoundError:
            failures.append(f"{binary}: not found")
        except (OSError, subprocess.TimeoutExpired) as error:
            failures.append(f"{binary}: {error}")
        else:
            if result.stdout.startswith("holdfast "):
                return binary
            failures.append(f"{binary}: {result.stderr.strip() or 'not a Holdfast server'}")
    raise StartError(f"no Holdfast server for {sys.platform}-{platform.machine()} ({'; '.join(failures)}). {REMEDY}")
