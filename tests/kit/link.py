"""A link to a cluster's cluster ports that a test can cut."""

import contextlib
import socket

from .balancer import Balancer


class Link(Balancer):
    """Forwards `address` to a cluster's nodes, unless it is cut. `dropped` counts refused connections."""

    def __init__(self, cluster):
        super().__init__([node.cluster_port for node in cluster.nodes])
        self.address = f"127.0.0.1:{self.port}"
        self.is_cut, self.dropped, self._clients, self._is_one_way = False, 0, [], False
        self.on_connect = None

    def cut(self):
        self.is_cut = True
        for client in self._clients:
            with contextlib.suppress(OSError):
                client.shutdown(socket.SHUT_RDWR)

    def drop_responses(self):
        """Lets data reach the cluster, but discards what it sends back. Cut the link before healing it."""
        self._is_one_way = True

    def heal(self):
        self.is_cut = self._is_one_way = False

    def _send(self, target, data):
        if not (self._is_one_way and target in self._clients):
            target.sendall(data)

    def _forward(self, client, ports):
        self._clients.append(client)
        if self.is_cut:
            self.dropped += 1
            client.close()
        else:
            if on_connect := self.on_connect:
                on_connect()
            super()._forward(client, ports)
