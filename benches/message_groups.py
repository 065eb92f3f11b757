"""Measures message groups, rate limits and scheduled messages on three nodes, and prints a Markdown table.

WARREN_BIN=target/release/warren python3 benches/message_groups.py [--baseline OLD/warren]
"""

import argparse
import statistics
import sys
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

sys.path.append(str(Path(__file__).resolve().parents[1] / "tests"))

from kit.cluster import find_binary  # type: ignore[import-not-found]
from kit.wait import eventually  # type: ignore[import-not-found]
from message_groups_load import (
    QUEUE,
    TIMEOUT_S,
    Broker,
    Cost,
    InvalidRunError,
    Workers,
    broker,
    busiest_window,
    check_order,
    memory_mib,
    publisher,
    require,
)

GROUPED = "--argument x-group-by=header:key"
# The options for building a backlog of small messages.
FILL = "--publish-only --size 64 --confirm-window 10000"
# Headers of the kind that a task queue sends. None of them means anything to the broker.
HEADERS = (
    "--header lang=py --header task=shop.tasks.send_receipt --header retries=0 --header x-trace=4bf92f35"
)
# The time that a consumer spends on a message of a backlog.
WORK_S = 0.001
PROBE_INTERVAL_S = 0.05
RATE = 100
DAY_MS = 86_400_000


@dataclass
class Settings:
    binary: Path
    baseline: Path | None
    scale: float
    runs: int
    seconds: float

    def scaled(self, count: int) -> int:
        return max(10, round(count * self.scale))


class Result(NamedTuple):
    measured: list[str]
    is_met: bool


def fairness(settings: Settings) -> Result:
    flood, measured, is_met = settings.scaled(1_000_000), [], True
    with broker(settings.binary) as warren:
        for concurrency in (1, 0):
            warren.run(flood, f"{FILL} --keys 1 {GROUPED} --argument x-group-concurrency={concurrency}")
            latencies, waiting = probe(
                warren, max(1, round(settings.seconds / PROBE_INTERVAL_S)), concurrency
            )
            measured.append(
                f"concurrency {concurrency}: median {statistics.median(latencies):.1f} ms and maximum"
                f" {max(latencies):.1f} ms for {len(latencies)} new keys, with {waiting:,} still waiting"
            )
            is_met &= max(latencies) <= 100 and waiting > 0
    return Result(measured, is_met)


def probe(warren: Broker, count: int, concurrency: int) -> tuple[list[float], int]:
    """Publishes messages with new keys while consumers work on the flood. Returns their latencies in
    milliseconds, and the length of the queue afterwards."""
    client, sent_at = publisher(warren.followers()[0]), {}
    with Workers(warren.cluster.nodes, 6, prefetch=1, work_s=WORK_S) as workers:
        warren.wait_for("consumers", len(workers.threads))
        workers.may_ack.set()
        workers.wait_for(1)
        for key in (f"new-{number}" for number in range(count)):
            sent_at[key] = time.monotonic()
            client.publish_confirmed(1, "", QUEUE, b"", headers={"key": key}, delivery_mode=2)
            time.sleep(PROBE_INTERVAL_S)
        eventually(
            lambda: sum(one.key in sent_at for one in workers.deliveries) >= count,
            "the new keys are delivered",
            TIMEOUT_S,
        )
        deliveries = list(workers.deliveries)
    probes = [one for one in deliveries if one.key in sent_at]
    require(sorted(one.key for one in probes) == sorted(sent_at), "a new key's message was duplicated")
    if concurrency == 1:
        check_order((one for one in deliveries if one.key not in sent_at), 1)
    waiting = client.ready(1, QUEUE)
    client.close()
    return [(one.at - sent_at[one.key]) * 1000 for one in probes], waiting


def throughput(settings: Settings) -> Result:
    messages, load = settings.scaled(300_000), f"--size 1024 --keys {settings.scaled(10_000)}"
    with broker(settings.binary) as warren:
        plain, grouped = alternate(
            settings.runs,
            lambda: warren.run(messages, load),
            lambda: warren.run(messages, f"{load} {GROUPED} --argument x-group-concurrency=1"),
        )
    ratio, spread = compare([one.per_second for one in grouped], [one.per_second for one in plain])
    measured = [f"grouped: {describe(*grouped)}", f"plain: {describe(*plain)}", f"throughput ratio {spread}"]
    return Result(measured, ratio >= 0.5)


def backlog(settings: Settings) -> Result:
    keys, consumers = settings.scaled(1_000_000), 6
    with broker(settings.binary) as warren:
        warren.run(10 * keys, f"{FILL} --keys {keys} {GROUPED}")
        warren.wait_for("groups", keys)
        leader, followers = warren.leader(), warren.followers()
        before = [memory_mib(node, "VmRSS") for node in (leader, *followers)]
        peaks = [memory_mib(leader, "VmHWM")]
        with Workers(followers, consumers, prefetch=1, work_s=WORK_S) as workers:
            # Every consumer holds one message during the kill, so the next delivery is the new leader's.
            workers.wait_for(consumers)
            killed_at = warren.kill_leader()
            workers.may_ack.set()
            workers.wait_for(consumers + 1)
            resumed_s = workers.deliveries[consumers].at - killed_at
            warren.wait_for("messages_ungrouped", 0)
            regrouped_s = time.monotonic() - killed_at
        check_order(workers.deliveries, keys)
        left = 10 * keys - len({one.number for one in workers.deliveries})
        eventually(lambda: warren.queue().get("messages", -1) >= left, "no message is lost", TIMEOUT_S)
        peaks += [memory_mib(node, "VmHWM") for node in followers]
    measured = [
        f"{keys:,} keys: RSS {' / '.join(map(str, before))} MiB (leader first)",
        f"peak including the failover {' / '.join(map(str, peaks))} MiB",
        f"deliveries resumed after {resumed_s:.2f} s, and regrouping ended after {regrouped_s:.2f} s",
    ]
    return Result(measured, max(peaks) < 1024 and resumed_s <= 3)


def rate(settings: Settings) -> Result:
    measured, is_met = [], True
    for argument, more in [
        ("x-delivery-rate", ""),
        ("x-group-rate", f"{GROUPED} --argument x-group-concurrency=0"),
    ]:
        with broker(settings.binary) as warren:
            messages = round(RATE * (2 * settings.seconds + TIMEOUT_S))
            warren.run(messages, f"{FILL} --keys 1 --argument {argument}={RATE} {more}")
            # A large prefetch count and immediate acks leave the rate as the only limit.
            with Workers(warren.cluster.nodes, 20, prefetch=100, work_s=0) as workers:
                workers.may_ack.set()
                warren.wait_for("consumers", 20)
                began = time.monotonic()
                time.sleep(settings.seconds)
                killed_at = warren.kill_leader()
                workers.wait_for(len(workers.deliveries) + round(RATE * settings.seconds / 2))
        fresh = [one.number for one in workers.deliveries if not one.redelivered]
        require(len(fresh) == len(set(fresh)), "a duplicate was not flagged as redelivered")
        times = [one.at for one in workers.deliveries]
        steady = sum(began <= at < began + settings.seconds for at in times) / settings.seconds
        second, tenth = (busiest_window((at for at in times if at > killed_at - 1), s) for s in (1, 0.1))
        measured.append(
            f"`{argument}`: {steady:.1f} per second; around the failover at most {second} in 1 s"
            f" and {tenth} in 100 ms"
        )
        is_met &= abs(steady - RATE) <= 0.05 * RATE and second <= 1.05 * RATE
    return Result(measured, is_met)


def scheduled(settings: Settings) -> Result:
    count, due_at = settings.scaled(1_000_000), round(time.time() * 1000) + DAY_MS
    keyed = f"{FILL} --argument x-message-keys=true --keys {count} --key-header x-message-key"
    with broker(settings.binary) as warren:

        def step(options: str, due_at: int, left: int) -> Cost:
            cost = warren.run(count, f"{keyed} --header x-opt-delivery-time={due_at} {options}")
            warren.wait_for("messages_delayed", left)
            warren.wait_for("messages_ready", 0)
            return cost

        publish = step("", due_at, count)
        # Each step uses the keys in another order than the previous one, so it removes scattered messages.
        replace = step("--append --header x-on-duplicate=replace --shuffle-keys", due_at + 1000, count)
        [first] = warren.cluster.ask(f"/api/queues/%2F/{QUEUE}/scheduled?count=1")["messages"]
        require(first["due_at"] == due_at + 1000, "a message was not replaced")
        cancel = step("--append --header x-on-duplicate=cancel", due_at, 0)

        step("", due_at, count)
        client = publisher(warren.followers()[0])
        # The last key is the last one that the new leader finds.
        key = f"{count - 1:09}"
        headers = {"x-message-key": key, "x-on-duplicate": "replace", "x-opt-delivery-time": due_at}
        killed_at = warren.kill_leader()
        client.publish_confirmed(1, "", QUEUE, b"", headers=headers, delivery_mode=2)
        waited_s = time.monotonic() - killed_at
        warren.wait_for("messages_delayed", count)
        client.close()
    measured = [f"publish {count:,}: {describe(publish)}"]
    for name, cost in [("replace", replace), ("cancel", cancel)]:
        measured.append(f"{name}: {describe(cost)}, CPU ratio {cost.cpu_us / publish.cpu_us:.2f}")
    measured.append(f"a replacement was confirmed {waited_s:.2f} s after the leader was killed")
    return Result(measured, max(replace.cpu_us, cancel.cpu_us) <= 2 * publish.cpu_us)


def overhead(settings: Settings) -> Result:
    assert settings.baseline
    messages, measured, is_met = settings.scaled(300_000), [], True
    with broker(settings.baseline, generator=settings.binary) as old, broker(settings.binary) as new:
        for name, options in [("without headers", ""), ("with headers", HEADERS)]:
            before, after = alternate(
                2 * settings.runs, lambda: old.run(messages, options), lambda: new.run(messages, options)
            )
            ratio, spread = compare([one.cpu_us for one in after], [one.cpu_us for one in before])
            measured.append(f"{name}: {describe(*after)}; baseline {describe(*before)}; CPU ratio {spread}")
            is_met &= ratio <= 1.02
    return Result(measured, is_met)


def alternate(runs: int, one: Callable[[], Cost], other: Callable[[], Cost]) -> tuple[list[Cost], list[Cost]]:
    """Runs two loads in the order A B B A A B, after a warm-up of each, and returns the results of each."""
    one()
    other()
    results: tuple[list[Cost], list[Cost]] = ([], [])
    for run in range(runs):
        for index in (1, 0) if run % 2 else (0, 1):
            results[index].append((one, other)[index]())
    return results


def compare(values: list[float], baselines: list[float]) -> tuple[float, str]:
    """The median ratio of paired runs, as a number and as text with its range."""
    ratios = [value / baseline for value, baseline in zip(values, baselines, strict=True)]
    median = statistics.median(ratios)
    return median, f"{median:.3f} ({min(ratios):.3f} to {max(ratios):.3f})"


def describe(*costs: Cost) -> str:
    per_second, cpu_us = (statistics.median(values) for values in zip(*costs, strict=True))
    return f"{per_second:,.0f} per second at {cpu_us:.2f} us of CPU"


TARGETS: dict[str, tuple[Callable[[Settings], Result], str]] = {
    "fairness": (fairness, "a new key is delivered within 100 ms"),
    "throughput": (throughput, "at least half the throughput of a plain queue"),
    "backlog": (backlog, "under 1 GiB per node; deliveries resume within 3 s"),
    "rate": (rate, "100 per second within 5%; no burst after a failover"),
    "scheduled": (scheduled, "replace and cancel cost at most twice a publish"),
    "overhead": (overhead, "a plain queue uses at most 2% more CPU than the baseline"),
}


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--targets", nargs="+", choices=TARGETS, help="the targets to measure [default: all]")
    parser.add_argument(
        "--baseline", type=Path, help="an older warren binary; overhead is skipped without it"
    )
    parser.add_argument(
        "--scale", type=float, default=1, help="multiplies message and key counts [default: 1]"
    )
    parser.add_argument("--runs", type=int, default=5, help="pairs of runs; overhead doubles it [default: 5]")
    parser.add_argument(
        "--seconds", type=float, default=10, help="duration of fairness and rate [default: 10]"
    )
    given = parser.parse_args()
    if min(given.scale, given.runs, given.seconds) <= 0:
        parser.error("--scale, --runs and --seconds must be positive")
    if "overhead" in (given.targets or []) and not given.baseline:
        parser.error("the target overhead needs --baseline")
    if (binary := find_binary()) is None:
        parser.error("no warren binary: run `cargo build --release -p warren` or set WARREN_BIN")
    settings, status = Settings(binary, given.baseline, given.scale, given.runs, given.seconds), 0
    print("| Target | Goal | Measured | Met |\n| --- | --- | --- | --- |", flush=True)
    for name in given.targets or [name for name in TARGETS if name != "overhead" or given.baseline]:
        measure, goal = TARGETS[name]
        try:
            result = measure(settings)
            measured, verdict = "<br>".join(result.measured), "yes" if result.is_met else "no"
        except (InvalidRunError, AssertionError, OSError) as error:
            measured, verdict, status = str(error), "invalid", 1
        print(f"| {name} | {goal} | {measured} | {verdict} |", flush=True)
    return status


if __name__ == "__main__":
    sys.exit(main())
