"""The primary and the standby cluster, and TLS connections to their nodes."""

import contextlib
import math
import socket
import ssl
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from kit import standby
from kit.certificates import Authority
from kit.cluster import Cluster, Node, free_port
from kit.wait import eventually

from .firewall import Firewall

LISTENERS = ("amqps", "mqtts", "stomps", "stream-tls")
CLIENT_TIMEOUT_S = 20.0
RECOVERY_TIMEOUT_S = 180.0
CERTIFICATE_DAYS = 365


class Deployment(contextlib.ExitStack):
    """Two clusters of three nodes, which encrypt all traffic except HTTP.

    There is a `firewall` only if the process has its own network namespace (`is_isolated`)."""

    def __init__(self, binary: Path, directory: Path, is_isolated: bool) -> None:
        super().__init__()
        self.directory = directory
        # The faults wait for the preferred leaders, which the workloads would draw away.
        self.primary: Cluster = standby.cluster(binary, directory / "primary").without_locality()
        self.standby: Cluster = standby.cluster(binary, directory / "standby").without_locality()
        self.nodes: dict[str, Node] = {
            f"{cluster.directory.name}/{node.name}": node
            for cluster in (self.primary, self.standby)
            for node in cluster.nodes
        }
        # A restart would hide a leak of memory, and a new disk a leak of disk space.
        self.keeps_process = [*self.primary.nodes[:1], *self.standby.nodes[:1]]
        self.keeps_disk = [*self.primary.nodes[:2], *self.standby.nodes[:2]]
        self.firewall = Firewall(list(self.nodes.values())) if is_isolated else None
        self._calm_since_s = 0.0
        authority = Authority(directory, days=CERTIFICATE_DAYS)
        certificate, key = authority.issue("server", "/CN=localhost", days=CERTIFICATE_DAYS)
        self._tls = ssl.create_default_context(cafile=authority.path)
        self._ports = {(node, name): free_port() for node in self.nodes.values() for name in LISTENERS}
        for node in self.nodes.values():
            node.options += ["--tls-cert", str(certificate), "--tls-key", str(key)]
            for name in LISTENERS:
                node.options += [f"--{name}-listen", f"127.0.0.1:{self._ports[node, name]}"]

    def start(self) -> None:
        for cluster in self.primary, self.standby:
            self.callback(cluster.destroy)
            cluster.start()
        standby.pair(self.primary, self.standby)

    def name_of(self, node: Node) -> str:
        return next(name for name, known in self.nodes.items() if known is node)

    def address(self, node: Node, listener: str) -> tuple[str, int]:
        return "127.0.0.1", self._ports[node, listener]

    def secure(self, connection: socket.socket) -> ssl.SSLSocket:
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        return self._tls.wrap_socket(connection, server_hostname="localhost")

    def dial(self, node: Node, listener: str) -> ssl.SSLSocket:
        return self.secure(socket.create_connection(self.address(node, listener), CLIENT_TIMEOUT_S))

    @contextlib.contextmanager
    def disturbance(self) -> Iterator[None]:
        """Marks a period in which clients may lose their connections."""
        self._calm_since_s = math.inf
        yield
        self._calm_since_s = time.monotonic()

    def was_calm_since(self, time_s: float) -> bool:
        return self._calm_since_s < time_s

    def wait_healthy(self) -> None:
        """Waits until every shard has three running replicas, and the standby has caught up."""
        for node in self.nodes.values():
            node.wait_ready(RECOVERY_TIMEOUT_S)
            eventually(
                lambda: _sees_full_cluster(node), f"{self.name_of(node)} recovers", RECOVERY_TIMEOUT_S, 1
            )
        standby.wait_for_cut(self.standby, timeout_s=RECOVERY_TIMEOUT_S)

    def promote(self) -> None:
        standby.promote(self.standby)
        self.primary, self.standby = self.standby, self.primary


def process_of(node: Node) -> subprocess.Popen[bytes]:
    process: subprocess.Popen[bytes] | None = node.process
    assert process, f"{node.name} was never started"
    return process


def _sees_full_cluster(node: Node) -> bool:
    members: list[Any] = node.http("/api/nodes")
    assert [member["running"] for member in members] == [True] * 3, members
    for shard in node.http("/api/warren/shards"):
        assert shard["leader"] and shard["settled"] and len(shard["members"]) == 3, shard
    return True
