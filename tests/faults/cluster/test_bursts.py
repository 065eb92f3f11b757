"""A queue and its consumer's connection return the memory of a burst."""

import contextlib

import pytest
from kit import amqp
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
