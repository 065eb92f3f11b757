"""The cases of report.py that run only Warren: deep backlogs, queue churn and noisy neighbours.

Each case starts three encrypted nodes, and yields runs that report.py saves and passes back for the tables.
"""

import argparse
import os
import re
import statistics
import tempfile
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

from cluster_load import QUORUM, Report, connect, cpu_seconds, next_leader, progress, run_load, start_cluster
from kit.cluster import Cluster, Node  # type: ignore[import-not-found]
from kit.wait import eventually  # type: ignore[import-not-found]
from targets import markdown, spread, verdict

BODY_BYTES, NODES = 1024, 3
TIMEOUT_S = 7200
# The CPU per message of a deep backlog, divided by that of the baseline.
CPU_RATIO_MAX = 1.5
DRAIN_MEMORY_MAX_MB, CHURN_MEMORY_MAX_MB = 400, 150
# Floods still take turns for this long after the neighbour has stopped.
LIGHT_PUBLISHER_MEMORY_S = 15
# The neighbour's confirm p99, divided by its p99 alone.
LATENCY_RATIO_MAX = 5
FLOOD_SHARE_MIN = 0.85
CHURN_CYCLES, CHURN_SAMPLES, CHURN_CHANNELS = 1_000_000, 10, 16
# Warren needs two seconds to move a leader to its clients.
LEADER_MOVE_S = 2
# An idle disk syncs a page within this time.
IDLE_SYNC_S = 0.03

Runs = dict[str, list[Report]]


def proc_total(cluster: Cluster, file: str, field: str) -> int:
    """The sum of a field of /proc/PID/FILE over all nodes."""
    texts = (Path(f"/proc/{node.process.pid}/{file}").read_text() for node in cluster.nodes)
    return sum(int(value) for text in texts for value in re.findall(rf"^{field}:\s*(\d+)", text, re.M))


def memory_mb(cluster: Cluster, field: str) -> float:
    return proc_total(cluster, "status", field) * 1024 / 1e6


def metered(cluster: Cluster, action: Callable[[], object]) -> Report:
    """Runs the action, and returns what all nodes used meanwhile."""

    def totals() -> dict[str, float]:
        return {
            "seconds": time.monotonic(),
            "cpu_s": cpu_seconds(cluster),
            "written_bytes": proc_total(cluster, "io", "write_bytes"),
        }

    before, peak_mb = totals(), memory_mb(cluster, "VmRSS")
    pool = ThreadPoolExecutor()
    running = pool.submit(action)
    pool.shutdown(wait=False)
    while wait([running], timeout=0.2).not_done:
        peak_mb = max(peak_mb, memory_mb(cluster, "VmRSS"))
    running.result()
    return {key: value - before[key] for key, value in totals().items()} | {"peak_mb": peak_mb}


def scaled(count: int, options: argparse.Namespace) -> int:
    return max(1, round(count * float(options.scale)))


def fill(cluster: Cluster, node: Node, messages: int, arguments: str = "") -> None:
    common = f"--publish-only --random-bodies --messages {messages} --deadline {TIMEOUT_S}"
    run_load(cluster, [node], f"{common} {arguments}")


@dataclass
class Backlog:
    """Fills queues with 1 KiB messages in turn, and then drains them one by one."""

    title: str
    messages: int = 5_000_000
    queues: int = 1
    is_cold: bool = False
    rebuilds_node: bool = False
    written_max: float = 1.3

    def measure(self, options: argparse.Namespace) -> Iterator[Report]:
        # The baseline is short, and every ratio depends on it.
        for _ in range(options.runs if self is BACKLOGS[BASELINE] else 1):
            with start_cluster(NODES, secured=True) as cluster:
                yield self.run(cluster, max(self.queues, scaled(self.messages, options)))

    def run(self, cluster: Cluster, messages: int) -> Report:
        leader = next_leader(cluster)
        self.declare(leader)
        arguments = f"--append --exchange direct --queues {self.queues}"
        filled = metered(cluster, partial(fill, cluster, leader, messages, arguments))
        if self.is_cold:
            evict_from_page_cache(cluster.directory)
        if self.rebuilds_node:
            start_rebuild(cluster, leader)
        drained = metered(cluster, partial(self.drain, cluster, leader, messages))
        for node in cluster.nodes:
            node.wait_ready(TIMEOUT_S)
        return {"messages": messages, "fill": filled, "drain": drained}

    def declare(self, node: Node) -> None:
        """`warren bench` can drain only all queues with a prefix, so each queue gets its own."""
        client = connect(node)
        client.call(1, "exchange.declare", exchange="bench-direct", type="direct", durable=True)
        for number in range(self.queues):
            queue = client.declare(1, f"q{number}-0", durable=True, arguments=QUORUM).queue
            client.call(1, "queue.bind", queue=queue, exchange="bench-direct", routing_key=f"queue-{number}")
        # These stay empty, but `warren bench` checks that they exist.
        for number in range(self.queues):
            client.declare(1, f"bench-{number}", durable=True)
        client.close()

    def drain(self, cluster: Cluster, node: Node, messages: int) -> None:
        arguments = f"--consume-only --keep --prefetch 500 --deadline {TIMEOUT_S} --queue-prefix"
        reports = [run_load(cluster, [node], f"{arguments} q{number}") for number in range(self.queues)]
        delivered = sum(report["counts"]["delivered"] - report["counts"]["duplicates"] for report in reports)
        assert delivered == messages, f"{delivered:,} of {messages:,} messages were delivered"


def evict_from_page_cache(directory: Path) -> None:
    os.sync()
    for path in directory.rglob("*"):
        # The path may be a directory, or the node may have deleted it.
        with suppress(OSError), path.open("rb") as file:
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def start_rebuild(cluster: Cluster, leader: Node) -> None:
    """Restarts a follower without its data, and returns when it has joined the cluster."""

    def ids() -> set[str]:
        return {node["node_id"] for node in leader.http("/api/nodes")}

    before, follower = ids(), next(node for node in cluster.nodes if node is not leader)
    follower.kill()
    follower.wipe()
    follower.variables.clear()
    follower.start()
    eventually(lambda: ids() - before, "the wiped node has joined", 300, every_s=0.1)


BASELINE = "backlog-500k"
BACKLOGS = {
    BASELINE: Backlog("one queue", 500_000),
    "backlog-5M": Backlog("one queue"),
    "backlog-15M": Backlog("one queue", 15_000_000),
    "backlog-cold": Backlog("cold page cache", is_cold=True),
    "backlog-100-queues": Backlog("100 queues, drained one by one", queues=100, written_max=2.2),
    "backlog-rebuild": Backlog("drained while a node is rebuilt", rebuilds_node=True),
}


def at_most(value: float, target: float, format: str) -> str:
    return f"{format.format(value)}; at most {format.format(target)}: {verdict(value <= target)}"


def backlog_table(saved: Runs) -> str:
    def per_message(case: str, phase: str, key: str) -> float:
        return float(statistics.median(run[phase][key] / run["messages"] for run in saved[case]))

    def cost(case: str, phase: str) -> str:
        cpu_s = per_message(case, phase, "cpu_s")
        text = f"{1 / per_message(case, phase, 'seconds'):,.0f}/s at {cpu_s * 1e6:.1f} µs"
        if case == BASELINE or BASELINE not in saved:
            return text
        ratio = cpu_s / per_message(BASELINE, phase, "cpu_s")
        return f"{text}, {at_most(ratio, CPU_RATIO_MAX, '{:.2f} times')}"

    rows = []
    for case in filter(saved.__contains__, BACKLOGS):
        written = sum(per_message(case, phase, "written_bytes") for phase in ("fill", "drain"))
        rows.append(
            [
                f"{saved[case][0]['messages']:,} messages, {BACKLOGS[case].title}",
                cost(case, "fill"),
                cost(case, "drain"),
                at_most(written / (BODY_BYTES * NODES), BACKLOGS[case].written_max, "{:.2f}"),
                at_most(
                    max(run["drain"]["peak_mb"] for run in saved[case]), DRAIN_MEMORY_MAX_MB, "{:.0f} MB"
                ),
            ]
        )
    header = ["Backlog", "Fill", "Drain", "Written per byte and replica", "Peak memory while draining"]
    return markdown(header, rows) if rows else ""


def measure_churn(options: argparse.Namespace) -> Iterator[Report]:
    rounds = scaled(CHURN_CYCLES // (CHURN_SAMPLES * NODES * CHURN_CHANNELS) + 1, options)
    with ThreadPoolExecutor() as pool, start_cluster(NODES, secured=True) as cluster:
        clients = [connect(node) for node in cluster.nodes]
        for client in clients:
            for channel in range(CHURN_CHANNELS):
                client.confirm_channel(channel + 2)
        samples, began = [memory_mb(cluster, "RssAnon")], time.monotonic()
        for sample in range(CHURN_SAMPLES):
            prefixes = [f"{node.name}-{sample}" for node in cluster.nodes]
            list(pool.map(churn, clients, prefixes, [rounds] * NODES))
            samples.append(memory_mb(cluster, "RssAnon"))
            progress(f"churn: {samples[-1]:.0f} MB after {sample + 1} of {CHURN_SAMPLES} parts")
        cycles = rounds * CHURN_SAMPLES * NODES * CHURN_CHANNELS
        yield {"cycles": cycles, "seconds": time.monotonic() - began, "memory_mb": samples}


def churn(client: Any, prefix: str, rounds: int) -> None:
    """In each round, every channel declares a queue and an exchange, publishes once, and deletes both."""

    def cycle(channel: int, name: str) -> Iterator[str]:
        """Sends one request per step, and yields the name of its response."""

        def request(method: str, **arguments: object) -> str:
            client.send(channel, method, **arguments)
            return f"{method}-ok"

        yield request("queue.declare", queue=name, durable=True, arguments=QUORUM)
        yield request("exchange.declare", exchange=name, type="topic", durable=True)
        yield request("queue.bind", queue=name, exchange=name, routing_key="#")
        client.publish(channel, name, name, b"x" * 200, delivery_mode=2)
        yield "basic.ack"
        yield request("queue.delete", queue=name)
        yield request("exchange.delete", exchange=name)

    for number in range(rounds):
        cycles = [cycle(channel + 2, f"{prefix}-{number}-{channel}") for channel in range(CHURN_CHANNELS)]
        for responses in zip(*cycles, strict=True):
            for response in responses:
                client.expect(response)


def churn_table(saved: Runs) -> str:
    rows = [
        [
            f"{run['cycles']:,} cycles in {run['seconds']:,.0f} s",
            ", ".join(f"{sample:.0f}" for sample in run["memory_mb"]),
            at_most(max(run["memory_mb"]), CHURN_MEMORY_MAX_MB, "{:.0f} MB"),
        ]
        for run in saved.get("churn", [])
    ]
    return markdown(["Queue churn", "Private memory after each tenth, MB", "Peak"], rows) if rows else ""


# A load on the cluster, for a warm-up and a duration. It returns a report if it has a throughput.
Load = Callable[[Cluster, int, int], Report | None]


def flood(arguments: str, cluster: Cluster, warmup_s: int, seconds: int) -> Report:
    return run_load(cluster, cluster.nodes, f"{arguments} --warmup {warmup_s} --seconds {warmup_s + seconds}")


def drain(cluster: Cluster, warmup_s: int, seconds: int) -> Report:
    time.sleep(warmup_s)
    return run_load(cluster, cluster.nodes[:1], f"--consume-only --keep --seconds {seconds}")


def purge(cluster: Cluster, warmup_s: int, _seconds: int) -> None:
    client = connect(cluster.nodes[0])
    time.sleep(warmup_s + 0.5)
    assert client.call(1, "queue.purge", queue="bench-0").message_count, "the purged queue was empty"
    client.close()


def back_up(cluster: Cluster, warmup_s: int, seconds: int) -> None:
    time.sleep(warmup_s)
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline:
        with tempfile.TemporaryDirectory() as directory:
            status, output = cluster.nodes[0].ask("backup", directory, timeout_s=TIMEOUT_S)
        assert status == 0, output


def wait_for_idle_disk(directory: Path) -> None:
    """A disk discards the files of an earlier case for a while, which would spoil a baseline."""

    def syncs_quickly(file: int) -> bool:
        began = time.monotonic()
        os.pwrite(file, bytes(4096), 0)
        os.fdatasync(file)
        is_quick = time.monotonic() - began < IDLE_SYNC_S
        time.sleep(IDLE_SYNC_S)
        return is_quick

    os.sync()
    with tempfile.TemporaryFile(dir=directory) as file:
        eventually(lambda: all(syncs_quickly(file.fileno()) for _ in range(100)), "the disk is idle", 600)


@dataclass
class Neighbour:
    """Measures a publisher of 200 messages per second, alone and beside a load."""

    title: str
    load: Load
    shares_shard: bool = False
    # The messages that are queued before the load starts.
    backlog: int = 0
    has_throughput: bool = True

    def measure(self, options: argparse.Namespace) -> Iterator[Report]:
        warmup_s, seconds = options.warmup + LEADER_MOVE_S, options.seconds
        arguments = f"--queue-prefix quiet --rate 200 --warmup {warmup_s} --seconds {warmup_s + seconds}"
        shards = ["--shards", "1"] if self.shares_shard else []
        with ThreadPoolExecutor() as pool, start_cluster(NODES, True, shards) as cluster:
            node = cluster.nodes[0]

            def refill() -> None:
                if self.backlog:
                    fill(cluster, node, scaled(self.backlog, options))
                    os.sync()

            for _ in range(1 if self.backlog else options.runs):
                wait_for_idle_disk(cluster.directory)
                run: Report = {"alone": run_load(cluster, [node], arguments)}
                if self.has_throughput:
                    refill()
                    time.sleep(LIGHT_PUBLISHER_MEMORY_S)
                    run["load_alone"] = self.load(cluster, warmup_s, seconds)
                refill()
                beside = pool.submit(run_load, cluster, [node], arguments)
                eventually(lambda: cluster.queue("quiet-0"), "the neighbour has its queue", every_s=0.05)
                run["load_beside"] = self.load(cluster, warmup_s, seconds)
                yield run | {"beside": beside.result()}


LARGE = "--size 102400 --confirm-window 100 --prefetch 50"
NEIGHBOURS = {
    "neighbour-1KiB": Neighbour("1 KiB on another shard", partial(flood, "")),
    "neighbour-1KiB-same-shard": Neighbour("1 KiB on the same shard", partial(flood, ""), True),
    "neighbour-1KiB-16-queues": Neighbour(
        "1 KiB on 16 queues", partial(flood, "--queues 16 --producers 16 --consumers 16")
    ),
    "neighbour-100KiB": Neighbour(
        "100 KiB on 4 queues", partial(flood, f"--queues 4 --producers 4 --consumers 4 {LARGE}")
    ),
    "neighbour-100KiB-same-shard": Neighbour("100 KiB on the same shard", partial(flood, LARGE), True),
    "neighbour-drain": Neighbour("a deep drain on the same shard", drain, True, 10_000_000),
    "neighbour-purge": Neighbour("a purge on the same shard", purge, True, 5_000_000, has_throughput=False),
    "neighbour-backup": Neighbour("a backup", back_up, backlog=2_000_000, has_throughput=False),
}


def neighbour_table(saved: Runs) -> str:
    def values(runs: list[Report], part: str, group: str, key: str) -> list[float]:
        return [run[part][group][key] for run in runs]

    def latency(runs: list[Report], part: str) -> str:
        medians = (statistics.median(values(runs, part, "confirm_ms", key)) for key in ("p50", "p99", "max"))
        return "; ".join(f"{value:.1f}" for value in medians)

    rows = []
    for case in filter(saved.__contains__, NEIGHBOURS):
        runs = saved[case]
        ratio, text = spread(*(values(runs, part, "confirm_ms", "p99") for part in ("beside", "alone")))
        row = [NEIGHBOURS[case].title, latency(runs, "alone"), latency(runs, "beside")]
        row.append(f"{text}; at most {LATENCY_RATIO_MAX}: {verdict(ratio <= LATENCY_RATIO_MAX)}")
        if NEIGHBOURS[case].has_throughput:
            beside, alone = (
                values(runs, part, "rates", "delivered") for part in ("load_beside", "load_alone")
            )
            share, text = spread(beside, alone)
            row.append(f"{statistics.median(beside):,.0f}/s for {runs[0]['load_beside']['seconds']:.0f} s")
            row.append(f"{text}; at least {FLOOD_SHARE_MIN}: {verdict(share >= FLOOD_SHARE_MIN)}")
        else:
            row += ["", ""]
        rows.append(row)
    header = ["200 messages per second beside", "Confirm p50; p99; max alone, ms", "Beside the load, ms"]
    header += ["p99 / p99 alone", "The load", "Its share of its throughput alone"]
    return markdown(header, rows) if rows else ""


CASES: dict[str, Callable[[argparse.Namespace], Iterator[Report]]] = {
    **{case: backlog.measure for case, backlog in BACKLOGS.items()},
    "churn": measure_churn,
    **{case: neighbour.measure for case, neighbour in NEIGHBOURS.items()},
}
TABLES = [backlog_table, churn_table, neighbour_table]
