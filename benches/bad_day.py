"""Measures deep backlogs and noisy neighbours on three encrypted nodes of the binary in WARREN_BIN."""

import argparse
import os
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from cluster_load import Report, run_load, start_cluster

BODY_BYTES, NODES = 1024, 3
WARMUP_S = 3
FLOODS = {
    "1-queue": "",
    "16-queues": "--queues 16 --producers 16 --consumers 16",
    "100KiB": "--queues 4 --producers 4 --consumers 4 --size 102400 --confirm-window 100 --prefetch 50",
}


def row(*cells: str) -> None:
    print(f"| {' | '.join(cells)} |", flush=True)


def header(*cells: str) -> None:
    row(*cells)
    row(*["---"] * len(cells))


def cost(report: Report, event: str) -> str:
    return f"{report['rates'][event]:,.0f}/s at {report['broker']['cpu_us_per_message']:.1f} µs"


def evict_from_page_cache(directory: Path) -> None:
    os.sync()
    for path in directory.rglob("*"):
        try:
            with path.open("rb") as file:
                os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
        except OSError:
            # It is a directory or a socket, or the node has deleted it.
            continue


def backlogs(depths: list[int], queues: int, is_cold: bool) -> None:
    header("Messages", "Fill", "Drain", "Written per byte and replica", "Peak memory while draining")
    for depth in depths:
        with start_cluster(NODES, secured=True) as cluster:
            nodes, common = cluster.nodes[:1], f"--queues {queues} --deadline 7200"
            fill = run_load(cluster, nodes, f"{common} --publish-only --random-bodies --messages {depth}")
            if is_cold:
                evict_from_page_cache(cluster.directory)
            drain = run_load(cluster, nodes, f"{common} --consume-only --prefetch 500")
        if drain["counts"]["delivered"] != depth:
            raise SystemExit(f"{drain['counts']['delivered']} of {depth} messages were delivered")
        written = fill["broker"]["written_bytes"] + drain["broker"]["written_bytes"]
        row(
            f"{depth:,}",
            cost(fill, "confirmed"),
            cost(drain, "delivered"),
            f"{written / (depth * BODY_BYTES * NODES):.2f}",
            f"{drain['broker']['rss_peak_bytes'] / 1e6:.0f} MB",
        )


def neighbours(floods: list[str], seconds: int) -> None:
    def latency(report: Report) -> str:
        return f"{report['confirm_ms']['p50']:.1f}; {report['confirm_ms']['p99']:.1f} ms"

    header("200 messages per second beside", "Confirm p50; p99", "The flood")
    quiet = f"--queue-prefix quiet --rate 200 --warmup 1 --seconds {seconds + 1}"
    with start_cluster(NODES, secured=True) as cluster, ThreadPoolExecutor() as pool:
        row("nothing", latency(run_load(cluster, cluster.nodes[:1], quiet)), "")
        for name in floods:
            arguments = f"{FLOODS[name]} --warmup {WARMUP_S} --seconds {WARMUP_S + seconds + 1}"
            flood = pool.submit(run_load, cluster, cluster.nodes, arguments)
            time.sleep(WARMUP_S - 1)
            row(name, latency(run_load(cluster, cluster.nodes[:1], quiet)), cost(flood.result(), "delivered"))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--depths", nargs="*", type=int, default=[500_000, 5_000_000])
    parser.add_argument("--queues", type=int, default=1, help="the queues that share a backlog")
    parser.add_argument("--cold", action="store_true", help="drain with a cold page cache")
    parser.add_argument("--floods", nargs="*", choices=list(FLOODS), default=list(FLOODS))
    parser.add_argument("--seconds", type=int, default=20, help="per flood")
    given = parser.parse_args()
    if given.depths:
        backlogs(given.depths, given.queues, given.cold)
        print()
    if given.floods:
        neighbours(given.floods, given.seconds)


if __name__ == "__main__":
    main()
