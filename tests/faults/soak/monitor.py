"""Samples the nodes' resource usage, and searches their logs for panics."""

import contextlib
import os
import shutil
from collections import defaultdict
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from kit import metrics
from kit.cluster import Node

from . import growth
from .deployment import Deployment, process_of

MIB = 2**20
LOG_MAX_BYTES = 64 * MIB


def memory_mib(node: Node) -> float:
    # The rest of the resident memory is mapped files, which the kernel can drop.
    lines = Path(f"/proc/{process_of(node).pid}/status").read_text().splitlines()
    return sum(int(line.split()[1]) for line in lines if line.startswith(("RssAnon:", "VmSwap:"))) / 1024


def disk_mib(node: Node) -> float:
    blocks = {}
    for directory, _, names in os.walk(node.data_path):
        for name in names:
            with contextlib.suppress(FileNotFoundError):
                status = os.stat(Path(directory, name))
                # Body files are hard links to log segments.
                blocks[status.st_ino] = status.st_blocks
    return sum(blocks.values()) * 512 / MIB


def open_files(node: Node) -> float:
    return len(os.listdir(f"/proc/{process_of(node).pid}/fd"))


def metric_series(node: Node) -> float:
    return len(metrics.SAMPLE.findall(metrics.fetch(node, "/metrics/per-object")))


@dataclass(frozen=True)
class Measure:
    """`allowance` is the growth that is tolerated, however long the run is."""

    name: str
    read: Callable[[Node], float]
    allowance: float


MEASURES = (
    Measure("memory (MiB)", memory_mib, 16),
    # Four log segments.
    Measure("disk (MiB)", disk_mib, 64),
    Measure("open files", open_files, 16),
    # Clients move between nodes, and each has a few dozen series.
    Measure("metric series", metric_series, 300),
)


class Monitor:
    """Every sample is also appended to `samples.csv`."""

    def __init__(self, deployment: Deployment) -> None:
        self.deployment = deployment
        self.series: dict[tuple[str, Measure], growth.Series] = defaultdict(growth.Series)
        self._log_offsets: dict[str, int] = defaultdict(int)

    def sample(self, elapsed_s: float) -> None:
        deployment = self.deployment
        with (deployment.directory / "samples.csv").open("a") as file:
            for name, node in self.deployment.nodes.items():
                for measure in MEASURES:
                    value = measure.read(node)
                    file.write(f"{elapsed_s:.0f},{name},{measure.name},{value:.1f}\n")
                    if node in (
                        deployment.keeps_disk if measure.read is disk_mib else deployment.keeps_process
                    ):
                        self.series[name, measure].add(value)

    def check_nodes(self) -> None:
        for name, node in self.deployment.nodes.items():
            assert node.running, (
                f"{name} exited with status {process_of(node).returncode}:\n{node.log_tail()}"
            )
            with node.log_path.open("rb") as log:
                log.seek(self._log_offsets[name])
                for line in log:
                    assert b"panicked" not in line, f"{name} panicked: {line.decode(errors='replace')}"
                self._log_offsets[name] = log.tell()
            if self._log_offsets[name] > LOG_MAX_BYTES:
                shutil.copy(node.log_path, node.log_path.with_suffix(".previous.log"))
                os.truncate(node.log_path, 0)
                self._log_offsets[name] = 0
