"""A node that was killed under an upgrade hold, while it was storing messages."""

import contextlib
import threading

import pika.exceptions
from kit.cluster import Node
from kit.http import http

from .stored import PATIENCE_S, body, connect, durable

QUEUE = "in-flight"
# The number of messages that were confirmed before the kill. The publisher continues without confirms.
CONFIRMED = 200
# The number of later messages after which the node is killed.
UNCONFIRMED = 500


def publish_until_killed(node: Node, is_busy: threading.Event) -> None:
    with contextlib.suppress(pika.exceptions.AMQPError), connect(node) as connection:
        confirming, plain = connection.channel(), connection.channel()
        confirming.confirm_delivery()
        confirming.queue_declare(QUEUE, durable=True)
        for number in range(100_000):
            channel = confirming if number < CONFIRMED else plain
            channel.basic_publish("", QUEUE, body(QUEUE, number), durable(number))
            if number == CONFIRMED + UNCONFIRMED:
                is_busy.set()


def fill_and_kill(node: Node) -> None:
    assert http(node, "PUT", "/warren/upgrade/hold", {})[0] == 204
    is_busy = threading.Event()
    publisher = threading.Thread(target=publish_until_killed, args=(node, is_busy), daemon=True)
    publisher.start()
    assert is_busy.wait(3 * PATIENCE_S)
    node.kill()
    publisher.join()
