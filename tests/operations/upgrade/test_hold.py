"""`warren upgrade`, during a real upgrade from the previous release."""

import json
from pathlib import Path

import pytest
from kit import standby
from kit.http import http
from kit.releases import small_cluster, switch
from kit.wait import eventually

from .stored import connect, durable, numbers, take

OLD_FORMAT = 11


def upgrade(node, binary, command, *options):
    node.cluster.binary = Path(binary)
    status, output = node.ask("upgrade", command, *options)
    assert status == 0, output
    return output


def state(node, binary):
    status = json.loads(upgrade(node, binary, "status", "--output", "json"))
    return status["enabled_format"] == OLD_FORMAT, status["held"], status["downgrade_possible"]


def use_features_of_the_new_format(node):
    policy = {"pattern": "^jobs$", "definition": {"max-length": 100, "queue-version": 2}}
    assert http(node, "PUT", "/policies/%2F/limit", policy)[0] == 201
    with connect(node) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        channel.exchange_declare("hash", "x-consistent-hash", durable=True)
        channel.queue_declare("jobs", durable=True)
        channel.queue_bind("jobs", "hash", "1")
        channel.basic_publish("hash", "key", b"", durable(7))
        channel.queue_declare("retried", durable=True, arguments={"x-dead-letter-exchange": ""})
        channel.basic_publish("", "retried", b"", durable(8))
        channel.basic_reject(channel.basic_get("retried")[0].delivery_tag, requeue=False)
        eventually(
            lambda: channel.queue_declare("retried", passive=True).method.message_count, "it is retried"
        )


@pytest.mark.limit(300)
@pytest.mark.parametrize("size", [1, 3])
def test_a_held_cluster_can_return_to_the_previous_release(binary, previous_release, tmp_path, size):
    with small_cluster(previous_release, tmp_path, size) as cluster:
        first, last = cluster.nodes[0], cluster.nodes[-1]
        for node in cluster.nodes[:-1]:
            switch(node, binary)
        # A single node still runs the previous release when it gets the hold.
        upgrade(first, binary, "hold")
        switch(last, binary)
        assert state(last, binary) == (True, True, True)
        use_features_of_the_new_format(first)
        status, output = first.ask("shards", "recover", "1", "--force")
        assert (status, "until `warren upgrade finalize`" in output) == (1, True), output
        assert "hold" not in json.dumps(http(first, "GET", "/definitions")[1]["global_parameters"])

        # After a kill, the previous release must replay everything that the new one has logged.
        cluster.binary = previous_release
        for node in cluster.nodes:
            node.kill()
            node.start()
        cluster.wait_ready()
        with connect(last) as connection:
            assert numbers(take(connection.channel(), "jobs")) == [7]
            retried = take(connection.channel(), "retried")
            assert "x-death" in str(retried) and "x-earlier-failures" not in str(retried)

        for node in cluster.nodes:
            switch(node, binary)
        assert state(first, binary) == (True, True, True)
        with connect(first) as connection:
            channel = connection.channel()
            channel.queue_declare("mine", exclusive=True)
            assert "no longer possible" in upgrade(first, binary, "finalize")
            channel.queue_declare("mine", passive=True)
        assert state(last, binary) == (False, False, False)

        upgrade(first, binary, "hold")
        switch(first, binary)
        assert state(first, binary) == (False, True, False)


@pytest.mark.limit(300)
def test_without_a_hold_the_last_node_enables_the_new_format(binary, previous_release, tmp_path):
    with small_cluster(previous_release, tmp_path) as cluster:
        first, second, last = cluster.nodes
        switch(first, binary)
        switch(second, binary)
        assert state(first, binary) == (True, False, True)
        use_features_of_the_new_format(first)
        with connect(last) as connection:
            assert numbers(take(connection.channel(), "jobs")) == [7]

        def finalize_names_the_old_node():
            status, output = first.ask("upgrade", "finalize", "--timeout", "2")
            assert status == 8 and "runs on n3." in output, output
            return True

        # The timeout also applies to each request, which a moving metadata leader can exceed.
        eventually(finalize_names_the_old_node, "finalize waits for the last node")
        switch(last, binary)
        eventually(lambda: state(first, binary) == (False, False, False), "the new format is enabled")


@pytest.mark.limit(300)
def test_an_older_standby_does_not_undo_the_new_format(binary, previous_release, tmp_path):
    with (
        standby.cluster(binary, tmp_path / "primary", size=1) as cluster,
        standby.cluster(previous_release, tmp_path / "standby", size=1) as other,
    ):
        primary = cluster.nodes[0]
        use_features_of_the_new_format(primary)
        standby.run(other, "start", standby.url(primary, "guest:guest"), "--timeout", "5")
        assert state(primary, binary) == (False, False, False)
        standby.wait_for(other, lambda status: "upgrade every node" in str(status), "the standby is refused")
        upgrade(primary, binary, "hold")
        other.nodes[0].stop()
        other.binary = Path(binary)
        other.nodes[0].start()
        standby.wait_for_cut(other)


@pytest.mark.limit(300)
def test_a_new_node_joins_a_held_cluster_of_the_previous_release(binary, previous_release, tmp_path):
    with small_cluster(previous_release, tmp_path, 1) as cluster:
        upgrade(cluster.nodes[0], binary, "hold")
        joined = cluster.add_node()
        joined.wait_ready()
        use_features_of_the_new_format(joined)
        assert state(joined, binary) == (True, True, True)
        switch(joined, previous_release)
        with connect(joined) as connection:
            assert numbers(take(connection.channel(), "jobs")) == [7]
