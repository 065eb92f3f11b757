"""The faults. Each one asserts that it took effect, and ends with the node running again."""

import random
import signal
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass

from kit.cluster import Node
from kit.plain import operations
from kit.plain.checks import Impact
from kit.plain.round import Round
from kit.wait import eventually

from .deployment import RECOVERY_TIMEOUT_S, Deployment, process_of


def kill(node: Node, outage_s: float) -> None:
    node.kill()
    status = process_of(node).returncode
    assert status == -signal.SIGKILL, f"the node had already exited with status {status}"
    _stay_down(node, outage_s)
    node.start()


def shut_down(node: Node, outage_s: float) -> None:
    status = node.stop()
    assert status == 0, f"the shutdown ended with status {status}"
    _stay_down(node, outage_s)
    node.start()


def pause(node: Node, outage_s: float) -> None:
    node.pause()
    _stay_down(node, outage_s)
    node.resume()


def replace_disk(node: Node, outage_s: float) -> None:
    before = _member(node, node)["node_id"]
    node.kill()
    node.wipe()
    _stay_down(node, outage_s)
    node.start()
    eventually(lambda: _member(node, node)["node_id"] != before, "it has a new id", RECOVERY_TIMEOUT_S, 1)


def _stay_down(node: Node, outage_s: float) -> None:
    peer = node.cluster.running()[0]
    eventually(lambda: not _member(peer, node)["running"], "a peer reports the node as down", 60, 0.5)
    time.sleep(outage_s)


def _member(observer: Node, node: Node) -> dict[str, object]:
    members = [member for member in observer.http("/api/nodes", 20) if member["name"] == node.name]
    assert len(members) == 1, members
    return dict(members[0])


def drain(node: Node, _outage_s: float) -> None:
    operations.drain("warren nodes drain", node, node.cluster.binary, node.data_path)


def maintenance_mode(node: Node, _outage_s: float) -> None:
    operations.drain("rabbitmq-upgrade drain", node, node.cluster.binary, node.data_path)


@dataclass(frozen=True)
class Fault:
    """`kind` is one of `IMPACTS`."""

    kind: str
    node: Node
    outage_s: float

    def inject(self, deployment: Deployment, clients: Round) -> None:
        if self.kind != PARTITION:
            _INJECTORS[self.kind](self.node, self.outage_s)
            return
        assert deployment.firewall
        peer = next(node for node in self.node.cluster.nodes if node is not self.node)
        partition = deployment.firewall.partition(self.node)
        operations.partition_metadata_leader(
            self.node, peer, partition, clients.expect_progress_on_other_nodes
        )


PARTITION = "partition"
IMPACTS = {
    "kill": Impact.FAILURE,
    "shut-down": Impact.RESTART,
    "pause": Impact.FAILURE,
    "replace-disk": Impact.FAILURE,
    "drain": Impact.NONE,
    "maintenance-mode": Impact.NONE,
    PARTITION: Impact.LONG_PARTITION,
}
_INJECTORS: dict[str, Callable[[Node, float], None]] = {
    "kill": kill,
    "shut-down": shut_down,
    "pause": pause,
    "replace-disk": replace_disk,
    "drain": drain,
    "maintenance-mode": maintenance_mode,
}
# These test what clients see, and the standby has none. They choose their own duration.
PRIMARY_ONLY = ("drain", "maintenance-mode", PARTITION)


def schedule(deployment: Deployment, kinds: Sequence[str], seed: int, outage_max_s: float) -> Iterator[Fault]:
    """Endless rounds, each with every kind of fault on both clusters, in a random order."""
    dice = random.Random(seed)
    spared = {
        "kill": deployment.keeps_process,
        "shut-down": deployment.keeps_process,
        "replace-disk": deployment.keeps_disk,
    }
    pairs = [(kind, deployment.primary) for kind in kinds]
    pairs += [(kind, deployment.standby) for kind in kinds if kind not in PRIMARY_ONLY]
    while True:
        for kind, cluster in dice.sample(pairs, len(pairs)):
            nodes = [node for node in cluster.nodes if node not in spared.get(kind, [])]
            if kind == PARTITION:
                operations.wait_for_preferred_leaders(nodes[0])
                nodes = [cluster.node(operations.metadata_leader(nodes[0]))]
            yield Fault(kind, dice.choice(nodes), dice.uniform(0, outage_max_s))
