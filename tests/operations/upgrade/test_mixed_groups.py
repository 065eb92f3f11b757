"""Message groups during a rolling upgrade from 0.1.0."""

from pathlib import Path

import pika
import pytest
from kit.cluster import Cluster
from kit.http import http
from kit.releases import small_cluster
from kit.wait import eventually

from .stored import connect, numbers, take
from .stored_groups import DUE_AT, GROUPED, get, groups, publish, put
from .test_mixed_cluster import OLD_BINARY, needs_old_release

pytestmark = needs_old_release

POLICY = {"pattern": "^by-policy$", "definition": {"group-by": "header:tenant"}}


def switch(node, binary):
    node.cluster.binary = Path(binary)
    node.restart()


def refusal(node, arguments):
    """Returns the error with which the node refuses a new queue."""
    with connect(node) as connection, pytest.raises(pika.exceptions.ChannelClosedByBroker) as closed:
        connection.channel().queue_declare("new", durable=True, arguments=arguments)
    assert closed.value.reply_code == 406
    return closed.value.reply_text


@pytest.mark.limit(300)
def test_groups_wait_for_the_last_node(binary, tmp_path):
    # The old release stores arguments that it does not know.
    stored = {"early": GROUPED, "invalid": {"x-group-by": 7, "x-delivery-rate": "fast"}, "plain": {}}

    def check_old_behaviour(node):
        with connect(node) as connection:
            channel = connection.channel()
            channel.confirm_delivery()
            for queue, arguments in stored.items():
                channel.queue_declare(queue, durable=True, arguments=arguments)
                publish(channel, queue, 0, tenant="a")
                publish(channel, queue, 1, tenant="a", x_opt_delivery_time=DUE_AT)
                first, second = channel.basic_get(queue), channel.basic_get(queue)
                assert numbers([first[1:], second[1:]]) == [0, 1]
                channel.basic_ack(second[0].delivery_tag, multiple=True)
                # The node may be restarted next. An ack has no response, but the purge is committed after it.
                publish(channel, queue, 2, tenant="a")
                assert channel.queue_purge(queue).method.message_count == 1
        eventually(lambda: all(get(node, queue).get("messages") == 0 for queue in stored), "all are acked")

    with small_cluster(OLD_BINARY, tmp_path) as cluster:
        first, second, last = cluster.nodes
        check_old_behaviour(last)
        switch(first, binary)
        switch(second, binary)

        cause = f"until node {last.name} is upgraded"
        eventually(lambda: cause in refusal(first, GROUPED), "the error names the last node")
        for arguments in ({"x-delivery-rate": 1}, {"x-message-keys": True}, {"x-delayed-retry-min": 5}):
            assert cause in refusal(first, arguments)
        status, error = http(first, "PUT", "/policies/%2F/groups", POLICY)
        assert status == 400 and cause in error["reason"]
        for queue in stored:
            status, error = http(first, "PUT", f"/queues/%2F/{queue}/pause")
            assert status >= 400 and "upgrade" in error["reason"]
        assert get(first, "early")["policy_conflict"] == f"The setting x-group-by has no effect {cause}."
        for node in cluster.nodes:
            check_old_behaviour(node)

        # So far, the upgraded nodes have stored nothing that the old release cannot read.
        switch(second, OLD_BINARY)
        check_old_behaviour(second)
        switch(second, binary)

        with connect(first) as connection:
            channel = connection.channel()
            channel.confirm_delivery()
            channel.queue_declare("by-policy", durable=True)
            for queue in ("early", "invalid", "by-policy"):
                for number, tenant in enumerate("aab"):
                    publish(channel, queue, number, tenant=tenant)
        switch(last, binary)
        eventually(lambda: "policy_conflict" not in get(first, "early"), "every node announces log format 7")
        put(first, "/policies/%2F/groups", POLICY)
        put(first, "/queues/%2F/plain/pause")

        with connect(last) as connection:
            channel = connection.channel()
            for queue in ("early", "by-policy"):
                assert groups(last, queue).keys() == {"a", "b"}
                assert sorted(numbers([channel.basic_get(queue)[1:] for _ in "ab"])) == [0, 2]
                assert channel.basic_get(queue)[0] is None
            assert numbers(take(channel, "invalid")) == [0, 1, 2]
            assert "x-group-by is ignored" in get(last, "invalid")["policy_conflict"]


@pytest.mark.parametrize(("feature", "end", "error"), [
    ("pause", "stop", "groups_need_log_format_7"),
    ("pause", "kill", "shard record of a newer version (7)"),
    ("policy", "stop", "policies"),
    ("policy", "kill", "catalogue command of a newer version (7)"),
])  # fmt: skip
def test_an_old_release_stops_at_the_new_data_and_leaves_it_intact(binary, tmp_path, feature, end, error):
    """A clean stop moves the data to a checkpoint. After a kill, it is only in the log."""
    with Cluster(binary, tmp_path, size=1) as cluster:
        node = cluster.nodes[0]
        put(node, "/queues/%2F/by-policy", {"durable": True})
        if feature == "pause":
            put(node, "/queues/%2F/by-policy/pause")
        else:
            put(node, "/policies/%2F/groups", POLICY)
        getattr(node, end)()

        cluster.binary = Path(OLD_BINARY)
        node.start()
        eventually(lambda: not node.running, "the old release exits")
        assert error in node.log_tail()
        assert not (node.data_path / "store.damaged").exists()

        cluster.binary = Path(binary)
        node.start()
        node.wait_ready()
        key, value = ("state", "paused") if feature == "pause" else ("policy", "groups")
        eventually(lambda: get(node, "by-policy").get(key) == value, f"the {feature} is still in effect")
