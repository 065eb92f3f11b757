"""New protocols during a rolling upgrade from 0.1.0."""

from pathlib import Path

import pytest
from kit import amqp10, stream
from kit.amqp10_codec import message
from kit.cluster import free_port
from kit.events import EXCHANGE
from kit.http import http
from kit.releases import SHARDS, release_binary, small_cluster
from kit.stream_codec import Code
from kit.wait import eventually

from . import stored_events
from .stored import connect
from .stored_streams import client_of, publish_over_amqp, publisher_of, read, read_over_amqp

OLD_BINARY = release_binary("9bc9bb5")
ADDRESS = amqp10.queue_address("orders")
EVENT_EXCHANGE = {"type": "topic", "durable": True, "internal": True}

needs_old_release = [
    pytest.mark.slow,
    pytest.mark.skipif(
        not OLD_BINARY.is_file(), reason="tests/operations/upgrade/release.sh 9bc9bb5 builds 0.1.0"
    ),
]
pytestmark = needs_old_release


def upgrade(node, binary):
    node.cluster.binary = Path(binary)
    node.stream_port = free_port()
    node.restart("--stream-listen", f"127.0.0.1:{node.stream_port}")


def downgrade(node):
    node.cluster.binary = OLD_BINARY
    node.restart()


def wait_until_applied(cluster):
    """Waits until every replica has applied what any replica has applied by now."""

    def applied(node):
        return {group["shard"]: group["applied"] for group in node.http("/api/warren/shards", timeout_s=60)}

    targets = [target for node in cluster.nodes for target in applied(node).items()]
    eventually(
        lambda: all(now[shard] >= index for now in map(applied, cluster.nodes) for shard, index in targets),
        "every replica has caught up",
    )


def refusal(attach):
    """The error with which the server refuses a link, or None if it attaches."""
    try:
        attach(ADDRESS).detach()
    except amqp10.Failed as failed:
        return failed.scope, failed.condition, failed.description
    return None


def test_amqp10_links_are_refused_until_the_last_node_is_upgraded(binary, tmp_path):
    with small_cluster(OLD_BINARY, tmp_path) as cluster:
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


@pytest.mark.limit(300)
def test_stream_clients_are_refused_until_the_last_node_is_upgraded(binary, tmp_path):
    names, bodies = [f"events-{number}" for number in range(2 * SHARDS)], []

    def check_amqp_on_every_node():
        for node in cluster.nodes:
            bodies.append(f"message {len(bodies)}".encode())
            for name in names:
                publish_over_amqp(node, name, bodies[-1:])
                assert read_over_amqp(node, name, len(bodies)) == list(enumerate(bodies)), (node, name)

    def wait_until_every_node_leads_a_stream():
        def leaders():
            return {queue.get("leader") for queue in cluster.ask("/api/queues")}

        eventually(
            lambda: leaders() >= {node.name for node in cluster.nodes}, "each node leads a stream", 120
        )

    with small_cluster(OLD_BINARY, tmp_path) as cluster:
        first, second, last = cluster.nodes
        with connect(last) as connection:
            channel = connection.channel()
            for name in names:
                channel.queue_declare(name, durable=True, arguments={"x-queue-type": "stream"})
        check_amqp_on_every_node()
        upgrade(first, binary)
        upgrade(second, binary)
        wait_until_every_node_leads_a_stream()

        with client_of(first) as client:
            for request in (client.publisher, client.subscribe):
                with pytest.raises(stream.Refused) as refused:
                    request(names[0])
                assert refused.value.code == Code.NOT_AVAILABLE
            check_amqp_on_every_node()

            # So far, the upgraded nodes have stored nothing that the old release cannot read.
            downgrade(second)
            wait_until_every_node_leads_a_stream()
            check_amqp_on_every_node()

            upgrade(second, binary)
            upgrade(last, binary)
            bodies.append(b"chunk")
            for name in names:
                publisher_of(client, name).store(message(bodies[-1]))

        check_amqp_on_every_node()
        for node in cluster.nodes:
            with client_of(node) as client:
                publisher_of(client, names[0])
            for name in names:
                assert read(node, name, len(bodies)) == list(enumerate(bodies)), (node, name)


def test_an_old_release_refuses_converted_streams_and_leaves_them_intact(binary, tmp_path):
    with small_cluster(OLD_BINARY, tmp_path) as cluster:
        for node in cluster.nodes:
            upgrade(node, binary)
        first = cluster.nodes[0]
        with client_of(first) as client:
            client.create("orders")
            publisher_of(client, "orders").store(message(b"kept"))
        eventually(lambda: all(read(node, "orders", 1) for node in cluster.nodes), "every node has it")
        # A node whose replica lags reads from the leader.
        wait_until_applied(cluster)

        cluster.binary = OLD_BINARY
        for node in cluster.nodes:
            # A clean stop writes a checkpoint, so the log no longer has to be replayed.
            node.stop()
            node.options = []
            node.start()
            eventually(lambda node=node: not node.running, "the old release exits")
            assert "streams_need_log_format_5" in node.log_tail()
            assert not (node.data_path / "store.damaged").exists()

        cluster.binary = Path(binary)
        for node in cluster.nodes:
            node.options = ["--stream-listen", f"127.0.0.1:{node.stream_port}"]
            node.start()
        cluster.wait_ready()
        assert read(first, "orders", 1) == [(0, b"kept")]


def test_the_event_exchange_waits_for_the_last_node_and_survives_a_downgrade(binary, tmp_path):

    def has_exchange(node):
        return http(node, "GET", f"/exchanges/%2F/{EXCHANGE}")[0] == 200

    with small_cluster(OLD_BINARY, tmp_path) as cluster:
        first = cluster.nodes[0]
        cluster.binary = Path(binary)
        for node in cluster.nodes:
            assert not has_exchange(first)
            node.restart("--event-exchange=true")
        eventually(lambda: all(map(has_exchange, cluster.nodes)), "every node has the exchange")
        stored_events.fill(first)

        for node in reversed(cluster.nodes):
            downgrade(node)
            for client_node in cluster.nodes:
                with connect(client_node) as connection:
                    connection.channel().queue_declare(f"{node.name}-{client_node.name}", durable=True)
                assert http(client_node, "PUT", f"/exchanges/%2F/{EXCHANGE}", EVENT_EXCHANGE)[0] == 204
        assert all(map(has_exchange, cluster.nodes))
        assert [name for name, right, _ in stored_events.inspect(first) if not right] == []
