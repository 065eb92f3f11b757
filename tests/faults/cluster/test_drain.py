"""`warren nodes drain` finishes only when the node can be stopped."""

import pytest
from kit.cluster import Cluster
from kit.wait import eventually


@pytest.mark.limit(300)
def test_a_drain_waits_until_every_replica_has_moved(binary, tmp_path):
    cluster = Cluster(binary, tmp_path, size=4)
    for node in cluster.nodes:
        node.options += ["--shards", "4"]
    asked, _, successor, drained = cluster.nodes

    def shards():
        return [shard for shard in asked.http("/api/warren/shards") if shard["shard"] is not None]

    def is_balanced():
        placements = {frozenset(shard["members"]) for shard in shards() if shard["settled"]}
        return len(placements) == 4 and all(len(members) == 3 for members in placements)

    with cluster:
        eventually(is_balanced, "each shard omits another node", 120)
        # One of the drained node's replicas can move only to this node.
        successor.stop()
        status, output = asked.ask("nodes", "drain", drained.name, "--wait", "5")
        assert status != 0 and f"(down: {successor.name})" in output, output
        successor.start()
        status, output = asked.ask("nodes", "drain", drained.name, "--wait", "110")
        assert status == 0 and output.endswith(f"{drained.name}: drained\n"), output
        assert all(shard["settled"] and drained.name not in shard["members"] for shard in shards())
        assert not asked.http(f"/api/nodes/{drained.name}")["metadata_voter"]
