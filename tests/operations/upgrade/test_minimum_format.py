"""A node refuses releases that are too old, and serves only from the minimum log format on."""

import pytest
from kit.http import http
from kit.releases import small_cluster, switch
from kit.wait import eventually

from .stored import connect, durable, numbers, take
from .test_hold import state, upgrade

STEPS = "or stop all nodes and start the new version on each"


def publish(node):
    with connect(node) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        channel.queue_declare("orders", durable=True)
        channel.basic_publish("", "orders", b"", durable(7))


def consume(node):
    with connect(node) as connection:
        return numbers(take(connection.channel(), "orders"))


def start(node, binary):
    node.cluster.binary = binary
    node.start()


def hold_current_format(node):
    """Works on a release without `warren upgrade`."""
    assert http(node, "PUT", "/global-parameters/warren_upgrade_hold", {"value": "current"})[0] == 201


def assert_exits(node, reason):
    eventually(lambda: not node.running, f"{node.name} exits", timeout_s=60)
    assert reason in node.log_tail()


@pytest.mark.limit(300)
def test_a_finalized_cluster_refuses_the_previous_release(binary, previous_release, tmp_path):
    with small_cluster(binary, tmp_path, 1) as cluster:
        [first] = cluster.nodes
        eventually(lambda: state(first, binary) == (False, False, False), "the new format is enabled")
        cluster.binary = previous_release
        assert_exits(cluster.add_node(), "runs a version without log format")
        assert list(first.http("/api/warren/upgrade")["nodes"]) == [first.name]


@pytest.mark.limit(300)
def test_a_rolling_upgrade_from_an_old_release_is_refused_and_changes_nothing(binary, release_0_2, tmp_path):
    with small_cluster(release_0_2, tmp_path) as cluster:
        first = cluster.nodes[0]
        publish(first)
        first.stop()
        start(first, binary)
        assert_exits(first, STEPS)
        start(first, release_0_2)
        cluster.wait_ready()
        assert consume(first) == [7]


@pytest.mark.limit(300)
def test_a_rolling_upgrade_needs_a_finalized_previous_release(
    binary, previous_release, release_0_2, tmp_path
):
    with small_cluster(release_0_2, tmp_path) as cluster:
        first, second, _ = cluster.nodes
        publish(first)
        hold_current_format(first)
        for node in cluster.nodes:
            switch(node, previous_release)
        first.stop()
        start(first, binary)
        assert_exits(first, STEPS)
        start(first, previous_release)
        cluster.wait_ready()
        upgrade(second, previous_release, "finalize")
        switch(first, binary)
        assert consume(first) == [7]


@pytest.mark.limit(300)
def test_a_rolling_upgrade_is_refused_while_a_stopped_member_has_an_old_format(
    binary, previous_release, release_0_2, tmp_path
):
    with small_cluster(release_0_2, tmp_path) as cluster:
        first, second, last = cluster.nodes
        switch(first, previous_release)
        switch(second, previous_release)
        last.stop()
        first.stop()
        start(first, binary)
        assert_exits(first, f"have not announced: {last.name};")


@pytest.mark.limit(300)
@pytest.mark.parametrize("is_held", [False, True])
def test_a_killed_old_cluster_serves_once_every_node_runs_this_build(binary, release_0_2, tmp_path, is_held):
    with small_cluster(release_0_2, tmp_path) as cluster:
        first, second, last = cluster.nodes
        publish(first)
        if is_held:
            hold_current_format(first)
        for node in cluster.nodes:
            node.kill()
        start(first, binary)
        start(second, binary)
        waiting = f"`warren nodes remove`: {last.name}"
        eventually(lambda: waiting in first.log_tail(1000), "the log names the last node", timeout_s=60)
        assert not first.is_ready()
        start(last, binary)
        cluster.wait_ready()
        assert consume(first) == [7]
        assert state(first, binary) == (is_held, is_held, is_held)
