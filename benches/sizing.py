"""Measures the figures of docs/production/sizing.md on three encrypted nodes, and prints Markdown tables.

WARREN_BIN is the broker's binary. It needs `ss`, and about 10 GB in $TMPDIR.
"""

import argparse
import time
import urllib.request
from typing import Any

from cluster_load import connect, next_leader, progress, run_load, start_cluster
from everyday_meter import accepted_connections
from targets import markdown

# The leader must stay where it is, so that the clients' position decides the traffic.
OPTIONS = ["--leader-locality=false"]
# Messages per second, body size in bytes, and whether the clients are on the leader's node.
LOADS = [(1_000, 1024, True), (1_000, 1024, False), (10_000, 1024, False), (1_000, 10_240, False)]
BACKLOG_SIZES = [100, 1024]
# Long enough for a checkpoint and a compaction.
SETTLE_S = 20
MIB = 1 << 20


def cpu_seconds(node: Any) -> float:
    return time.clock_gettime(~node.process.pid << 3 | 2)


def syncs(node: Any) -> float:
    with urllib.request.urlopen(f"http://127.0.0.1:{node.metrics_port}/metrics") as response:
        lines = response.read().decode().splitlines()
    return next(float(line.split()[1]) for line in lines if line.startswith("warren_log_syncs_total"))


def stored_bytes(node: Any) -> int:
    """The space that a node's files take, including the write-ahead log."""
    return sum(path.stat().st_blocks * 512 for path in node.data_path.rglob("*"))


def measure_load(cluster: Any, rate: int, size: int, on_leader: bool, seconds: int) -> list[str]:
    leader = next_leader(cluster)
    node = leader if on_leader else next(other for other in cluster.nodes if other is not leader)
    ports = [member.cluster_port for member in cluster.nodes]
    before = [(cpu_seconds(member), syncs(member)) for member in cluster.nodes]
    sent = sum(accepted_connections(ports).values())
    run_load(cluster, [node], f"--rate {rate} --size {size} --messages {rate * seconds} --random-bodies")
    sent = sum(accepted_connections(ports).values()) - sent
    cpu = [cpu_seconds(member) - was for member, (was, _) in zip(cluster.nodes, before, strict=True)]
    synced = max(syncs(member) - was for member, (_, was) in zip(cluster.nodes, before, strict=True))
    return [
        f"{rate:,} per second of {size // 1024} KiB",
        "the leader" if on_leader else "another node",
        f"{max(cpu) / seconds:.2f}",
        f"{sum(cpu) / seconds:.2f}",
        f"{synced / seconds:,.0f}",
        f"{sent / (rate * seconds * size):.1f}",
    ]


def measure_backlog(size: int, messages: int) -> list[str]:
    with start_cluster(3, secured=True, options=OPTIONS) as cluster:
        empty = max(map(stored_bytes, cluster.nodes))
        arguments = f"--publish-only --messages {messages} --size {size} --random-bodies"
        run_load(cluster, [next_leader(cluster)], arguments)
        time.sleep(SETTLE_S)
        stored = max(map(stored_bytes, cluster.nodes)) - empty
        memory = max(node.resident_bytes() for node in cluster.nodes)
    return [f"{messages:,} of {size:,} bytes", f"{stored / messages:,.0f} bytes", f"{memory / MIB:.0f} MiB"]


def measure_connections(cluster: Any, count: int) -> str:
    node = cluster.nodes[0]
    idle = node.resident_bytes()
    clients = [connect(node) for _ in range(count)]
    each = (node.resident_bytes() - idle) / count
    for client in clients:
        client.close()
    return f"An idle node takes {idle / MIB:.0f} MiB, and a connection with a channel {each / 1024:.0f} KiB."


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    add = parser.add_argument
    add("--seconds", type=int, default=10, help="duration of each load [default: 10]")
    add("--messages", type=int, default=2_000_000, help="size of each backlog [default: 2000000]")
    add("--connections", type=int, default=5_000, help="number of connections [default: 5000]")
    options = parser.parse_args()
    with start_cluster(3, secured=True, options=OPTIONS) as cluster:
        connections = measure_connections(cluster, options.connections)
        loads = [measure_load(cluster, *load, options.seconds) for load in LOADS]
    progress("filling the backlogs")
    backlogs = [measure_backlog(size, options.messages) for size in BACKLOG_SIZES]
    columns = [
        "Load",
        "Clients on",
        "Cores: busiest node",
        "All nodes",
        "Syncs per second",
        "Bytes between nodes per body byte",
    ]
    print(markdown(columns, loads), end="\n\n")
    print(
        markdown(["Backlog", "Disk per message and node", "Memory of the largest node"], backlogs), end="\n\n"
    )
    print(connections)


if __name__ == "__main__":
    main()
