"""Queues and connections return the memory of a burst."""

import contextlib

import pytest
from kit import amqp, stomp
from kit.cluster import Cluster, free_port
from kit.wait import eventually

MIB = 1 << 20
MARKER = b"BODY"


def pass_burst(client, queue, count, body):
    client.confirm_channel(1)
    client.declare(1, queue)
    client.publish_confirmed(1, "", queue, *[body] * count)
    # Decoding each delivery would take most of the test's time.
    client.send(1, "basic.consume", queue=queue, no_wait=True)
    received = b""
    while received.count(MARKER + b"\xce") < count:
        received += client.socket.recv(MIB) or pytest.fail("the node has closed the connection")
    client.send(1, "basic.ack", delivery_tag=count, multiple=True)
    assert client.ready(1, queue) == 0


@pytest.mark.limit(240)
@pytest.mark.parametrize(("count", "body_bytes"), [(20_000, 4), (1000, 4000)])
def test_empty_queues_and_their_consumers_keep_no_memory_of_a_burst(single, count, body_bytes):
    node = single.nodes[0]
    with contextlib.ExitStack() as clients:
        for number in range(15):
            if number == 3:
                warm = node.resident_bytes()
            client = amqp.Client(*node.address, timeout_s=60).login()
            clients.callback(client.abort)
            pass_burst(client, f"q{number}", count, MARKER.rjust(body_bytes))
        # A burst takes about 4 MiB.
        eventually(lambda: node.resident_bytes() < warm + 12 * MIB, "twelve bursts have left little memory")


def test_an_idle_publisher_keeps_no_memory_of_a_large_message(binary, tmp_path):
    cluster, port = Cluster(binary, tmp_path, size=1), free_port()
    node = cluster.nodes[0]
    node.options += ["--stomp-listen", f"127.0.0.1:{port}"]
    with cluster, contextlib.ExitStack() as clients:
        for number in range(23):
            if number == 3:
                warm = node.resident_bytes()
            client = stomp.Client.tcp(port)
            clients.callback(client.abort)
            client.login()
            client.publish("/topic/unread", b"x" * 3 * MIB)
        eventually(lambda: node.resident_bytes() < warm + 20 * MIB, "60 MiB have left little memory")
