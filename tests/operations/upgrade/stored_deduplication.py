"""Keys and policies of the deduplication scope `queue`: stored in a node, and checked by a later build."""

from collections.abc import Iterator
from typing import Any

import pika
from kit.cluster import Node
from kit.http import http

from .stored import HOUR_MS, Finding, connect, take

ENABLED = {"x-message-deduplication": True}
# Each queue gets the scope in another way: its arguments, and its policy.
QUEUES: dict[str, tuple[dict[str, Any], dict[str, Any] | None]] = {
    "scope-argument": (ENABLED | {"x-deduplication-scope": "queue"}, None),
    "scope-default": (ENABLED | {"x-default-deduplication-scope": "queue"}, None),
    "scope-policy": (ENABLED, {"deduplication-scope": "queue"}),
    "scope-plugin-policy": ({}, ENABLED),
}
TEN_YEARS_MS = 10 * 365 * 24 * HOUR_MS


def publish(channel: Any, queue: str, key: str, body: str, expiration: str | None = None) -> None:
    headers = {"x-deduplication-header": key}
    properties = pika.BasicProperties(delivery_mode=2, headers=headers, expiration=expiration)
    channel.basic_publish("", queue, body.encode(), properties)


def fill(node: Node) -> None:
    with connect(node) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        for queue, (arguments, definition) in QUEUES.items():
            if definition:
                policy = {"pattern": f"^{queue}$", "apply-to": "queues", "definition": definition}
                status, response = http(node, "PUT", f"/policies/%2F/{queue}", policy)
                assert status == 201, response
            channel.queue_declare(queue, durable=True, arguments=arguments)
            publish(channel, queue, "consumed", "consumed")
            publish(channel, queue, "queued", "queued")
            publish(channel, queue, "expiring", "expiring", expiration=str(TEN_YEARS_MS))
            assert channel.basic_get(queue, auto_ack=True)[2] == b"consumed"


def inspect(node: Node) -> Iterator[Finding]:
    channel = connect(node).channel()
    channel.confirm_delivery()
    for queue in QUEUES:
        for key in ("consumed", "queued", "expiring"):
            publish(channel, queue, key, f"{key} again")
        bodies = [body for _, body in take(channel, queue)]
        expected = [b"queued", b"expiring", b"consumed again"]
        yield f"{queue}: only the keys of queued messages are kept", bodies == expected, bodies
        publish(channel, queue, "queued", "released")
        bodies = [body for _, body in take(channel, queue)]
        yield f"{queue}: a stored key is released", bodies == [b"released"], bodies
