"""What a cluster of three nodes costs: memory and CPU, idle, with a backlog, and after it.

python3 benches/cost.py [--seconds S] [--messages N]: the binary is found as by the tests (WARREN_BIN).
"""

import argparse
import sys
import tempfile
import time
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "tests"))

from kit import amqp
from kit.cluster import Cluster, find_binary

QUEUE = "backlog"
KIB = b"x" * 1024
BATCH = 1000


def show_memory(cluster: Cluster, state: str) -> None:
    print(state)
    for node in cluster.nodes:
        print(f"  {node.name}: {node.resident_bytes() / 2**20:.0f} MiB")


def show_idle_cpu(cluster: Cluster, seconds: float) -> None:
    before = [node.cpu_seconds() for node in cluster.nodes]
    time.sleep(seconds)
    for node, used in zip(cluster.nodes, before, strict=True):
        print(f"  {node.name}: {100 * (node.cpu_seconds() - used) / seconds:.1f} % of a core")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--seconds", type=float, default=10, help="for which the idle nodes are watched")
    parser.add_argument("--messages", type=int, default=50_000, help="of 1 KiB in the backlog")
    given = parser.parse_args()
    binary = find_binary()
    if binary is None:
        sys.exit("no warren binary: run `cargo build --release -p warren` or set WARREN_BIN")
    with tempfile.TemporaryDirectory() as directory, Cluster(binary, directory) as cluster:
        show_memory(cluster, "idle")
        show_idle_cpu(cluster, given.seconds)
        client = amqp.Client(*cluster.addresses()[0]).login()
        client.confirm_channel(1)
        client.declare(1, QUEUE, durable=True)
        for first in range(0, given.messages, BATCH):
            bodies = [KIB] * min(BATCH, given.messages - first)
            client.publish_confirmed(1, "", QUEUE, *bodies, delivery_mode=2)
        show_memory(cluster, f"with {given.messages} messages of 1 KiB")
        client.call(1, "queue.purge", queue=QUEUE)
        show_memory(cluster, "after a purge")


if __name__ == "__main__":
    main()
