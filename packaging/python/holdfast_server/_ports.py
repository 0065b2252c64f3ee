"""Ports that stay free while their node is down. The npm package reserves them in the same way."""

import secrets
import socket
import sys
from collections.abc import Iterator
from contextlib import contextmanager

from ._binary import StartError

# Outside the range that the kernel assigns to connections by default.
PORTS = range(61_000, 65_536) if sys.platform == "linux" else range(33_000, 49_152)


@contextmanager
def reserve_port() -> Iterator[int]:
    """A free TCP port. A UDP socket with the same number is the lock that keeps concurrent tests from choosing it."""
    for _ in range(100):
        port = secrets.choice(PORTS)
        with socket.socket(type=socket.SOCK_DGRAM) as lock:
            try:
                lock.bind(("127.0.0.1", port))
                socket.create_server(("127.0.0.1", port)).close()
            except OSError:
                continue
            yield port
            return
    raise StartError(f"no free port from {PORTS[0]} to {PORTS[-1]}")
