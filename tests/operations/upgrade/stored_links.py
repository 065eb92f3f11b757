"""Links to other brokers, and a migration that is under way: put into a node that has what `stored` fills in,
and looked for again in a later build."""

import tempfile
from collections.abc import Iterator
from typing import Any

from kit import amqp
from kit.cluster import Cluster, Node
from kit.http import http
from kit.wait import eventually

from .stored import Finding, connect, take_soon

# The shovel waits for its source, which is declared when it is looked for. The upstream is the second virtual
# host.
PARAMETERS: dict[str, Any] = {
    "/parameters/shovel/%2F/orders": {
        "src-uri": "amqp://", "src-queue": "to-shovel", "src-predeclared": True,
        "dest-uri": "amqp://", "dest-queue": "shovelled", "reconnect-delay": 1,
    },
    "/parameters/federation-upstream/%2F/shop": {"uri": "amqp:///shop", "max-hops": 2},
    "/parameters/federation-upstream-set/%2F/shops": [{"upstream": "shop", "reconnect-delay": 1}],
}  # fmt: skip
POLICY = "/policies/%2F/federated"
FEDERATED = {
    "pattern": "^federated$", "apply-to": "exchanges", "priority": 2,
    "definition": {"federation-upstream-set": "shops"},
}  # fmt: skip

# The broker that is left. The link in a kept directory looks for it there and must find nobody: only root may
# listen at such ports.
LEFT = "127.77.0.1:1"
MOVING = {"vhost": "/", "name": "moving"}
MIGRATION = {"uri": f"amqp://guest:guest@{LEFT}", "http": "http://127.77.0.1:2", "queues": [MOVING]}
# More than come here for one consumer that is slow.
LEFT_COUNT = 3000
PUBLISHED_HERE = [b"here 0", b"here 1", b"here 2"]


def fill(node: Node) -> None:
    for path, value in PARAMETERS.items():
        status, answer = http(node, "PUT", path, {"value": value})
        assert status == 201, (path, answer)
    status, answer = http(node, "PUT", POLICY, FEDERATED)
    assert status == 201, answer
    with connect(node) as connection:
        channel = connection.channel()
        channel.exchange_declare("federated", "topic", durable=True)
        channel.queue_declare("from-shop", durable=True)
        channel.queue_bind("from-shop", "federated", "a.#")
    eventually(
        lambda: http(node, "GET", "/exchanges/shop/federated/bindings/source")[1],
        "the binding is at the upstream",
    )
    with tempfile.TemporaryDirectory() as directory:
        left = Cluster(node.cluster.binary, directory, size=1)
        left.nodes[0].options = ["--amqp-listen", LEFT]
        with left:
            fill_migration(node, left.nodes[0])


def fill_migration(node: Node, left: Node) -> None:
    """A queue with messages of the broker that is left, and behind them what was published here."""
    here, there = open_channel(node), open_channel(left)
    for client in (here, there):
        client.declare(1, "moving", durable=True)
    bodies = [str(number).encode() for number in range(LEFT_COUNT)]
    there.publish_confirmed(1, "", "moving", *bodies, delivery_mode=2)
    status, answer = http(node, "PUT", "/warren/migration", MIGRATION)
    assert status == 201, answer
    here.publish_confirmed(1, "", "moving", *PUBLISHED_HERE, delivery_mode=2)
    here.call(1, "basic.qos", prefetch_count=1)
    here.consume(1, "moving")
    eventually(lambda: http(node, "GET", "/queues/%2F/moving")[1]["messages"] > 1000, "messages have come")
    here.abort()
    there.abort()


def open_channel(node: Node) -> amqp.Client:
    client = amqp.Client(*node.address).login()
    client.confirm_channel(1)
    return client


def inspect(node: Node) -> Iterator[Finding]:
    for path, value in PARAMETERS.items():
        status, answer = http(node, "GET", path)
        yield path, status == 200 and answer["value"] == value, answer
    status, answer = http(node, "GET", POLICY)
    yield POLICY, status == 200 and FEDERATED.items() <= answer.items(), answer
    channel = connect(node).channel()
    channel.queue_declare("to-shovel", durable=True)
    channel.basic_publish("", "to-shovel", b"by shovel")
    connect(node, "shop").channel().basic_publish("federated", "a.b", b"by federation")
    yield from inspect_migration(node)
    for way, queue in [("by shovel", "shovelled"), ("by federation", "from-shop")]:
        came = [content for _, content in take_soon(channel, queue, 1)]
        yield f"a message comes {way}", came == [way.encode()], came


def inspect_migration(node: Node) -> Iterator[Finding]:
    status, current = http(node, "GET", "/warren/migration?credentials=true")
    expected = {**MIGRATION, "mode": "following", "queues": [{**MOVING, "waits": True}]}
    yield "migration", status == 200 and expected.items() <= current.items(), current
    client, other = open_channel(node), open_channel(node)
    count = client.ready(1, "moving") - len(PUBLISHED_HERE)
    client.consume(1, "moving", no_ack=True)
    came = [got.body for got in client.deliveries(count, 1)]
    in_order = [str(number).encode() for number in range(count)]
    yield "moved messages come first", count > 1000 and came == in_order, came[-5:]
    waiting = other.ready(1, "moving")
    yield "what was published here waits for the rest", waiting == len(PUBLISHED_HERE), waiting
    http(node, "POST", "/warren/migration", {"release": MOVING})
    came = [got.body for got in client.deliveries(len(PUBLISHED_HERE), 1)]
    yield "it comes once it is released", came == PUBLISHED_HERE, came
