"""Parked messages, and messages that were delivered before their commit: stored in a node, and checked by a
later build."""

import json
from collections.abc import Iterator

from kit.cluster import Node
from kit.wait import eventually

from .stored import Finding, body, connect, durable, numbers, take

IN_CHECKPOINT, IN_LOG = "", "-in-log"
# The arguments of a queue whose rejected messages are parked with this cause, and whether they are requeued.
CAUSES = {
    "unroutable": ({"x-dead-letter-exchange": "missing"}, False),
    "delivery_limit": ({"x-queue-type": "quorum", "x-delivery-limit": 0}, True),
}
EARLY = "delivered-early"
MESSAGES = 10


def fill(node: Node) -> None:
    park(node, IN_CHECKPOINT)


def fill_log(node: Node) -> None:
    park(node, IN_LOG)
    deliver_early(node)


def park(node: Node, suffix: str) -> None:
    for cause, (arguments, requeue) in CAUSES.items():
        queue = f"parked-{cause}{suffix}"
        with connect(node) as connection:
            channel = connection.channel()
            channel.confirm_delivery()
            channel.queue_declare(queue, durable=True, arguments=arguments)
            for number in range(MESSAGES):
                channel.basic_publish("", queue, body(queue, number), durable(number))
                channel.basic_reject(channel.basic_get(queue)[0].delivery_tag, requeue=requeue)
        eventually(lambda queue=queue: len(causes(node, queue)) == MESSAGES, "the messages are parked")


def deliver_early(node: Node) -> None:
    """A waiting consumer gets each message while it is being stored. It acknowledges the even ones."""
    with connect(node) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        channel.queue_declare(EARLY, durable=True)
        deliveries = channel.consume(EARLY, inactivity_timeout=0.01)
        next(deliveries)
        for number in range(MESSAGES):
            channel.basic_publish("", EARLY, body(EARLY, number), durable(number))
            method = next(method for method, _, _ in deliveries if method)
            if number % 2 == 0:
                channel.basic_ack(method.delivery_tag)


def causes(node: Node, queue: str) -> list[str]:
    status, said = node.ask("parked", "list", queue, "--output", "json")
    assert status == 0, said
    return [entry["parked"] for entry in json.loads(said)["messages"]]


def inspect(node: Node) -> Iterator[Finding]:
    with connect(node) as connection:
        channel = connection.channel()
        for cause in CAUSES:
            for queue in (f"parked-{cause}{IN_CHECKPOINT}", f"parked-{cause}{IN_LOG}"):
                seen = causes(node, queue)
                yield f"{queue}: the causes", seen == [cause] * MESSAGES, seen
                node.ask("parked", "return", queue)
                bodies = [content for _, content in take(channel, queue)]
                expected = [body(queue, number) for number in range(MESSAGES)]
                yield f"{queue}: the messages return in order", bodies == expected, bodies
        left = numbers(take(channel, EARLY))
        yield f"{EARLY}: the unacknowledged messages", left == list(range(1, MESSAGES, 2)), left
