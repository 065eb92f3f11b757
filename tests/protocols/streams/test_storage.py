"""Retention, restarts, snapshots and backups.

A node moves messages from its log to segment files after every 16 MiB, so most tests publish more than that.
"""

import contextlib
import socket
import subprocess
import time
from collections import defaultdict

import pytest
from kit import amqp
from kit.amqp10_codec import Message, message
from kit.http import http
from kit.stream_codec import FIRST, GZIP, Batch, Key, Since, listed
from kit.wait import eventually

from .checks import assert_filled, assert_usable, fill, metrics, numbered, segment_bytes, wait_for_offset

pytestmark = pytest.mark.warren_only("needs the nodes' processes and files")
MB = 10**6


@pytest.fixture
def nodes():
    """Each test starts its own cluster."""
    return []


def first_offset(connection, stream):
    return connection.stats(stream)["first_chunk_id"]


def segment_inodes(node):
    """The inodes of each stream's segment files. A file's name starts with the ID of its stream."""
    inodes = defaultdict(set)
    for path in node.data_path.glob("**/streams/*/*.segment"):
        with contextlib.suppress(FileNotFoundError):
            inodes[path.name.partition("-")[0]].add(path.stat().st_ino)
    return inodes


def log_index(node, kind):
    """An index in the log of the only shard: `snapshot` (purged), `last_applied` or `last_written`."""
    return metrics(node, "/per-object").get(f'rabbitmq_raft_log_{kind}_index{{shard="1"}}', 0)


def wait_until_applied(follower, leader):
    written = log_index(leader, "last_written")
    assert written > 0
    eventually(lambda: log_index(follower, "last_applied") >= written, "the follower has caught up", 60)


def test_retention_by_size_frees_disk_space(own_cluster, connect):
    [node] = own_cluster(1).start().nodes
    client = connect(node)
    stream = client.create("s")
    publisher, slow = client.publisher(stream, "p"), connect(node).subscribe(stream, credit=1)
    client.store_offset("c", stream, 3)
    fill(publisher, 20)
    eventually(lambda: segment_bytes(node) > 10 * MB, "the messages are in segment files")
    assert slow.chunk().offset == 0

    policy = {"pattern": "^s$", "apply-to": "queues", "definition": {"max-length-bytes": 3 * MB}}
    assert http(node, "PUT", "/policies/%2F/limit", policy)[0] < 300
    end = fill(publisher, 20)
    eventually(lambda: segment_bytes(node) < 6 * MB, "the disk space is freed")
    # A chunk has 50 messages and is slightly larger than half a megabyte, so five chunks fit.
    start = end - 250
    eventually(lambda: first_offset(client, stream) == start, "the oldest chunks are removed")
    assert_filled(client, stream, start, end)
    assert [client.resolve(stream, offset) for offset in (FIRST, 0, Since(0))] == [start] * 3
    assert (client.query_offset("c", stream), client.sequence("p", stream)) == (3, end)
    # A consumer that retention has overtaken continues with the first remaining message.
    eventually(lambda: slow.credit() or slow.chunk().offset == start, "the slow consumer skips ahead")


def test_the_size_limit_of_create_applies(own_cluster, connect):
    client = connect(own_cluster(1).start().nodes[0])
    stream = client.create("s", max_length_bytes=1_200_000)
    end = fill(client.publisher(stream), 3)
    eventually(lambda: first_offset(client, stream) == end - 100, "two chunks remain")
    assert_filled(client, stream, end - 100, end)


def test_retention_by_age_and_deletion_free_disk_space_on_an_idle_node(own_cluster, connect):
    [node] = own_cluster(1).start().nodes
    client = connect(node)
    aging, deleted = client.publisher(client.create("aging")), client.publisher(client.create("deleted"))
    end = fill(aging, 10)
    fill(deleted, 10)
    eventually(lambda: segment_bytes(node) > 15 * MB, "the messages are in segment files")

    policy = {"pattern": "^aging$", "apply-to": "queues", "definition": {"max-age": "1s"}}
    assert http(node, "PUT", "/policies/%2F/limit", policy)[0] < 300
    client.delete("deleted")
    eventually(lambda: segment_bytes(node) < 2 * MB, "the disk space is freed", timeout_s=45)
    eventually(lambda: first_offset(client, "aging") == end - 50, "only the newest chunk remains")
    assert_filled(client, "aging", end - 50, end)


def test_a_slow_reader_receives_large_chunks_from_segments_intact(own_cluster, connect):
    """These chunks are sent with sendfile, and a small receive buffer makes those writes partial."""
    [node] = own_cluster(1).start().nodes
    client, reader = connect(node), connect(node)
    end = fill(client.publisher(client.create("s")), 18)
    eventually(lambda: segment_bytes(node) > 16 * MB, "the messages are in segment files")
    reader.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 128 << 10)
    subscription, received = reader.subscribe("s", credit=100), []
    while len(received) < end:
        time.sleep(0.01)
        received += subscription.records(50)
        # Responses must not end up inside a partly written chunk.
        reader.ask(Key.METADATA, listed([]))
    assert [offset for offset, _ in received] == list(range(end))
    assert all(data == numbered(1, offset, 10_000)[0] for offset, data in received)
    assert_usable(reader)


def test_a_single_node_starts_without_an_index_file_and_can_delete_the_stream(own_cluster, connect):
    [node] = own_cluster(1).start().nodes
    client = connect(node)
    client.publisher(client.create("intact")).store(b"a")
    fill(client.publisher(client.create("corrupt")), 18)
    eventually(lambda: segment_bytes(node) > 16 * MB, "the messages are in segment files")
    client.close()
    node.stop()
    largest = max(node.data_path.glob("**/streams/*/*.segment"), key=lambda path: path.stat().st_size)
    largest.with_suffix(".index").unlink()
    node.start()
    node.wait_ready()
    assert "a stream has lost a segment" in node.log_path.read_text()
    client = connect(node)
    assert client.subscribe("intact").take(1) == [b"a"]
    client.delete("corrupt")
    eventually(lambda: segment_bytes(node) < MB, "the disk space is freed")


@pytest.mark.limit(300)
def test_the_scrub_finds_a_corrupt_segment_that_no_client_reads(own_cluster, connect):
    good, _, corrupt = own_cluster(3).start().nodes
    client = connect(good)
    count = fill(client.publisher(client.create("unread")), 18)
    client.close()
    eventually(lambda: segment_bytes(corrupt) > 16 * MB, "the messages are in segment files", 120)
    corrupt.stop()
    with open(min(corrupt.data_path.glob("**/streams/*/*.segment")), "r+b") as segment:
        segment.seek(MB // 2)
        segment.write(b"bit rot")
    corrupt.start()
    eventually(lambda: "node rebuilt" in corrupt.log_path.read_text(), "the node is rebuilt", 180, 0.5)
    assert "the scrub found corruption" in corrupt.log_path.read_text()
    corrupt.wait_ready()
    assert_filled(connect(corrupt), "unread", 0, count)


class Sample:
    """A stream with every kind of content, partly in segment files and partly in the log."""

    def __init__(self, client, node, megabytes):
        self.bulk = fill(client.publisher(client.create("bulk")), megabytes // 2)
        publisher, channel = client.publisher(client.create("mixed"), "p"), amqp.Client(*node.address).login()
        channel.confirm_channel(1)
        for part in 0, 1:
            channel.publish_confirmed(1, "", "mixed", b"amqp")
            publisher.store(Batch.of([message(b"a"), message(b"b")], GZIP))
            publisher.store(message(b"filtered"), filters=["f"])
            client.store_offset(f"c{part}", "mixed", part + 2)
            wait_for_offset(client, f"c{part}", "mixed", part + 2)
            if part == 0:
                more = client.publisher("bulk")
                more.next_id = self.bulk + 1
                self.bulk = fill(more, megabytes // 2)
        channel.close()
        self.records = client.subscribe("mixed").records(8)
        assert [Message.decode(data).body for _, data in self.records] == [
            b"amqp",
            b"a",
            b"b",
            b"filtered",
        ] * 2

    def verify(self, client):
        assert_filled(client, "bulk", 0, self.bulk)
        assert client.subscribe("mixed").records(8) == self.records
        assert client.subscribe("mixed", properties={"filter.0": "f"}).records(2) == self.records[3::4]
        assert [client.query_offset(reference, "mixed") for reference in ("c0", "c1")] == [2, 3]
        assert client.sequence("p", "mixed") == 4
        publisher = client.publisher("mixed", "p")
        publisher.store(b"duplicate", ids=[4])
        publisher.delete()
        assert client.stats("mixed")["committed_offset"] == 7

    def extend(self, client):
        client.publisher("mixed", "p").store(b"new", ids=[5])
        assert client.subscribe("mixed", 8).records(1) == [(8, b"new")]


def test_streams_survive_a_crash_a_restart_and_a_restore(own_cluster, connect, binary, tmp_path):
    [node] = own_cluster(1).start().nodes
    sample = Sample(connect(node), node, 20)
    eventually(lambda: segment_bytes(node) > 10 * MB, "the messages are in segment files")
    status, output = node.ask("backup", str(tmp_path / "backup"))
    assert status == 0, output
    for end in node.kill, node.stop:
        end()
        node.start()
        node.wait_ready()
        sample.verify(connect(node))
    sample.extend(connect(node))
    node.kill()

    restored = own_cluster(1)
    command = [binary, "restore", tmp_path / "backup", "--data-dir", restored.nodes[0].data_path]
    subprocess.run(command, check=True)
    client = connect(restored.start().nodes[0])
    sample.verify(client)
    sample.extend(client)


def test_a_node_without_a_replica_serves_a_stream(own_cluster, connect):
    cluster = own_cluster(2, "--replication-factor", "1").start()

    def find_replica():
        [shard] = cluster.shards()
        return shard["settled"] and len(shard["members"]) == 1 and cluster.node(shard["members"][0])

    replica = eventually(find_replica, "the shard has one replica")
    [remote] = [node for node in cluster.nodes if node is not replica]
    client = connect(remote)
    sample = Sample(client, remote, 20)
    eventually(lambda: segment_bytes(replica) > 10 * MB, "the messages are in segment files")
    sample.verify(connect(remote))
    live = client.subscribe("mixed", "next")
    sample.extend(connect(replica))
    assert live.records(1) == [(8, b"new")]
    assert segment_bytes(remote) == 0


@pytest.mark.limit(300)
def test_a_follower_catches_up_from_a_snapshot_and_can_lead(own_cluster, connect):
    cluster = own_cluster(3).start()
    stream = connect(cluster.nodes[0]).create("s", max_length_bytes=5 * MB)
    leader = cluster.leader_of(stream)
    behind, spare = (node for node in cluster.nodes if node is not leader)
    client = connect(leader)
    idle_end = fill(client.publisher(client.create("idle")), 18)
    publisher = client.publisher(stream, "p")
    fill(publisher, 2)
    reader = connect(behind)
    assert_filled(reader, stream, 0, 200)
    wait_until_applied(behind, leader)
    # A clean shutdown moves all applied messages to segment files.
    behind.stop()
    assert segment_bytes(behind) > 20 * MB
    idle_id, idle_inodes = max(segment_inodes(behind).items(), key=lambda item: len(item[1]))
    sample = Sample(client, leader, 2)
    missed = log_index(leader, "last_written")
    # The leader keeps 64 MiB of log for a follower that has just gone down, and purges only at a checkpoint.
    end = fill(publisher, 64)
    while log_index(leader, "snapshot") < missed:
        assert end < 30_000, "the leader does not purge its log"
        end = fill(publisher, 4)
    behind.start()
    behind.wait_ready()
    wait_until_applied(behind, leader)
    assert "installing a snapshot group=1" in behind.log_path.read_text()
    eventually(lambda: first_offset(client, stream) == end - 450, "nine chunks remain")
    assert_filled(connect(behind), stream, end - 450, end)
    # The follower keeps the segment files that it had, and does not receive them again.
    assert_filled(connect(behind), "idle", 0, idle_end)
    eventually(lambda: segment_inodes(behind)[idle_id] == idle_inodes, "the idle stream has the same files")

    # Only `behind` survives with the last message, so it must win the election.
    spare.kill()
    publisher.store(*numbered(1, end, 10_000))
    leader.kill()
    spare.start()
    cluster.wait_ready()
    client = connect(behind)
    assert client.sequence("p", stream) == end + 1
    assert_filled(client, stream, end - 450, end + 1)
    sample.verify(client)
    sample.extend(client)
