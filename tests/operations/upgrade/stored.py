"""One of everything that users store: put into an empty node, and looked for again in a later build.

A later format needs a directory of its own (see `__main__.py`). What is stored for the first time gets a file
beside this one, with a `fill` and an `inspect` of its own, since older directories do not hold it.
"""

import hashlib
import time
from collections.abc import Iterator
from typing import Any

import pika
from kit.cluster import Node
from kit.http import http
from kit.wait import eventually

PATIENCE_S = 20.0  # for what should come soon
PASSWORD = "geheim-ü"
HOUR_MS = 3_600_000

# Durable queues that keep what they are sent: their arguments, and how many messages.
PLAIN: dict[str, tuple[dict[str, Any], int]] = {
    "classic": ({}, 300),
    "quorum": ({"x-queue-type": "quorum", "x-delivery-limit": 5}, 300),
    "limited": ({"x-max-length": 40, "x-overflow": "drop-head"}, 100),
    "single": ({"x-single-active-consumer": True}, 10),
    "größe-数": ({"x-queue-mode": "lazy"}, 20),
}

# What is declared through the HTTP API.
DECLARED: dict[str, dict[str, Any]] = {
    "/vhosts/shop": {"description": "a second one", "tags": "a,b"},
    "/users/anna": {"password": PASSWORD, "tags": "management"},
    "/users/shop": {"password": "s", "tags": ""},
    "/permissions/%2F/anna": {"configure": "^a", "write": ".*", "read": ".*"},
    "/permissions/shop/guest": {"configure": ".*", "write": ".*", "read": ".*"},
    "/permissions/shop/shop": {"configure": "", "write": ".*", "read": ".*"},
    "/topic-permissions/%2F/anna": {"exchange": "amq.topic", "write": "^a", "read": ".*"},
    "/policies/%2F/short": {
        "pattern": "^policy", "definition": {"max-length": 7}, "priority": 3, "apply-to": "queues",
    },
    "/operator-policies/%2F/oper": {
        "pattern": "^oper", "definition": {"message-ttl": 1000 * HOUR_MS}, "priority": 0,
        "apply-to": "queues",
    },
    "/vhost-limits/shop/max-queues": {"value": 50},
    "/user-limits/anna/max-connections": {"value": 9},
    "/global-parameters/mine": {"value": {"a": [1, 2]}},
}  # fmt: skip

# A path of those, a key of its answer and what it must hold.
KEPT: list[tuple[str, str | None, Any]] = [
    ("/permissions/%2F/anna", "configure", "^a"),
    ("/topic-permissions/%2F/anna", None, None),
    ("/policies/%2F/short", "priority", 3),
    ("/operator-policies/%2F/oper", "pattern", "^oper"),
    ("/global-parameters/mine", "value", {"a": [1, 2]}),
    ("/vhosts/shop", "description", "a second one"),
]

EXCHANGES: list[tuple[str, str, dict[str, Any]]] = [
    ("direct", "direct", {}),
    ("fan", "fanout", {"alternate-exchange": "direct"}),
    ("topic", "topic", {}),
    ("headers", "headers", {}),
    ("hash", "x-consistent-hash", {}),
    ("recent", "x-recent-history", {"x-recent-history-length": 5}),
    ("later", "x-delayed-message", {"x-delayed-type": "direct"}),
]

# An exchange, and a key and headers that lead from it to the queue "routed".
ROUTES: list[tuple[str, str, dict[str, Any] | None]] = [
    ("direct", "k", None),
    ("topic", "a.b.c.d", None),
    ("headers", "", {"h": 1}),
    ("fan", "a.x.c", None),
    ("hash", "any", None),
]

LATER = b"due in 40 days"

Message = tuple[pika.BasicProperties, bytes]
Finding = tuple[str, bool, Any]  # what was looked for, whether it is there and right, what was seen


def connect(
    node: Node, vhost: str = "/", user: str = "guest", password: str = "guest"
) -> pika.BlockingConnection:
    login = pika.PlainCredentials(user, password)
    return pika.BlockingConnection(pika.ConnectionParameters(*node.address, vhost, login, heartbeat=0))


def body(queue: str, number: int) -> bytes:
    return (hashlib.sha256(f"{queue} {number}".encode()).hexdigest() * (1 + number % 7)).encode()


def durable(number: int, **more: Any) -> pika.BasicProperties:
    return pika.BasicProperties(delivery_mode=2, message_id=str(number), **more)


def headers(number: int) -> dict[str, Any]:
    return {"n": number, "t": "ü", "nested": {"list": [1, "two"]}}


def fill(node: Node) -> None:
    """Stores one of everything in a new, empty node."""
    for path, content in DECLARED.items():
        status, answer = http(node, "PUT", path, content)
        assert status in (201, 204), (path, status, answer)
    with connect(node, "shop") as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        channel.queue_declare("orders", durable=True)
        channel.basic_publish("", "orders", b"order", pika.BasicProperties(delivery_mode=2))
    with connect(node) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        fill_plain_queues(channel)
        fill_special_queues(channel)
        fill_exchanges(channel)
        # Everything else was confirmed; nobody says when a rejected message came to the queue of the dead.
        eventually(
            lambda: channel.queue_declare("dead", passive=True).method.message_count == 5, "five are dead"
        )


def fill_plain_queues(channel: Any) -> None:
    for queue, (arguments, count) in PLAIN.items():
        channel.queue_declare(queue, durable=True, arguments=arguments)
        for number in range(count):
            properties = durable(
                number, timestamp=1_700_000_000 + number, headers=headers(number), content_type="text/plain"
            )
            channel.basic_publish("", queue, body(queue, number), properties, mandatory=True)
    # Most of the first sixty are gone, also one between others that are kept.
    tags = [channel.basic_get("classic")[0].delivery_tag for _ in range(60)]
    for tag in tags[:50] + tags[55:56]:
        channel.basic_ack(tag)
    for tag in tags[50:55] + tags[56:]:
        channel.basic_nack(tag, requeue=True)


def fill_special_queues(channel: Any) -> None:
    channel.queue_declare("priority", durable=True, arguments={"x-max-priority": 9})
    for number in range(30):
        channel.basic_publish("", "priority", body("priority", number), durable(number, priority=number % 10))
    channel.queue_declare("stream", durable=True, arguments={"x-queue-type": "stream"})
    for number in range(500):
        channel.basic_publish("", "stream", body("stream", number), durable(number))
    channel.queue_declare("big", durable=True)
    channel.basic_publish("", "big", body("big", 0) * 20_000, durable(0))
    channel.queue_declare("dead", durable=True)
    to_dead = {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "dead"}
    channel.queue_declare("dying", durable=True, arguments=to_dead)
    for number in range(5):
        channel.basic_publish("", "dying", body("dying", number), durable(number))
        channel.basic_reject(channel.basic_get("dying")[0].delivery_tag, requeue=False)
    window = {"x-message-deduplication": True, "x-deduplication-scope": "window"}
    channel.queue_declare("once", durable=True, arguments=window)
    channel.queue_declare("policy-queue", durable=True)


def fill_exchanges(channel: Any) -> None:
    for name, kind, arguments in EXCHANGES:
        channel.exchange_declare(name, kind, durable=True, arguments=arguments)
    channel.queue_declare("routed", durable=True)
    channel.queue_bind("routed", "direct", "k")
    channel.queue_bind("routed", "topic", "a.*.c.#")
    channel.queue_bind("routed", "headers", "", {"x-match": "any", "h": 1})
    channel.queue_bind("routed", "later", "k")
    channel.queue_bind("routed", "hash", "10")
    channel.exchange_bind("topic", "fan")
    for number in range(8):
        channel.basic_publish("recent", "", body("recent", number), durable(number))
    in_forty_days = pika.BasicProperties(delivery_mode=2, headers={"x-delay": 40 * 24 * HOUR_MS})
    channel.basic_publish("later", "k", LATER, in_forty_days)


def take(channel: Any, queue: str) -> list[Message]:
    """Everything that is ready in the queue, which is then gone."""
    messages = []
    while True:
        method, properties, content = channel.basic_get(queue, auto_ack=True)
        if method is None:
            return messages
        messages.append((properties, content))


def take_soon(channel: Any, queue: str, count: int) -> list[Message]:
    """The same, once `count` messages came to it: nobody says when the last one is routed."""
    messages: list[Message] = []
    deadline = time.monotonic() + PATIENCE_S
    while len(messages) < count and time.monotonic() < deadline:
        messages += take(channel, queue)
    return messages


def numbers(messages: list[Message]) -> list[int]:
    return [int(properties.message_id) for properties, _ in messages]


def inspect(node: Node) -> Iterator[Finding]:
    """Looks for all that `fill` stored; takes the messages out."""
    connection = connect(node)
    channel = connection.channel()
    yield from inspect_plain_queues(channel)
    yield from inspect_special_queues(channel)
    yield "stream: all, at their offsets", *read_stream(connection.channel())
    yield from inspect_exchanges(node, channel)
    yield from inspect_settings(node)
    orders = take(connect(node, "shop", "shop", "s").channel(), "orders")
    yield "second virtual host", [content for _, content in orders] == [b"order"], orders


def inspect_plain_queues(channel: Any) -> Iterator[Finding]:
    for queue, (arguments, count) in PLAIN.items():
        channel.queue_declare(
            queue, durable=True, arguments=arguments
        )  # refused if they are not what they were
        messages = take(channel, queue)
        expected = list(range(count))
        if queue == "classic":
            expected = [number for number in expected if number >= 50 and number != 55]
        elif queue == "limited":
            expected = expected[-40:]
        seen = numbers(messages)
        yield f"{queue}: messages and their order", seen == expected, seen
        right = all(
            content == body(queue, number) for number, (_, content) in zip(seen, messages, strict=True)
        )
        yield f"{queue}: bodies", right, None
        wrong = [properties for properties, _ in messages if not has_its_properties(properties)]
        yield f"{queue}: properties", not wrong, wrong[:1]


def has_its_properties(properties: pika.BasicProperties) -> bool:
    number = int(properties.message_id)
    own = {key: value for key, value in properties.headers.items() if not key.startswith("x-")}
    seen = (own, properties.timestamp, properties.content_type, properties.delivery_mode)
    return seen == (headers(number), 1_700_000_000 + number, "text/plain", 2)


def inspect_special_queues(channel: Any) -> Iterator[Finding]:
    seen = numbers(take(channel, "priority"))
    yield "priority", seen == sorted(range(30), key=lambda number: (-(number % 10), number)), seen
    big = [content for _, content in take(channel, "big")]
    yield "big", big == [body("big", 0) * 20_000], [len(content) for content in big]
    dead = take(channel, "dead")
    from_queue = [properties.headers["x-death"][0]["queue"] for properties, _ in dead]
    yield (
        "dead letters with their story",
        (numbers(dead), from_queue) == (list(range(5)), ["dying"] * 5),
        dead,
    )


def read_stream(channel: Any) -> tuple[bool, Any]:
    channel.basic_qos(prefetch_count=600)
    seen = []
    messages = channel.consume(
        "stream", arguments={"x-stream-offset": "first"}, inactivity_timeout=PATIENCE_S
    )
    for method, properties, content in messages:
        if method is None:
            break
        number = int(properties.message_id)
        seen.append((properties.headers["x-stream-offset"], number, content == body("stream", number)))
        if len(seen) == 500:
            break
    return seen == [(number, number, True) for number in range(500)], seen[:3] + seen[-3:]


def inspect_exchanges(node: Node, channel: Any) -> Iterator[Finding]:
    channel.queue_declare("news", exclusive=True)
    channel.queue_bind("news", "recent", "")
    seen = numbers(take_soon(channel, "news", 5))
    yield "recent history", sorted(seen) == [3, 4, 5, 6, 7], seen
    channel.confirm_delivery()
    came = 0
    for exchange, key, sent in ROUTES:
        channel.basic_publish(exchange, key, exchange.encode(), pika.BasicProperties(headers=sent))
        routed = [content for _, content in take(channel, "routed")]
        came += routed.count(LATER)
        routed = [content for content in routed if content != LATER]
        yield f"bound: {exchange}", routed == [exchange.encode()], routed
    status, later = http(node, "GET", "/queues/%2F/routed")
    # It comes when its time does, also to a directory that was kept for longer.
    right = status == 200 and came + later.get("messages_delayed", 0) == 1
    yield "delayed message is there", right, later
    for number in range(9):
        channel.basic_publish("", "policy-queue", b"x", durable(number))
    seen = numbers(take(channel, "policy-queue"))
    yield "policy counts", seen == list(range(2, 9)), seen


def inspect_settings(node: Node) -> Iterator[Finding]:
    for name, password, expected in [("password", PASSWORD, 200), ("wrong password", "falsch", 401)]:
        status, _ = http(node, "GET", "/whoami", user=f"anna:{password}")
        yield name, status == expected, status
    for path, key, value in KEPT:
        status, answer = http(node, "GET", path)
        yield path, status == 200 and (key is None or answer[key] == value), answer
    _, limits = http(node, "GET", "/vhost-limits/shop")
    yield "limits", any(limit["value"].get("max-queues") == 50 for limit in limits), limits
