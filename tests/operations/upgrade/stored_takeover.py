"""The state of log format 10: stored in a node, and checked by a later build."""

from collections.abc import Iterator
from typing import Any

from kit.cluster import Node
from kit.http import http
from kit.wait import eventually

from . import stored_routing
from .stored import Finding, connect, durable, numbers, take, take_soon
from .stored_groups import put

QUORUM = {"x-queue-type": "quorum"}
BACKLOG, REJECTIONS = 5, 2
# The backlog is older than this policy, so it never expires. The legacy rules would skip a quorum queue.
TTL_POLICY = {"pattern": "^before-ttl$", "definition": {"message-ttl": 1, "queue-version": 2}}
SHOVEL = {
    "src-uri": "amqp://", "src-queue": "shovel-source", "src-consumer-args": {"x-stream-offset": "first"},
    "dest-uri": "amqp://", "dest-queue": "shovel-target", "reconnect-delay": 1,
}  # fmt: skip


def fill(node: Node) -> None:
    stored_routing.add_vhost(node)
    stored_routing.fill_exchanges(node)
    with connect(node) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        declarations = {"before-ttl": QUORUM, "rejected": QUORUM, "shovel-source": {"x-queue-type": "stream"}}
        for queue, arguments in declarations.items():
            channel.queue_declare(queue, durable=True, arguments=arguments)
            for number in range(BACKLOG):
                channel.basic_publish("", queue, b"", durable(number))
        put(node, "/policies/%2F/ttl", TTL_POLICY)
        for _ in range(REJECTIONS):
            tags = [channel.basic_get("rejected")[0].delivery_tag for _ in range(BACKLOG)]
            for tag in tags:
                channel.basic_reject(tag, requeue=True)
            eventually(lambda: ready(channel, "rejected") == BACKLOG, "the messages are requeued")
        channel.queue_declare("shovel-target", durable=True)
        put(node, "/parameters/shovel/%2F/from-stream", {"value": SHOVEL})
        eventually(lambda: ready(channel, "shovel-target") == BACKLOG, "the shovel has read the stream")


def ready(channel: Any, queue: str) -> int:
    return int(channel.queue_declare(queue, passive=True).method.message_count)


def inspect(node: Node) -> Iterator[Finding]:
    yield from stored_routing.inspect_exchanges(node)
    with connect(node) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        seen: Any = http(node, "GET", "/queues/%2F/before-ttl")[1].get("policy")
        yield "a policy has RabbitMQ's reach", seen == "ttl", seen
        seen = numbers(take(channel, "before-ttl"))
        yield "a backlog from before its TTL", seen == list(range(BACKLOG)), seen
        seen = [properties.headers.get("x-delivery-count") for properties, _ in take(channel, "rejected")]
        yield "failed deliveries", seen == [REJECTIONS] * BACKLOG, seen
        channel.basic_publish("", "shovel-source", b"", durable(BACKLOG))
        seen = numbers(take_soon(channel, "shovel-target", BACKLOG + 1))
        yield "a shovel continues at its position", seen == list(range(BACKLOG + 1)), seen
