"""Partitions a node from the others with nftables, in a network namespace that only the soak uses."""

import contextlib
import os
import shutil
from collections.abc import Iterator, Sequence

from faults.chaos import lab
from kit.cluster import Node

# All nodes connect from the same address, so each runs with its own group id, which identifies its sockets.
FIRST_GROUP_ID = 61000
TABLE = "ip soak"


def isolate() -> str | None:
    """Moves this process to a new network namespace, or returns why it cannot. Start no thread before."""
    if os.geteuid() != 0:
        return "needs root"
    for tool in "ip", "nft", "setpriv":
        if not shutil.which(tool):
            return f"needs the program '{tool}'"
    try:
        lab.isolate_network()
    except PermissionError:
        return "needs permission to create a network namespace"
    return None


class Firewall:
    """Create it after `isolate` has succeeded, and before the nodes start."""

    def __init__(self, nodes: Sequence[Node]) -> None:
        self._groups = {node: FIRST_GROUP_ID + number for number, node in enumerate(nodes)}
        for node, group in self._groups.items():
            node.wrapper = ["setpriv", f"--regid={group}", "--clear-groups", "--pdeathsig=keep"]

    @contextlib.contextmanager
    def partition(self, node: Node) -> Iterator[None]:
        """Drops the packets between the node and all other nodes. Clients still reach it."""
        ports = ", ".join(str(other.cluster_port) for other in self._groups)
        rules = f"""table {TABLE} {{
            set outgoing {{ type inet_service . inet_service; flags dynamic; }}
            chain output {{
                type filter hook output priority 0
                meta skgid {self._groups[node]} tcp dport {{ {ports} }} \
                    add @outgoing {{ tcp sport . tcp dport }}
            }}
            chain input {{
                type filter hook input priority 0
                tcp sport {node.cluster_port} drop
                tcp dport {node.cluster_port} drop
                tcp sport . tcp dport @outgoing drop
                tcp dport . tcp sport @outgoing drop
            }}
        }}"""
        lab.run("nft", "-f", "-", input=rules)
        try:
            yield
        finally:
            lab.run("nft", f"delete table {TABLE}")
