"""A shard's leadership follows heavy traffic, and clients do not notice the move.

The simulation's `--moving-leaders` runs cover the move itself in every run of the tests.
"""

import urllib.request

import pika
import pytest
from kit import amqp
from kit.cluster import Cluster
from kit.faketime import Clock
from kit.wait import eventually

QUEUE = "locality"
BACKLOG = 30
# The load must be heavy in every sample for two seconds, even on a busy machine. The cheapest load is a batch
# of empty messages that is encoded once and that a second queue on the same shard discards.
SINK = "sink"
SINK_BATCH = 500
# The threshold is a constant of 2,500 messages per second. Slower clocks lower it in real time.
CLOCK_SPEED = 0.1

pytestmark = [pytest.mark.slow, pytest.mark.limit(600)]


@pytest.fixture
def cluster(binary, tmp_path):
    """A cluster with one shard, so that both queues share it."""
    cluster = Cluster(binary, tmp_path)
    for node in cluster.nodes:
        node.options = ["--shards", "1"]
    Clock(*cluster.nodes, speed=CLOCK_SPEED)
    with cluster:
        # Otherwise a return to the preferred leader could preempt the move.
        eventually(
            lambda: all(shard["leader"] == shard["preferred"] for shard in cluster.shards()),
            "the shard is led by its preferred leader",
        )
        yield cluster


def metric(node, path, series):
    with urllib.request.urlopen(f"http://127.0.0.1:{node.metrics_port}{path}", timeout=10) as page:
        lines = page.read().decode().splitlines()
    return next(int(line.removeprefix(series)) for line in lines if line.startswith(series))


def locality_moves(node):
    return metric(node, "/metrics", 'warren_leader_moves_total{reason="locality"} ')


def has_counters(queue, expected):
    assert queue["name"] == QUEUE
    return expected.items() <= queue.get("message_stats", {}).items()


def connect(node):
    return pika.BlockingConnection(pika.ConnectionParameters(*node.address))


def test_leadership_follows_heavy_traffic_without_redeliveries(cluster):
    with connect(cluster.nodes[0]) as connection:
        connection.channel().queue_declare(QUEUE, durable=True)
        connection.channel().queue_declare(SINK, durable=True, arguments={"x-max-length": 0})
    old = cluster.leader_of(QUEUE)
    home, bystander = (node for node in cluster.nodes if node is not old)
    flood = amqp.Client(*home.address).login()
    flood.channel(1)
    batch = flood.publish_bytes(1, "", SINK) * SINK_BATCH
    with connect(home) as connection, connect(bystander) as other:
        channel, holder = connection.channel(), other.channel()
        holder.confirm_delivery()
        holder.basic_publish("", QUEUE, b"held")
        held, _, _ = holder.basic_get(QUEUE)
        received, published = [], 0

        def on_message(channel, method, _, body):
            received.append((int.from_bytes(body[:8], "big"), method.redelivered))
            channel.basic_ack(method.delivery_tag)

        def exchange_messages(backlog):
            """Leaves undelivered messages in the queue, which an unplanned change of leader would flag."""
            nonlocal published
            for _ in range(2 * BACKLOG):
                channel.basic_publish("", QUEUE, published.to_bytes(8, "big"))
                published += 1
            while len(received) < published - backlog:
                connection.process_data_events(time_limit=1)

        def has_moved():
            flood.send_bytes(batch)
            exchange_messages(BACKLOG)
            return locality_moves(old) > 0

        channel.basic_qos(prefetch_count=10)
        channel.basic_consume(QUEUE, on_message)
        eventually(has_moved, "the leader moves", timeout_s=300, every_s=0)
        exchange_messages(0)
        eventually(lambda: cluster.leader_of(QUEUE) is home, "the API reports the new leader")
        assert received == [(number, False) for number in range(published)]
        holder.basic_ack(held.delivery_tag)
        assert holder.basic_get(QUEUE) == (None, None, None)
        expected = {"publish": published + 1, "deliver": published, "get": 1, "ack": published + 1}
        eventually(lambda: has_counters(cluster.queue(QUEUE), expected), "the queue's counters continue")
        eventually(lambda: has_counters(home.http("/api/queues")[0], expected), "the listing has them too")
        series = f'rabbitmq_queue_get_ack_total{{vhost="/",queue="{QUEUE}"}} '
        assert metric(home, "/metrics/per-object", series) == 0, "a node exports only what it has counted"
    flood.close()
    assert [locality_moves(node) for node in (old, home, bystander)] == [1, 0, 0]
