"""Runs a shape against small nodes, and checks their memory and disk use."""

import os
import time
from dataclasses import dataclass, field
from pathlib import Path

from kit import checker
from kit.cluster import Cluster, Node
from kit.private_disk import use_private_disk

from .load import Blocked, Load
from .shape import ENVELOPE_BYTES, MIB, Shape, Size

DEFAULT_WATERMARK = 0.6
# The log's limit on a small volume, and the two spare segments.
LOG_BYTES = (256 + 32) * MIB
DISK_FACTOR = 1.5
SETTLE_S = 90


@dataclass
class Outcome:
    failures: list[str] = field(default_factory=list)
    peak_memory: int = 0
    live_bytes: int = 0
    disk_bytes: int = 0


def run(binary: Path, directory: Path, shape: Shape, size: Size) -> Outcome:
    cluster, outcome = Cluster(binary, directory, shape.nodes), Outcome()
    for node in cluster.nodes:
        node.options += ["--memory-high-watermark", f"{int(size.memory * DEFAULT_WATERMARK)}"]
        use_private_disk(node, size.volume // MIB)
    with cluster:
        load = Load(shape, cluster.nodes[0].address)
        try:
            load.declare()
            load.publish()
            load.finish()
            settle(cluster, shape, load, outcome)
        except (Blocked, OSError) as error:
            outcome.failures.append(f"the load did not finish: {error!r}")
        for node in cluster.nodes:
            if not node.running:
                outcome.failures.append(f"{node.name} has exited")
            elif "low on memory" in node.log_path.read_text():
                outcome.failures.append(f"{node.name} raised a memory alarm")
        outcome.peak_memory = max(map(peak_memory, cluster.running()), default=0)
        if outcome.peak_memory > size.memory:
            outcome.failures.append(f"a node took {outcome.peak_memory // MIB} MiB of memory")
        load.close()
    return outcome


def settle(cluster: Cluster, shape: Shape, load: Load, outcome: Outcome) -> None:
    """Waits until every queue has its messages, and the disk use follows them."""
    deadline = time.monotonic() + SETTLE_S
    while True:
        listed = cluster.nodes[0].http("/api/queues?columns=name,messages,messages_delayed", 60)
        counts = {one["name"]: one.get("messages", 0) + one.get("messages_delayed", 0) for one in listed}
        # The broker may close a consumer that has stopped reading, which deletes its exclusive queues.
        names = counts if shape.consumers == "deaf" else load.history.expected_depths
        load.history.depths = {name: counts.get(name) for name in names}
        outcome.live_bytes = sum(counts.values()) * (shape.body_bytes + ENVELOPE_BYTES)
        outcome.disk_bytes = max(map(disk_use, cluster.nodes))
        failures = [violation.text for violation in checker.wrong_depth(load.history)][:3]
        if outcome.disk_bytes > DISK_FACTOR * outcome.live_bytes + LOG_BYTES:
            failures.append(
                f"{outcome.live_bytes // MIB} MiB of messages take {outcome.disk_bytes // MIB} MiB"
            )
        if not failures or time.monotonic() > deadline:
            outcome.failures += failures
            return
        time.sleep(0.5)


def process_path(node: Node) -> Path:
    assert node.process
    return Path(f"/proc/{node.process.pid}")


def disk_use(node: Node) -> int:
    volume = os.statvfs(f"{process_path(node)}/root{node.data_path}")
    return (volume.f_blocks - volume.f_bfree) * volume.f_frsize


def peak_memory(node: Node) -> int:
    return int((process_path(node) / "status").read_text().partition("VmHWM:")[2].split()[0]) * 1024
