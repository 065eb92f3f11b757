"""The delay between nodes."""

import subprocess
from contextlib import ExitStack

from kit.wait import eventually

from ..meter import accepted_connections
from .tools import Tools


def start_relay(stack: ExitStack, tools: Tools, round_trip_ms: float, routes: dict[int, int]) -> None:
    """Forwards each port to a node's port, with half of the round trip in each direction."""
    arguments = [f"127.0.0.1:{port}=127.0.0.1:{target}" for port, target in routes.items()]
    command = [str(tools.go_client), "relay", f"{round_trip_ms / 2}ms", *arguments]
    relay = stack.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE))
    if not (relay.stdout and relay.stdout.readline()):
        raise RuntimeError("failed to start the relay")


def verify_relay(routes: dict[int, int]) -> None:
    def is_used() -> bool:
        return 0 < len(accepted_connections(list(routes))) == len(accepted_connections(list(routes.values())))

    if routes:
        eventually(is_used, "all connections between nodes go through the relay")
