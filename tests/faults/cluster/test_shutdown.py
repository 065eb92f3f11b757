"""A graceful shutdown stores exactly the publishes that it confirms."""

import contextlib

from kit import amqp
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
