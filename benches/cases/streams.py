"""Streams over the stream protocol, with `warren bench stream`."""

import os
import statistics
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from typing import Any

from kit.stream import Connection
from kit.wait import eventually

from .. import disk
from ..brokers.broker import TIMEOUT_S, Broker, Layout, Report, require
from ..brokers.warren import put
from ..case import AMQP, MIB, Case, Figures, Run, Target, prefixed, timed
from ..meter import memory_bytes
from .queues import CPU, DISK_SHARE, RATE, faster

STREAM = "bench-stream"
# The entry's length and the header of the AMQP 1.0 data section, rounded up to cover chunk headers.
MESSAGE_OVERHEAD_BYTES = 16
# Publishing ends early when a replica reaches this size.
REPLICA_BYTES = 15 * 10**9
# The size of the replayed stream per second of the run. By default, three replicas fit in the page cache.
REPLAY_BYTES_PER_SECOND = 200e6
PUBLISH = "--append --consumers 0 --batch 100 --confirm-window 20000"
CLIENT_CPU = "client's CPU per message, µs"
RETAINED_BYTES = 1_000_000
# Retention deletes whole segments of up to 64 MiB, so the last one remains.
FREED_BYTES = RETAINED_BYTES + 70_000_000


@dataclass
class Stream:
    broker: Broker
    leader: Any

    def bench(self, arguments: str, consumers_on: Any = None) -> Report:
        uris = f"--uris {uri(self.leader)} --consumer-uris {uri(consumers_on or self.leader)}"
        return self.broker.bench(f"stream --stream {STREAM} --force {uris} {arguments}")


def uri(node: Any) -> str:
    return f"rabbitmq-stream://guest:guest@127.0.0.1:{node.stream_port}"


def connect(node: Any) -> Any:
    return Connection(("127.0.0.1", node.stream_port), timeout_s=TIMEOUT_S).login()


def messages_in(total_bytes: float, size: int) -> int:
    return max(1, int(total_bytes / (size + MESSAGE_OVERHEAD_BYTES)))


def duration(run: Run) -> str:
    return f"--warmup {run.seconds / 10} --seconds {run.seconds * 1.1}"


@contextmanager
def new_stream(run: Run, nodes: int = 3, *options: str) -> Iterator[Stream]:
    """Yields when the stream is replicated, and the disk has discarded the files of the previous run."""

    def find_leader() -> Any:
        if broker.cluster:
            return broker.cluster.leader_of(STREAM)
        metadata = client.metadata(STREAM)
        ((_, _, leader, replicas),) = metadata.streams
        if leader not in metadata.brokers or len(replicas) < nodes - 1:
            return None
        return next(node for node in broker.nodes if node.stream_port == metadata.brokers[leader][1])

    with run.start(Layout(nodes, protocols=("stream",), options=options)) as broker:
        with connect(broker.nodes[0]) as client:
            client.create(STREAM, initial_cluster_size=nodes)
            leader = eventually(find_leader, "the stream is replicated")
        disk.wait_until_idle()
        yield Stream(broker, leader)


def publish(size: int, run: Run) -> Figures:
    limit = messages_in(run.scaled(REPLICA_BYTES), size)
    with new_stream(run) as stream:
        # The disk is slower for some time after the run.
        share_per_message = disk.share_of_limit(size)
        report = stream.bench(f"{PUBLISH} --size {size} --messages {limit} {duration(run)}")
    rate = report["confirmed_per_second"]
    return {
        RATE: rate,
        "duration after the warm-up, s": report["seconds"],
        "confirm p99, ms": report["confirm_ms"]["p99"],
        CPU: report["broker"]["cpu_s"] * 1e6 / (rate * report["seconds"]),
        CLIENT_CPU: report["client_cpu_us_per_message"],
        DISK_SHARE: rate * share_per_message,
    }


def replay(size: int, consumers: int, run: Run) -> Figures:
    messages = messages_in(REPLAY_BYTES_PER_SECOND * run.seconds * run.scale, size)
    reports: list[Report] = []
    with new_stream(run) as stream:
        stream.bench(f"{PUBLISH} --size {size} --messages {messages}")
        # Unsynced data must not be written back during the measurement.
        os.sync()
        # One pass can be too short for a stable figure.
        while sum(report["seconds"] for report in reports) < run.seconds / 2:
            reports.append(stream.bench(f"--replay --consumers {consumers}"))
            require(reports[-1]["delivered"] == messages * consumers, "the replay missed messages")
    return {
        RATE: statistics.median(report["delivered_per_second"] for report in reports),
        CPU: statistics.mean(report["broker"]["cpu_s"] * 1e6 / report["delivered"] for report in reports),
        CLIENT_CPU: statistics.mean(report["client_cpu_s"] * 1e6 / report["delivered"] for report in reports),
    }


def latency(size: int, run: Run) -> Figures:
    def measure(node: Any) -> Figures:
        found = stream.bench(f"--append --size {size} --rate 1000 {duration(run)}", node)["delivery_ms"]
        return {"p50, ms": found["p50"], "p99, ms": found["p99"]}

    with new_stream(run) as stream:
        followers = [measure(node) for node in stream.broker.nodes if node is not stream.leader]
        # A leader may replicate to one follower sooner than to the other.
        slower = max(followers, key=lambda figures: figures["p99, ms"])
        return prefixed("from the leader", measure(stream.leader)) | prefixed(
            "from the slower follower", slower
        )


def stored(total_bytes: int, run: Run) -> Figures:
    messages = messages_in(run.scaled(total_bytes), 1024)

    def confirm_p99(activity: Callable[[], object]) -> float:
        """Measures a queue while `activity` runs."""
        with ThreadPoolExecutor(1) as pool:
            report = pool.submit(stream.broker.load, [node], f"--rate 1000 {duration(run)}")
            # The activity starts after the warm-up, so that a short one is measured too.
            time.sleep(run.seconds / 5)
            activity()
        return float(report.result()["confirm_ms"]["p99"])

    def append() -> None:
        nonlocal messages
        messages += stream.bench(f"{PUBLISH} --size 1024 --rate 10000 --seconds {run.seconds * 0.8}")[
            "confirmed"
        ]

    def retain() -> None:
        figures["retention frees the disk space, s"] = timed(partial(apply_retention, node))

    # With one shard, the queue shares the stream's log and checkpoints.
    with new_stream(run, 1, "--shards", "1") as stream:
        node = stream.leader
        stream.bench(f"{PUBLISH} --size 1024 --messages {messages}")
        figures = {"data directory, GB": disk.used_bytes(node.data_path, [node]) / 1e9}
        figures["memory after publishing, MiB"] = memory_bytes(node) / MIB
        figures["a queue's confirm p99, ms"] = confirm_p99(lambda: None)
        figures["the same beside 10,000 per second, ms"] = confirm_p99(append)
        for name, stop in ("SIGKILL", node.kill), ("SIGTERM", node.stop):
            stop()
            disk.evict_from_page_cache(node.data_path)
            figures[f"startup after {name}, s"] = timed(partial(start, node, messages))
        figures["memory after the startup, MiB"] = memory_bytes(node) / MIB
        require(stream.bench("--replay")["delivered"] == messages, "the replay missed messages")
        figures["memory after a full replay, MiB"] = memory_bytes(node) / MIB
        figures["the queue's confirm p99 during retention, ms"] = confirm_p99(retain)
        figures["data directory after retention, GB"] = disk.used_bytes(node.data_path, [node]) / 1e9
    return figures


def start(node: Any, messages: int) -> None:
    def serves_stream() -> bool:
        if not node.is_ready():
            return False
        with connect(node) as client:
            return bool(client.stats(STREAM)["committed_offset"] == messages - 1)

    node.start()
    eventually(serves_stream, "the node serves the whole stream", TIMEOUT_S, every_s=0.02)


def apply_retention(node: Any) -> None:
    """Sets a size limit, and waits until the stream's segments are deleted."""
    (segments,) = node.data_path.glob("**/streams")
    policy = {"pattern": f"^{STREAM}$", "definition": {"max-length-bytes": RETAINED_BYTES}}
    put(node, "/policies/%2F/retention", policy)
    eventually(lambda: disk.used_bytes(segments, [node]) <= FREED_BYTES, "the disk space is freed", TIMEOUT_S)


def of_size(label: str, size: int, *targets: Target) -> list[Case]:
    return [
        Case(
            f"stream-latency-{label}", "1,000 per second, read on each node", partial(latency, size), AMQP, 1
        ),
        Case(
            f"stream-replay-{label}",
            "one consumer reads a recent stream",
            partial(replay, size, 1),
            AMQP,
            targets=targets,
        ),
        Case(f"stream-replay-10-{label}", "ten consumers", partial(replay, size, 10), AMQP, 1),
        Case(
            f"stream-publish-{label}",
            "one producer on the leader",
            partial(publish, size),
            AMQP,
            targets=targets,
        ),
    ]


CASES = [
    *of_size("100B", 100),
    *of_size("1KiB", 1024, faster(1)),
    Case("stream-200MB", "one node with a small stream", partial(stored, 200 * 10**6), runs=1),
    Case("stream-20GB", "one node with a large stream", partial(stored, 20 * 10**9), runs=1),
]
