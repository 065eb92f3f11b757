"""Measures queue history on three encrypted nodes, and prints a Markdown table.

WARREN_BIN=target/release/warren python3 benches/history.py [--entries N] [--runs N]
"""

import argparse
import statistics
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from cluster_load import TIMEOUT_S, connect, next_leader, progress, run_load, start_cluster
from targets import markdown, spread, verdict

sys.path.append(str(Path(__file__).resolve().parents[1] / "tests"))

from kit.cluster import Cluster  # type: ignore[import-not-found]

# The queue that `run_load` uses by default.
QUEUE = "bench-0"
HISTORY_PATH = f"/api/warren/queues/%2F/{QUEUE}/history"
HISTORY = "--argument x-history-ttl=86400000"
UNLIMITED = f"{HISTORY} --argument x-history-max-bytes={1 << 40}"
# The worst case for the index: with competing consumers, almost every message has a span of its own.
COMPETING = "--size 100 --consumers 8 --keep"
# Long enough for the allocator to return unused memory.
SETTLE_S = 15

Row = list[str]


def throughput(runs: int, seconds: float) -> Row:
    results: dict[str, list[dict[str, Any]]] = {HISTORY: [], "": []}
    with start_cluster(3, secured=True) as cluster:
        for run in range(runs):
            for options in reversed(results) if run % 2 else results:
                load = f"--size 1024 --seconds {seconds} --queue-prefix run{run}-{len(options)} {options}"
                results[options].append(run_load(cluster, [next_leader(cluster)], load))
    on, off = ([report["rates"]["delivered"] for report in reports] for reports in results.values())
    ratio, text = spread(on, off)
    measured = f"{text}: {statistics.median(on):,.0f} against {statistics.median(off):,.0f} per second"
    return ["Throughput at 1 KiB, relative to no history", "0.85", measured, verdict(ratio >= 0.85)]


def private_mb(cluster: Cluster) -> list[float]:
    time.sleep(SETTLE_S)
    statuses = (Path(f"/proc/{node.process.pid}/status").read_text() for node in cluster.nodes)
    return [int(status.split("RssAnon:")[1].split()[0]) * 1024 / 1e6 for status in statuses]


def timed(action: Callable[[], Any]) -> tuple[Any, float]:
    started = time.monotonic()
    return action(), time.monotonic() - started


def depth(entries: int) -> Iterator[Row]:
    with start_cluster(3, secured=True) as cluster:
        run_load(cluster, [next_leader(cluster)], f"{COMPETING} --messages {entries}")
        without = private_mb(cluster)
    with start_cluster(3, secured=True) as cluster:
        leader, started_ms = next_leader(cluster), time.time() * 1000
        run_load(cluster, [leader], f"{COMPETING} --messages {entries} {UNLIMITED}")
        middle_ms = int((started_ms + time.time() * 1000) / 2)
        added = max(private_mb(cluster)) - max(without)
        kept = cluster.ask(f"{HISTORY_PATH}/summary")["messages"]
        assert kept == entries, f"the history has {kept} entries"
        yield [
            f"Memory of a node for {entries:,} entries",
            "100 MB",
            f"{added:.0f} MB",
            verdict(added <= 100),
        ]

        query = f"{HISTORY_PATH}?since={middle_ms}&until={middle_ms + 1000}&count=100"
        page, seconds = timed(lambda: cluster.ask(query))
        assert len(page["messages"]) == 100, f"the page has {len(page['messages'])} entries"
        yield ["Listing a time range among them", "1 s", f"{seconds * 1000:.0f} ms", verdict(seconds < 1)]

        for size in (100, 1024):
            seconds = replay_purged(cluster, entries // 10, size)
            name = f"Replaying {entries // 10:,} purged messages of {size:,} bytes"
            yield [name, "10 s", f"{seconds:.1f} s", verdict(seconds <= 10)]


def replay_purged(cluster: Cluster, messages: int, size: int) -> float:
    """Fills and purges the queue, and returns how long the command takes to bring the messages back."""
    leader = cluster.leader_of(QUEUE, TIMEOUT_S)
    run_load(cluster, [leader], f"--publish-only --append --size {size} --messages {messages} {UNLIMITED}")
    client = connect(leader)
    assert client.call(1, "queue.purge", queue=QUEUE).message_count == messages
    _, seconds = timed(
        lambda: leader.ask("history", "replay", QUEUE, "--reason", "purged", timeout_s=TIMEOUT_S)
    )
    assert client.ready(1, QUEUE) == messages
    # Acknowledged copies are not selected by a later replay of purged messages.
    run_load(cluster, [leader], f"--consume-only --keep --messages {messages} {UNLIMITED}")
    return seconds


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--entries", type=int, default=10_000_000, help="0 skips them [default: 10000000]")
    parser.add_argument("--runs", type=int, default=3, help="pairs of throughput runs [default: 3]")
    parser.add_argument("--seconds", type=float, default=20, help="duration of each run [default: 20]")
    given = parser.parse_args()
    rows = [throughput(given.runs, given.seconds)] if given.runs else []
    for row in depth(given.entries) if given.entries else []:
        progress(" | ".join(row))
        rows.append(row)
    print(markdown(["Measurement", "Target", "Result", ""], rows))


if __name__ == "__main__":
    main()
