"""Measures the memory of a deep backlog on three nodes, and what a restarted follower receives.

WARREN_BIN is the broker's binary. Intermediate results go to stderr.
"""

import argparse
import re
import subprocess
import sys
import time
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "tests"))

from cluster_load import QUORUM, TIMEOUT_S, connect, progress, start_cluster
from faults.shapes.load import await_confirms  # type: ignore[import-not-found]
from kit.cluster import Cluster, Node  # type: ignore[import-not-found]
from kit.wait import eventually  # type: ignore[import-not-found]

QUEUES, BODY_BYTES, BATCH = 100, 100, 10_000
SETTLE_S = 10
# More than the log that a leader retains for a follower, so that the follower needs a snapshot.
MISSED_MIB = 100
SHARDS = 16


def fill(cluster: Cluster, messages: int) -> None:
    """Publishes to all queues in turn, which gives the largest index."""
    client = connect(cluster.nodes[0])
    client.call(1, "confirm.select")
    body = bytes(BODY_BYTES)
    one_each = b"".join(client.publish_bytes(1, "", f"q{n}", body, delivery_mode=2) for n in range(QUEUES))
    for sent in range(0, messages, BATCH):
        client.send_bytes(one_each * (BATCH // QUEUES))
        await_confirms(client, sent, sent + BATCH)
    client.close()


def private_memory(node: Node) -> int:
    status = Path(f"/proc/{node.process.pid}/status").read_text()
    return int(status.partition("RssAnon:")[2].split()[0]) * 1024


def received_bytes(node: Node) -> int:
    """The total of the node's open TCP connections."""
    sockets = subprocess.check_output(["ss", "--tcp", "--info", "--processes", "--oneline"], text=True)
    own = "\n".join(line for line in sockets.splitlines() if f"pid={node.process.pid}," in line)
    return sum(map(int, re.findall(r"bytes_received:(\d+)", own)))


def restart_follower(cluster: Cluster) -> int:
    """Stops a node while every shard has traffic, and returns what it receives until it has caught up."""
    follower, client = cluster.nodes[2], connect(cluster.nodes[0])
    client.call(1, "confirm.select")
    follower.stop()
    for shard in range(SHARDS):
        client.declare(1, f"busy{shard}", durable=True, arguments=QUORUM)
    for shard in range(SHARDS):
        for _ in range(MISSED_MIB):
            client.publish_confirmed(1, "", f"busy{shard}", bytes(1 << 20))
        client.call(1, "queue.purge", queue=f"busy{shard}")
    time.sleep(SETTLE_S)
    follower.start()
    follower.wait_ready(TIMEOUT_S)
    eventually(lambda: all(shard["settled"] for shard in cluster.shards()), "it has caught up", TIMEOUT_S, 1)
    snapshots = sum(node.log_path.read_text().count("sending a snapshot") for node in cluster.nodes)
    progress(f"the leaders have sent {snapshots} snapshots")
    return received_bytes(follower)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--millions", type=int, nargs="+", default=[5, 50], help="the depths [default: 5 50]")
    parser.add_argument("--with-cache", action="store_true", help="keep the default message cache")
    arguments = parser.parse_args()
    options = [] if arguments.with_cache else ["--cache-bytes", f"{1 << 20}"]
    with start_cluster(3, options=options) as cluster:
        client, stored = connect(cluster.nodes[0]), 0
        for number in range(QUEUES):
            client.declare(1, f"q{number}", durable=True, arguments=QUORUM)
        for millions in [0, *sorted(arguments.millions)]:
            fill(cluster, millions * 10**6 - stored)
            stored = millions * 10**6
            time.sleep(SETTLE_S)
            memory = sum(map(private_memory, cluster.nodes))
            print(f"{millions} million messages: {memory / 1e6:.0f} MB on three nodes", flush=True)
        received = restart_follower(cluster)
        print(
            f"a follower received {received / 1e6:.0f} MB beside {stored * BODY_BYTES / 1e6:.0f} MB of bodies"
        )
        count = sum(client.ready(1, f"q{number}") for number in range(QUEUES))
        if count != stored:
            sys.exit(f"the queues have {count} of {stored} messages")


if __name__ == "__main__":
    main()
