"""What idle quorum queues cost. The same cluster is measured while it is empty, and with the queues."""

import math
import socket
import statistics
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any

from kit import amqp
from kit.wait import eventually

from ..brokers.broker import QUEUE, QUORUM, TIMEOUT_S, Broker, Layout, connect, require
from ..case import MIB, Case, Figures, Run, Target, prefixed, progress, timed
from ..meter import memory_bytes
from .queues import CPU, latencies

QUEUES, DECLARATIONS, CHURN_PER_SECOND, RATE, WARMUP_S = 1_000_000, 1000, 10, 1000, 2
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


def queue_name(number: int) -> str:
    return f"idle-{number:09}"


def declare_idle_queues(broker: Broker, count: int) -> None:
    """Declares queues in bulk. Frames are built from templates, because encoding each would be too slow."""
    placeholder = queue_name(0)

    def frames(method: str, **arguments: object) -> bytes:
        payload = amqp.encode_method(method, queue=placeholder, **arguments)
        return bytes(amqp.frame(amqp.FRAME_METHOD, 1, payload))

    def expand(template: bytes, numbers: range) -> bytes:
        return b"".join(template.replace(placeholder.encode(), queue_name(n).encode()) for n in numbers)

    request, response = frames("queue.declare", durable=True, arguments=QUORUM), frames("queue.declare-ok")
    clients = [connect(broker.nodes[n % len(broker.nodes)]) for n in range(min(CONNECTIONS, count))]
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
            received = reader.read(len(expected))
            require(received == expected, f"failed to declare queues: the broker sent {received[-200:]!r}")
        progress(f"declared {end:,} queues, {end / (time.monotonic() - began):,.0f} per second")
    for client, reader in zip(clients, readers, strict=True):
        reader.close()
        client.close()


def declare_ms(client: Any, queue: str) -> float:
    began = time.monotonic()
    client.declare(1, queue, durable=True, arguments=QUORUM)
    return (time.monotonic() - began) * 1000


def declare_sequentially(broker: Broker, count: int) -> list[float]:
    """Declares queues one at a time on each node in turn, deletes them, and returns the latencies."""
    clients = [connect(node) for node in broker.nodes]
    durations = [declare_ms(clients[n % len(clients)], f"timed-{n}") for n in range(count)]
    for number in range(count):
        clients[0].call(1, "queue.delete", queue=f"timed-{number}")
    for client in clients:
        client.close()
    return durations


def churn(broker: Broker, per_second: float, stop: threading.Event) -> list[float]:
    """Declares and deletes a queue on each node in turn until `stop` is set, and returns the latencies."""
    clients = [connect(node) for node in broker.nodes]
    durations: list[float] = []
    # The load's own queue must be declared first, or it would not be placed on the expected shard.
    eventually(lambda: stop.is_set() or broker.cluster.queue(QUEUE), "the load has started", TIMEOUT_S)
    began = time.monotonic()
    while not stop.wait(max(0, began + len(durations) / per_second - time.monotonic())):
        client, queue = clients[len(durations) % len(clients)], f"churn-{len(durations)}"
        durations.append(declare_ms(client, queue))
        client.call(1, "queue.delete", queue=queue)
    for client in clients:
        client.close()
    return durations


def declarations(name: str, ms: list[float]) -> Figures:
    p99 = sorted(ms)[math.ceil(len(ms) * 0.99) - 1]
    return {f"{name} p50, ms": statistics.median(ms), f"{name} p99, ms": p99, f"{name} max, ms": max(ms)}


def load_with_churn(broker: Broker, seconds: float) -> Figures:
    leader, stop = broker.next_leader(), threading.Event()
    with ThreadPoolExecutor(1) as pool:
        churned = pool.submit(churn, broker, CHURN_PER_SECOND, stop)
        try:
            report = broker.load(
                [leader], f"--rate {RATE} --warmup {WARMUP_S} --seconds {seconds + WARMUP_S}"
            )
        finally:
            stop.set()
    figures = latencies(report, "confirm", "p99", "max") | {CPU: report["broker"]["cpu_us_per_message"]}
    return figures | declarations("declaration under load", churned.result())


def checkpoints(broker: Broker) -> int:
    """Returns the number of background checkpoints that all nodes have finished."""
    return sum(node.log_path.read_text(errors="replace").count(CHECKPOINT_LOG) for node in broker.nodes)


def make_checkpoint_due(broker: Broker, queues: int) -> None:
    eventually(lambda: broker.cluster.queue(QUEUE), "the load has started", TIMEOUT_S)
    client = connect(broker.nodes[0])
    for _ in range(max(queues * DUE_BYTES_PER_QUEUE, DUE_BYTES_MIN) // BALLAST_BYTES):
        client.declare(1, "ballast", durable=True, arguments=QUORUM | {"ballast": "x" * BALLAST_BYTES})
        client.call(1, "queue.delete", queue="ballast")
    client.close()


def load_with_checkpoints(broker: Broker, queues: int, seconds: float) -> Figures:
    """Repeats the load while every node writes the whole catalogue, which otherwise happens rarely."""
    before = checkpoints(broker)
    with ThreadPoolExecutor(1) as pool:
        due = pool.submit(make_checkpoint_due, broker, queues)
        figures = load_with_churn(broker, seconds)
        due.result()
    return figures | {"checkpoints of all nodes": checkpoints(broker) - before}


def measure_state(broker: Broker, run: Run) -> Figures:
    meter = broker.meter()
    time.sleep(min(5, run.seconds))
    figures = {"idle CPU, % of a core": meter.usage().cpu_percent}
    figures |= declarations("declaration", declare_sequentially(broker, run.scaled(DECLARATIONS)))
    figures |= load_with_churn(broker, run.seconds)
    figures[MEMORY] = max(map(memory_bytes, broker.nodes)) / MIB
    for name, path in REQUESTS.items():
        figures[f"UI: {name}, s"] = max(timed(partial(node.http, path, TIMEOUT_S)) for node in broker.nodes)
    return figures


def restart_s(broker: Broker, idle_queues: int) -> float:
    """Kills all nodes. Returns the time from their start until each node has confirmed a new message and
    delivered an old one on every shard."""
    queues = [f"restart-{number}" for number in range(RESTART_QUEUES)]
    client = connect(broker.nodes[0])
    client.call(1, "confirm.select")
    for queue in queues:
        client.declare(1, queue, durable=True, arguments=QUORUM)
        client.publish_confirmed(1, "", queue, *[b"old"] * len(broker.nodes), delivery_mode=2)
    client.close()

    def try_connect(node: Any) -> Any:
        require(node.running, f"{node.name} failed to restart:\n{node.log_tail()}")
        try:
            return connect(node)
        except amqp.ClosedByPeer:
            return None

    def use(node: Any) -> None:
        client = eventually(lambda: try_connect(node), f"{node.name} accepts connections", TIMEOUT_S)
        client.call(1, "confirm.select")
        for queue in queues:
            client.publish_confirmed(1, "", queue, b"new", delivery_mode=2)
            message = client.get(1, queue)
            require(message and message.body == b"old", f"{queue} lost a confirmed message in the restart")
            client.send(1, "basic.ack", delivery_tag=message.delivery_tag)
        client.close()

    broker.restart()
    began = time.monotonic()
    with ThreadPoolExecutor(len(broker.nodes)) as pool:
        list(pool.map(use, broker.nodes))
    elapsed_s = time.monotonic() - began
    for node in broker.nodes:
        found = node.http("/api/overview", TIMEOUT_S)["object_totals"]["queues"]
        require(found == idle_queues + len(queues), f"{node.name} has {found:,} queues after the restart")
    return elapsed_s


def measure(run: Run) -> Figures:
    queues = run.scaled(QUEUES)
    with run.start(Layout(is_encrypted=False, options=("--log-level", LOG_FILTER))) as broker:
        empty = measure_state(broker, run)
        declare_idle_queues(broker, queues)
        time.sleep(SETTLE_S)
        states = {"full": measure_state(broker, run)}
        states["checkpoint"] = load_with_checkpoints(broker, queues, run.seconds)
        restarted_s = restart_s(broker, queues)
    figures = prefixed("empty", empty)
    for state, found in states.items():
        relative = {f"{name} / empty": found[name] / empty[name] for name in COMPARED if name in found}
        figures |= prefixed(state, found | relative)
    growth = (states["full"][MEMORY] - empty[MEMORY]) * MIB / queues
    return figures | {
        "memory per queue, bytes": growth,
        "serving after all nodes were killed, s": restarted_s,
    }


MEMORY = "memory of the largest node, MiB"
COMPARED = ("confirm p99, ms", CPU, "declaration p50, ms")
TARGETS = [
    *(
        Target(f"{state}: {name} / empty", at_most=1.5)
        for state in ("full", "checkpoint")
        for name in COMPARED
    ),
    *(Target(f"{state}: declaration under load p99, ms", at_most=20) for state in ("full", "checkpoint")),
    *(Target(f"full: UI: {name}, s", at_most=0.5) for name in REQUESTS),
    Target("full: declaration p99, ms", at_most=20),
    Target("memory per queue, bytes", at_most=600),
    Target("serving after all nodes were killed, s", at_most=10),
]
CASES = [Case("million-queues", "a million idle quorum queues", measure, runs=1, seconds=60, targets=TARGETS)]
