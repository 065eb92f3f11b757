"""A Warren node with the same interface as the kit's RabbitMQ node."""

import contextlib
import os
import subprocess
from collections.abc import Iterable, Iterator
from pathlib import Path

from kit.cluster import Cluster, Node, free_port
from kit.rabbitmq import RabbitMQ


class Warren:
    name = "warren"

    def __init__(self, node: Node) -> None:
        self.node, self.node_name, self.directory = node, node.name, node.directory
        self.address, self.amqp_port = node.address, node.amqp_port
        self.http_port, self.metrics_port = node.http_port, node.metrics_port
        self.mqtt_port, self.stomp_port, self.stream_port = free_port(), free_port(), free_port()

    def tool(self, program: str, *arguments: str, stdin: str = "") -> subprocess.CompletedProcess[str]:
        """Runs a tool such as `rabbitmqctl`. Name files relative to `directory`."""
        return subprocess.run(
            [self.node.cluster.binary, program, *arguments],
            cwd=self.directory,
            env=os.environ | {"WARREN_DATA_DIR": str(self.node.data_path)},
            input=stdin,
            capture_output=True,
            text=True,
            timeout=300,
            check=False,
        )


Broker = RabbitMQ | Warren


@contextlib.contextmanager
def running_warren(binary: Path, directory: Path, options: Iterable[str] = ()) -> Iterator[Warren]:
    cluster = Cluster(binary.resolve(), directory, size=1)
    warren = Warren(cluster.nodes[0])
    warren.node.options = [
        f"--mqtt-listen=127.0.0.1:{warren.mqtt_port}",
        f"--stomp-listen=127.0.0.1:{warren.stomp_port}",
        f"--stream-listen=127.0.0.1:{warren.stream_port}",
        *options,
    ]
    with cluster:
        yield warren
