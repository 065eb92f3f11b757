"""Proxies between the nodes of one cluster, which can partition or delay any pair of nodes."""

import contextlib
import os
import re
import socket
import time
from pathlib import Path

from .balancer import Balancer

TCP_ESTABLISHED = 1


class Network(contextlib.ExitStack):
    """Create it before the nodes start."""

    def __init__(self, cluster):
        super().__init__()
        self.partitioned, self.delays_s = [], {}
        self.callback(self.heal)
        for node in cluster.nodes:
            node.advertised = f"127.0.0.1:{self.enter_context(_Proxy(self, node)).port}"

    def partition(self, one, other):
        """Stalls the connections between two nodes, as a firewall that drops packets does."""
        self.partitioned.append({one, other})

    def heal(self):
        self.partitioned, self.delays_s = [], {}


class _Proxy(Balancer):
    def __init__(self, network, node):
        super().__init__([node.cluster_port])
        self.network, self.node, self._ends, self._sockets = network, node, {}, ""

    def _forward(self, client, ports):
        with contextlib.suppress(OSError):
            # Reading the table is slow on a busy machine, so one read serves all waiting connections.
            caller = self._caller(client)
            if not caller and client.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 1)[0] == TCP_ESTABLISHED:
                self._sockets = Path("/proc/net/tcp").read_text()
                caller = self._caller(client)
            if caller:
                self._ends[client] = {caller, self.node}
                super()._forward(client, ports)
                return
        client.close()

    def _caller(self, client):
        """All nodes connect from the same address, so only the socket's owner identifies the caller."""
        remote = _remote_socket(client, self._sockets)
        nodes = self.node.cluster.running() if remote else []
        return next((node for node in nodes if remote in _open_files(node.process.pid)), None)

    def _copy(self, source, target):
        self._ends[target] = self._ends.get(target) or self._ends[source]
        super()._copy(source, target)

    def _send(self, target, data):
        ends = self._ends[target]
        while ends in self.network.partitioned:
            time.sleep(0.05)
        time.sleep(sum(self.network.delays_s.get(node, 0) for node in ends))
        super()._send(target, data)


def _remote_socket(connection, sockets):
    """The other end of a loopback connection, as `_open_files` names it."""
    ports = rf":{connection.getpeername()[1]:04X} \w+:{connection.getsockname()[1]:04X}"
    found = re.search(rf"{ports}(?: +\S+){{6}} +(\d+)", sockets)
    return found and f"socket:[{found[1]}]"


def _open_files(pid):
    for path in Path(f"/proc/{pid}/fd").iterdir():
        with contextlib.suppress(OSError):
            yield os.readlink(path)
