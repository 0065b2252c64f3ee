"""The pytest plugin."""

from collections.abc import Iterator

import pytest

from ._server import Server, start_server


@pytest.fixture
def holdfast_server() -> Iterator[Server]:
    """A new Holdfast node at `url`."""
    with start_server() as server:
        yield server


@pytest.fixture
def holdfast_cluster() -> Iterator[Server]:
    """Three new Holdfast nodes at `urls`. The cluster survives `nodes[i].kill()` of one."""
    with start_server(nodes=3) as server:
        yield server
