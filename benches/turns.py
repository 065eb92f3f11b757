"""Builds of Warren in turns: three nodes of each are up, and each load goes to one cluster after the other.

Prints medians, and for every later build the median of its ratios to the first one's run before it.
"""

import argparse
import json
import statistics
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack, suppress
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "tests"))

from kit.cluster import Cluster

PUBLISHES = {
    "100-a-second": "--rate 100",
    "1000-a-second": "--rate 1000",
    "window-1": "--confirm-window 1",
    "100KiB": "--size 102400 --confirm-window 100 --prefetch 50",
    "1KiB": "",
    "16-queues": "--queues 16 --producers 4 --consumers 16",
}
LOADS = ["idle", *PUBLISHES, "declare"]
# Queues that are declared at each node in a run: one of the three leads the metadata group.
DECLARED = 1500
# Time in which leaderships find their places, and spare workers go to rest.
SETTLE_S, REST_S = 5, 1

Figures = dict[str, float]


def used(cluster: Cluster) -> tuple[float, dict[str, int]]:
    """Seconds of CPU of all nodes, and how often each thread has got a processor."""
    seconds, switches = 0.0, {}
    for node in cluster.nodes:
        # Linux's clock of a process, which is finer than /proc/PID/stat.
        seconds += time.clock_gettime(~node.process.pid << 3 | 2)
        for thread in Path(f"/proc/{node.process.pid}/task").iterdir():
            with suppress(OSError):
                switches[thread.name] = int((thread / "schedstat").read_text().split()[2])
    return seconds, switches


def bench(program: Path, port: int, arguments: str) -> dict:
    common = f"--quiet --output json --durable --queue-type quorum --uris amqp://guest:guest@127.0.0.1:{port}"
    return json.loads(subprocess.check_output([program, "bench", *arguments.split(), *common.split()]))


def work(program: Path, cluster: Cluster, load: str, seconds: int) -> tuple[int, Figures]:
    """How many messages, queues or idle seconds there were, and what the client saw."""
    if load == "idle":
        time.sleep(seconds)
        return seconds, {}
    if load == "declare":
        rates = []
        for node in cluster.nodes:
            began = time.monotonic()
            declare = f"declare --keep --pipeline 1 --count {DECLARED} --queue-prefix {began}"
            bench(program, node.amqp_port, declare)
            rates.append(DECLARED / (time.monotonic() - began))
        return DECLARED * len(rates), {"best node/s": max(rates), "worst node/s": min(rates)}
    arguments = f"run --persistent --warmup 0 --seconds {seconds} {PUBLISHES[load]}"
    # A message costs about a third less on its queue's leader, and each cluster chooses its own leaders.
    runs = [bench(program, node.amqp_port, arguments) for node in cluster.nodes]
    seen = {
        "msg/s": statistics.mean(run["rates"]["delivered"] for run in runs),
        "confirm p50 us": statistics.mean(run["confirm_ms"]["p50"] for run in runs) * 1000,
    }
    return sum(run["counts"]["delivered"] for run in runs), seen


def measure(program: Path, cluster: Cluster, load: str, seconds: int) -> Figures:
    time.sleep(REST_S)
    cpu_before, before = used(cluster)
    count, seen = work(program, cluster, load, seconds)
    cpu_after, after = used(cluster)
    switches = sum(number - before.get(thread, 0) for thread, number in after.items())
    return {"CPU us each": (cpu_after - cpu_before) * 1e6 / count, "switches each": switches / count, **seen}


def show(load: str, turns: list[list[Figures]]) -> None:
    for figure in turns[0][0]:
        first, *others = ([run[figure] for run in build] for build in zip(*turns, strict=True))
        line = f"{load:<14}{figure:<15}{statistics.median(first):>10.1f}"
        for values in others:
            ratios = [value / base for value, base in zip(values, first, strict=True)]
            spread = f"{statistics.median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f})"
            line += f" |{statistics.median(values):>10.1f}  {spread}"
        print(line, flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("builds", nargs="+", type=Path, help="warren programs; the first makes the load")
    parser.add_argument("--loads", nargs="+", choices=LOADS, default=LOADS)
    parser.add_argument("--runs", type=int, default=5)
    parser.add_argument("--seconds", type=int, default=2, help="per node")
    given = parser.parse_args()
    builds = [build.resolve() for build in given.builds]
    with tempfile.TemporaryDirectory() as directory, ExitStack() as stack:
        clusters = [
            stack.enter_context(Cluster(build, Path(directory, str(number)), secured=False))
            for number, build in enumerate(builds)
        ]
        time.sleep(SETTLE_S)
        for load in given.loads:
            runs = range(given.runs)
            show(load, [[measure(builds[0], one, load, given.seconds) for one in clusters] for _ in runs])


if __name__ == "__main__":
    main()
