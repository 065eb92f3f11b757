"""Measures what idle quorum queues cost on three nodes, and prints a Markdown table with the targets.

The same cluster is measured twice: while it is empty, and after the queues have been declared. WARREN_BIN is
the broker's binary. Intermediate results go to stderr.
"""

import argparse
import math
import os
import socket
import statistics
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "tests"))

from cluster_load import (
    QUORUM,
    TIMEOUT_S,
    Report,
    connect,
    idle_cpu_percent,
    next_leader,
    progress,
    run_load,
    start_cluster,
)
from kit import amqp  # type: ignore[import-not-found]
from kit.cluster import Cluster, Node  # type: ignore[import-not-found]
from kit.wait import eventually  # type: ignore[import-not-found]
from targets import markdown, verdict

RATE, WARMUP_S = 1000, 2
RATIO_MAX, DECLARE_P99_MS_MAX, BYTES_PER_QUEUE_MAX, RESTART_S_MAX, REQUEST_S_MAX = 1.5, 20, 600, 10, 0.5
# A connection processes one declaration at a time, so only many connections can fill the log's batches.
CONNECTIONS, PIPELINE = 600, 50
# The checkpoint that the last declarations have started would otherwise count as idle CPU.
SETTLE_S = 10
# Consecutive declarations go to different shards, so this many queues cover every shard.
RESTART_QUEUES = 32
# Changes of an eighth of the catalogue, and at least 4 MiB, make its checkpoint due.
DUE_BYTES_PER_QUEUE, DUE_BYTES_MIN, BALLAST_BYTES = 8, 5 << 20, 30_000
LOG_FILTER = "info,warren_raft::storage::background_checkpoint=debug"
CHECKPOINT_LOG = "background checkpoint of"
QUEUE_LIST = "/api/warren/queues?page=1&page_size="
REQUESTS = {
    "overview": "/api/overview",
    "overview, growing queues": f"{QUEUE_LIST}5&only=grows&sort=messages_details.rate&sort_reverse=true",
    "overview, unconsumed queues": f"{QUEUE_LIST}5&only=unconsumed&sort=messages_ready&sort_reverse=true",
    "queue list": f"{QUEUE_LIST}100&sort=vhost",
    "queue list, sorted by messages": f"{QUEUE_LIST}100&sort=messages&sort_reverse=true",
    "queue list, filtered by name": f"{QUEUE_LIST}100&sort=vhost&name=777",
}


@dataclass
class Measurement:
    """The figures of the empty or the full cluster."""

    idle_cpu_percent: float
    declare_ms: list[float]
    load: Report
    churn_ms: list[float]
    resident_bytes: list[int]
    request_s: dict[str, float]


def queue_name(number: int) -> str:
    return f"idle-{number:09}"


def declare_idle_queues(cluster: Cluster, count: int) -> None:
    """Declares queues in bulk. Frames are built from templates, because encoding each would be too slow."""
    placeholder = queue_name(0)

    def frames(method: str, **arguments: object) -> bytes:
        payload = amqp.encode_method(method, queue=placeholder, **arguments)
        return bytes(amqp.frame(amqp.FRAME_METHOD, 1, payload))

    def expand(template: bytes, numbers: range) -> bytes:
        return b"".join(template.replace(placeholder.encode(), queue_name(n).encode()) for n in numbers)

    request, response = frames("queue.declare", durable=True, arguments=QUORUM), frames("queue.declare-ok")
    clients = [connect(cluster.nodes[n % len(cluster.nodes)]) for n in range(min(CONNECTIONS, count))]
    sockets: list[socket.socket] = [client.socket for client in clients]
    readers = [connection.makefile("rb") for connection in sockets]
    began, step = time.monotonic(), len(sockets) * PIPELINE
    for first in range(0, count, step):
        end = min(first + step, count)
        shares = [range(first + n, end, len(sockets)) for n in range(len(sockets))]
        for connection, share in zip(sockets, shares, strict=True):
            connection.sendall(expand(request, share))
        for reader, share in zip(readers, shares, strict=True):
            expected = expand(response, share)
            if (received := reader.read(len(expected))) != expected:
                sys.exit(f"failed to declare queues: the broker sent {received[-200:]!r}")
        progress(f"declared {end:,} queues, {end / (time.monotonic() - began):,.0f} per second")
    for client, reader in zip(clients, readers, strict=True):
        reader.close()
        client.close()


def declare_ms(client: amqp.Client, queue: str) -> float:
    began = time.monotonic()
    client.declare(1, queue, durable=True, arguments=QUORUM)
    return (time.monotonic() - began) * 1000


def declare_sequentially(cluster: Cluster, count: int) -> list[float]:
    """Declares queues one at a time on each node in turn, deletes them, and returns the latencies."""
    clients = [connect(node) for node in cluster.nodes]
    latencies = [declare_ms(clients[n % len(clients)], f"timed-{n}") for n in range(count)]
    for number in range(count):
        clients[0].call(1, "queue.delete", queue=f"timed-{number}")
    for client in clients:
        client.close()
    return latencies


def churn(cluster: Cluster, per_second: float, stop: threading.Event) -> list[float]:
    """Declares and deletes a queue on each node in turn until `stop` is set, and returns the latencies."""
    clients = [connect(node) for node in cluster.nodes]
    latencies: list[float] = []
    # The load's own queue must be declared first, or it would not be placed on the expected shard.
    eventually(lambda: stop.is_set() or cluster.queue("bench-0"), "the load has started", TIMEOUT_S)
    began = time.monotonic()
    while not stop.wait(max(0, began + len(latencies) / per_second - time.monotonic())):
        client, queue = clients[len(latencies) % len(clients)], f"churn-{len(latencies)}"
        latencies.append(declare_ms(client, queue))
        client.call(1, "queue.delete", queue=queue)
    for client in clients:
        client.close()
    return latencies


def load_with_churn(cluster: Cluster, options: argparse.Namespace) -> tuple[Report, list[float]]:
    leader, stop = next_leader(cluster), threading.Event()
    arguments = f"--rate {RATE} --warmup {WARMUP_S} --seconds {options.seconds + WARMUP_S}"
    with ThreadPoolExecutor(1) as pool:
        latencies = pool.submit(churn, cluster, options.churn, stop)
        try:
            report = run_load(cluster, [leader], arguments)
        finally:
            stop.set()
        return report, latencies.result()


def checkpoints(cluster: Cluster) -> int:
    """Returns the number of background checkpoints that all nodes have finished."""
    return sum(node.log_path.read_text(errors="replace").count(CHECKPOINT_LOG) for node in cluster.nodes)


def make_checkpoint_due(cluster: Cluster, queues: int) -> None:
    eventually(lambda: cluster.queue("bench-0"), "the load has started", TIMEOUT_S)
    client = connect(cluster.nodes[0])
    for _ in range(max(queues * DUE_BYTES_PER_QUEUE, DUE_BYTES_MIN) // BALLAST_BYTES):
        client.declare(1, "ballast", durable=True, arguments=QUORUM | {"ballast": "x" * BALLAST_BYTES})
        client.call(1, "queue.delete", queue="ballast")
    client.close()


def checkpoint_rows(cluster: Cluster, empty: Measurement, options: argparse.Namespace) -> list[list[str]]:
    """Repeats the load while every node writes the whole catalogue, which otherwise happens rarely."""
    before = checkpoints(cluster)
    with ThreadPoolExecutor(1) as pool:
        due = pool.submit(make_checkpoint_due, cluster, options.queues)
        load, churned = load_with_churn(cluster, options)
        due.result()
    confirms, cpu_us = load["confirm_ms"], load["broker"]["cpu_us_per_message"]
    return [
        ["Catalogue checkpoints in a second load, all nodes", "", str(checkpoints(cluster) - before), "", ""],
        ratio("Confirm p99 in that load", empty.load["confirm_ms"]["p99"], confirms["p99"], "ms"),
        ["Slowest confirm in that load", "", f"{confirms['max']:,.1f} ms", "", ""],
        ratio("CPU per message in that load", empty.load["broker"]["cpu_us_per_message"], cpu_us, "µs"),
        declarations("Declaring a queue in that load", empty.churn_ms, churned),
    ]


def request_s(node: Node, path: str) -> float:
    began = time.monotonic()
    node.http(path, TIMEOUT_S)
    return time.monotonic() - began


def measure(cluster: Cluster, options: argparse.Namespace) -> Measurement:
    idle = idle_cpu_percent(cluster, min(5, options.seconds))
    declarations = declare_sequentially(cluster, options.declarations)
    progress(f"idle CPU {idle:.1f}%; declarations: {latency_summary(declarations)}")
    before = checkpoints(cluster)
    load, churned = load_with_churn(cluster, options)
    progress(f"{checkpoints(cluster) - before} catalogue checkpoints ended during the load")
    progress(f"confirms {load['confirm_ms']}, {load['broker']['cpu_us_per_message']} µs per message")
    resident = [node.resident_bytes() for node in cluster.nodes]
    requests = {name: max(request_s(node, path) for node in cluster.nodes) for name, path in REQUESTS.items()}
    progress(
        f"memory {[size >> 20 for size in resident]} MiB; slowest request {max(requests.values()):.2f} s"
    )
    return Measurement(idle, declarations, load, churned, resident, requests)


def restart_s(cluster: Cluster, idle_queues: int) -> float:
    """Kills all nodes. Returns the time from their start until each node has confirmed a new message and
    delivered an old one on every shard."""
    queues = [f"restart-{number}" for number in range(RESTART_QUEUES)]
    client = connect(cluster.nodes[0])
    client.call(1, "confirm.select")
    for queue in queues:
        client.declare(1, queue, durable=True, arguments=QUORUM)
        client.publish_confirmed(1, "", queue, *[b"old"] * len(cluster.nodes), delivery_mode=2)
    client.close()

    def try_connect(node: Node) -> amqp.Client:
        if not node.running:
            sys.exit(f"{node.name} failed to restart:\n{node.log_tail()}")
        try:
            return connect(node)
        except amqp.ClosedByPeer:
            return None

    def use(node: Node) -> None:
        client = eventually(lambda: try_connect(node), f"{node.name} accepts connections", TIMEOUT_S)
        client.call(1, "confirm.select")
        for queue in queues:
            client.publish_confirmed(1, "", queue, b"new", delivery_mode=2)
            if (message := client.get(1, queue)) is None or message.body != b"old":
                sys.exit(f"{queue} lost a confirmed message in the restart")
            client.send(1, "basic.ack", delivery_tag=message.delivery_tag)
        client.close()

    for node in cluster.nodes:
        node.process.kill()
    for node in cluster.nodes:
        node.process.wait()
    began = time.monotonic()
    for node in cluster.nodes:
        node.start()
    with ThreadPoolExecutor(len(cluster.nodes)) as pool:
        list(pool.map(use, cluster.nodes))
    elapsed_s = time.monotonic() - began
    for node in cluster.nodes:
        found = node.http("/api/overview", TIMEOUT_S)["object_totals"]["queues"]
        if found != idle_queues + len(queues):
            sys.exit(f"{node.name} has {found:,} of {idle_queues + len(queues):,} queues after the restart")
    return elapsed_s


def p99(values: list[float]) -> float:
    return sorted(values)[math.ceil(len(values) * 0.99) - 1]


def latency_summary(ms: list[float]) -> str:
    return f"p50 {statistics.median(ms):,.1f}, p99 {p99(ms):,.1f}, max {max(ms):,.1f} ms"


def ratio(title: str, before: float, after: float, unit: str) -> list[str]:
    cells = [f"{before:,.1f} {unit}", f"{after:,.1f} {unit} ({after / before:.2f} times)"]
    return [title, *cells, f"within {RATIO_MAX} times", verdict(after <= before * RATIO_MAX)]


def declarations(title: str, before: list[float], after: list[float]) -> list[str]:
    cells = [latency_summary(before), latency_summary(after)]
    return [title, *cells, f"p99 under {DECLARE_P99_MS_MAX} ms", verdict(p99(after) < DECLARE_P99_MS_MAX)]


def rows(empty: Measurement, full: Measurement, queues: int) -> list[list[str]]:
    both, load = (empty, full), f"at {RATE:,} per second, with queue churn"
    confirm_p99 = [one.load["confirm_ms"]["p99"] for one in both]
    cpu_us = [one.load["broker"]["cpu_us_per_message"] for one in both]
    declare_p50 = [statistics.median(one.declare_ms) for one in both]
    growth = max(b - a for a, b in zip(empty.resident_bytes, full.resident_bytes, strict=True)) / queues
    return [
        ratio(f"Confirm p99 {load}", confirm_p99[0], confirm_p99[1], "ms"),
        ["Slowest confirm", *(f"{one.load['confirm_ms']['max']:,.1f} ms" for one in both), "", ""],
        ratio(f"CPU per message {load}", cpu_us[0], cpu_us[1], "µs"),
        ["Idle CPU of all nodes", *(f"{one.idle_cpu_percent:.1f}% of a core" for one in both), "", ""],
        declarations("Declaring a queue", empty.declare_ms, full.declare_ms),
        ratio("Declaring a queue, median", declare_p50[0], declare_p50[1], "ms"),
        declarations("Declaring a queue during the load", empty.churn_ms, full.churn_ms),
        [
            "Memory of the largest node",
            f"{max(empty.resident_bytes) >> 20:,} MiB",
            f"{max(full.resident_bytes) >> 20:,} MiB ({growth:,.0f} bytes per queue)",
            f"{BYTES_PER_QUEUE_MAX} bytes per queue",
            verdict(growth <= BYTES_PER_QUEUE_MAX),
        ],
        *(
            [
                f"UI: {name}",
                *(f"{one.request_s[name]:.2f} s" for one in both),
                f"under {REQUEST_S_MAX} s",
                verdict(full.request_s[name] < REQUEST_S_MAX),
            ]
            for name in REQUESTS
        ),
    ]


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    add = parser.add_argument
    add("--queues", type=int, default=1_000_000, help="number of idle queues [default: 1000000]")
    add("--seconds", type=int, default=60, help="duration of each of the two loads [default: 60]")
    add("--churn", type=float, default=10, help="queues declared and deleted per second [default: 10]")
    add("--declarations", type=int, default=1000, help="number of timed declarations [default: 1000]")
    options = parser.parse_args()
    for name, value in vars(options).items():
        if value <= 0:
            parser.error(f"--{name} must be positive")
    return options


def main() -> None:
    options = parse_options()
    os.environ["WARREN_LOG_LEVEL"] = LOG_FILTER
    with start_cluster(3) as cluster:
        empty = measure(cluster, options)
        declare_idle_queues(cluster, options.queues)
        time.sleep(SETTLE_S)
        full = measure(cluster, options)
        table = rows(empty, full, options.queues) + checkpoint_rows(cluster, empty, options)
        header = ["", "Empty cluster", f"{options.queues:,} queues", "Target", "Result"]
        # The last row is printed separately, so that a failed restart does not discard the others.
        print(markdown(header, table), flush=True)
        seconds = restart_s(cluster, options.queues)
        result = f"{seconds:.1f} s | within {RESTART_S_MAX} s | {verdict(seconds <= RESTART_S_MAX)}"
        print(f"| Serving after all nodes were killed |  | {result} |")


if __name__ == "__main__":
    main()
