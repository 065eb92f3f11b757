"""Resource alarms block publishers, but not consumers."""

import pytest
from kit.http import http
from kit.publishers import assert_unconfirmed
from kit.stream_codec import Code
from kit.wait import eventually

from .checks import assert_usable, wait_for_offset

pytestmark = pytest.mark.warren_only("needs a cluster")


@pytest.fixture
def nodes(disturbed):
    return disturbed.nodes


@pytest.fixture(params=[{"WARREN_DISK_FREE_LIMIT": "1000000GB"}, {"WARREN_MEMORY_HIGH_WATERMARK": "1MB"}],
                ids=["disk", "memory"])  # fmt: skip
def set_alarm(request, nodes):
    """Raises or clears an alarm on the last node. It is cleared after the test."""
    node, normal = nodes[-1], nodes[-1].variables

    def change(raised):
        node.stop()
        node.variables = normal | request.param if raised else normal
        node.start()
        status = 503 if raised else 200
        eventually(lambda: http(nodes[0], "GET", "/health/checks/alarms")[0] == status, "the alarm changes")

    yield change
    if node.variables is not normal:
        change(False)


def assert_held_back(publisher, stream, stored):
    """A request follows the connection's earlier messages to the leader, unless an alarm blocks them."""
    assert publisher.connection.stats(stream)["committed_offset"] == stored - 1
    assert_usable(publisher.connection)
    assert publisher.connection.inbox == []


def test_an_alarm_blocks_publishers_until_it_is_cleared(connect, nodes, stream, set_alarm):
    publisher = connect(nodes[0]).publisher(stream)
    sent = publisher.store(b"before")

    def count_blocks():
        return nodes[0].log_path.read_text().count("all publishers are blocked")

    # A node reports a peer's alarm just before it acts on it.
    before = count_blocks()
    set_alarm(True)
    eventually(lambda: count_blocks() > before, "the node blocks its publishers")
    sent.append(b"waits")
    publisher.send(sent[-1])
    assert_held_back(publisher, stream, stored=1)
    consuming = connect(nodes[0])
    subscription = consuming.subscribe(stream)
    assert subscription.take(len(sent) - 1) == sent[:-1]
    consuming.authenticate()
    consuming.store_offset("c", stream, 0)
    subscription.expect_no_delivery()

    set_alarm(False)
    assert publisher.outcomes(1) == [(len(sent), Code.OK)]
    assert subscription.take(1) == sent[-1:]
    wait_for_offset(consuming, "c", stream, 0)
    assert_usable(publisher.connection)


def test_a_blocked_connection_can_store_and_query_offsets(own_cluster, connect):
    """The Java client sends these frames over its producers' connections."""
    [node] = own_cluster(1).nodes
    node.variables |= {"WARREN_MEMORY_HIGH_WATERMARK": "1MB"}
    node.start()
    node.wait_ready()
    eventually(lambda: http(node, "GET", "/health/checks/alarms")[0] == 503, "the alarm is raised")
    client = connect(node)
    publisher = client.publisher(client.create("s"))
    publisher.send(b"blocks the connection")
    client.store_offset("c", "s", 7)
    assert client.query_offset("c", "s") == 7
    assert_held_back(publisher, "s", stored=0)
    # The node stops reading at the second publish, so the marker needs another connection.
    publisher.send(b"waits")
    assert connect(node).stats("s")["committed_offset"] == -1
    assert_unconfirmed([lambda timeout_s: publisher.outcomes(1, timeout_s)])
