"""The counters of a cluster for benches/everyday.py: CPU, syncs, disk writes, memory and traffic."""

import os
import re
import signal
import struct
import subprocess
import time
from pathlib import Path
from typing import Any

# The layout and the mode of tests/faults/chaos/faultdisk.c: mode, delay in ms, number of syncs.
CONTROL, SYNC_SLOW = struct.Struct("=IIQ"), 4
SECTOR_BYTES = 512

Figures = dict[str, Any]


class Disk:
    """Delays and counts the syncs of all files below a directory, in processes that preload faultdisk.c."""

    def __init__(self, directory: Path) -> None:
        self.control = directory / "faultdisk.control"
        self.control.write_bytes(CONTROL.pack(SYNC_SLOW, 0, 0))
        self.variables = {"WARREN_FAULTDISK": str(self.control), "WARREN_FAULTDISK_DIR": f"{directory}/"}

    def set_delay(self, delay_ms: int) -> None:
        with self.control.open("r+b") as file:
            file.write(struct.pack("=II", SYNC_SLOW, delay_ms))

    def syncs(self) -> int:
        return int(CONTROL.unpack(self.control.read_bytes())[2])

    def written_bytes(self) -> int | None:
        """What all processes have written to the directory's block device, if it has one."""
        device = self.control.stat().st_dev
        counters = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat")
        return int(counters.read_text().split()[6]) * SECTOR_BYTES if counters.exists() else None


class Meter:
    """Totals over all nodes. A killed node or a closed connection keeps its last reading."""

    def __init__(self, pids: list[int], cluster_ports: list[int], disk: Disk) -> None:
        self.pids, self.cluster_ports, self.disk = pids, cluster_ports, disk
        self.running = set(pids)
        self.processes: dict[int, Figures] = {}
        self.links: dict[str, int] = {}
        self.before: Figures = {}

    def begin(self) -> None:
        self.links |= accepted_connections(self.cluster_ports)
        self.before = self.totals() | {"link_bytes": sum(self.links.values())}

    def end(self) -> Figures:
        """What the nodes have used since `begin`, and their resident memory."""
        after = self.totals()
        self.links |= accepted_connections(self.cluster_ports)
        after["link_bytes"] = sum(self.links.values())
        memory = sum(proc_field(pid, "status", "VmRSS") for pid in self.running) * 1024
        return {key: value - self.before[key] for key, value in after.items()} | {"memory_bytes": memory}

    def kill(self, node: int) -> None:
        self.links |= accepted_connections(self.cluster_ports)
        self.totals()
        self.running.remove(self.pids[node])
        os.kill(self.pids[node], signal.SIGKILL)

    def totals(self) -> Figures:
        for pid in self.running:
            self.processes[pid] = {
                # Linux's per-process clock is more precise than /proc/PID/stat.
                "cpu_s": time.clock_gettime(~pid << 3 | 2),
                "disk_bytes": proc_field(pid, "io", "write_bytes"),
            }
        sums = {key: sum(one[key] for one in self.processes.values()) for key in ("cpu_s", "disk_bytes")}
        # A process is charged a whole page cache folio for each write, which can be 200 times too much.
        sums["disk_bytes"] = self.disk.written_bytes() or sums["disk_bytes"]
        return sums | {"syncs": self.disk.syncs(), "metered_s": time.monotonic()}


def proc_field(pid: int, file: str, field: str) -> int:
    return int(Path(f"/proc/{pid}/{file}").read_text().partition(f"\n{field}:")[2].split()[0])


def accepted_connections(ports: list[int]) -> dict[str, int]:
    """The TCP payload, in both directions, of each open connection that these ports have accepted."""
    condition = " or ".join(f"sport = :{port}" for port in ports)
    command = ["ss", "--tcp", "--info", "--numeric", "--oneline", "--no-header", "state", "established"]
    lines = subprocess.check_output([*command, f"( {condition} )"], text=True).splitlines()
    return {
        " ".join(line.split()[2:4]): sum(map(int, re.findall(r"bytes_(?:acked|received):(\d+)", line)))
        for line in lines
    }
