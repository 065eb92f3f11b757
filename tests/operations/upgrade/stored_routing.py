"""Policies and hash exchanges that log format 10 would apply differently, in a virtual host of their own."""

import json
from collections.abc import Iterator
from typing import Any

import pika
from kit.cluster import Node
from kit.http import http

from .stored import Finding, connect, take

VHOST = "routing"
BACKLOG = 10
LIMIT = {"max-length": 2}
# The path of each policy, with its queue, priority and definition.
POLICIES: dict[str, tuple[str, int, dict[str, Any]]] = {
    "/policies/routing/version": ("skipped-quorum", 0, LIMIT | {"queue-version": 2}),
    "/policies/routing/retry": ("skipped-classic", 0, LIMIT | {"delayed-retry-min": 1000}),
    "/policies/routing/timeout": ("skipped-stream", 0, {"max-length-bytes": 1, "consumer-timeout": 60_000}),
    "/operator-policies/routing/cap": ("uncapped-quorum", 0, LIMIT | {"queue-version": 2}),
    # If the first policy stopped matching, the second would trim the queue.
    "/policies/routing/mirror": ("covered-quorum", 1, {"ha-mode": "all"}),
    "/policies/routing/below": ("covered-quorum", 0, LIMIT),
}
# Each queue's name ends with its type.
BACKLOGS = sorted({queue for queue, _, _ in POLICIES.values()})

EXCHANGES: dict[str, tuple[str, dict[str, Any]]] = {
    "by-key": ("x-consistent-hash", {}),
    "by-header": ("x-consistent-hash", {"hash-header": "key"}),
    "by-id": ("x-consistent-hash", {"hash-property": "message_id"}),
    "by-time": ("x-consistent-hash", {"hash-property": "timestamp"}),
    "delayed": ("x-delayed-message", {"x-delayed-type": "x-consistent-hash"}),
    "modulus": ("x-modulus-hash", {}),
}
# The orders of declaration, of binding and of the names all differ.
PARTITIONS = ["part-c", "part-a", "part-d", "part-b"]
BINDINGS = [("part-d", "3"), ("part-b", "1"), ("part-c", "2"), ("part-a", "1"), ("part-d", "1")]
KEYS = 24


def add_vhost(node: Node) -> None:
    assert http(node, "PUT", f"/vhosts/{VHOST}", {})[0] == 201
    everything = {"configure": ".*", "write": ".*", "read": ".*"}
    assert http(node, "PUT", f"/permissions/{VHOST}/guest", everything)[0] in (201, 204)


def fill(node: Node) -> None:
    """The node must not have enabled log format 10."""
    add_vhost(node)
    for path, (queue, priority, definition) in POLICIES.items():
        policy = {
            "pattern": f"^{queue}$",
            "apply-to": "queues",
            "priority": priority,
            "definition": definition,
        }
        assert http(node, "PUT", path, policy)[0] == 201, path
    with connect(node, VHOST) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        for queue in BACKLOGS:
            channel.queue_declare(queue, durable=True, arguments={"x-queue-type": queue.split("-")[1]})
            for number in range(BACKLOG):
                channel.basic_publish("", queue, str(number).encode())
    fill_exchanges(node)


def fill_exchanges(node: Node) -> None:
    """Declares the hash exchanges, and records how this build routes."""
    with connect(node, VHOST) as connection:
        channel = connection.channel()
        for queue in PARTITIONS:
            channel.queue_declare(queue, durable=True)
        for exchange, (kind, arguments) in EXCHANGES.items():
            channel.exchange_declare(exchange, kind, durable=True, arguments=arguments)
            for queue, weight in BINDINGS:
                channel.queue_bind(queue, exchange, weight)
    record = {"routes": routes(node), "export": http(node, "GET", f"/definitions/{VHOST}")[1]}
    assert http(node, "PUT", "/global-parameters/routing", {"value": json.dumps(record)})[0] == 201


def recorded(node: Node) -> Any:
    """Returns the `routes` and the `export` of the build that filled the node."""
    return json.loads(http(node, "GET", "/global-parameters/routing")[1]["value"])


def routes(node: Node, vhost: str = VHOST) -> dict[str, dict[str, str]]:
    """Returns the queue that each exchange chooses for each key."""
    found: dict[str, dict[str, str]] = {exchange: {} for exchange in EXCHANGES}
    with connect(node, vhost) as connection:
        channel = connection.channel()
        channel.tx_select()
        for exchange in EXCHANGES:
            for number in range(KEYS):
                key = f"key-{number}"
                properties = pika.BasicProperties(message_id=key, timestamp=number, headers={"key": key})
                channel.basic_publish(exchange, key, exchange.encode(), properties)
        channel.tx_commit()
        for queue in PARTITIONS:
            for properties, body in take(channel, queue):
                found[body.decode()][properties.message_id] = queue
    assert all(len(keys) == KEYS for keys in found.values()), found
    return found


def inspect_backlogs(node: Node) -> Iterator[Finding]:
    with connect(node, VHOST) as connection:
        channel = connection.channel()
        for queue in BACKLOGS:
            count = channel.queue_declare(queue, passive=True).method.message_count
            shown = http(node, "GET", f"/queues/{VHOST}/{queue}")[1]
            seen = (count, shown.get("policy"), shown.get("operator_policy"))
            expected = (BACKLOG, "mirror" if queue == "covered-quorum" else None, None)
            yield f"{queue}: backlog and policies", seen == expected, seen


def inspect(node: Node) -> Iterator[Finding]:
    yield from inspect_backlogs(node)
    yield from inspect_exchanges(node)


def inspect_exchanges(node: Node) -> Iterator[Finding]:
    expected = recorded(node)["routes"]
    for exchange, seen in routes(node).items():
        yield f"{exchange}: keys keep their queues", seen == expected[exchange], seen
