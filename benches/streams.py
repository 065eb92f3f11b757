"""Benchmarks streams over the stream protocol, and prints a Markdown table.

    benches/streams.py [compare]   three Warren nodes, then three RabbitMQ nodes, under the same loads
    benches/streams.py large       one Warren node with a large stream, and one with a small stream

WARREN_BIN is the broker's binary, and WARREN_BENCH the load generator's if it differs. RABBITMQ_ROOT is
described in benches/README.md.
"""

import argparse
import os
import shutil
import signal
import statistics
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "tests"))

import streams_large
from kit.cluster import find_binary  # type: ignore[import-not-found]
from kit.wait import eventually  # type: ignore[import-not-found]
from streams_brokers import (
    NODES,
    STREAM,
    Broker,
    Report,
    bench,
    disk_usage,
    messages_in,
    rabbitmq,
    uri,
    warren,
)

BROKERS, LOADS = ["warren", "rabbitmq"], ["latency", "publish", "replay"]
REPLAY_CONSUMERS = (1, 10)
# The size of the replayed stream per second of --seconds. By default, three replicas fit in the page cache.
REPLAY_BYTES_PER_SECOND = 200e6
LATENCY_RATE = 1000
# The share of --disk-gb that streams may fill. The rest is for logs and indexes.
STREAM_SHARE = 0.9


@dataclass
class Figure:
    value: float
    format: str

    def __str__(self) -> str:
        return self.format.format(self.value)


@dataclass
class Comparison:
    """Runs the loads against one broker, and collects its column of the table."""

    binary: Path
    options: argparse.Namespace
    broker: Broker
    figures: dict[str, Figure] = field(default_factory=dict)

    def run(self) -> dict[str, Figure]:
        loads = {"publish": self.publish, "replay": self.replay, "latency": self.latency}
        for load in self.options.loads:
            for size in self.options.sizes:
                self.wait_for_disk()
                loads[load](size, f"{size // 1024} KiB" if size % 1024 == 0 else f"{size} B")
        return self.figures

    def publish(self, size: int, label: str) -> None:
        disk_rate = synced_write_rate(self.broker.directory, self.options.seconds / 3, self.replica_bytes)
        with self.broker.stream() as (leader, _):
            limit = messages_in(self.replica_bytes, size)
            report = self.bench(leader, f"{self.publishing(size)} --messages {limit} {self.timed}")
        rate, title = report["confirmed_per_second"], f"Publish, {label}"
        self.add(f"{title}: messages/s", rate, "{:,.0f}")
        self.add(f"{title}: duration after the warm-up", report["seconds"], "{:.1f} s")
        self.add(f"{title}: confirm p99", report["confirm_ms"]["p99"], "{:.1f} ms")
        self.add(f"{title}: broker CPU per message", cpu_us(report, rate), "{:.2f} µs")
        self.add(f"{title}: client CPU per message", report["client_cpu_us_per_message"], "{:.3f} µs")
        self.add(f"{title}: bodies of three replicas", rate * size * NODES / 1e6, "{:,.0f} MB/s")
        if (written := report["broker"]["written_bytes"]) is not None:
            self.add(f"{title}: broker's file writes", written / report["seconds"] / 1e6, "{:,.0f} MB/s")
        self.add(f"{title}: disk's synced write rate", disk_rate / 1e6, "{:,.0f} MB/s")

    def replay(self, size: int, label: str) -> None:
        messages = messages_in(min(REPLAY_BYTES_PER_SECOND * self.options.seconds, self.replica_bytes), size)
        with self.broker.stream() as (leader, _):
            self.bench(leader, f"{self.publishing(size)} --messages {messages}")
            # Unsynced data must not be written back during the measurement.
            os.sync()
            for consumers in REPLAY_CONSUMERS:
                reports: list[Report] = []
                # One pass can be too short for a stable figure.
                while sum(report["seconds"] for report in reports) < self.options.seconds / 2:
                    arguments = f"--replay --consumers {consumers} --consumer-uris {uri(leader)}"
                    reports.append(self.bench(leader, arguments))
                    if (delivered := reports[-1]["delivered"]) != messages * consumers:
                        raise RuntimeError(f"replayed {delivered:,} of {messages * consumers:,} messages")
                title = f"Replay, {label}, {consumers} consumer{'s' if consumers > 1 else ''}"
                rate = statistics.median(report["delivered_per_second"] for report in reports)
                cpu_s = statistics.mean(report["broker"]["cpu_s"] for report in reports)
                client_cpu_s = statistics.mean(report["client_cpu_s"] for report in reports)
                self.add(f"{title}: messages/s", rate, "{:,.0f}")
                self.add(f"{title}: broker CPU per message", cpu_s * 1e6 / delivered, "{:.3f} µs")
                self.add(f"{title}: client CPU per message", client_cpu_s * 1e6 / delivered, "{:.3f} µs")

    def latency(self, size: int, label: str) -> None:
        def measure(port: int) -> Report:
            arguments = (
                f"--append --size {size} --rate {LATENCY_RATE} --consumer-uris {uri(port)} {self.timed}"
            )
            latency: Report = self.bench(leader, arguments)["delivery_ms"]
            return latency

        with self.broker.stream() as (leader, followers):
            # A leader may replicate to one follower sooner than to the other.
            slower = max(map(measure, followers), key=lambda latency: latency["p99"])
            latencies = {"leader": measure(leader), "slower follower": slower}
        for node, latency in latencies.items():
            for quantile in ("p50", "p99"):
                title = f"Latency at {LATENCY_RATE:,}/s, {label}, from the {node}: {quantile}"
                self.add(title, latency[quantile], "{:.2f} ms")

    @property
    def replica_bytes(self) -> float:
        return float(self.options.disk_gb * 1e9 * STREAM_SHARE / NODES)

    @property
    def timed(self) -> str:
        return f"--seconds {self.options.seconds} --warmup {self.options.seconds / 10}"

    def publishing(self, size: int) -> str:
        options = self.options
        return (
            f"--append --consumers 0 --size {size} --producers {options.producers} --batch {options.batch} "
            f"--confirm-window {options.confirm_window}"
        )

    def bench(self, port: int, arguments: str) -> Report:
        pids = ",".join(map(str, self.broker.pids))
        common = f"stream --stream {STREAM} --force --uris {uri(port)} --pids {pids}"
        return bench(self.binary, f"{common} {arguments}")

    def wait_for_disk(self) -> None:
        """Waits until the previous load's stream is gone, so that its deletion is not measured."""
        allowed_bytes = max(1e9, self.options.disk_gb * 1e9 * (1 - STREAM_SHARE))

        def is_freed() -> bool:
            # Warren's log is shared with the queues, so deleting a stream need not shrink it.
            logs = sum(disk_usage(log, []) for log in self.broker.directory.glob("*/store/log"))
            return disk_usage(self.broker.directory, self.broker.pids) - logs < allowed_bytes

        eventually(
            is_freed,
            f"{self.broker.name} has freed the disk space of the deleted stream",
            timeout_s=120,
            every_s=0.5,
        )
        os.sync()

    def add(self, title: str, value: float, format: str) -> None:
        self.figures[title] = Figure(value, format)
        print(f"{self.broker.name}: {title}: {self.figures[title]}", file=sys.stderr)


def cpu_us(report: Report, rate: float) -> float:
    """The brokers' CPU time per message after the warm-up."""
    return float(report["broker"]["cpu_s"] * 1e6 / (rate * report["seconds"]))


def synced_write_rate(directory: Path, seconds: float, file_bytes_max: float) -> float:
    """The total bytes per second of one writer per replica, each of which syncs after appending 4 MiB."""
    block = os.urandom(4 << 20)

    def append(_: int) -> tuple[int, float]:
        written = 0
        with tempfile.TemporaryFile(dir=directory, buffering=0) as file:
            while written == 0 or (written < file_bytes_max and time.monotonic() < began + seconds):
                written += file.write(block)
                os.fdatasync(file)
            return written, time.monotonic()

    began = time.monotonic()
    with ThreadPoolExecutor(NODES) as pool:
        sizes, ends = zip(*pool.map(append, range(NODES)), strict=True)
    os.sync()
    return float(sum(sizes) / (max(ends) - began))


def compare(binary: Path, directory: Path, options: argparse.Namespace) -> dict[str, dict[str, str]]:
    results = {}
    for name in options.brokers:
        with tempfile.TemporaryDirectory(dir=directory) as data:
            cluster = warren(binary, Path(data)) if name == "warren" else rabbitmq(Path(data))
            with cluster as broker:
                results[broker.name] = Comparison(binary, options, broker).run()
    columns = {name: {row: str(figure) for row, figure in rows.items()} for name, rows in results.items()}
    if len(results) == 2:
        first, second = results.values()
        rows = [row for row in first if row in second and row.endswith("messages/s")]
        columns["Ratio"] = {row: f"{first[row].value / second[row].value:.2f}" for row in rows}
    return columns


def table(columns: dict[str, dict[str, str]]) -> str:
    rows = dict.fromkeys(row for column in columns.values() for row in column)
    lines = [["", *columns], ["---", *["--:"] * len(columns)]]
    lines += [[row, *(column.get(row, "") for column in columns.values())] for row in rows]
    return "\n".join(f"| {' | '.join(cells)} |" for cells in lines)


def parse_options(arguments: list[str] | None = None) -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    add = parser.add_argument
    add("mode", nargs="?", choices=["compare", "large"], default="compare")
    add("--brokers", nargs="+", choices=BROKERS, default=BROKERS, help="[default: both]")
    add("--loads", nargs="+", choices=LOADS, default=LOADS, help="[default: all]")
    add("--sizes", nargs="+", type=int, default=[100, 1024], help="body sizes in bytes [default: 100 1024]")
    add("--seconds", type=float, default=10, help="duration of each measurement [default: 10]")
    add("--producers", type=int, default=1, help="publishing connections [default: 1]")
    add("--batch", type=int, default=100, help="messages per Publish frame [default: 100]")
    add(
        "--confirm-window",
        type=int,
        default=20_000,
        help="unconfirmed messages per producer [default: 20000]",
    )
    add(
        "--disk-gb", type=float, default=20, help="disk usage limit, or the large stream's size [default: 20]"
    )
    add("--directory", type=Path, default=Path(tempfile.gettempdir()), help="for the data [default: $TMPDIR]")
    return parser.parse_args(arguments)


def main() -> None:
    options, binary = parse_options(), find_binary()
    if binary is None:
        sys.exit("no warren binary: run `cargo build --release -p warren` and set WARREN_BIN")
    directory = options.directory.resolve()
    if shutil.disk_usage(directory).free < options.disk_gb * 1.1e9:
        sys.exit(f"not enough free space in {directory}: lower --disk-gb or choose another --directory")
    # Stops the nodes and deletes their data on SIGTERM too.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    print(f"using {binary}", file=sys.stderr)
    if options.mode == "large":
        print(table(streams_large.main(binary, directory, options.disk_gb * 1e9, options.seconds)))
    else:
        print(table(compare(binary, directory, options)))


if __name__ == "__main__":
    main()
