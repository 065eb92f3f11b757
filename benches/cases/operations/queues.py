"""The arguments and features of queues."""

import random
import time
from collections.abc import Callable

from kit.wait import eventually

from ...brokers.broker import QUORUM, require
from ...case import CPU, WARREN, timed
from ...clients.channel import TIMEOUT_S, Channel, Table, body, numbers, require_all
from .amqp import DEAD_LETTERS
from .row import Row, Trial, relative

JITTER_MS, DAY_MS = 1000, 86_400_000


def through(
    trial: Trial,
    operation: str,
    count: int,
    arguments: Table,
    properties: Callable[[int], Table] = lambda _: {},
) -> list[int]:
    """Fills and drains a new queue, and returns the order of delivery."""
    channel = trial.channel()
    queue = channel.queue(operation, arguments)
    with trial.measure(operation, count):
        channel.fill(queue, count, properties)
        order = numbers(channel.drain(queue, count))
    require(sorted(order) == list(range(count)), "messages were lost or repeated")
    return order


def backlog(trial: Trial, count: int) -> None:
    channel = trial.channel()
    for kind in ("classic", "quorum"):
        queue = channel.queue(kind, {"x-queue-type": kind})
        with trial.measure(f"fill a {kind} queue", count):
            channel.fill(queue, count)
        with trial.measure(f"drain a {kind} queue", count):
            require_all(channel.drain(queue, count), count)
    for method in ("purge", "delete"):
        channel.fill("classic", count)
        with trial.measure(f"{method}, per message", count):
            require(
                channel.call(f"queue.{method}", queue="classic").message_count == count, "messages remain"
            )


def limits(trial: Trial, count: int) -> None:
    channel, half = trial.channel(), count // 2

    def fill(
        operation: str, arguments: Table, left: int, properties: Callable[[int], Table] = lambda _: {}
    ) -> None:
        with trial.measure(operation, count):
            channel.fill(channel.queue(operation, arguments), count, properties)
            channel.expect(left, operation)

    fill("queue TTL", {"x-message-ttl": 50}, 0)
    fill("message TTL", {}, 0, lambda number: {"expiration": str(number * 7919 % 200)})
    fill("drop-head by length", {"x-max-length": half}, half)
    fill("drop-head by bytes", {"x-max-length-bytes": half * len(body(0))}, half)
    channel.fill(channel.queue("full", {"x-max-length": 1, "x-overflow": "reject-publish"}), 1)
    with trial.measure("reject-publish", count // 10):
        for number in range(count // 10):
            channel.client.send_bytes(channel.message("full", number))
            channel.client.expect("basic.nack")


def expiry(trial: Trial, count: int) -> None:
    channel = trial.channel()
    with trial.measure("declare and expire", count):
        for number in range(count):
            channel.queue(f"q{number}", {"x-expires": 100})
        eventually(lambda: not trial.get("/bindings/VHOST"), "the queues expire", TIMEOUT_S, every_s=0.3)


def dead_letters(trial: Trial, count: int) -> None:
    channel = trial.channel()
    at_least_once = QUORUM | {"x-dead-letter-strategy": "at-least-once", "x-overflow": "reject-publish"}
    channel.queue("dead")
    for operation, arguments in ("reject", {}), ("reject, at least once", at_least_once):
        channel.fill(channel.queue(operation, DEAD_LETTERS | arguments), count)
        with trial.measure(operation, count):
            channel.drain(operation, count, "basic.reject")
            channel.expect(count, "dead")
        channel.call("queue.purge", queue="dead")
    with trial.measure("publish and expire", count):
        channel.fill(channel.queue("expiring", DEAD_LETTERS | {"x-message-ttl": 1}), count)
        channel.expect(count, "dead")
    channel.fill(channel.queue("poison", QUORUM | DEAD_LETTERS | {"x-delivery-limit": 1}), count)
    with trial.measure("fail twice and reach the delivery limit", count):
        channel.consume("poison")
        channel.take(2 * count, "basic.reject", requeue=True)
        channel.expect(2 * count, "dead")


def retries(trial: Trial, count: int) -> None:
    channel = trial.channel()
    delay = {"x-delayed-retry-type": "all", "x-delayed-retry-min": 100, "x-delayed-retry-max": 100}
    channel.fill(channel.queue("q", QUORUM | delay), count)
    with trial.measure("fail, wait and redeliver", count):
        channel.consume("q")
        failed = set()
        for _ in range(2 * count):
            delivery = channel.receive()
            if delivery.body in failed:
                channel.send("basic.ack", delivery_tag=delivery.delivery_tag)
            else:
                failed.add(delivery.body)
                channel.send("basic.reject", delivery_tag=delivery.delivery_tag, requeue=True)
    require(len(failed) == count, "messages were lost")


def priorities(trial: Trial, count: int) -> None:
    for operation, arguments in ("classic queue", {"x-max-priority": 9}), ("quorum queue", QUORUM):
        order = through(trial, operation, count, arguments, lambda number: {"priority": number % 10})
        require(order == sorted(order, key=lambda number: (-(number % 10), number)), "the order is wrong")


def now_ms() -> int:
    return int(time.time() * 1000)


def schedule(channel: Channel, queue: str, count: int, due_ms: Callable[[], int]) -> None:
    channel.fill(channel.queue(queue), count, lambda _: {"headers": {"x-opt-delivery-time": due_ms()}})


def scheduled(trial: Trial, count: int) -> None:
    channel, jitter = trial.channel(), random.Random(1)
    with trial.measure("schedule", count):
        fill_s = timed(lambda: schedule(channel, "later", count, lambda: now_ms() + DAY_MS))
    trial.repeat("list a page", lambda: trial.get("/queues/VHOST/later/scheduled"))
    for operation, spread_ms in ("due at once", 0), ("due with jitter", JITTER_MS):
        # The first message is due when the last one is safely stored.
        first_ms = now_ms() + int(2000 * fill_s) + 500
        schedule(channel, operation, count, lambda: first_ms + jitter.randint(0, spread_ms))
        require(now_ms() < first_ms, "messages were due before all were published")
        time.sleep(max(0, first_ms - now_ms() - 100) / 1000)
        with trial.measure(operation, count):
            time.sleep(spread_ms / 1000)
            channel.expect(count, operation)
    channel.bind(
        channel.queue("q"), channel.exchange("delay", "x-delayed-message", {"x-delayed-type": "fanout"})
    )
    with trial.measure("publish through a delayed exchange", count):
        channel.publish([channel.message("", n, "delay", headers={"x-delay": 100}) for n in range(count)])
        channel.expect(count, "q")


def keys(trial: Trial, count: int) -> None:
    channel = trial.channel()
    window = {"x-deduplication-scope": "window", "x-cache-size": count}
    loads: list[tuple[str, Table, str, Table]] = [
        ("deduplicate in the queue", {"x-message-deduplication": True}, "x-deduplication-header", {}),
        ("deduplicate in a window", {"x-message-deduplication": True} | window, "x-deduplication-header", {}),
        ("replace by key", {"x-message-keys": True}, "x-message-key", {"x-on-duplicate": "replace"}),
    ]
    for operation, arguments, header, headers in loads:
        queue = channel.queue(operation, arguments)
        with trial.measure(operation, 2 * count):
            channel.fill(
                queue, 2 * count, lambda number: {"headers": {header: str(number % count)} | headers}
            )
        channel.expect(count, queue)


def groups(trial: Trial, count: int) -> None:
    def tenant(number: int) -> Table:
        return {"headers": {"tenant": number % (count // 4)}}

    grouped: Table = {"x-group-by": "header:tenant"}
    order = through(trial, "ordered groups of four", count, grouped, tenant)
    by_group = sorted(order, key=lambda number: number % (count // 4))
    require(
        by_group == sorted(order, key=lambda number: (number % (count // 4), number)), "the order is wrong"
    )
    through(
        trial,
        "fair groups with a rate",
        count,
        grouped | {"x-group-concurrency": 0, "x-group-rate": 1000},
        tenant,
    )
    through(trial, "delivery rate", count, {"x-delivery-rate": 1_000_000})
    channel = trial.channel()
    channel.fill(channel.queue("q", grouped), count, tenant)
    trial.repeat("list a page of groups", lambda: trial.get("/queues/VHOST/q/groups"))
    for action, is_paused in ("pause", True), ("resume", False):
        with trial.measure(f"{action} the queue"):
            trial.api("PUT", f"/queues/VHOST/q/{action}")
        require((channel.client.get(1, "q") is None) == is_paused, f"failed to {action} the queue")


def history(trial: Trial, count: int) -> None:
    channel, queue = trial.channel(), "record"
    through(trial, queue, count, {"x-history-ttl": DAY_MS})
    path = f"/warren/queues/VHOST/{queue}/history"
    eventually(lambda: trial.get(f"{path}/summary")["messages"] == count, "the acks are recorded", TIMEOUT_S)
    trial.repeat("list a page", lambda: trial.get(path)["messages"])
    trial.command("replay", lambda: trial.warren(f"history replay {queue} -p VHOST --reason acked"), count)
    channel.expect(count, queue)
    channel.call("queue.delete", queue=queue)
    trial.command("undelete", lambda: trial.warren(f"queues undelete {queue} -p VHOST"), count)
    channel.expect(count, queue)
    channel.fill(channel.queue("q", {"x-dead-letter-exchange": "missing"}), count)
    with trial.measure("park", count):
        channel.drain("q", count, "basic.reject")
        summary = "/warren/queues/VHOST/q/history/summary"
        eventually(lambda: trial.get(summary)["messages"] == count, "the messages are parked", TIMEOUT_S)
    trial.command("return parked messages", lambda: trial.warren("parked return q -p VHOST"), count)
    channel.expect(count, "q")


ROWS = [
    Row("queue-backlog", 2000, "messages", backlog),
    Row("queue-limits", 2000, "messages", limits),
    Row("queue-expiry", 50, "unused queues", expiry),
    Row("queue-dead-letters", 1000, "messages", dead_letters),
    Row("queue-retries", 2000, "messages", retries),
    Row("queue-priorities", 2000, "messages", priorities),
    Row(
        "queue-scheduled",
        5000,
        "messages",
        scheduled,
        WARREN,
        relative("due with jitter", CPU, 3, "due at once"),
    ),
    Row("queue-keys", 2000, "keys", keys, WARREN),
    Row("queue-groups", 2000, "messages", groups, WARREN),
    Row("queue-history", 2000, "messages", history, WARREN),
]
