"""What the processes of a cluster use: CPU, memory, syncs, disk writes and traffic."""

import os
import re
import struct
import subprocess
import time
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

# The layout and the mode of tests/faults/chaos/faultdisk.c: mode, delay in ms, number of syncs.
CONTROL, SYNC_SLOW = struct.Struct("=IIQ"), 4
SECTOR_BYTES = 512


class Disk:
    """Delays and counts the syncs of all files below a directory, in processes that preload faultdisk.c."""

    CONTROL_FILE = "faultdisk.control"

    def __init__(self, directory: Path) -> None:
        self.control = directory / self.CONTROL_FILE
        self.control.write_bytes(CONTROL.pack(SYNC_SLOW, 0, 0))

    @classmethod
    def variables(cls, directory: Path) -> dict[str, str]:
        """The environment of a process that sees the directory under this name."""
        return {
            "WARREN_FAULTDISK": str(directory / cls.CONTROL_FILE),
            "WARREN_FAULTDISK_DIR": f"{directory}/",
        }

    def set_delay(self, delay_ms: int) -> None:
        with self.control.open("r+b") as file:
            file.write(struct.pack("=II", SYNC_SLOW, delay_ms))

    def syncs(self) -> int:
        return int(CONTROL.unpack(self.control.read_bytes())[2])

    def written_bytes(self) -> int:
        """What all processes have written to the directory's block device, or 0 if it has none."""
        device = self.control.stat().st_dev
        counters = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat")
        return int(counters.read_text().split()[6]) * SECTOR_BYTES if counters.exists() else 0


@dataclass
class Usage:
    """Totals over all nodes."""

    seconds: float
    cpu_s: float
    switches: float
    syncs: float
    # The kernel charges a process a whole page cache folio for each write, which can be 200 times too much.
    process_written_bytes: float
    device_written_bytes: float
    link_bytes: float

    @property
    def cpu_percent(self) -> float:
        return self.cpu_s / self.seconds * 100


class Meter:
    """Measures from its creation. A killed node or a closed connection keeps its last reading."""

    def __init__(self, nodes: Sequence[Any], disk: Disk) -> None:
        self.nodes, self.disk = nodes, disk
        self.cpu_s: dict[int, float] = {}
        self.written_bytes: dict[int, int] = {}
        self.switches: dict[str, int] = {}
        self.links: dict[str, int] = {}
        self.read_links()
        self.before = self.read_processes()

    def usage(self) -> Usage:
        # Listing the sockets is slow, so it stays outside the measured time.
        after = self.read_processes()
        self.read_links()
        after.link_bytes = sum(self.links.values())
        return Usage(**{key: value - getattr(self.before, key) for key, value in vars(after).items()})

    def read_links(self) -> None:
        self.links |= accepted_connections([node.cluster_port for node in self.nodes])

    def read_processes(self) -> Usage:
        for node in filter(lambda node: node.running, self.nodes):
            pid = node.process.pid
            self.cpu_s[pid], self.written_bytes[pid] = cpu_s(node), proc_field(node, "io", "write_bytes")
            for thread in Path(f"/proc/{pid}/task").iterdir():
                with suppress(OSError):
                    self.switches[thread.name] = int((thread / "schedstat").read_text().split()[2])
        return Usage(
            seconds=time.monotonic(),
            cpu_s=sum(self.cpu_s.values()),
            switches=sum(self.switches.values()),
            syncs=self.disk.syncs(),
            process_written_bytes=sum(self.written_bytes.values()),
            device_written_bytes=self.disk.written_bytes(),
            link_bytes=sum(self.links.values()),
        )


def cpu_s(*nodes: Any) -> float:
    """Linux's per-process clock is more precise than /proc/PID/stat."""
    return sum(time.clock_gettime(~node.process.pid << 3 | 2) for node in nodes)


def memory_bytes(*nodes: Any, field: str = "VmRSS") -> int:
    """The resident (VmRSS), peak (VmHWM) or private (RssAnon) memory of the nodes that are running."""
    return sum(proc_field(node, "status", field) for node in nodes if node.running) * 1024


def reset_peak_memory(*nodes: Any) -> None:
    """Lowers each running node's VmHWM to its resident memory."""
    for node in filter(lambda node: node.running, nodes):
        Path(f"/proc/{node.process.pid}/clear_refs").write_text("5")


def proc_field(node: Any, file: str, field: str) -> int:
    return int(Path(f"/proc/{node.process.pid}/{file}").read_text().partition(f"\n{field}:")[2].split()[0])


def accepted_connections(ports: list[int]) -> dict[str, int]:
    """The TCP payload, in both directions, of each open connection that these ports have accepted."""
    condition = " or ".join(f"sport = :{port}" for port in ports)
    command = ["ss", "--tcp", "--info", "--numeric", "--oneline", "--no-header", "state", "established"]
    lines = subprocess.check_output([*command, f"( {condition} )"], text=True).splitlines()
    return {
        " ".join(line.split()[2:4]): sum(map(int, re.findall(r"bytes_(?:acked|received):(\d+)", line)))
        for line in lines
    }
