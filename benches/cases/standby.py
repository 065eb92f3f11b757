"""A standby cluster: two clusters of three nodes, 40 ms apart. Needs root."""

import json
import random
import shutil
import statistics
import subprocess
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from functools import cache
from pathlib import Path
from typing import Any

from faults.chaos.lab import isolate_network, missing
from faults.chaos.regions import Regions, cut_time
from kit.wait import eventually

from .. import disk
from ..brokers.broker import TIMEOUT_S, Report, require
from ..brokers.warren import wait_until_balanced
from ..case import MIB, Case, Figures, Run, Target, prefixed, progress
from ..clients.reconnecting import Consumer, Publisher, declare, running, wait_until_serving
from .queues import CPU, latencies

RATE, BACKLOG, WARMUP_S = 5000, 1_000_000, 2
SAMPLE_EVERY_S = 0.02
# Acks are batched for up to 25 ms before they are logged. The rest allows for the commit on a busy machine.
ACK_LOGGED_S = 0.1
CAUGHT_UP_S = 0.5


@cache
def enter_laboratory() -> None:
    if reason := missing():
        raise RuntimeError(f"the standby cluster {reason}")
    isolate_network()


@contextmanager
def start_regions(run: Run) -> Iterator[Any]:
    """Starts two unpaired clusters. Their data is always deleted, and their logs are kept after a failure."""
    run.pool.close()
    enter_laboratory()
    directory = Path(tempfile.mkdtemp(prefix="warren-standby-"))
    regions = Regions(run.contender.binary, directory, disk_mb=None)
    try:
        with regions:
            regions.start().check_delay()
            for lab in regions.labs:
                wait_until_balanced(lab)
            yield regions
    except BaseException:
        for node in regions.nodes:
            shutil.rmtree(node.mount, ignore_errors=True)
        progress(f"the nodes' logs are in {directory}")
        raise
    shutil.rmtree(directory)


@contextmanager
def bench(lab: Any, arguments: str, queue: str = "load") -> Iterator[subprocess.Popen[bytes]]:
    """Starts `warren bench run` with 1 KiB messages on the leader of the queue `QUEUE-0`."""
    node = lab.nodes[0]
    if "--consume-only" not in arguments:
        # The run replaces this queue with one on the same shard, the one with the fewest queues.
        declare(node.address, f"{queue}-0")
    leader = lab.leader_of(f"{queue}-0")
    pids = ",".join(str(node.process.pid) for node in lab.nodes)
    common = (
        f"bench run --quiet --output json --queue-type quorum --persistent --random-bodies --pids {pids} "
        f"--queue-prefix {queue} --force --uris amqp://guest:guest@{leader.ip}"
    )
    with subprocess.Popen([lab.binary, *f"{common} {arguments}".split()], stdout=subprocess.PIPE) as process:
        try:
            yield process
        finally:
            process.kill()


def finish(process: subprocess.Popen[bytes]) -> Report:
    output, _ = process.communicate()
    require(process.returncode == 0, f"`warren bench` exited with {process.returncode}: {output.decode()}")
    report: Report = json.loads(output)
    return report


def steady(run: Run) -> str:
    return f"--rate {run.scaled(RATE)} --warmup {WARMUP_S} --seconds {run.seconds + WARMUP_S}"


def check_rate(run: Run, rate: float) -> None:
    require(rate >= 0.95 * run.scaled(RATE), f"the load reached only {rate:,.0f} messages per second")


def lag_s(regions: Any, node: Any = None) -> float:
    """The age of the standby's last cut when its status arrives, which is at least its own `lag_ms`."""
    status = (node or regions.standby.nodes[0]).http("/api/standby", timeout_s=30)
    return float(time.monotonic() - cut_time(status)) if status["last_cut"] else float("inf")


def wait_for_low_lag(regions: Any, timeout_s: float) -> None:
    eventually(lambda: lag_s(regions) < CAUGHT_UP_S, "the standby has caught up", timeout_s, every_s=0.1)


def lag(run: Run) -> Figures:
    with start_regions(run) as regions:
        regions.pair()
        with bench(regions.east, steady(run)) as load:
            time.sleep(WARMUP_S)
            before, until, lags = regions.status(regions.west), time.monotonic() + run.seconds, []
            while time.monotonic() < until:
                lags.append(lag_s(regions, random.choice(regions.west.nodes)) * 1000)
                time.sleep(random.expovariate(1 / SAMPLE_EVERY_S))
            shipped = regions.status(regions.west)["received_bytes"] - before["received_bytes"]
            check_rate(run, finish(load)["rates"]["confirmed"])
    quantiles = statistics.quantiles(lags, n=100, method="inclusive")
    figures = {"lag p50, ms": quantiles[49], "lag p99, ms": quantiles[98], "lag max, ms": max(lags)}
    return figures | {"shipped, MB/s": shipped / run.seconds / 1e6}


def cost_run(run: Run, is_paired: bool) -> Figures:
    """Loads east, while west is either its standby or carries an equal load of its own."""
    with start_regions(run) as regions, ExitStack() as stack:
        if is_paired:
            regions.pair()
        labs = [regions.east] if is_paired else regions.labs
        loads = [stack.enter_context(bench(lab, steady(run))) for lab in labs]
        reports = [finish(load) for load in loads]
        # A standby that has stopped following would cost nothing.
        require(not is_paired or lag_s(regions) <= 2, "the standby was behind at the end of the run")
    for report in reports:
        check_rate(run, report["rates"]["confirmed"])
    return {CPU: reports[0]["broker"]["cpu_us_per_message"]} | latencies(reports[0], "confirm", "p50", "p99")


def cost(run: Run) -> Figures:
    order = (True, False) if run.number % 2 else (False, True)
    costs = {is_paired: cost_run(run, is_paired) for is_paired in order}
    relative = {name: value / costs[False][name] for name, value in costs[True].items()}
    return costs[True] | prefixed("relative to no standby", relative)


def swap(run: Run, regions: Any, publisher: Publisher) -> tuple[float, Report]:
    """Runs a planned promotion. Returns the publisher's pause and the new standby's status."""
    confirmed, since = len(publisher.confirmed), time.monotonic()
    time.sleep(run.seconds)
    began = time.monotonic()
    check_rate(run, (len(publisher.confirmed) - confirmed) / (began - since))
    regions.promote()
    addresses = regions.primary.addresses()
    eventually(lambda: publisher.confirmed_by in addresses, "the new primary confirms", TIMEOUT_S)
    time.sleep(WARMUP_S)
    return publisher.longest_pause_s(began), regions.wait_caught_up(TIMEOUT_S)


def planned(run: Run) -> Figures:
    with start_regions(run) as regions:
        # A full copy of this backlog would be visible in the bytes that the new standby receives.
        backlog = fill(regions, run.scaled(BACKLOG // 10))
        regions.pair()
        addresses = [node.address for node in regions.nodes]
        declare(addresses[0], "swap")
        publisher, consumer = (
            Publisher(addresses, "swap", run.scaled(RATE)),
            Consumer(addresses, "swap", ACK_LOGGED_S),
        )
        with running(consumer):
            with running(publisher):
                time.sleep(WARMUP_S)
                swaps = [swap(run, regions, publisher) for _ in range(2)]
            lost = consumer.missing(set(publisher.confirmed))
        regions.verify()
        lost += backlog - drain(regions.primary, backlog)
    require(consumer.logged, "the consumer recorded no logged ack")
    require(lost == consumer.undone == 0, f"{lost:,} messages were lost, and {consumer.undone:,} acks undone")
    return {
        "longest pause, s": max(pause for pause, _ in swaps),
        "redeliveries": consumer.repeated,
        "snapshots": sum(status["snapshots"] for _, status in swaps),
        "received by the new standby, MiB": max(status["received_bytes"] for _, status in swaps) / MIB,
        "stored, MiB": backlog / 1024,
    }


def fill(regions: Any, messages: int) -> int:
    with bench(regions.primary, f"--publish-only --messages {messages}", "backlog") as load:
        return int(finish(load)["counts"]["confirmed"])


def drain(lab: Any, messages: int) -> int:
    """Returns the number of distinct messages that the backlog had."""
    with bench(lab, f"--consume-only --messages {messages} --multi-ack 100", "backlog") as load:
        # A run that misses messages fails, but still prints its report.
        counts = json.loads(load.communicate()[0])["counts"]
    return int(counts["delivered"] - counts["duplicates"])


def forced(run: Run) -> Figures:
    with start_regions(run) as regions:
        regions.pair()
        backlog = fill(regions, run.scaled(BACKLOG))
        progress(f"published {backlog:,} messages; the lag is {lag_s(regions):.1f} s")
        regions.wait_caught_up(TIMEOUT_S)
        east, west = regions.east, regions.west
        declare(east.nodes[0].address, "recent")
        publisher = Publisher(east.addresses(), "recent", run.scaled(RATE))
        with running(publisher):
            time.sleep(WARMUP_S)
            wait_for_low_lag(regions, TIMEOUT_S)
            lost_at = time.monotonic()
            # Without the partition, the standby would see its connections close, which a real outage hides.
            east.cut(east.nodes, west.nodes)
            for node in east.nodes:
                node.kill()
        with ThreadPoolExecutor(1) as thread:
            began = time.monotonic()
            probe = thread.submit(wait_until_serving, west.addresses(), "backlog-0", 60)
            regions.promote("--force")
            confirmed_s, delivered_s = (at - began for at in probe.result())
        cut = cut_time(regions.status(west))
        promised = {number for number, at in publisher.confirmed.items() if at < cut}
        require(promised, "the cut is older than the load")
        with running(consumer := Consumer(west.addresses(), "recent", ACK_LOGGED_S)):
            lost = consumer.missing(promised)
        lost += backlog - drain(west, backlog)
    require(not lost, f"{lost:,} messages were lost before the cut")
    return {
        "first confirm, s": confirmed_s,
        "first delivery, s": delivered_s,
        "age of the cut, s": lost_at - cut,
    }


def outage(run: Run) -> Figures:
    seconds, rate = run.seconds, run.scaled(RATE)
    with start_regions(run) as regions:
        east = regions.east
        fill(regions, run.scaled(BACKLOG // 10))
        regions.pair()
        snapshots = regions.wait_caught_up(TIMEOUT_S)["snapshots"]
        regions.partition()
        began = time.monotonic()
        # The peaks of each half of the outage.
        disk_mib, memory_mib = [0.0, 0.0], [0.0, 0.0]
        with bench(east, f"--rate {rate} --seconds {seconds} --deadline {seconds + TIMEOUT_S}") as load:
            while (half := int(2 * (time.monotonic() - began) / seconds)) < 2:
                disk_mib[half] = max(
                    disk_mib[half], *(disk.used_bytes(node.mount) / MIB for node in east.nodes)
                )
                memory_mib[half] = max(
                    memory_mib[half], *(node.resident_bytes() / MIB for node in east.nodes)
                )
                time.sleep(min(1.0, seconds / 100))
            check_rate(run, finish(load)["rates"]["confirmed"])
        require(lag_s(regions) >= seconds, "the standby received a cut during the outage")
        with bench(east, f"--rate {rate} --seconds {2 * TIMEOUT_S}") as load:
            regions.heal()
            healed = time.monotonic()
            wait_for_low_lag(regions, TIMEOUT_S)
            figures = {"catching up under load, s": time.monotonic() - healed}
            require(load.poll() is None, "the load stopped before the standby had caught up")
        figures["snapshots"] = regions.status(regions.west)["snapshots"] - snapshots
        regions.verify()
    for name, (first, second) in ("disk", disk_mib), ("memory", memory_mib):
        figures |= prefixed(name, {"peak, MiB": max(first, second), "second half / first": second / first})
    return figures


LOW_LAG = [Target("lag p99, ms", at_most=500)]
LOW_COST = [
    Target(f"relative to no standby: {name}", at_most=limit)
    for name, limit in ((CPU, 1.15), ("confirm p50, ms", 1.1), ("confirm p99, ms", 1.1))
]
SMOOTH = [Target("longest pause, s", at_most=3), Target("snapshots", at_most=0)]
QUICK = [Target("first confirm, s", at_most=5), Target("first delivery, s", at_most=5)]
# Usage that grows at a constant rate has twice the peak in the second half of the outage.
BOUNDED = [Target(f"{name}: second half / first", at_most=1.25) for name in ("disk", "memory")]
CASES = [
    Case("standby-lag", "the age of the standby's last cut", lag, runs=1, seconds=25, targets=LOW_LAG),
    Case("standby-cost", "the primary, with and without a standby", cost, seconds=6, targets=LOW_COST),
    Case(
        "standby-planned", "a planned promotion, there and back", planned, runs=1, seconds=3, targets=SMOOTH
    ),
    Case("standby-forced", "a forced promotion with a million messages", forced, runs=1, targets=QUICK),
    Case("standby-outage", "ten minutes without the link", outage, runs=1, seconds=600, targets=BOUNDED),
]
