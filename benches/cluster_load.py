"""Warren clusters on loopback and `warren bench` runs."""

import json
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any

sys.path.append(str(Path(__file__).resolve().parents[1] / "tests"))

from kit import amqp  # type: ignore[import-not-found]
from kit.cluster import Cluster, Node, find_binary  # type: ignore[import-not-found]
from kit.wait import eventually  # type: ignore[import-not-found]

TIMEOUT_S = 300
QUORUM = {"x-queue-type": "quorum"}

Report = dict[str, Any]


@contextmanager
def start_cluster(size: int, secured: bool = False, options: Sequence[str] = ()) -> Iterator[Cluster]:
    """Starts the binary in WARREN_BIN, and waits until the leaders are balanced."""
    binary = find_binary()
    if binary is None:
        sys.exit("no warren binary: run `cargo build --release -p warren` and set WARREN_BIN")
    # Stops the nodes and deletes their data on SIGTERM too.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    progress(f"starting {size} nodes of {binary}")
    with tempfile.TemporaryDirectory() as directory:
        cluster = Cluster(binary, directory, size=size, secured=secured)
        for node in cluster.nodes:
            node.options += options

        def is_balanced() -> bool:
            return all(
                shard["settled"] and shard["leader"] == shard["preferred"] for shard in cluster.shards()
            )

        try:
            cluster.start()
            eventually(is_balanced, "every shard has its preferred leader", TIMEOUT_S, every_s=0.5)
            yield cluster
        finally:
            cluster.destroy()


def connect(node: Node) -> Any:
    """Returns an AMQP 0-9-1 client with channel 1 open."""
    client = amqp.Client(*node.address, timeout_s=TIMEOUT_S).login()
    client.channel(1)
    return client


def next_leader(cluster: Cluster) -> Node:
    """Returns the leader of the next queue to be declared, which goes to the shard with the fewest queues."""
    client = connect(cluster.nodes[0])
    client.declare(1, "probe", durable=True, arguments=QUORUM)
    leader = cluster.leader_of("probe", TIMEOUT_S)
    client.call(1, "queue.delete", queue="probe")
    client.close()
    return leader


def run_load(cluster: Cluster, nodes: list[Node], arguments: str) -> Report:
    """Runs `warren bench run` with persistent messages and quorum queues, with clients on these nodes."""
    uris = ",".join(f"amqp://guest:guest@127.0.0.1:{node.amqp_port}" for node in nodes)
    pids = ",".join(str(node.process.pid) for node in cluster.nodes)
    common = f"bench run --quiet --output json --queue-type quorum --persistent --uris {uris} --pids {pids}"
    # The cluster is the benchmark's own, and its scripts look for the queues by name.
    common += " --queue-prefix bench --force"
    report: Report = json.loads(subprocess.check_output([cluster.binary, *f"{common} {arguments}".split()]))
    return report


def cpu_seconds(cluster: Cluster) -> float:
    """The CPU time of all nodes. Linux's per-process clock is more precise than /proc/PID/stat."""
    return sum(time.clock_gettime(~node.process.pid << 3 | 2) for node in cluster.nodes)


def idle_cpu_percent(cluster: Cluster, seconds: float) -> float:
    """The CPU usage of all nodes without any load, in percent of one core."""
    before = cpu_seconds(cluster)
    time.sleep(seconds)
    return (cpu_seconds(cluster) - before) / seconds * 100


def progress(text: str) -> None:
    print(f"{time.strftime('%H:%M:%S')} {text}", file=sys.stderr, flush=True)
