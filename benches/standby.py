"""Measures a standby cluster against its targets: two clusters of three nodes, 40 ms apart. Needs root."""

import argparse
import json
import random
import shutil
import signal
import statistics
import subprocess
import sys
import tempfile
import time
import traceback
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

sys.path.append(str(Path(__file__).resolve().parents[1] / "tests"))

from cluster_load import TIMEOUT_S, Report, progress
from faults.chaos.lab import Lab, isolate_network, missing  # type: ignore[import-not-found]
from faults.chaos.regions import Regions, cut_time  # type: ignore[import-not-found]
from kit.cluster import find_binary  # type: ignore[import-not-found]
from kit.wait import eventually  # type: ignore[import-not-found]
from standby_load import Consumer, Publisher, declare, running, wait_until_serving
from targets import markdown, verdict

WARMUP_S = 2
SAMPLE_EVERY_S = 0.02
# Acks are batched for up to 25 ms before they are logged. The rest allows for the commit on a busy machine.
ACK_LOGGED_S = 0.1
CAUGHT_UP_S = 0.5
# Usage that grows at a constant rate has twice the peak in the second half of the outage.
BOUNDED_GROWTH = 1.25
OUTAGE_ROWS = 10
MIB = 1 << 20


@dataclass
class Row:
    target: str
    goal: str
    result: str
    is_met: bool
    # False if a guarantee was violated or the measurement failed, as opposed to a missed goal.
    is_valid: bool = True


@contextmanager
def start_regions(options: argparse.Namespace) -> Iterator[Regions]:
    """Starts two unpaired clusters. Their data is always deleted, and their logs are kept after a failure."""
    directory = Path(tempfile.mkdtemp(prefix="warren-standby-", dir=options.directory))
    regions = Regions(options.binary, directory, disk_mb=None)

    def is_balanced() -> bool:
        shards = [shard for lab in regions.labs for shard in lab.ask("/api/warren/shards")]
        return all(shard["settled"] and shard["preferred"] in (None, shard["leader"]) for shard in shards)

    try:
        with regions:
            regions.start().check_delay()
            eventually(is_balanced, "every shard has its preferred leader", TIMEOUT_S, every_s=0.2)
            yield regions
    except BaseException:
        for node in regions.nodes:
            shutil.rmtree(node.mount, ignore_errors=True)
        progress(f"the nodes' logs are in {directory}")
        raise
    shutil.rmtree(directory)


@contextmanager
def bench(lab: Lab, arguments: str, queue: str = "load") -> Iterator[subprocess.Popen[bytes]]:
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
    if process.returncode != 0:
        raise RuntimeError(f"`warren bench` exited with {process.returncode}: {output.decode()}")
    report: Report = json.loads(output)
    return report


def steady(options: argparse.Namespace, seconds: float) -> str:
    return f"--rate {options.rate} --warmup {WARMUP_S} --seconds {seconds + WARMUP_S}"


def check_rate(options: argparse.Namespace, rate: float) -> None:
    if rate < 0.95 * options.rate:
        raise RuntimeError(f"the load reached only {rate:,.0f} of {options.rate:,} messages per second")


def lag_s(regions: Regions, node: Any = None) -> float:
    """The age of the standby's last cut when its status arrives, which is at least its own `lag_ms`."""
    status = (node or regions.standby.nodes[0]).http("/api/standby", timeout_s=30)
    return float(time.monotonic() - cut_time(status)) if status["last_cut"] else float("inf")


def wait_for_low_lag(regions: Regions, timeout_s: float) -> None:
    eventually(lambda: lag_s(regions) < CAUGHT_UP_S, "the standby has caught up", timeout_s, every_s=0.1)


def measure_lag(options: argparse.Namespace) -> Iterator[Row]:
    with start_regions(options) as regions:
        regions.pair()
        with bench(regions.east, steady(options, options.lag_seconds)) as load:
            time.sleep(WARMUP_S)
            before, until, lags = regions.status(regions.west), time.monotonic() + options.lag_seconds, []
            while time.monotonic() < until:
                lags.append(lag_s(regions, random.choice(regions.west.nodes)))
                time.sleep(random.expovariate(1 / SAMPLE_EVERY_S))
            shipped = regions.status(regions.west)["received_bytes"] - before["received_bytes"]
            check_rate(options, finish(load)["rates"]["confirmed"])
    quantiles = statistics.quantiles(lags, n=100, method="inclusive")
    p50, p99 = quantiles[49] * 1000, quantiles[98] * 1000
    yield Row(
        f"lag at {options.rate:,} messages of 1 KiB per second",
        "p99 below 500 ms",
        f"p50 {p50:.0f} ms, p99 {p99:.0f} ms, maximum {max(lags) * 1000:.0f} ms ({len(lags):,} samples); "
        f"{shipped / options.lag_seconds / 1e6:.1f} MB/s shipped",
        p99 < 500,
    )


def cost_run(options: argparse.Namespace, is_paired: bool) -> dict[str, float]:
    """Loads east, while west is either its standby or carries an equal load of its own."""
    with start_regions(options) as regions, ExitStack() as stack:
        if is_paired:
            regions.pair()
        labs = [regions.east] if is_paired else regions.labs
        loads = [stack.enter_context(bench(lab, steady(options, options.cost_seconds))) for lab in labs]
        reports = [finish(load) for load in loads]
        # A standby that has stopped following would cost nothing.
        if is_paired and (lag := lag_s(regions)) > 2:
            raise RuntimeError(f"the standby was {lag:.1f} s behind at the end of the run")
    for report in reports:
        check_rate(options, report["rates"]["confirmed"])
    cpu_us, confirm_ms = reports[0]["broker"]["cpu_us_per_message"], reports[0]["confirm_ms"]
    figures = {"cpu": cpu_us, "p50": confirm_ms["p50"], "p99": confirm_ms["p99"]}
    progress(f"{'paired' if is_paired else 'control'}: {figures}")
    return figures


def measure_cost(options: argparse.Namespace) -> Iterator[Row]:
    pairs = []
    for turn in range(options.runs):
        order = (False, True) if turn % 2 == 0 else (True, False)
        pairs.append({is_paired: cost_run(options, is_paired) for is_paired in order})
    for figure, name, unit, limit in (
        ("cpu", "CPU per message", "us", 1.15),
        ("p50", "confirm latency, p50", "ms", 1.10),
        ("p99", "confirm latency, p99", "ms", 1.10),
    ):
        control, paired = ([pair[is_paired][figure] for pair in pairs] for is_paired in (False, True))
        ratios = [one / other for one, other in zip(paired, control, strict=True)]
        ratio = statistics.median(ratios)
        yield Row(
            f"primary's {name}",
            f"at most {limit:.2f} times the control's",
            f"{statistics.median(paired):.2f} {unit}, control {statistics.median(control):.2f} {unit}: "
            f"{ratio:.2f} ({min(ratios):.2f} to {max(ratios):.2f})",
            ratio <= limit,
        )


def swap(options: argparse.Namespace, regions: Regions, publisher: Publisher) -> tuple[float, Report]:
    """Runs a planned promotion. Returns the publisher's pause and the new standby's status."""
    confirmed, since = len(publisher.confirmed), time.monotonic()
    time.sleep(options.swap_seconds)
    began = time.monotonic()
    check_rate(options, (len(publisher.confirmed) - confirmed) / (began - since))
    regions.promote()
    addresses = regions.primary.addresses()
    eventually(lambda: publisher.confirmed_by in addresses, "the new primary confirms", TIMEOUT_S)
    time.sleep(WARMUP_S)
    return publisher.longest_pause_s(began), regions.wait_caught_up(TIMEOUT_S)


def measure_planned(options: argparse.Namespace) -> Iterator[Row]:
    with start_regions(options) as regions:
        # A full copy of this backlog would be visible in the bytes that the new standby receives.
        backlog = fill(regions, options.backlog // 10)
        regions.pair()
        addresses = [node.address for node in regions.nodes]
        declare(addresses[0], "swap")
        publisher, consumer = (
            Publisher(addresses, "swap", options.rate),
            Consumer(addresses, "swap", ACK_LOGGED_S),
        )
        with running(consumer):
            with running(publisher):
                time.sleep(WARMUP_S)
                swaps = [swap(options, regions, publisher) for _ in range(2)]
            lost = consumer.missing(set(publisher.confirmed))
        regions.verify()
        lost += backlog - drain(regions.primary, backlog)
    if not consumer.logged:
        raise RuntimeError("the consumer recorded no logged ack")
    pauses, is_safe = [pause for pause, _ in swaps], lost == consumer.undone == 0
    yield Row(
        "planned promotion under load, there and back",
        "nothing lost or undone; pause below 3 s",
        f"{lost:,} of {len(publisher.confirmed) + backlog:,} lost; "
        f"{consumer.undone:,} of {len(consumer.logged):,} logged acks undone "
        f"({consumer.repeated:,} redeliveries); paused {pauses[0]:.2f} s and {pauses[1]:.2f} s",
        max(pauses) < 3,
        is_safe,
    )
    snapshots = sum(status["snapshots"] for _, status in swaps)
    received = " and ".join(f"{status['received_bytes'] / MIB:.0f} MiB" for _, status in swaps)
    yield Row(
        "swapping back",
        "no full copy",
        f"{snapshots} snapshots; received {received} of new load; {backlog / 1024:.0f} MiB are stored",
        snapshots == 0,
    )


def fill(regions: Regions, messages: int) -> int:
    with bench(regions.primary, f"--publish-only --messages {messages}", "backlog") as load:
        return int(finish(load)["counts"]["confirmed"])


def drain(lab: Lab, messages: int) -> int:
    """Returns the number of distinct messages that the backlog had."""
    with bench(lab, f"--consume-only --messages {messages} --multi-ack 100", "backlog") as load:
        # A run that misses messages fails, but still prints its report.
        counts = json.loads(load.communicate()[0])["counts"]
    return int(counts["delivered"] - counts["duplicates"])


def measure_forced(options: argparse.Namespace) -> Iterator[Row]:
    with start_regions(options) as regions:
        regions.pair()
        backlog = fill(regions, options.backlog)
        progress(f"published {backlog:,} messages; the lag is {lag_s(regions):.1f} s")
        regions.wait_caught_up(TIMEOUT_S)
        east, west = regions.east, regions.west
        declare(east.nodes[0].address, "recent")
        publisher = Publisher(east.addresses(), "recent", options.rate)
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
        if not promised:
            raise RuntimeError("the cut is older than the load")
        with running(consumer := Consumer(west.addresses(), "recent", ACK_LOGGED_S)):
            lost = consumer.missing(promised)
        lost += backlog - drain(west, backlog)
    yield Row(
        f"forced promotion with {backlog:,} messages",
        "serving within 5 s; nothing lost before the cut",
        f"first confirm after {confirmed_s:.2f} s, first delivery after {delivered_s:.2f} s; "
        f"{lost:,} of {backlog + len(promised):,} lost before the cut, "
        f"which was {lost_at - cut:.2f} s old",
        max(confirmed_s, delivered_s) < 5,
        lost == 0,
    )


def disk_bytes(node: Any) -> int:
    total = 0
    for file in node.data.rglob("*"):
        with suppress(OSError):
            total += file.stat().st_blocks * 512
    return total


def measure_outage(options: argparse.Namespace) -> Iterator[Row]:
    seconds = options.outage_seconds
    with start_regions(options) as regions:
        east = regions.east
        fill(regions, options.backlog // 10)
        regions.pair()
        snapshots = regions.wait_caught_up(TIMEOUT_S)["snapshots"]
        regions.partition()
        began, samples = time.monotonic(), []
        with bench(
            east, f"--rate {options.rate} --seconds {seconds} --deadline {seconds + TIMEOUT_S}"
        ) as load:
            while (now := time.monotonic() - began) < seconds:
                memory = max(node.resident_bytes() for node in east.nodes)
                samples.append((now, max(map(disk_bytes, east.nodes)) / MIB, memory / MIB))
                time.sleep(min(1.0, seconds / 100))
            check_rate(options, finish(load)["rates"]["confirmed"])
        if lag_s(regions) < seconds:
            raise RuntimeError("the standby received a cut during the outage")
        with bench(east, f"--rate {options.rate} --seconds {2 * TIMEOUT_S}") as load:
            regions.heal()
            healed = time.monotonic()
            wait_for_low_lag(regions, TIMEOUT_S)
            catch_up_s = time.monotonic() - healed
            if load.poll() is not None:
                raise RuntimeError("the load stopped before the standby had caught up")
        snapshots = regions.status(regions.west)["snapshots"] - snapshots
        regions.verify()

    def peaks(column: int, parts: int) -> list[float]:
        return [
            max((sample[column] for sample in samples if int(sample[0] / seconds * parts) == part), default=0)
            for part in range(parts)
        ]

    for column, name in ((1, "disk"), (2, "memory")):
        first, second = peaks(column, 2)
        yield Row(
            f"primary's {name} while the standby is unreachable for {seconds:g} s",
            "bounded",
            f"peak MiB per {seconds / OUTAGE_ROWS:g} s: "
            + ", ".join(f"{p:.0f}" for p in peaks(column, OUTAGE_ROWS)),
            second <= BOUNDED_GROWTH * first,
        )
    yield Row(
        "catching up afterwards, under load",
        "without an operator",
        f"{catch_up_s:.1f} s, with {snapshots} snapshots; `verify` finds no difference",
        True,
    )


TARGETS: dict[str, Callable[[argparse.Namespace], Iterator[Row]]] = {
    "lag": measure_lag,
    "cost": measure_cost,
    "planned": measure_planned,
    "forced": measure_forced,
    "outage": measure_outage,
}


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument(
        "--targets",
        nargs="+",
        choices=TARGETS,
        default=list(TARGETS),
        help="targets to measure [default: all]",
    )
    for name, kind, default, text in (
        ("--rate", int, 5000, "messages per second"),
        ("--lag-seconds", float, 25, "duration of `lag`"),
        ("--cost-seconds", float, 6, "duration of each run of `cost`"),
        ("--runs", int, 3, "pairs of runs of `cost`"),
        ("--swap-seconds", float, 3, "load before each planned promotion"),
        ("--backlog", int, 1_000_000, "messages for `forced`; `planned` and `outage` store a tenth"),
        ("--outage-seconds", float, 600, "time for which the standby is unreachable"),
        ("--directory", str, "/var/tmp", "parent directory of the nodes' data"),
    ):
        parser.add_argument(name, type=kind, default=default, help=f"{text} [default: {default}]")
    options = parser.parse_args()
    options.binary = find_binary()
    if options.binary is None:
        parser.error("no warren binary: run `cargo build --release -p warren` and set WARREN_BIN")
    if reason := missing():
        parser.error(reason)
    return options


def main() -> int:
    options = parse_options()
    # Stops the nodes and deletes their data on SIGTERM too.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    isolate_network()
    rows = []
    for name in options.targets:
        progress(f"measuring {name}")
        try:
            measured = list(TARGETS[name](options))
        except Exception as error:
            traceback.print_exc()
            measured = [Row(name, "", " ".join(str(error).split())[:300], False, False)]
        for row in measured:
            progress(f"{row.target}: {row.result}")
        rows += measured
    cells = [(r.target, r.goal, r.result, verdict(r.is_met) if r.is_valid else "**invalid**") for r in rows]
    print(markdown(("Target", "Goal", "Result", "Verdict"), cells))
    return 0 if all(row.is_valid for row in rows) else 1


if __name__ == "__main__":
    sys.exit(main())
