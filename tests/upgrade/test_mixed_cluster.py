"""AMQP 1.0 during a rolling upgrade. `WARREN_OLD_BIN` must be a release without AMQP 1.0, such as 0.1.0."""

import os
from pathlib import Path

import pytest
from kit import amqp10
from kit.amqp10_codec import message
from kit.cluster import Cluster
from kit.wait import eventually

from .stored import connect

OLD_BINARY = os.environ.get("WARREN_OLD_BIN")
ADDRESS = amqp10.queue_address("orders")

pytestmark = pytest.mark.skipif(not OLD_BINARY, reason="set WARREN_OLD_BIN to the binary of an older release")


def upgrade(node, binary):
    node.cluster.binary = Path(binary)
    node.restart()


def refusal(attach):
    """The error with which the server refuses a link, or None if it attaches."""
    try:
        attach(ADDRESS).detach()
    except amqp10.Failed as failed:
        return failed.scope, failed.condition, failed.description
    return None


def test_amqp10_links_are_refused_until_the_last_node_is_upgraded(binary, tmp_path):
    with Cluster(OLD_BINARY, tmp_path) as cluster:
        first, second, last = cluster.nodes
        with connect(last) as connection:
            channel = connection.channel()
            channel.confirm_delivery()
            channel.queue_declare("orders", durable=True)
            channel.basic_publish("", "orders", b"before")
        upgrade(first, binary)
        upgrade(second, binary)

        with amqp10.Connection(first.address) as client:
            session = client.login().session()
            text = f"node '{last.name}' must be upgraded before clients can use AMQP 1.0"
            # The error names the second node until the cluster has recorded that node's new release.
            eventually(lambda: text in refusal(session.sender)[2], "the error names the last node")
            for attach in (session.sender, session.receiver):
                scope, condition, description = refusal(attach)
                assert (scope, condition) == ("detach", "amqp:precondition-failed")
                assert text in description

            upgrade(last, binary)
            eventually(lambda: refusal(session.sender) is None, "the same session can attach a link")
            session.sender(ADDRESS).store(message(b"after", durable=True))

        with amqp10.Connection(last.address) as client:
            session = client.login().session()
            eventually(lambda: refusal(session.sender) is None, "the last node accepts links")
            assert session.receiver(ADDRESS, credit=2).take(2) == [b"before", b"after"]
