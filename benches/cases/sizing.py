"""The figures of docs/production/sizing.md."""

import time
import urllib.request
from functools import partial
from typing import Any

from .. import disk
from ..brokers.broker import Layout, connect
from ..case import MIB, Case, Figures, Run
from ..meter import cpu_s, memory_bytes

# The leader must stay where it is, so that the clients' position decides the traffic.
LAYOUT = Layout(options=("--leader-locality=false",))
MESSAGES, CONNECTIONS = 2_000_000, 5_000
# Long enough for a checkpoint and a compaction.
SETTLE_S = 20


def syncs(node: Any) -> float:
    with urllib.request.urlopen(f"http://127.0.0.1:{node.metrics_port}/metrics") as response:
        lines = response.read().decode().splitlines()
    return next(float(line.split()[1]) for line in lines if line.startswith("warren_log_syncs_total"))


def steady(rate: int, size: int, is_on_leader: bool, run: Run) -> Figures:
    count = round(rate * run.seconds)
    with run.start(LAYOUT) as broker:
        leader = broker.next_leader()
        node = leader if is_on_leader else next(other for other in broker.nodes if other is not leader)
        meter, before = broker.meter(), {one: (cpu_s(one), syncs(one)) for one in broker.nodes}
        broker.load([node], f"--rate {rate} --size {size} --messages {count} --random-bodies")
        usage = meter.usage()
        return {
            "cores of the busiest node": max(cpu_s(one) - was for one, (was, _) in before.items())
            / run.seconds,
            "cores of all nodes": usage.cpu_s / run.seconds,
            "syncs per second and node": max(syncs(one) - was for one, (_, was) in before.items())
            / run.seconds,
            "bytes between nodes per body byte": usage.link_bytes / (count * size),
        }


def backlog(size: int, run: Run) -> Figures:
    def stored_bytes() -> int:
        return max(disk.used_bytes(node.data_path) for node in broker.nodes)

    count = run.scaled(MESSAGES)
    with run.start(LAYOUT) as broker:
        empty = stored_bytes()
        broker.load(
            [broker.next_leader()], f"--publish-only --messages {count} --size {size} --random-bodies"
        )
        time.sleep(SETTLE_S)
        return {
            "disk per message and node, bytes": (stored_bytes() - empty) / count,
            "memory of the largest node, MiB": max(map(memory_bytes, broker.nodes)) / MIB,
        }


def connections(run: Run) -> Figures:
    with run.start(LAYOUT) as broker:
        node = broker.nodes[0]
        idle = memory_bytes(node)
        clients = [connect(node) for _ in range(run.scaled(CONNECTIONS))]
        each = (memory_bytes(node) - idle) / len(clients)
        for client in clients:
            client.close()
    return {"memory of an idle node, MiB": idle / MIB, "memory per connection, KiB": each / 1024}


CASES = [
    Case(f"sizing-{name}", title, measure, runs=1)
    for name, title, measure in (
        ("leader", "1,000 per second of 1 KiB, clients on the leader", partial(steady, 1_000, 1024, True)),
        ("forwarded", "the same with clients on another node", partial(steady, 1_000, 1024, False)),
        ("10000", "10,000 per second on another node", partial(steady, 10_000, 1024, False)),
        ("10KiB", "1,000 per second of 10 KiB on another node", partial(steady, 1_000, 10_240, False)),
        ("backlog-100B", "two million messages of 100 bytes", partial(backlog, 100)),
        ("backlog-1KiB", "two million messages of 1 KiB", partial(backlog, 1024)),
        ("connections", "5,000 connections, each with a channel", connections),
    )
]
