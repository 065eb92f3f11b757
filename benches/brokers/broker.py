"""A running cluster of any broker, and the load generator's runs against it."""

import hashlib
import json
import subprocess
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from kit import amqp

from ..meter import Disk, Meter
from .tools import Tools

KINDS = {"warren": "Warren", "rabbitmq": "RabbitMQ", "nats": "NATS"}
TIMEOUT_S = 300
QUORUM = {"x-queue-type": "quorum"}
# The first queue of `Broker.load`.
QUEUE = "bench-0"

# The JSON that the load generator prints.
Report = dict[str, Any]


class InvalidRunError(Exception):
    """The broker lost, duplicated or reordered messages, or the load was not the planned one."""


def require(condition: object, problem: str) -> None:
    if not condition:
        raise InvalidRunError(problem)


@dataclass(frozen=True)
class Contender:
    """A build of Warren, or another broker."""

    kind: str
    name: str
    binary: Path | None = None
    # Distinguishes the saved results of different builds.
    digest: str = ""

    @classmethod
    def build(cls, binary: Path) -> "Contender":
        with binary.open("rb") as file:
            digest = hashlib.file_digest(file, "sha256").hexdigest()[:16]
        return cls("warren", str(binary), binary.resolve(), f"@{digest}")


@dataclass(frozen=True)
class Layout:
    """The cluster that a case needs."""

    nodes: int = 3
    # Consecutive runs with this layout use the same cluster.
    is_shared: bool = False
    # Listeners besides AMQP: the keys of `rabbitmq.PROTOCOLS`. Each node gets an attribute `NAME_port`.
    protocols: tuple[str, ...] = ()
    # Whether `Broker.disk` counts and delays the syncs.
    has_slow_disk: bool = False
    # The delay between nodes.
    round_trip_ms: float = 0
    connections_max: int | None = None
    # RabbitMQ's plugins besides those of the listeners.
    plugins: tuple[str, ...] = ()
    # The rest applies only to Warren.
    # Each run gets a new cluster even if the layout is shared, so that its memory is that of one run.
    is_fresh: bool = False
    is_encrypted: bool = True
    options: tuple[str, ...] = ()

    @property
    def has_tls(self) -> bool:
        return bool({"amqps", "mqtts"} & set(self.protocols))


@dataclass
class Broker:
    kind: str
    directory: Path
    # The kit's nodes, or others with the same ports and methods.
    nodes: list[Any]
    disk: Disk
    tools: Tools
    # The kit's cluster, if this is Warren.
    cluster: Any = None

    def meter(self) -> Meter:
        return Meter(self.nodes, self.disk)

    def uris(self, nodes: Sequence[Any]) -> str:
        scheme = "nats://" if self.kind == "nats" else "amqp://guest:guest@"
        return ",".join(f"{scheme}127.0.0.1:{node.amqp_port}" for node in nodes)

    def command(self, arguments: str) -> list[str]:
        pids = ",".join(str(node.process.pid) for node in self.nodes if node.running)
        common = ["--quiet", "--output", "json", "--pids", pids]
        return [*self.tools.generator(self.kind), *arguments.split(), *common]

    def bench(self, arguments: str) -> Report:
        """Runs the load generator, and fails unless every message has arrived once and in order."""
        done = subprocess.run(self.command(arguments), capture_output=True, text=True, check=False)
        require(done.returncode == 0, f"`{arguments}` exited with {done.returncode}: {done.stderr.strip()}")
        return checked(json.loads(done.stdout))

    def load(self, nodes: Sequence[Any], arguments: str) -> Report:
        """Sends persistent messages through quorum queues, with the clients on these nodes."""
        # The cluster is the benchmark's own, and the cases look for the queues by name.
        common = "--queue-type quorum --persistent --queue-prefix bench --force"
        return self.bench(f"run {common} --uris {self.uris(nodes)} {arguments}")

    def next_leader(self) -> Any:
        """The node that will lead the next queue that is declared on it."""
        if not self.cluster:
            return self.nodes[0]
        # A new queue goes to the shard with the fewest queues, so it takes the place of the probe.
        client = connect(self.nodes[0])
        client.declare(1, "probe", durable=True, arguments=QUORUM)
        leader = self.cluster.leader_of("probe", TIMEOUT_S)
        client.call(1, "queue.delete", queue="probe")
        client.close()
        return leader

    def restart(self) -> None:
        """Kills all nodes at once and starts them, without waiting until they are ready."""
        for node in self.nodes:
            node.process.kill()
        for node in self.nodes:
            node.process.wait()
        for node in self.nodes:
            node.start()


def checked(report: Report) -> Report:
    require(report.get("ending", "complete") == "complete", f"the run ended as '{report.get('ending')}'")
    require(not report.get("lost"), f"{report.get('lost')} messages were lost")
    for name in ("duplicates_unflagged", "out_of_order", "nacked"):
        require(not (count := report.get("counts", {}).get(name)), f"{name}: {count}")
    return report


def connect(node: Any) -> Any:
    """Returns an AMQP 0-9-1 client with channel 1 open."""
    client = amqp.Client(*node.address, timeout_s=TIMEOUT_S).login()
    client.channel(1)
    return client
