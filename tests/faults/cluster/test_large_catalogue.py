"""A large catalogue is not rewritten for a few changes, and the changes are recovered from the log."""

import re

from kit import amqp
from kit.wait import eventually

# With their long arguments, these queues exceed the 256 KiB above which checkpoints are deferred.
QUEUES, LARGE_BYTES = 40, 256 << 10


def connect(node):
    client = amqp.Client(*node.address)
    client.login()
    client.confirm_channel(1)
    return client


def declare_large_queues(client, prefix):
    for number in range(QUEUES):
        client.declare(1, f"{prefix}-{number}", durable=True, arguments={"x-note": "x" * 10_000})


def stop_and_list_checkpoints(node):
    """Stops the node, which writes a checkpoint. Returns the files that can hold the catalogue."""
    assert node.stop() == 0
    return {path.name for path in node.data_path.rglob("*.blob") if path.stat().st_size > LARGE_BYTES}


def start(node):
    node.start()
    node.wait_ready()
    return connect(node)


def test_few_changes_are_replayed_and_many_are_checkpointed(single):
    node = single.nodes[0]
    declare_large_queues(connect(node), "first")
    first = stop_and_list_checkpoints(node)
    assert first

    client = start(node)
    client.call(1, "queue.delete", queue="first-0")
    client.declare(1, "late", durable=True)
    client.call(1, "queue.bind", queue="late", exchange="amq.direct", routing_key="key")
    client.publish_confirmed(1, "amq.direct", "key", b"before", delivery_mode=2)
    assert stop_and_list_checkpoints(node) <= first

    client = start(node)
    client.publish_confirmed(1, "amq.direct", "key", b"after", delivery_mode=2)
    assert client.get_all(1, "late") == [b"before", b"after"]
    declare_large_queues(client, "second")
    client.send(1, "queue.declare", queue="first-0", passive=True)
    client.expect_channel_close(1, 404, "NOT_FOUND - no queue 'first-0' in vhost '/'", "queue.declare")
    assert stop_and_list_checkpoints(node) - first


def test_a_new_node_gets_the_catalogue_as_a_snapshot(single):
    node = single.nodes[0]
    client = connect(node)
    # The log keeps 4 MiB, so the checkpoint at shutdown purges the first declarations.
    for number in range(64):
        client.declare(1, f"q{number}", durable=True, arguments={"x-note": "x" * 100_000})
    client.call(1, "queue.bind", queue="q0", exchange="amq.direct", routing_key="key")
    assert stop_and_list_checkpoints(node)
    start(node).declare(1, "late", durable=True)

    new = single.add_node()
    new.wait_ready()
    assert re.search(r"installing a snapshot.*group=0\b", new.log_path.read_text())
    client = connect(new)
    client.publish_confirmed(1, "amq.direct", "key", b"routed", delivery_mode=2)
    assert (client.get_all(1, "q0"), client.get_all(1, "late")) == ([b"routed"], [])


def is_in_pieces(node):
    """Whether the database has the column family that marks a catalogue in pieces."""
    newest = max(node.data_path.rglob("OPTIONS-*[0-9]"), key=lambda path: path.name)
    return "catalogue_in_pieces" in newest.read_text()


def test_a_catalogue_in_pieces_survives_a_restart(single):
    node = single.nodes[0]
    # The first 4 MiB make the catalogue large, and the next 4 MiB trigger a checkpoint.
    rounds = [[f"{prefix}-{number}" for number in range(42)] for prefix in ("first", "second")]
    for names in rounds:
        node.restart()
        client = connect(node)
        for name in names:
            client.declare(1, name, durable=True, arguments={"x-note": "x" * 100_000})
        client.close()
    eventually(lambda: is_in_pieces(node), "the catalogue is written in pieces")

    assert node.stop() == 0
    client = start(node)
    for name in rounds[0] + rounds[1]:
        client.call(1, "queue.declare", queue=name, passive=True)
