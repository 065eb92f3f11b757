"""A shard whose data is on one node only keeps it, when the replica moves and when the store is corrupt."""

import pytest
from kit import amqp
from kit.cluster import Cluster
from kit.wait import eventually

QUEUES = [f"q{number}" for number in range(4)]


@pytest.fixture
def unreplicated(binary, tmp_path):
    """Three nodes, each with the only replica of one shard, and a message in each of `QUEUES`."""
    cluster = Cluster(binary, tmp_path)
    for node in cluster.nodes:
        node.options += ["--shards", "3", "--replication-factor", "1"]
    with cluster:
        client = amqp.Client(*cluster.nodes[0].address).login()
        client.confirm_channel(1)
        for queue in QUEUES:
            client.declare(1, queue, durable=True)
            client.publish_confirmed(1, "", queue, queue.encode(), delivery_mode=2)
        client.close()
        assert {cluster.leader_of(queue) for queue in QUEUES} == set(cluster.nodes)
        yield cluster


def assert_intact(node):
    client = amqp.Client(*node.address).login()
    client.channel(1)
    assert [client.get_all(1, queue) for queue in QUEUES] == [[queue.encode()] for queue in QUEUES]
    client.close()


def test_the_only_replica_moves_with_its_messages(unreplicated):
    first, _, drained = unreplicated.nodes
    status, output = first.ask("nodes", "drain", drained.name, "--wait", "60")
    assert status == 0, output
    drained.stop()
    assert_intact(first)


def test_a_node_with_the_only_replica_keeps_its_corrupt_store(unreplicated):
    """The replication factor is fixed when the cluster forms, so the node's own setting proves nothing."""
    first, _, corrupt = unreplicated.nodes
    [shard] = [one["shard"] for one in unreplicated.shards() if one["members"] == [corrupt.name]]
    corrupt.stop()
    corrupt.options = []
    current = corrupt.data_path / "store" / "CURRENT"
    saved = current.read_bytes()
    current.unlink()
    corrupt.start()
    eventually(lambda: not corrupt.running, "the node refuses to start", 60)
    log = corrupt.log_path.read_text()
    assert f"the only copy of their messages: {shard}. Keep its data directory" in log
    assert corrupt.process.returncode == 1 and not (corrupt.data_path / "store.damaged").exists()

    current.write_bytes(saved)
    corrupt.start()
    corrupt.wait_ready()
    assert_intact(first)
