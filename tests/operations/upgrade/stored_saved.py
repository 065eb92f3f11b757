"""Two stopped nodes, one of which has saved a transient backlog: stored by one build, and opened by a later
one."""

import tarfile
from pathlib import Path

from kit.cluster import Cluster

from .stored import body, connect, durable

# Each node stores the other's address, so these ports are fixed. `free_port` never returns them.
PORTS = (19674, 19675)
QUEUE = "saved"
MESSAGES = 50


def two_nodes(binary: Path, directory: Path) -> Cluster:
    """Returns the cluster, which is not started."""
    cluster = Cluster(binary, directory, size=len(PORTS))
    for node, port in zip(cluster.nodes, PORTS, strict=True):
        node.cluster_port = port
    return cluster


def saved_files(cluster: Cluster) -> list[Path]:
    return [path for node in cluster.nodes for path in node.data_path.glob("saved-messages/*")]


def record(binary: Path, directory: Path, target: Path) -> None:
    """Writes an archive with the data directories. The first message has been delivered once."""
    with two_nodes(binary, directory) as cluster:
        host, other = cluster.nodes
        with connect(host) as connection:
            channel = connection.channel()
            channel.confirm_delivery()
            channel.queue_declare(QUEUE)
            for number in range(MESSAGES):
                channel.basic_publish("", QUEUE, body(QUEUE, number), durable(number))
            channel.basic_get(QUEUE)
        # No node is left to take the queue.
        assert other.stop() == host.stop() == 0
        assert saved_files(cluster)
        with tarfile.open(target, "w:xz") as archive:
            for node in cluster.nodes:
                archive.add(node.data_path, node.name)
