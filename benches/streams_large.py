"""`benches/streams.py large`: compares a node that holds a large stream with one that holds a small one."""

import json
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from kit.cluster import Cluster  # type: ignore[import-not-found]
from kit.http import http  # type: ignore[import-not-found]
from kit.stream import speak_streams  # type: ignore[import-not-found]
from kit.wait import eventually  # type: ignore[import-not-found]
from streams_brokers import STREAM, bench, bench_command, connect, disk_usage, messages_in, uri

SMALL_BYTES = 200_000_000
MESSAGE_BYTES = 1024
RETAINED_BYTES = 1_000_000
# Retention deletes whole segments of up to 64 MiB, so the last one remains.
FREED_BYTES = RETAINED_BYTES + 70_000_000
BACKGROUND_RATE = 10_000
TIMEOUT_S = 300

Figures = dict[str, str]


def main(binary: Path, directory: Path, large_bytes: float, seconds: float) -> dict[str, Figures]:
    """Returns a column of figures for each stream size."""
    columns = {}
    for name, total_bytes in (("Small stream", SMALL_BYTES), ("Large stream", large_bytes)):
        print(f"{name}: {total_bytes / 1e9:g} GB", file=sys.stderr)
        with tempfile.TemporaryDirectory(dir=directory) as data:
            # With one shard, the other queue shares the stream's log and checkpoints.
            cluster = speak_streams(Cluster(binary, data, size=1, secured=False), "--shards", "1")
            with cluster:
                columns[name] = measure(binary, cluster.nodes[0], total_bytes, seconds)
    return columns


def measure(binary: Path, node: Any, total_bytes: float, seconds: float) -> Figures:
    stream = f"stream --stream {STREAM} --uris {uri(node.stream_port)} --size {MESSAGE_BYTES}"
    publish = f"{stream} --append --consumers 0"
    messages = messages_in(total_bytes, MESSAGE_BYTES)
    queue = f"run --uris amqp://127.0.0.1:{node.amqp_port} --queue-type quorum --persistent --rate 1000"
    queue += f" --seconds {seconds} --warmup {seconds / 10}"

    def confirm_p99(activity: Callable[[], object]) -> str:
        """Measures the other queue while `activity` runs."""
        with subprocess.Popen(bench_command(binary, queue), stdout=subprocess.PIPE) as process:
            # The activity starts after the warm-up, so that a short one is measured too.
            time.sleep(seconds / 5)
            activity()
            output, _ = process.communicate()
        if process.returncode:
            raise SystemExit("the benchmark of the other queue failed")
        return f"{json.loads(output)['confirm_ms']['p99']:.1f} ms"

    def memory() -> str:
        return f"{node.resident_bytes() / 2**20:,.0f} MiB"

    def append() -> None:
        nonlocal messages
        messages += bench(binary, f"{publish} --rate {BACKGROUND_RATE} --seconds {seconds * 0.8}")[
            "confirmed"
        ]

    def retain() -> None:
        figures["Time until retention has freed the disk space"] = f"{apply_retention(node):.2f} s"

    bench(binary, f"{publish} --messages {messages}")
    figures = {"Data directory": f"{disk_usage(node.data_path, [node.process.pid]) / 1e9:.2f} GB"}
    figures["Resident memory after publishing"] = memory()
    figures["Other queue's confirm p99, stream idle"] = confirm_p99(lambda: None)
    figures[f"Other queue's confirm p99, stream receiving {BACKGROUND_RATE:,}/s"] = confirm_p99(append)
    node.kill()
    figures["Startup after SIGKILL"] = f"{start(node, messages):.2f} s"
    node.stop()
    figures["Startup after SIGTERM"] = f"{start(node, messages):.2f} s"
    figures["Resident memory after startup"] = memory()
    if (replayed := bench(binary, f"{stream} --replay")["delivered"]) != messages:
        raise SystemExit(f"replayed {replayed:,} of {messages:,} messages")
    figures["Resident memory after a full replay"] = memory()
    figures["Other queue's confirm p99 during retention"] = confirm_p99(retain)
    figures["Data directory after retention"] = (
        f"{disk_usage(node.data_path, [node.process.pid]) / 1e9:.2f} GB"
    )
    return figures


def start(node: Any, messages: int) -> float:
    """Starts the node with a cold page cache, and returns the time until it serves the stream."""

    def serves_stream() -> bool:
        if not node.is_ready():
            return False
        with connect(node.stream_port) as client:
            return bool(client.stats(STREAM)["committed_offset"] == messages - 1)

    for path in node.data_path.rglob("*"):
        if path.is_file():
            with path.open("rb") as file:
                os.fdatasync(file)
                os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
    began = time.monotonic()
    node.start()
    eventually(serves_stream, "the node serves the whole stream", TIMEOUT_S, every_s=0.02)
    return time.monotonic() - began


def apply_retention(node: Any) -> float:
    """Sets a size limit, and returns the time until the stream's segments are deleted."""
    (segments,) = node.data_path.glob("**/streams")
    policy = {"pattern": f"^{STREAM}$", "definition": {"max-length-bytes": RETAINED_BYTES}}
    began = time.monotonic()
    status, response = http(node, "PUT", "/policies/%2F/retention", policy)
    if status != 201:
        raise SystemExit(f"failed to set the policy: {response}")
    eventually(
        lambda: disk_usage(segments, [node.process.pid]) <= FREED_BYTES, "the disk space is freed", TIMEOUT_S
    )
    return time.monotonic() - began
