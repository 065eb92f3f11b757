"""The confirm latency of a quiet publisher, alone and beside a load."""

import os
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import partial

from kit.wait import eventually

from .. import disk
from ..brokers.broker import QUEUE, Broker, Layout, Report, connect, require
from ..case import Case, Figures, Run, Target, prefixed
from .backlogs import TIMEOUT_S, fill
from .queues import LARGE, latencies
from .queues import MOVING_WARMUP_S as WARMUP_S

# Floods still take turns for this long after the quiet publisher has stopped.
LIGHT_PUBLISHER_MEMORY_S = 15
SLOWDOWN, SHARE = "p99 relative to alone", "the load's rate relative to alone"


def flood(arguments: str, broker: Broker, seconds: float) -> Report:
    return broker.load(broker.nodes, f"{arguments} --warmup {WARMUP_S} --seconds {WARMUP_S + seconds}")


def drain(broker: Broker, seconds: float) -> Report:
    time.sleep(WARMUP_S)
    return broker.load(broker.nodes[:1], f"--consume-only --keep --seconds {seconds}")


def purge(broker: Broker, _seconds: float) -> None:
    client = connect(broker.nodes[0])
    time.sleep(WARMUP_S + 0.5)
    require(client.call(1, "queue.purge", queue=QUEUE).message_count, "the purged queue was empty")
    client.close()


def back_up(broker: Broker, seconds: float) -> None:
    time.sleep(WARMUP_S)
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline:
        with tempfile.TemporaryDirectory() as directory:
            status, output = broker.nodes[0].ask("backup", directory, timeout_s=TIMEOUT_S)
        require(status == 0, output)


@dataclass
class Neighbour:
    # Runs for a warm-up and this duration, and returns a report if it has a throughput.
    load: Callable[[Broker, float], Report | None]
    shares_shard: bool = False
    # The messages that are queued before the load starts.
    backlog: int = 0
    has_throughput: bool = True

    def __call__(self, run: Run) -> Figures:
        def refill() -> None:
            if self.backlog:
                fill(broker, broker.nodes[0], run.scaled(self.backlog))
                os.sync()

        quiet = f"--queue-prefix quiet --rate 200 --warmup {WARMUP_S} --seconds {WARMUP_S + run.seconds}"
        layout = Layout(options=("--shards", "1") if self.shares_shard else ())
        with ThreadPoolExecutor() as pool, run.start(layout) as broker:
            disk.wait_until_idle()
            alone, load_alone = broker.load(broker.nodes[:1], quiet), None
            if self.has_throughput:
                refill()
                time.sleep(LIGHT_PUBLISHER_MEMORY_S)
                load_alone = self.load(broker, run.seconds)
            refill()
            publisher = pool.submit(broker.load, broker.nodes[:1], quiet)
            eventually(lambda: broker.cluster.queue("quiet-0"), "the quiet publisher has its queue")
            load, beside = self.load(broker, run.seconds), publisher.result()
        figures = prefixed("alone", latencies(alone, "confirm", "p50", "p99", "max"))
        figures |= prefixed("beside the load", latencies(beside, "confirm", "p50", "p99", "max"))
        figures[SLOWDOWN] = beside["confirm_ms"]["p99"] / alone["confirm_ms"]["p99"]
        if load and load_alone:
            rate = load["rates"]["delivered"]
            figures |= {"the load's messages/s": rate, SHARE: rate / load_alone["rates"]["delivered"]}
        return figures


def beside(name: str, title: str, neighbour: Neighbour) -> Case:
    targets = Target(SLOWDOWN, at_most=5), Target(SHARE, at_least=0.85)
    runs = 1 if neighbour.backlog else 3
    return Case(
        f"neighbour-{name}",
        f"200 per second beside {title}",
        neighbour,
        runs=runs,
        seconds=20,
        targets=targets,
    )


SIXTEEN, FOUR = "--queues 16 --producers 16 --consumers 16", "--queues 4 --producers 4 --consumers 4"
CASES = [
    beside("1KiB", "a flood on another shard", Neighbour(partial(flood, ""))),
    beside("1KiB-same-shard", "a flood on the same shard", Neighbour(partial(flood, ""), True)),
    beside("1KiB-16-queues", "a flood on 16 queues", Neighbour(partial(flood, SIXTEEN))),
    beside("100KiB", "100 KiB on 4 queues", Neighbour(partial(flood, f"{FOUR} {LARGE}"))),
    beside("100KiB-same-shard", "100 KiB on the same shard", Neighbour(partial(flood, LARGE), True)),
    beside("drain", "a deep drain on the same shard", Neighbour(drain, True, 10_000_000)),
    beside("purge", "a purge on the same shard", Neighbour(purge, True, 5_000_000, has_throughput=False)),
    beside("backup", "a backup", Neighbour(back_up, backlog=2_000_000, has_throughput=False)),
]
