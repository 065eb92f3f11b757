"""Transient and exclusive queues keep their older messages on disk."""

import os

import pytest
from kit import amqp, problems
from kit.cluster import Cluster
from kit.faketime import Clock
from kit.private_disk import use_private_disk
from kit.wait import eventually

pytestmark = pytest.mark.limit(240)
MIB = 1 << 20
# The window for the newest messages is a twelfth of it.
WATERMARK = ["--memory-high-watermark", "200MiB"]
FILLER = os.urandom(10_000)


def body(number):
    return b"%08d" % number + FILLER


def connect(node):
    client = amqp.Client(*node.address, timeout_s=60).login()
    client.confirm_channel(1)
    return client


def fill(client, queue, numbers, exchange="", **properties):
    for first in range(0, len(numbers), 200):
        client.publish_confirmed(1, exchange, queue, *map(body, numbers[first : first + 200]), **properties)


def drain(client, queue, count):
    tag = client.consume(1, queue, no_ack=True)
    numbers = []
    for _ in range(count):
        got = client.expect("basic.deliver", 1).body
        assert got[8:] == FILLER
        numbers.append(int(got[:8]))
    client.call(1, "basic.cancel", consumer_tag=tag)
    assert client.ready(1, queue) == 0
    return numbers


def start(binary, directory, size=1):
    cluster = Cluster(binary, directory, size)
    for node in cluster.nodes:
        node.options += WATERMARK
    return cluster


@pytest.fixture(scope="module")
def node(binary, tmp_path_factory):
    with start(binary, tmp_path_factory.mktemp("spill")) as cluster:
        yield cluster.nodes[0]


def assert_backlog_blocks_nobody(node):
    client = connect(node)
    queue = client.declare(1, exclusive=True).queue
    fill(client, queue, range(30_000))
    assert node.resident_bytes() < 200 * MIB
    assert drain(client, queue, 30_000) == list(range(30_000))
    assert "low on memory" not in node.log_path.read_text()


def test_an_exclusive_backlog_above_the_watermark_blocks_nobody(node):
    assert_backlog_blocks_nobody(node)


def test_the_backlog_does_not_take_the_cache_of_a_single_shard(binary, tmp_path):
    cluster = start(binary, tmp_path)
    node = cluster.nodes[0]
    node.options += ["--shards", "1"]
    with cluster:
        # The hosts then start with the number of shards.
        node.restart(*node.options)
        assert_backlog_blocks_nobody(node)


def test_spilled_messages_keep_their_priority_and_return_when_requeued(node):
    client = connect(node)
    client.declare(1, "priorities", arguments={"x-max-priority": 2})
    fill(client, "priorities", range(2000, 4000), priority=1)
    fill(client, "priorities", range(2000), priority=2)
    held = client.get(1, "priorities")
    fill(client, "priorities", range(4000, 9000), priority=0)
    client.send(1, "basic.reject", delivery_tag=held.delivery_tag, requeue=True)
    again = client.get(1, "priorities", no_ack=True)
    assert (again.body, again.redelivered) == (body(0), True)
    assert drain(client, "priorities", 8999) == list(range(1, 9000))


def test_queues_that_share_spilled_bodies_are_independent(node):
    client = connect(node)
    dead_letters = {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "dropped"}
    client.declare(1, "dropped")
    for queue, arguments in ("kept", {}), ("purged", {}), ("deleted", {}), ("capped", {"x-max-length": 4000}):
        client.declare(1, queue, arguments=arguments | dead_letters)
        client.call(1, "queue.bind", queue=queue, exchange="amq.fanout")
    fill(client, "", range(5000), "amq.fanout")
    assert client.call(1, "queue.purge", queue="purged").message_count == 5000
    client.call(1, "queue.delete", queue="deleted")
    fill(client, "", range(5000, 8000), "amq.fanout")
    assert node.ask("compact", "--wait")[0] == 0
    assert drain(client, "kept", 8000) == list(range(8000))
    assert drain(client, "purged", 3000) == list(range(5000, 8000))
    assert drain(client, "capped", 4000) == list(range(4000, 8000))
    assert drain(client, "dropped", 4000) == list(range(4000))


def test_a_backlog_above_the_watermark_moves_when_its_node_stops(binary, tmp_path):
    cluster = start(binary, tmp_path, 3)
    # A move may take 10 s, which a saturated machine needs for this backlog.
    Clock(*cluster.nodes, speed=0.25)
    with cluster:
        client = connect(cluster.nodes[0])
        client.declare(1, "moving")
        fill(client, "moving", range(25_000))
        assert client.get(1, "moving").body == body(0)
        client.close()
        assert cluster.leader_of("moving") is cluster.nodes[0]
        assert cluster.nodes[0].stop() == 0
        client = connect(cluster.nodes[1])
        fill(client, "moving", [25_000])
        assert client.get(1, "moving", no_ack=True).redelivered
        assert drain(client, "moving", 25_000) == list(range(1, 25_001))


def test_a_backlog_that_fills_the_disk_blocks_its_publisher_and_loses_nothing(binary, tmp_path):
    cluster = start(binary, tmp_path)
    [node] = cluster.nodes
    use_private_disk(node, 300)
    with cluster:
        owner, publisher, sent = connect(node), connect(node), 0
        owner.declare(1, "forgotten", exclusive=True)
        with pytest.raises(amqp.Unexpected, match=r"connection\.blocked"):
            while True:
                sent += 10
                fill(publisher, "forgotten", range(sent - 10, sent))
        problems.reported(node, "memory_held", "transient queue 'forgotten' in vhost '/'")
        assert "forgotten" in node.log_path.read_text()
        other = connect(node)
        for options in {"exclusive": True}, {"durable": True}:
            other.publish_confirmed(1, "", other.declare(1, **options).queue, b"another tenant")
        assert "low on disk" not in node.log_path.read_text()
        assert drain(owner, "forgotten", sent) == list(range(sent))
        eventually(lambda: publisher.recv().name == "connection.unblocked", "the publisher resumes")
        problems.cleared(node, "memory_held")
