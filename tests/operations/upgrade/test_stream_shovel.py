"""A shovel from a stream, while an upgrade is held and after it is finalized."""

import pytest
from kit.amqp10_codec import Message, message
from kit.cluster import Cluster
from kit.http import http
from kit.stream import Connection, speak_streams
from kit.wait import eventually

from .test_hold import upgrade


@pytest.fixture
def held(binary, previous_release, tmp_path):
    """A node of this build under an upgrade hold. It has the streams `s` and `copy`."""
    with speak_streams(Cluster(previous_release, tmp_path, 1)) as cluster:
        [node] = cluster.nodes
        with connect(node) as client:
            client.create("copy")
            client.publisher(client.create("s"), "p").store(b"old")
        upgrade(node, binary, "hold")
        node.restart(*node.options)
        yield node


def connect(node):
    return Connection(("127.0.0.1", node.stream_port)).login()


def set_shovel(node, destination, state):
    value = {"src-uri": "amqp://", "src-queue": "s", "dest-uri": "amqp://", "dest-queue": destination}
    value |= {"dest-predeclared": True, "reconnect-delay": 1}
    assert http(node, "PUT", "/parameters/shovel/%2F/s", {"value": value})[0] in (201, 204)
    eventually(
        lambda: [one["state"] for one in node.http("/api/shovels")] == [state], f"the shovel is {state}"
    )


def test_a_shovel_skips_nothing_when_its_stream_is_replaced_or_the_hold_ends(held, binary):
    with connect(held) as client:

        def replace():
            client.delete("s")
            client.create("s")

        copies = client.subscribe("copy")
        set_shovel(held, "copy", "running")
        changes = [lambda: None, replace, lambda: upgrade(held, binary, "finalize"), replace]
        for step, change in enumerate(changes):
            set_shovel(held, "missing", "terminated")
            change()
            bodies = [b"%d.%d" % (step, number) for number in range(3)]
            with connect(held) as writer:
                writer.publisher("s").store(*map(message, bodies))
            set_shovel(held, "copy", "running")
            assert [Message.decode(copy).body for copy in copies.take(3)] == bodies
