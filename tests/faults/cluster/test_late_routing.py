"""A delayed message that matches nothing yet is routed when it is due."""

import pytest
from kit import amqp, metrics
from kit.cluster import Cluster
from kit.faketime import Clock
from kit.http import http
from kit.wait import eventually

HOUR_S = 3600
DELAY = {"x-delay": HOUR_S * 1000}


@pytest.fixture
def node(binary, tmp_path):
    cluster = Cluster(binary, tmp_path, size=1)
    cluster.nodes[0].options = ["--shards", "1"]
    cluster.clock = Clock(*cluster.nodes)
    with cluster:
        yield cluster.nodes[0]


def connect(node):
    client = amqp.Client(*node.address).login()
    client.confirm_channel(1)
    arguments = {"x-delayed-type": "direct"}
    client.call(
        1, "exchange.declare", exchange="later", type="x-delayed-message", durable=True, arguments=arguments
    )
    return client


def bind(client, queue, **arguments):
    client.declare(1, queue, durable=True, arguments=arguments)
    client.call(1, "queue.bind", queue=queue, exchange="later", routing_key=queue)


def test_queues_that_are_bound_during_the_delay_get_the_message_after_a_crash(node):
    client = connect(node)
    client.publish_confirmed(1, "later", "a", b"without a delay")
    client.publish_confirmed(1, "later", "never", b"unwanted", headers=DELAY)
    client.publish_confirmed(1, "later", "a", b"kept", headers=DELAY | {"BCC": ["b"]}, expiration="600000")
    assert http(node, "GET", "/queues")[1] == []
    node.kill()
    node.start()
    node.wait_ready()
    client = connect(node)
    for queue in "ab":
        bind(client, queue)
        assert client.get(1, queue, no_ack=True) is None
    node.cluster.clock.advance(HOUR_S + 1)
    for queue in "ab":
        got = eventually(lambda queue=queue: client.get(1, queue, no_ack=True), "the message is routed")
        assert (got.body, got.exchange, got.routing_key) == (b"kept", "later", "a")
        assert got.content.properties == {"headers": {"x-delay": -HOUR_S * 1000}, "expiration": "600000"}
    dropped = "warren_delayed_messages_dropped_unroutable_total 1\n"
    eventually(lambda: dropped in metrics.fetch(node, "/metrics"), "the unwanted message is counted")


def test_a_due_message_waits_for_a_full_queue(node):
    client = connect(node)
    client.publish_confirmed(1, "later", "full", b"late", headers=DELAY)
    bind(client, "full", **{"x-max-length": 1, "x-overflow": "reject-publish"})
    client.publish_confirmed(1, "", "full", b"first")
    node.cluster.clock.advance(HOUR_S + 1)
    eventually(lambda: "a dead-letter queue rejected it" in node.log_path.read_text(), "the queue refuses it")
    assert client.get(1, "full", no_ack=True).body == b"first"
    assert eventually(lambda: client.get(1, "full", no_ack=True), "the message is retried").body == b"late"
