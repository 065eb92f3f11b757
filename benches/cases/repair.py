"""The confirm latency at a fixed rate, before and while the cluster rebuilds a lost node's replicas."""

import os
import threading
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from faults.chaos.verdict import percentile
from kit.wait import eventually

from .. import disk
from ..brokers.broker import QUORUM, Broker, Layout, connect, require
from ..case import MIB, Case, Figures, Run, Target, prefixed
from .backlogs import BODY_BYTES, SHARDS, TIMEOUT_S, fill

RATE, MESSAGES = 500, 1_000_000
# Leaves time for the failover, so that its pause does not count towards the repair.
REPAIR_DELAY_S = 15
WARMUP_S, POLL_S = 3, 0.2
SLOWDOWN = "p99 relative to before"

# When a publish was due, and the seconds from then until its confirm.
Sample = tuple[float, float]


def publish(node: Any, stopping: threading.Event) -> list[Sample]:
    """Publishes to a queue on each shard in turn, and consumes. `warren bench` cannot end on an event."""
    client, queues = connect(node), [f"steady-{number}" for number in range(SHARDS)]
    client.call(1, "confirm.select")
    for queue in queues:
        client.declare(1, queue, durable=True, arguments=QUORUM)
        client.consume(1, queue, no_ack=True)
    frames = [client.publish_bytes(1, "", queue, bytes(BODY_BYTES), delivery_mode=2) for queue in queues]
    began, sent = time.monotonic(), 0
    waiting: dict[int, float] = {}
    samples: list[Sample] = []
    while waiting or not stopping.is_set():
        is_stopping = stopping.is_set()
        while (due := began + sent / RATE) <= time.monotonic() and not is_stopping:
            client.socket.settimeout(client.timeout_s)
            client.send_bytes(frames[sent % SHARDS])
            sent += 1
            waiting[sent] = due
        if is_stopping and not waiting:
            break
        try:
            method = client.recv(None if is_stopping else due - time.monotonic())
        except TimeoutError:
            require(not is_stopping, f"{len(waiting)} publishes were not confirmed")
            continue
        require(method.name in ("basic.ack", "basic.deliver"), f"the publisher received {method}")
        if method.name == "basic.ack":
            now, last = time.monotonic(), method.delivery_tag
            for tag in [tag for tag in waiting if tag <= last] if method.multiple else [last]:
                samples.append((waiting[tag], now - waiting.pop(tag)))
    client.abort()
    return samples


def latencies(samples: Sequence[Sample], began: float, ended: float) -> Figures:
    values = sorted(seconds * 1000 for due, seconds in samples if began <= due < ended)
    require(values, "a phase had no publish")
    shares = {"p50": 0.5, "p99": 0.99, "max": 1}
    return {f"confirm {name}, ms": percentile(values, share) for name, share in shares.items()}


def shards(broker: Broker) -> list[dict[str, Any]]:
    return [shard for shard in broker.nodes[0].http("/api/warren/shards") if shard["shard"] is not None]


def watch_repair(broker: Broker, lost: str, replicas: int) -> tuple[float, float]:
    """Returns the times of the last poll before the repair, and of the first one after it."""
    began = time.monotonic()

    def is_repaired() -> bool:
        nonlocal began
        polled, found = time.monotonic(), shards(broker)
        left = sum(lost in shard["members"] for shard in found)
        began = polled if left == replicas else began
        return not left and all(shard["settled"] for shard in found)

    eventually(is_repaired, f"the replicas of {lost} are rebuilt", TIMEOUT_S, every_s=POLL_S)
    return began, time.monotonic()


def repair(run: Run) -> Figures:
    # The steady load must not move leaders, which would differ between the phases.
    options = ("--repair-delay-s", str(REPAIR_DELAY_S), "--leader-locality", "false")
    messages, stopping = max(SHARDS, run.scaled(MESSAGES)), threading.Event()
    with run.start(Layout(nodes=5, options=options)) as broker, ThreadPoolExecutor() as pool:
        victim = broker.nodes[-1]
        fill(broker, broker.nodes[0], messages // SHARDS * SHARDS, f"--queues {SHARDS}")
        os.sync()
        disk.wait_until_idle()
        publisher = pool.submit(publish, broker.nodes[0], stopping)
        try:
            time.sleep(WARMUP_S)
            began = time.monotonic()
            # The polls are the same in both phases.
            while time.monotonic() < began + run.seconds:
                held = [shard for shard in shards(broker) if victim.name in shard["members"]]
                time.sleep(POLL_S)
            before = began, time.monotonic()
            require(held, f"{victim.name} has no replica")
            victim.kill()
            during = watch_repair(broker, victim.name, len(held))
        finally:
            stopping.set()
        samples = publisher.result()
        client = connect(broker.nodes[0])
        kept = sum(client.ready(1, f"bench-{number}") for number in range(SHARDS))
        client.close()
        require(kept == messages // SHARDS * SHARDS, f"the backlog has {kept:,} of {messages:,} messages")
    alone, repairing = latencies(samples, *before), latencies(samples, *during)
    figures = prefixed("before", alone) | prefixed("during the repair", repairing)
    return figures | {
        SLOWDOWN: repairing["confirm p99, ms"] / alone["confirm p99, ms"],
        "repair, s": during[1] - during[0],
        "rebuilt, MiB": sum(shard["bytes"] or 0 for shard in held) / MIB,
    }


CASES = [
    Case(
        "repair-latency",
        f"{RATE} per second while five nodes rebuild a lost node's share of a backlog of 1 GiB",
        repair,
        seconds=20,
        targets=(Target(SLOWDOWN, at_most=2),),
    )
]
