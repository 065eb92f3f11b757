"""A queue that is empty again returns the memory of its burst, even if it keeps its consumer."""

import contextlib

import pytest
from kit import amqp
from kit.wait import eventually

MIB = 1 << 20
BURST, BODY = 20_000, b"BODY"


def pass_burst(client, queue):
    client.confirm_channel(1)
    client.declare(1, queue)
    client.publish_confirmed(1, "", queue, *[BODY] * BURST)
    # Decoding each delivery would take most of the test's time.
    client.send(1, "basic.consume", queue=queue, no_wait=True)
    received = b""
    while received.count(BODY + b"\xce") < BURST:
        received += client.socket.recv(MIB) or pytest.fail("the node has closed the connection")
    client.send(1, "basic.ack", delivery_tag=BURST, multiple=True)
    assert client.ready(1, queue) == 0


@pytest.mark.limit(240)
def test_empty_queues_keep_no_memory_of_their_bursts(single):
    node = single.nodes[0]
    with contextlib.ExitStack() as clients:
        for number in range(15):
            if number == 3:
                warm = node.resident_bytes()
            client = amqp.Client(*node.address, timeout_s=60).login()
            clients.callback(client.abort)
            pass_burst(client, f"q{number}")
        # A burst takes over 4 MiB.
        eventually(lambda: node.resident_bytes() < warm + 12 * MIB, "twelve bursts have left little memory")
