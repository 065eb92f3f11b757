"""Problems that need a faulty network, disk or log. Each test follows the remedy until it clears."""

import os
import resource
import shutil
import struct
import subprocess
import time

import pytest
from kit import amqp, problems, standby
from kit.http import http
from kit.link import Link
from kit.network import Network
from kit.wait import eventually

from .test_disk import QUEUE, confirmed, contents, newest_wal, refuses, with_faulty_disk

pytestmark = pytest.mark.limit(400)


@pytest.fixture
def small(binary, tmp_path):
    """Three nodes with one shard, which have not started yet."""
    return standby.cluster(binary, tmp_path, shards=1)


@pytest.fixture(scope="module", autouse=True)
def slow_problems(binary, tmp_path_factory):
    """Starts two scenarios that wait for up to a minute at their `yield`. The other tests run meanwhile."""
    scenarios = {one: one(binary, tmp_path_factory.mktemp("slow")) for one in (lagging_standby, slow_node)}
    try:
        for scenario in scenarios.values():
            next(scenario)
        yield scenarios
    finally:
        for scenario in scenarios.values():
            scenario.close()


def lagging_standby(binary, directory):
    with (
        standby.cluster(binary, directory / "east", size=1, shards=1) as east,
        standby.cluster(binary, directory / "west", size=1, shards=1) as west,
        Link(east) as link,
    ):
        standby.pair(east, west, "--primary-address", link.address)
        standby.wait_for(east, lambda status: status["last_cut"], "the primary knows of the cut")
        link.cut()
        yield
        assert "cluster port" in problems.reported(east.nodes[0], "standby_disconnected")["cure"]
        for node in east.nodes + west.nodes:
            assert "Check the link" in problems.reported(node, "standby_lag")["cure"]
        link.heal()
        for node in east.nodes + west.nodes:
            problems.cleared(node, "standby_lag", "standby_disconnected", "primary_unreachable")


def slow_node(binary, directory):
    cluster = standby.cluster(binary, directory, shards=1)
    first, _, slow = cluster.nodes
    set_disk = with_faulty_disk(slow)
    with Network(cluster) as network, cluster:
        set_disk("sync-slow", 500)
        with problems.while_repeating(lambda: confirmed(first, [b"x"])):
            assert "Check the volume" in problems.reported(first, "slow_disk", slow.name)["cure"]
        set_disk("well")

        def delay():
            # A connection that opens under a constant delay takes it for the distance between the nodes.
            network.delays_s[slow] = 0.2 if time.monotonic() % 12 > 1 else 0

        with problems.while_repeating(delay):
            assert "its network" in problems.reported(first, "slow_node", slow.name)["cure"]
        network.heal()
        yield
        problems.cleared(first, "slow_disk", "slow_node", text=slow.name, timeout_s=300)


def test_a_partial_and_a_full_partition_clear_when_the_network_heals(small):
    first, second, third = small.nodes
    with Network(small) as network, small:
        network.partition(second, third)
        for node in small.nodes:
            assert "inter-node port" in problems.reported(node, "partition", "n2 cannot reach n3")["cure"]
        network.partition(first, third)
        # Each side can only report its own view.
        assert "fix their network" in problems.reported(first, "node_down", "n3")["cure"]
        assert problems.reported(third, "cut_off", "n3")["cure"] == "Check its network"
        network.heal()
        for node in small.nodes:
            problems.cleared(node, "partition", "cut_off", "node_down", "majority_lost", "not_ready")


@pytest.mark.extended
@pytest.mark.skipif(os.geteuid() != 0, reason="mounting a volume needs root")
def test_a_node_with_a_full_disk_lags_until_its_volume_is_enlarged(small):
    first, _, full = small.nodes
    full.data_path.mkdir()
    mount = 'mount -t tmpfs -o size=100G volume "$0" && exec "$@"'
    full.wrapper = ["unshare", "--mount", "sh", "-c", mount, str(full.data_path)]
    full.options += ["--disk-free-limit", "10GB"]

    def resize(size):
        enter = ["nsenter", "--mount", "--target", str(full.process.pid)]
        subprocess.run([*enter, "mount", "-o", f"remount,size={size}", full.data_path], check=True)

    with small:
        confirmed(first, [b"x"])
        resize("15G")
        assert "add disk space" in problems.reported(first, "disk_nearly_full", "n3")["cure"]
        resize("2G")
        assert "Free space" in problems.reported(first, "low_disk", "n3")["cure"]
        leader = eventually(lambda: (node := small.leader_of(QUEUE)) is not full and node, "n3 follows")
        client = amqp.Client(*leader.address, timeout_s=60).login()
        client.confirm_channel(1)

        def lags():
            for _ in range(220):
                client.publish_confirmed(1, "", QUEUE, b"x", delivery_mode=2)
            return "replication_lag" in problems.listed(first)

        eventually(lags, "n3 falls behind", 120)
        assert "check the disk" in problems.reported(first, "replication_lag", "n3")["cure"]
        resize("100G")
        problems.cleared(first, "disk_nearly_full", "low_disk", "replication_lag")


def test_a_second_node_with_few_files_is_not_enough(binary, tmp_path):
    cluster = standby.cluster(binary, tmp_path, size=2, shards=1)
    first, second = cluster.nodes
    second.files_max = 4096
    with cluster:
        assert "Add nodes" in problems.reported(first, "too_few_nodes", "2 nodes")["cure"]
        assert "Raise it" in problems.reported(first, "low_file_limit", "n2 (4096)")["cure"]
        second.files_max = None
        second.restart(*second.options)
        cluster.add_node().wait_ready()
        problems.cleared(first, "too_few_nodes", "node_down")
        # A container's hard limit can be below the recommended one.
        is_enough = resource.getrlimit(resource.RLIMIT_NOFILE)[1] >= 65_536
        problems.cleared(first, "low_file_limit", text="n2" if is_enough else "n2 (4096)")


def test_a_removal_is_reported_as_progress_until_the_new_replica_has_caught_up(small):
    first, second, _ = small.nodes
    with small:
        confirmed(first, [b"kept"])
        # A node with a disk alarm accepts no entries, which stalls the move.
        new = small.add_node(options=["--disk-free-limit", "1000000GB"])
        problems.reported(first, "low_disk", new.name)
        problems.run(first, ["warren", "nodes", "remove", "n3", "--wait", "0"])
        assert problems.reported(second, "node_leaving", "n3")["in_progress"]
        assert problems.reported(second, "replicas_moving")["in_progress"]
        new.restart()
        problems.cleared(second, "node_leaving", "replicas_moving")
        assert contents(new) == [b"kept"]


def rebuild(node):
    """Follows "A lost disk" in the runbook, and returns the old data directory."""
    node.stop()
    old = node.data_path.rename(node.directory / "warren.old")
    node.start()
    node.wait_ready()
    return old


def terms(node):
    return [group["term"] for group in node.http("/api/warren/shards")]


def hand_over(source, target):
    """Moves every leadership to `target`, which starts a new term where `source` led."""
    assert http(target, "POST", f"/warren/nodes/{target.name}/undrain", {})[0] == 204
    assert http(target, "POST", f"/warren/nodes/{source.name}/maintenance", {})[0] == 204
    eventually(
        lambda: {group["leader"] for group in target.http("/api/warren/shards")} == {target.name},
        f"{target.name} leads",
    )


def snapshot(node):
    """Stops a node, and copies its data directory."""
    node.stop()
    shutil.copytree(
        node.data_path, node.directory / f"{node.name}-snapshot", ignore=shutil.ignore_patterns("*.sock")
    )


def revert(node):
    node.wipe()
    shutil.copytree(node.directory / f"{node.name}-snapshot", node.data_path)
    node.log_path.write_text("")


def wait_for_line(node, *texts):
    def probe():
        return any(all(text in line for text in texts) for line in node.log_path.read_text().splitlines())

    eventually(probe, f"{node.name} logs {texts}", 90)


def lose_messages(cluster, handovers):
    """Leaves the first node stopped, with messages that the others lack. Returns a bound for its terms."""
    first, outdated, reverted = cluster.nodes
    confirmed(first, [b"common"])
    snapshot(reverted)
    # A node that has seen the next start would detect the revert.
    snapshot(outdated)
    reverted.start()
    cluster.wait_ready()
    # The terms of the next entries are then higher than any in the snapshots.
    for _ in range(handovers):
        hand_over(first, reverted)
        hand_over(reverted, first)
    confirmed(first, [b"only copy"])
    confirmed(first, [b"last"])
    first.stop()
    # The stopped node may have started one more election.
    lost_term = max(terms(reverted)) + 1
    reverted.kill()
    revert(reverted)
    outdated.start()
    reverted.start()
    cluster.wait_ready()
    return lost_term


def test_a_reverted_node_does_not_wait_for_its_own_replicas_that_have_diverged(small):
    returning, outdated, reverted = small.nodes
    with small:
        lose_messages(small, handovers=3)
        # This log then has a lower term at the index of the other's last entry, which no probe can miss.
        for _ in range(30):
            confirmed(outdated, [b"later"])
        # Its log has the highest term, so it usually wins the elections. The test also holds if it does not.
        returning.start()
        problems.reported(outdated, "diverged")
        wait_for_line(reverted, "recovered from the reverted disk")


@pytest.mark.parametrize("highest_term", ["sound", "diverged"])
def test_a_diverged_node_is_rebuilt_and_its_messages_are_recovered(small, binary, tmp_path, highest_term):
    diverged, outdated, reverted = small.nodes
    with small:
        lost_term = lose_messages(small, handovers=1)
        # With a higher term, the returning node would win an election, and the others would diverge from it.
        while min(terms(outdated)) <= lost_term:
            hand_over(outdated, reverted)
            hand_over(reverted, outdated)
        confirmed(outdated, [b"later"])
        diverged.start()
        wait_for_line(diverged, "the leader lacks entries", "group=1 ")
        wait_for_line(reverted, "disk was reverted")
        assert "start it with an empty one" in problems.reported(outdated, "diverged", "n1")["cure"]
        if highest_term == "diverged":
            # Elections reach this state only by chance, so the others return to their snapshots instead.
            for node in outdated, reverted:
                node.kill()
                revert(node)
            reverted.start()
            wait_for_line(reverted, "disk was reverted")
            outdated.start()
            for node in outdated, reverted:
                node.wait_ready()
            confirmed(outdated, [b"later"])
        # A reverted node needs the reports of both others. The list of problems may not show the revert yet.
        wait_for_line(reverted, "recovered from the reverted disk")
        problems.cleared(reverted, "reverted_disk")
        assert http(outdated, "POST", "/warren/nodes/n3/undrain", {})[0] == 204
        old = rebuild(diverged)
        problems.cleared(outdated, "diverged", "under_replicated", "not_ready", "node_leaving")

        spare, file = standby.cluster(binary, tmp_path / "spare", size=1), tmp_path / "all.jsonl"
        subprocess.run([binary, "restore", old, "--hold", "--data-dir", spare.nodes[0].data_path], check=True)
        with spare:
            standby.succeed(spare, "export", file)
        standby.succeed(outdated, "replay", file)
        assert set(contents(diverged)) == {b"common", b"later", b"only copy", b"last"}


def crc32c(data):
    crc = 0xFFFFFFFF
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = (crc >> 1) ^ (0x82F63B78 * (crc & 1))
    return crc ^ 0xFFFFFFFF


def make_undecodable(segment, body):
    """Overwrites the log entry that contains `body`, with a valid checksum (see `wal/format.rs`)."""
    data = bytearray(segment.read_bytes())
    found = data.rindex(body)
    start = end = data.rindex(b"WBAT", 0, found) + 32
    while end <= found:
        start, end = end, end + 40 + struct.unpack_from("<I", data, end + 4)[0]
    data[start + 40 : end] = b"\xff" * (end - start - 40)
    struct.pack_into(
        "<I", data, start, crc32c(struct.pack("<Q", int(segment.stem, 16)) + data[start + 4 : end])
    )
    segment.write_bytes(data)


def test_a_node_that_has_halted_a_shard_is_rebuilt(small):
    with small:
        confirmed(small.nodes[0], [b"first"])
        leader = small.leader_of(QUEUE)
        halted = next(node for node in small.nodes if node is not leader)
        confirmed(leader, [b"fails to apply"])
        eventually(lambda: b"fails to apply" in newest_wal(halted).read_bytes(), "the follower has the entry")
        halted.kill()
        make_undecodable(newest_wal(halted), b"fails to apply")
        halted.start()
        assert "A halted shard" in problems.reported(leader, "halted_shard", halted.name)["cure"]
        rebuild(halted)
        problems.cleared(leader, "halted_shard", "under_replicated", "node_leaving", "replicas_moving")
        assert contents(halted) == [b"first", b"fails to apply"]


def test_a_node_with_an_invalid_catalogue_entry_is_restored(binary, tmp_path):
    with standby.cluster(binary, tmp_path, size=1, shards=1) as cluster:
        (node,) = cluster.nodes
        confirmed(node, [b"kept"])
        confirmed(node, [], queue="undecodable")
        node.kill()
        make_undecodable(newest_wal(node), b"undecodable")
        assert "An invalid catalogue entry" in refuses(node)
        old = node.data_path.rename(node.directory / "warren.old")
        subprocess.run([binary, "restore", old, "--data-dir", node.data_path], check=True)
        node.start()
        node.wait_ready()
        assert contents(node) == [b"kept"]


@pytest.mark.parametrize("scenario", [lagging_standby, slow_node])
def test_a_slow_problem_clears(slow_problems, scenario):
    next(slow_problems[scenario], None)
