"""Message groups, rate limits and scheduled messages."""

import statistics
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from typing import Any

from kit.wait import eventually

from ..brokers.broker import QUEUE, TIMEOUT_S, Broker, Layout, connect, require
from ..case import MIB, Case, Figures, Run, Target, prefixed
from ..clients.workers import Workers, busiest_window, check_order
from ..meter import cpu_s, memory_bytes
from .queues import CPU, RATE

GROUPED = "--argument x-group-by=header:key"
# The options for building a backlog of small messages.
FILL = "--publish-only --size 64 --confirm-window 10000"
# The time that a consumer spends on a message of a backlog.
WORK_S = 0.001
PROBE_INTERVAL_S = 0.05
LIMIT_PER_SECOND = 100
DAY_MS = 86_400_000


class Shard:
    """Three nodes with one shard, so that all queues have the same leader."""

    def __init__(self, broker: Broker) -> None:
        self.broker, self.cluster = broker, broker.cluster

    def leader(self) -> Any:
        def find() -> Any:
            [shard] = self.cluster.shards()
            return next((node for node in self.cluster.running() if node.name == shard["leader"]), None)

        return eventually(find, "the shard has a leader", TIMEOUT_S)

    def followers(self) -> list[Any]:
        leader = self.leader()
        return [node for node in self.cluster.running() if node is not leader]

    def kill_leader(self) -> float:
        """Kills the leader, and returns the time just before that."""
        leader = self.leader()
        killed_at = time.monotonic()
        leader.kill()
        return killed_at

    def queue(self) -> dict[str, Any]:
        return dict(self.cluster.queue(QUEUE))

    def wait_for(self, field: str, value: int) -> None:
        """Waits until a field of the queue has this value."""

        def check() -> bool:
            found = self.queue().get(field)
            assert found == value, f"{field} is {found}"
            return True

        eventually(check, f"{field} is {value}", TIMEOUT_S, every_s=0.1)

    def publisher(self) -> Any:
        """A client of a follower, with confirms on channel 1."""
        client = connect(self.followers()[0])
        client.call(1, "confirm.select")
        return client

    def run(self, messages: int, options: str) -> Figures:
        """Runs `warren bench run` on the leader, checks its counts, and returns the cost per message."""
        leader, before = self.leader(), cpu_s(*self.cluster.running())
        report = self.broker.load([leader], f"--messages {messages} {options}")
        cpu_us = (cpu_s(*self.cluster.running()) - before) * 1e6 / messages
        last_step = "confirmed" if "--publish-only" in options else "delivered"
        expected = {"confirmed": messages, last_step: messages, "duplicates": 0}
        require(expected.items() <= report["counts"].items(), f"unexpected counts: {report['counts']}")
        return {RATE: report["rates"][last_step], CPU: cpu_us}


@contextmanager
def one_shard(run: Run) -> Iterator[Shard]:
    with run.start(Layout(is_encrypted=False, options=("--shards", "1"))) as broker:
        yield Shard(broker)


def fairness(concurrency: int, run: Run) -> Figures:
    with one_shard(run) as warren:
        warren.run(
            run.scaled(1_000_000), f"{FILL} --keys 1 {GROUPED} --argument x-group-concurrency={concurrency}"
        )
        latencies, waiting = probe(warren, max(1, round(run.seconds / PROBE_INTERVAL_S)), concurrency)
    require(waiting, "the backlog was gone before the last new key")
    return {"median, ms": statistics.median(latencies), "maximum, ms": max(latencies)}


def probe(warren: Shard, count: int, concurrency: int) -> tuple[list[float], int]:
    """Publishes messages with new keys while consumers work on the flood. Returns their latencies in
    milliseconds, and the length of the queue afterwards."""
    client, sent_at = warren.publisher(), {}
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


def throughput(run: Run) -> Figures:
    messages, plain = run.scaled(300_000), f"--keys {run.scaled(10_000)}"
    loads = {"plain": plain, "grouped": f"{plain} {GROUPED} --argument x-group-concurrency=1"}
    with one_shard(run) as warren:
        # The first pass is a warm-up.
        for _ in range(2):
            costs = {
                name: warren.run(messages, loads[name]) for name in sorted(loads, reverse=run.number % 2 == 1)
            }
    figures = prefixed("plain", costs["plain"]) | prefixed("grouped", costs["grouped"])
    return figures | {"rate relative to plain": costs["grouped"][RATE] / costs["plain"][RATE]}


def backlog(run: Run) -> Figures:
    keys, consumers = run.scaled(1_000_000), 6
    with one_shard(run) as warren:
        warren.run(10 * keys, f"{FILL} --keys {keys} {GROUPED}")
        warren.wait_for("groups", keys)
        leader, followers = warren.leader(), warren.followers()
        before = [memory_bytes(node) for node in (leader, *followers)]
        peaks = [memory_bytes(leader, field="VmHWM")]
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
        peaks += [memory_bytes(node, field="VmHWM") for node in followers]
    return {
        "memory of the leader, MiB": before[0] / MIB,
        "memory of a follower, MiB": max(before[1:]) / MIB,
        "peak memory of a node, MiB": max(peaks) / MIB,
        "deliveries resume, s": resumed_s,
        "all groups are loaded, s": regrouped_s,
    }


def rate(options: str, run: Run) -> Figures:
    with one_shard(run) as warren:
        warren.run(round(LIMIT_PER_SECOND * (2 * run.seconds + TIMEOUT_S)), f"{FILL} --keys 1 {options}")
        # A large prefetch count and immediate acks leave the rate as the only limit.
        with Workers(warren.cluster.nodes, 20, prefetch=100, work_s=0) as workers:
            workers.may_ack.set()
            warren.wait_for("consumers", 20)
            began = time.monotonic()
            time.sleep(run.seconds)
            killed_at = warren.kill_leader()
            workers.wait_for(len(workers.deliveries) + round(LIMIT_PER_SECOND * run.seconds / 2))
    fresh = [one.number for one in workers.deliveries if not one.redelivered]
    require(len(fresh) == len(set(fresh)), "a duplicate was not flagged as redelivered")
    times = [one.at for one in workers.deliveries]
    late = [at for at in times if at > killed_at - 1]
    return {
        RATE: sum(began <= at < began + run.seconds for at in times) / run.seconds,
        "busiest second of the failover": busiest_window(late, 1),
        "busiest 100 ms of the failover": busiest_window(late, 0.1),
    }


def scheduled(run: Run) -> Figures:
    count, due_at = run.scaled(1_000_000), round(time.time() * 1000) + DAY_MS
    keyed = f"{FILL} --argument x-message-keys=true --keys {count} --key-header x-message-key"
    with one_shard(run) as warren:

        def step(options: str, due_at: int, left: int) -> Figures:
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
        client = warren.publisher()
        # The last key is the last one that the new leader finds.
        key = f"{count - 1:09}"
        headers = {"x-message-key": key, "x-on-duplicate": "replace", "x-opt-delivery-time": due_at}
        killed_at = warren.kill_leader()
        client.publish_confirmed(1, "", QUEUE, b"", headers=headers, delivery_mode=2)
        waited_s = time.monotonic() - killed_at
        warren.wait_for("messages_delayed", count)
        client.close()
    figures = prefixed("publish", publish)
    for name, cost in ("replace", replace), ("cancel", cancel):
        figures |= prefixed(name, cost | {"CPU relative to a publish": cost[CPU] / publish[CPU]})
    return figures | {"a replacement after the failover, s": waited_s}


def case(name: str, title: str, measure: Callable[[Run], Figures], *targets: Target, runs: int = 1) -> Case:
    return Case(f"groups-{name}", title, measure, runs=runs, targets=targets)


FAIR, HALF = Target("maximum, ms", at_most=100), Target("rate relative to plain", at_least=0.5)
HELD = Target("peak memory of a node, MiB", at_most=1024), Target("deliveries resume, s", at_most=3)
STEADY = (
    Target(RATE, at_least=95),
    Target(RATE, at_most=105),
    Target("busiest second of the failover", at_most=105),
)
CHEAP = [Target(f"{step}: CPU relative to a publish", at_most=2) for step in ("replace", "cancel")]
QUEUE_RATE = f"--argument x-delivery-rate={LIMIT_PER_SECOND}"
GROUP_RATE = f"--argument x-group-rate={LIMIT_PER_SECOND} {GROUPED} --argument x-group-concurrency=0"
CASES = [
    case("fairness", "new keys behind a million messages of one key", partial(fairness, 1), FAIR),
    case("fairness-unlimited", "the same with unlimited concurrency", partial(fairness, 0), FAIR),
    case("throughput", "10,000 keys with concurrency 1, and a plain queue", throughput, HALF, runs=5),
    case("backlog", "a million keys with ten messages each, and a failover", backlog, *HELD),
    case(
        "delivery-rate",
        "x-delivery-rate with 20 consumers, and a failover",
        partial(rate, QUEUE_RATE),
        *STEADY,
    ),
    case("group-rate", "the same with x-group-rate", partial(rate, GROUP_RATE), *STEADY),
    case("scheduled", "scheduling, replacing and cancelling a million messages", scheduled, *CHEAP),
]
