"""A graceful shutdown stores exactly the publishes that it confirms, and returns unsent messages."""

import contextlib
import subprocess
import time

import pytest
from kit import amqp
from kit.cluster import Cluster
from kit.network import Network
from kit.wait import eventually

QUEUE = "shutdown"


def connect(node):
    client = amqp.Client(*node.address, timeout_s=30).login()
    client.confirm_channel(1)
    return client


def test_a_stopping_node_confirms_what_it_stores_and_records_acks(cluster):
    stopping, other, _ = cluster.nodes
    observer, client = connect(other), connect(stopping)
    observer.declare(1, QUEUE, durable=True)
    observer.declare(1, "held", durable=True)
    observer.publish_confirmed(1, "", "held", b"acked")
    held = eventually(lambda: client.get(1, "held"), "the message is ready")

    sent = confirmed = 0
    signalled = False
    while True:
        # The window stays full, so publishes are in flight whenever the shutdown begins.
        bodies = [str(number).encode() for number in range(sent, confirmed + 2000)]
        client.send_bytes(b"".join(client.publish_bytes(1, "", QUEUE, b, delivery_mode=2) for b in bodies))
        sent += len(bodies)
        got = client.recv()
        if got.name != "basic.ack":
            break
        confirmed = got.delivery_tag
        if not signalled:
            client.send(1, "basic.ack", delivery_tag=held.delivery_tag)
            stopping.process.terminate()
            signalled = True
    assert (got.name, got.reply_code) == ("connection.close", 320)
    assert sent > confirmed, "no publish was in flight at the close"
    with contextlib.suppress(OSError):
        client.send(0, "connection.close-ok")
    client.abort()
    assert stopping.process.wait(timeout=60) == 0

    observer.publish_confirmed(1, "", QUEUE, b"retry")
    assert observer.ready(1, QUEUE) == confirmed + 1
    assert observer.ready(1, "held") == 0


def get_from_paused_host(cluster, no_ack):
    """Returns a client of the second node whose get waits for the first node, which is paused."""
    host, home, _ = cluster.nodes
    publisher, client = connect(host), connect(home)
    # A transient queue is on the node that declares it, and no election ends the wait for that node.
    publisher.declare(1, QUEUE)
    publisher.publish_confirmed(1, "", QUEUE, b"job")
    publisher.close()
    assert client.ready(1, QUEUE) == 1
    client.channel(2)
    host.pause()
    client.send(1, "basic.get", queue=QUEUE, no_ack=no_ack)
    client.expect_nothing_until(2)
    return client


def assert_returned_unflagged(node):
    observer = connect(node)
    got = eventually(lambda: observer.get(1, QUEUE), "the message is back")
    assert (got.body, got.redelivered) == (b"job", False)


@pytest.mark.parametrize("no_ack", [False, True])
def test_a_get_that_is_in_flight_at_a_stop_returns_its_message_unflagged(binary, tmp_path, no_ack):
    cluster = Cluster(binary, tmp_path)
    host, stopping, _ = cluster.nodes
    for node in cluster.nodes:
        node.options += ["--shards", "1"]
    with Network(cluster) as network, cluster:
        observer = connect(host)
        client = get_from_paused_host(cluster, no_ack)
        # The request has passed the proxy by then, and only the response is stalled.
        time.sleep(0.3)
        network.partition(host, stopping)
        host.resume()
        eventually(lambda: observer.ready(1, QUEUE) == 0, "the get has taken the message")
        stopping.process.terminate()
        client.expect_connection_close(320)
        # A node that does not wait for the response uses this time to exit.
        with contextlib.suppress(subprocess.TimeoutExpired):
            stopping.process.wait(timeout=1.5)
        network.heal()
        assert stopping.process.wait(timeout=60) == 0
        assert_returned_unflagged(host)


def test_a_get_without_acknowledgement_keeps_its_message_if_the_connection_closes_first(cluster):
    host, home, _ = cluster.nodes
    client = get_from_paused_host(cluster, no_ack=True)
    # The channel is open already, which is a connection error.
    client.send(2, "channel.open")
    client.expect_connection_close(504)
    host.resume()
    assert_returned_unflagged(home)
