"""The clusters of benches/streams.py, and the load generator."""

import json
import os
import subprocess
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from kit.cluster import Cluster  # type: ignore[import-not-found]
from kit.stream import Connection, speak_streams  # type: ignore[import-not-found]
from kit.wait import eventually  # type: ignore[import-not-found]

NODES = 3
STREAM = "bench-stream"
# The entry's length and the header of the AMQP 1.0 data section, rounded up to cover chunk headers.
MESSAGE_OVERHEAD_BYTES = 16
RABBITMQ_FIRST_STREAM_PORT = int(os.environ.get("RABBITMQ_FIRST_STREAM_PORT", "35552"))
# Starts the nodes, prints their process IDs, and stops them when its input is closed.
RABBITMQ_SCRIPT = f"""
work=$1 BROKER_NICE=0
fail() {{ echo "$*" >&2; tail -n 20 "$work"/rabbitmq/*/out.log >&2; exit 1; }}
. "$2"
trap rabbitmq_stop EXIT
trap '' PIPE
rabbitmq_install || exit
rabbitmq_start {NODES} </dev/null >&2
echo "${{rabbitmq_pids[@]}}"
read -r _
"""

Report = dict[str, Any]


@dataclass
class Broker:
    """A running cluster."""

    name: str
    directory: Path
    ports: list[int]
    pids: list[int]
    # Waits until the stream is replicated, and returns its leader's port.
    find_leader: Callable[[], int]

    @contextmanager
    def stream(self) -> Iterator[tuple[int, list[int]]]:
        """Creates an empty stream, and yields the ports of its leader and its followers."""
        with connect(self.ports[0]) as client:
            client.create(STREAM, initial_cluster_size=NODES)
        leader = self.find_leader()
        yield leader, [port for port in self.ports if port != leader]
        with connect(self.ports[0]) as client:
            client.delete(STREAM)


def connect(port: int) -> Any:
    return Connection(("127.0.0.1", port), timeout_s=120).login()


@contextmanager
def warren(binary: Path, directory: Path, *first_node_options: str) -> Iterator[Broker]:
    cluster = speak_streams(Cluster(binary, directory, size=NODES))
    cluster.nodes[0].options += first_node_options
    with cluster:
        ports = [node.stream_port for node in cluster.nodes]
        pids = [node.process.pid for node in cluster.nodes]
        yield Broker("Warren", directory, ports, pids, lambda: cluster.leader_of(STREAM).stream_port)


@contextmanager
def rabbitmq(directory: Path, **variables: str) -> Iterator[Broker]:
    """`variables` are passed to rabbitmq.sh."""
    ports = [RABBITMQ_FIRST_STREAM_PORT + index for index in range(NODES)]

    def leader_port() -> int | None:
        with connect(ports[0]) as client:
            metadata = client.metadata(STREAM)
        ((_, _, leader, replicas),) = metadata.streams
        is_replicated = leader in metadata.brokers and len(replicas) == NODES - 1
        return int(metadata.brokers[leader][1]) if is_replicated else None

    with subprocess.Popen(
        ["bash", "-c", RABBITMQ_SCRIPT, "rabbitmq", directory, Path(__file__).with_name("rabbitmq.sh")],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        env=os.environ | variables | {"RABBITMQ_FIRST_STREAM_PORT": str(ports[0])},
        # Ctrl-C must not interrupt the script's cleanup.
        start_new_session=True,
    ) as script:
        assert script.stdout
        pids = [int(pid) for pid in script.stdout.readline().split()]
        if len(pids) != NODES:
            raise RuntimeError("failed to start RabbitMQ")
        with connect(ports[0]) as client:
            name = f"RabbitMQ {client.server_properties['version']}"
        yield Broker(
            name, directory, ports, pids, lambda: eventually(leader_port, "the stream is replicated")
        )


def uri(port: int) -> str:
    return f"rabbitmq-stream://guest:guest@127.0.0.1:{port}"


def bench_command(binary: Path, arguments: str) -> list[str]:
    program = os.environ.get("WARREN_BENCH") or str(binary)
    return [program, "bench", *arguments.split(), "--quiet", "--output", "json"]


def bench(binary: Path, arguments: str) -> Report:
    """Runs `warren bench` and returns its report."""
    report: Report = json.loads(subprocess.check_output(bench_command(binary, arguments)))
    return report


def messages_in(total_bytes: float, size: int) -> int:
    return max(1, int(total_bytes / (size + MESSAGE_OVERHEAD_BYTES)))


def disk_usage(directory: Path, pids: list[int]) -> int:
    """The bytes that the directory's files occupy, including deleted files that the processes keep open."""
    paths = [os.path.join(parent, name) for parent, _, names in os.walk(directory) for name in names]
    for pid in pids:
        for descriptor in Path(f"/proc/{pid}/fd").iterdir():
            with suppress(FileNotFoundError):
                target = os.readlink(descriptor)
                if f"{directory}/" in target and target.endswith(" (deleted)"):
                    paths.append(str(descriptor))
    total = 0
    for path in paths:
        with suppress(FileNotFoundError):
            total += os.stat(path).st_blocks * 512
    return total
