"""The cluster rebuilds a lost node's replicas and relieves full disks, without an operator."""

import os
import re
from pathlib import Path

import pytest
from kit import cluster as clusters
from kit import problems
from kit.private_disk import use_private_disk
from kit.wait import eventually

from .test_members import Load, client_of, declare, wait_settled

pytestmark = pytest.mark.limit(400)

SHARDS = 4


def make(binary, directory, size, delay_s=None, shards=SHARDS):
    """Returns a cluster that is not started."""
    cluster = clusters.Cluster(binary, directory, size)
    for node in cluster.nodes:
        node.variables["WARREN_SHARDS"] = str(shards)
        if delay_s is not None:
            node.variables["WARREN_REPAIR_DELAY_S"] = str(delay_s)
    return cluster


def held(cluster, node):
    return {shard["shard"] for shard in cluster.shards() if node.name in shard["members"]}


def wait_empty(cluster, node):
    eventually(lambda: not held(cluster, node), f"{node.name} has no replicas", 120, 0.3)
    wait_settled(cluster, 3)


def voters(cluster):
    return {node["name"] for node in cluster.ask("/api/nodes") if node["metadata_voter"]}


def timeline(node):
    return node.ask("timeline", "--output", "json")[1]


def fill(node, percent):
    """Fills a node's private disk with another program's file."""
    ballast = Path(f"/proc/{node.process.pid}/root{node.data_path}") / "ballast"
    ballast.unlink(missing_ok=True)
    disk = os.statvfs(ballast.parent)
    missing = (disk.f_blocks * percent // 100 - (disk.f_blocks - disk.f_bfree)) * disk.f_frsize
    with ballast.open("wb") as file:
        if missing > 0:
            os.posix_fallocate(file.fileno(), 0, missing)


def test_a_lost_node_is_repaired_and_gets_its_share_again_when_it_returns(binary, tmp_path):
    with make(binary, tmp_path, 5, delay_s=5, shards=5) as cluster:
        first, *_, victim = cluster.nodes
        declare(first)
        load = Load(first)
        load.must_go_on()
        lost = held(cluster, victim)
        assert len(lost) == 3 and victim.name in voters(cluster)
        victim.kill()
        wait_empty(cluster, victim)
        eventually(
            lambda: len(voters(cluster)) == 3 and victim.name not in voters(cluster), "three live voters"
        )
        problems.cleared(first, "under_replicated", "repair_waiting")
        for shard in lost:
            reason = rf"Shard {shard} is repaired: its replica on n5 is rebuilt on n\d, because n5 has"
            eventually(
                lambda reason=reason: re.search(reason, timeline(first)), "the timeline has the reason"
            )
        load.must_go_on()
        victim.start()
        eventually(lambda: len(held(cluster, victim)) == 3, "the node has its share", 120, 0.3)
        wait_settled(cluster, 3)
        eventually(lambda: len(voters(cluster)) == 5, "five voters")
        assert load.finish() > 0


def test_a_repair_waits_for_its_delay_and_stops_when_too_many_nodes_are_missing(binary, tmp_path):
    with make(binary, tmp_path, 5, shards=5) as cluster:
        first, _, _, other, victim = cluster.nodes
        wait_settled(cluster, 3)
        before = [shard["members"] for shard in cluster.shards()]
        victim.stop()
        waiting = problems.reported(first, "repair_waiting", "3 of n5 wait until 20")
        assert re.search(r"\(in 1[345]", waiting["trouble"]), waiting
        other.kill()
        problems.reported(first, "repair_held", "2 of the 5 nodes that hold replicas are missing")
        assert [shard["members"] for shard in cluster.shards()] == before
        # One shard or more has lost its majority, and new queues must work all the same.
        dead = {shard["shard"] for shard in cluster.shards() if {"n4", "n5"} <= set(shard["members"])}
        client = client_of(first)
        for number in range(10):
            client.declare(1, f"new-{number}", durable=True)
            assert cluster.queue(f"new-{number}")["shard"] not in dead
        client.close()
        other.start()
        problems.cleared(first, "repair_held")
        assert [shard["members"] for shard in cluster.shards()] == before
        problems.fix(first, "repair_waiting", NODE=victim.name)
        assert not held(cluster, victim)


def test_a_repair_waits_for_a_spare_node_and_for_space_on_it(binary, tmp_path):
    with make(binary, tmp_path, 3, delay_s=1) as cluster:
        first, _, victim = cluster.nodes
        victim.kill()
        problems.reported(first, "repair_blocked", "4 of n3, because no other node is running")
        spare = clusters.Node(cluster, "n4", tmp_path, [first.cluster_address], ["--repair-delay-s", "1"])
        cluster.nodes.append(spare)
        use_private_disk(spare, 512)
        # The disk is too full from the node's first moment.
        script = spare.wrapper.index("-c") + 1
        spare.wrapper[script] = spare.wrapper[script].replace("&&", '&& fallocate -l 412M "$0/ballast" &&')
        spare.start()
        problems.reported(first, "repair_blocked", "too little disk space")
        assert not held(cluster, spare)
        fill(spare, 0)
        problems.cleared(first, "repair_blocked")
        wait_empty(cluster, victim)


def test_a_full_node_gives_replicas_away_before_its_alarm(binary, tmp_path):
    cluster = make(binary, tmp_path, 4)
    for node in cluster.nodes:
        use_private_disk(node, 1024)
    with cluster:
        first, *_, full = cluster.nodes
        declare(first)
        load = Load(first)
        assert len(held(cluster, full)) == 3
        fill(full, 86)
        eventually(
            lambda: "the disk of n4 is over 85% full" in timeline(first), "a replica moves for space", 60
        )
        assert "is low on disk" not in full.log_path.read_text()
        load.must_go_on()
        fill(full, 0)
        eventually(lambda: len(held(cluster, full)) == 3, "the node has its share again", 120, 0.3)
        wait_settled(cluster, 3)
        assert load.finish() > 0
