"""Statistics across nodes, deletions and restarts. The comparison with RabbitMQ checks their values."""

import contextlib
import os
import tomllib
import urllib.request

import pika
import pytest
from kit.cluster import Cluster
from kit.http import http
from kit.metrics import total
from kit.wait import eventually

PER_OBJECT = "/metrics/per-object"


@pytest.fixture(scope="module")
def nodes(binary, tmp_path_factory):
    with Cluster(binary, tmp_path_factory.mktemp("statistics")) as cluster:
        yield cluster.nodes


@contextlib.contextmanager
def confirming(node, vhost="/"):
    with pika.BlockingConnection(pika.ConnectionParameters(*node.address, vhost, heartbeat=0)) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        yield channel


def get(node, path):
    status, body = http(node, "GET", path)
    assert status == 200, body
    return body


def test_the_delivery_limit_follows_the_policy(nodes):
    http(nodes[0], "PUT", "/queues/%2F/sales", {"durable": True, "arguments": {"x-queue-type": "quorum"}})
    assert get(nodes[0], "/queues/%2F/sales")["delivery_limit"] == 20
    for limit, shown in (100_000, 100_000), (-1, "unlimited"):
        http(
            nodes[0],
            "PUT",
            "/policies/%2F/sales",
            {"pattern": "^sales$", "definition": {"delivery-limit": limit}},
        )
        assert get(nodes[0], "/queues/%2F/sales")["delivery_limit"] == shown


def test_a_vhost_counts_the_closed_connections_of_all_nodes_until_it_is_deleted(nodes):
    http(nodes[0], "PUT", "/vhosts/tenant", {})
    for node in nodes:
        with confirming(node, "tenant") as channel:
            channel.basic_publish("amq.direct", "nowhere", bytes(1000))
    eventually(lambda: not get(nodes[0], "/vhosts/tenant/connections"), "the connections are gone")

    def counted():
        vhost = get(nodes[0], "/vhosts/tenant")
        return vhost["message_stats"]["drop_unroutable"] == 3 and vhost["recv_oct"] > 3000

    eventually(counted, "every node has reported")
    http(nodes[0], "DELETE", "/vhosts/tenant")
    http(nodes[0], "PUT", "/vhosts/tenant", {})
    for path in "/vhosts/tenant", "/exchanges/tenant/amq.direct":
        eventually(lambda: "message_stats" not in get(nodes[0], path), f"{path} has no counters")


def test_an_exchange_that_is_declared_again_counts_from_zero(nodes):
    with confirming(nodes[0]) as channel:
        for count in 5, 2:
            channel.exchange_delete("replies")
            channel.exchange_declare("replies")
            for _ in range(count):
                channel.basic_publish("replies", "", b"")
        stats = eventually(
            lambda: get(nodes[1], "/exchanges/%2F/replies").get("message_stats"),
            "another node has the counts",
        )
        assert stats["publish_in"] == 2


def test_confirms_count_for_the_exchange_of_their_publish(nodes):
    node = nodes[0]
    with confirming(node) as channel:
        for name, limit in ("accepting", 1000), ("full", 0):
            channel.exchange_declare(name, "fanout")
            channel.queue_declare(
                name, durable=True, arguments={"x-max-length": limit, "x-overflow": "reject-publish"}
            )
            channel.queue_bind(name, name)
        # The blocking channel would wait for each confirm.
        pipelined = channel.connection.channel()
        pipelined._impl.confirm_delivery(lambda _: None)
        pipelined.basic_qos()
        for exchange in ["accepting", "accepting", "full"] * 50:
            pipelined.basic_publish(exchange, "", b"")
        pipelined.queue_declare("full", passive=True)
        eventually(lambda: total(node, "rabbitmq_channel_messages_unconfirmed") == 0, "all are answered")
        for kind in "channel", "exchange":
            metric = f"rabbitmq_{kind}_messages_confirmed_total"
            assert [total(node, metric, PER_OBJECT, exchange=name) for name in ("accepting", "full")] == [
                100,
                0,
            ]
        pipelined.close()
        channel.connection.channel(pipelined.channel_number)
        assert total(node, "rabbitmq_channel_messages_published_total", PER_OBJECT, exchange="full") is None


def test_alerts_see_lost_peers_and_the_publishes_that_wait_for_them(cluster):
    node, *others = cluster.nodes
    # A node is ready as soon as it reaches a majority.
    eventually(lambda: total(node, "rabbitmq_unreachable_cluster_peers_count") == 0, "both peers are reached")
    channel = pika.BlockingConnection(pika.ConnectionParameters(*node.address)).channel()
    channel._impl.confirm_delivery(lambda _: None)
    channel.queue_declare("orders", durable=True)
    for other in others:
        other.kill()
    channel.basic_publish("", "orders", b"")
    eventually(lambda: total(node, "rabbitmq_channel_messages_unconfirmed") == 1, "the publish waits")
    eventually(lambda: total(node, "rabbitmq_unreachable_cluster_peers_count") == 2, "both peers are lost")


def test_a_stuck_queue_and_its_declarer_are_reported_after_a_restart(single):
    node = single.nodes[0]
    http(node, "PUT", "/users/ann", {"password": "ann", "tags": "administrator"})
    http(node, "PUT", "/queues/%2F/stuck", {"durable": True}, user="ann:ann")
    with confirming(node) as channel:
        for queue in "stuck", "other":
            channel.queue_declare(queue, durable=True)
        for timestamp in 100, 200, 300:
            channel.basic_publish("", "stuck", b"", pika.BasicProperties(timestamp=timestamp))
        channel.basic_get("stuck", auto_ack=True)
    node.restart()
    metric = "rabbitmq_queue_head_message_timestamp"
    eventually(lambda: total(node, metric, PER_OBJECT, queue="stuck") == 200, "the head has been read")
    eventually(lambda: "idle_since" in get(node, "/queues/%2F/stuck"), "the queue is idle")
    for user, queue in ("ann", "stuck"), ("guest", "other"):
        assert get(node, f"/users/{user}/queues?columns=name") == [{"name": queue}]


def test_the_io_counters_of_every_replica_follow_the_writes(nodes):
    def counters():
        listed = get(nodes[0], "/nodes")
        assert all(node.get("io_sync_count") for node in listed), listed
        return listed

    before = eventually(counters, "every node reports its counters")
    with confirming(nodes[0]) as channel:
        channel.queue_declare("large", durable=True)
        channel.basic_publish("", "large", os.urandom(1 << 20))

    def have_grown():
        return all(
            new["io_write_bytes"] - old["io_write_bytes"] > 1 << 19
            and new["io_sync_count"] > old["io_sync_count"]
            for old, new in zip(before, counters(), strict=True)
        )

    eventually(have_grown, "every node has written the message")


def test_the_effective_configuration_masks_secrets(nodes):
    headers = {"Authorization": "Basic Z3Vlc3Q6Z3Vlc3Q=", "Accept": "text/plain"}
    url = f"http://127.0.0.1:{nodes[0].http_port}/api/config/effective"
    with urllib.request.urlopen(urllib.request.Request(url, headers=headers), timeout=60) as response:
        settings = tomllib.loads(response.read().decode())
    assert (settings["default_user"], settings["default_password"]) == ("guest", "***")
