"""The faults. Each one asserts that it took effect, and ends with the node running again."""

import random
import signal
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass

from kit.cluster import Node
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


@dataclass(frozen=True)
class Fault:
    inject: Callable[[Node, float], None]
    node: Node
    outage_s: float


def schedule(deployment: Deployment, seed: int, outage_max_s: float) -> Iterator[Fault]:
    """Endless rounds, each with every kind of fault on both clusters, in a random order."""
    dice = random.Random(seed)
    spared = {
        kill: deployment.keeps_process,
        shut_down: deployment.keeps_process,
        pause: [],
        replace_disk: deployment.keeps_disk,
    }
    pairs = [(kind, cluster) for kind in spared for cluster in (deployment.primary, deployment.standby)]
    while True:
        for kind, cluster in dice.sample(pairs, len(pairs)):
            nodes = [node for node in cluster.nodes if node not in spared[kind]]
            yield Fault(kind, dice.choice(nodes), dice.uniform(0, outage_max_s))
