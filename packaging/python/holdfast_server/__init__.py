"""Real Holdfast nodes for tests."""

from ._binary import StartError
from ._server import Node, Server, start_server

__all__ = ["Node", "Server", "StartError", "start_server"]
