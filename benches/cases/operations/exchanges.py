"""Routing through each type of exchange."""

from collections.abc import Callable

from ...clients.channel import Table, require_all
from .row import Row, Trial

MESSAGES, RECENT = 2000, 20


def by_binding(trial: Trial, count: int) -> None:
    """Each message matches one of many bindings."""
    channel = trial.channel()

    def route(operation: str, message: Callable[[int], Table]) -> None:
        """The operation's exchange routes to the queue with the same name."""
        messages = [
            channel.message(number=n, exchange=operation, **message(n % count)) for n in range(MESSAGES)
        ]
        with trial.measure(operation, MESSAGES):
            channel.publish(messages)
        channel.expect(MESSAGES, operation)

    def bound(name: str, kind: str, binding: Callable[[int], Table], arguments: Table | None = None) -> str:
        channel.exchange(channel.queue(name), kind, arguments)
        for number in range(count):
            channel.bind(name, name, **binding(number))
        return name

    def key(number: int) -> Table:
        return {"key": f"k{number}"}

    route(bound("direct", "direct", key), key)
    route(bound("topic", "topic", lambda n: {"key": f"*.k{n}.#"}), lambda n: {"key": f"a.k{n}.b.c"})
    matching = bound("headers", "headers", lambda n: {"arguments": {"x-match": "all", "kind": "a", "id": n}})
    route(matching, lambda n: {"key": "", "headers": {"kind": "a", "id": n}})
    route(
        bound("CC and BCC", "direct", key), lambda n: {"key": "", "headers": {"CC": ["a"], "BCC": [f"k{n}"]}}
    )
    for name in ("alternate", "exchange to exchange"):
        channel.bind(channel.queue(name), channel.exchange(f"behind {name}", "fanout"))
    route(
        bound("alternate", "direct", key, {"alternate-exchange": "behind alternate"}), lambda _: {"key": ""}
    )
    source = channel.exchange("exchange to exchange", "direct")
    for number in range(count):
        channel.call("exchange.bind", source=source, destination=f"behind {source}", routing_key=f"k{number}")
    route(source, key)


def by_queue(trial: Trial, count: int) -> None:
    """The exchange chooses one of many queues, or all of them."""
    channel = trial.channel()
    queues = [channel.queue(f"q{number}") for number in range(count)]

    def route(operation: str, kind: str, copies: int = 1) -> None:
        channel.exchange(kind, kind)
        for queue in queues:
            channel.bind(queue, kind, "1" if "hash" in kind else "")
        messages = [channel.message(str(n), n, kind) for n in range(max(RECENT, MESSAGES // copies))]
        with trial.measure(operation, len(messages) * copies):
            channel.publish(messages)
        channel.expect(len(messages) * copies, *queues)
        for queue in queues:
            channel.call("queue.purge", queue=queue)

    for kind in ("consistent-hash", "modulus-hash", "random", "local-random"):
        route(kind, f"x-{kind}")
    route("fanout, per copy", "fanout", count)
    route("recent history, per copy", "x-recent-history", count)
    late = [channel.queue(f"late{number}") for number in range(count)]
    with trial.measure("bind and replay recent history", count):
        for queue in late:
            channel.bind(queue, "x-recent-history")
        channel.expect(RECENT * count, *late)


def tracing(trial: Trial, count: int) -> None:
    trial.api("PUT", "/vhosts/VHOST", {"tracing": True})
    channel = trial.channel()
    channel.bind(channel.queue("trace"), "amq.rabbitmq.trace", "#")
    with trial.measure("publish and consume", count):
        channel.fill(channel.queue("q"), count)
        require_all(channel.drain("q", count), count)
        channel.expect(2 * count, "trace")


ROWS = [
    Row("exchange-bindings", 100, "bindings", by_binding),
    Row("exchange-queues", 10, "bound queues", by_queue),
    Row("exchange-tracing", 2000, "traced messages", tracing),
]
