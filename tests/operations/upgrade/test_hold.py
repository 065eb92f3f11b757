"""`warren upgrade`, during a real upgrade from the previous release."""

import json
from pathlib import Path

import pytest
from kit import standby
from kit.http import http
from kit.releases import small_cluster
from kit.wait import eventually

from .stored import connect, durable, numbers, take
from .test_mixed_groups import switch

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


def test_a_held_cluster_refuses_an_import_whose_policies_have_no_safe_order(binary, release_0_2, tmp_path):
    def swapped(first, second):
        common = {"vhost": "/", "apply-to": "queues"}
        return [
            {"name": name, "pattern": pattern, "definition": {"dead-letter-exchange": name}, **common}
            for name, pattern in (("a", first), ("b", second))
        ]

    with small_cluster(release_0_2, tmp_path, 1) as cluster:
        [node] = cluster.nodes
        queues = [{"vhost": "/", "name": name} for name in "xy"]
        assert (
            http(node, "POST", "/definitions", {"policies": swapped("^x$", "^y$"), "queues": queues})[0] < 300
        )
        upgrade(node, binary, "hold")
        switch(node, binary)
        document = {"policies": swapped("^y$", "^x$"), "vhosts": [{"name": "new"}]}
        status, error = http(node, "POST", "/definitions", document)
        assert (status, "complete the upgrade first" in error["reason"]) == (400, True)
        assert http(node, "GET", "/vhosts/new")[0] == 404
        upgrade(node, binary, "finalize")
        assert http(node, "POST", "/definitions", document)[0] < 300
