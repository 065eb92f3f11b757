"""What the commands, the API and the metrics show of shards: queues, size, load, copies and moves."""

import json

import pytest
from kit import amqp, metrics, problems
from kit.cluster import Cluster
from kit.http import http
from kit.wait import eventually

pytestmark = pytest.mark.limit(300)

BODY = bytes(100_000)
MESSAGES = 80


def table(node, *command):
    status, output = node.ask(*command)
    assert status == 0, output
    header, *rows = (line.split("\t") for line in output.splitlines())
    return [dict(zip(header, row, strict=True)) for row in rows]


def last_line_of_status(node):
    return node.ask("status")[1].splitlines()[-1]


def with_zones(binary, directory, zones, *options):
    cluster = Cluster(binary, directory, size=len(zones))
    for node, zone in zip(cluster.nodes, zones, strict=True):
        node.options = ["--zone", zone, *options]
    return cluster


def fill(node, queue):
    client = amqp.Client(*node.address).login()
    client.confirm_channel(1)
    client.declare(1, queue, durable=True)
    client.publish_confirmed(1, "", queue, *[BODY] * MESSAGES)
    return client


def test_a_queue_leads_to_its_shard_and_back(binary, tmp_path):
    with with_zones(binary, tmp_path, "abc", "--shards", "2") as cluster:
        client = fill(cluster.nodes[0], "full")
        client.declare(1, "empty", durable=True)
        client.declare(1, "own", exclusive=True)
        asked = cluster.nodes[0]
        queues = table(asked, "queues", "list")
        assert list(queues[0])[-2:] == ["leader", "shard"]
        shard_of = {queue["name"]: queue["shard"] for queue in queues}
        full, empty = shard_of["full"], shard_of["empty"]
        assert ({full, empty}, shard_of["own"]) == ({"1", "2"}, "-")
        assert [queue["name"] for queue in table(asked, "queues", "--shard", full)] == ["full"]
        assert [one["name"] for one in asked.http(f"/api/warren/queues?shard={empty}")["items"]] == ["empty"]
        status, output = asked.ask("queues", "--shard", "3")
        assert status != 0 and "no shard '3'" in output, output
        assert http(asked, "GET", "/queues?shard=one")[0] == 400

        def is_described(node):
            # Traffic that lasts keeps the load above 0, however slow the machine is.
            client.publish_confirmed(1, "", "full", b"")
            shards = {shard["shard"]: shard for shard in table(node, "shards", "list")}
            assert list(shards[full])[-6:] == ["lag", "queues", "bytes", "load", "copies", "move"]
            shown = [shards[empty][column] for column in ("queues", "bytes", "load", "copies", "move")]
            assert shown == ["1", "0", "0", "3 of 3", "-"], shards
            assert "-" not in (shards[full]["bytes"], shards[full]["load"]), shards
            assert int(shards[full]["bytes"]) == pytest.approx(MESSAGES * len(BODY), rel=0.1)
            return node.http("/api/warren/shards")[int(full)]["load"]

        for node in cluster.nodes:
            eventually(lambda node=node: is_described(node), f"{node.name} describes the shards")

        def is_exported():
            client.publish_confirmed(1, "", "full", b"")

            def total(metric, path="/metrics", **labels):
                return sum(metrics.total(node, metric, path, **labels) or 0 for node in cluster.nodes)

            assert total("warren_shard_queues") == 2 and total("warren_shard_load", shard=full) > 0
            assert total("warren_shard_bytes") == pytest.approx(MESSAGES * len(BODY), rel=0.1)
            return total("warren_queue_shard", "/metrics/per-object", queue="full") == int(full)

        eventually(is_exported, "each shard is exported once")
        assert last_line_of_status(asked) == "The cluster tolerates 1 more node failure"
        client.close()


def test_a_replica_counts_as_a_copy_only_when_its_move_has_ended(binary, tmp_path):
    with with_zones(binary, tmp_path, "abc", "--shards", "1") as cluster:
        first, _, lost = cluster.nodes
        fill(first, "full").close()
        # Only a snapshot can be throttled, and the leader sends one only if it has purged its log.
        status, output = first.ask("compact")
        assert status == 0, output
        lost.kill()
        new = cluster.add_node(options=["--zone", "c", "--snapshot-bandwidth", "1KiB"])
        problems.run(first, ["warren", "nodes", "replace", lost.name, "--wait", "0"])

        def is_moving(node):
            shard = node.http("/api/warren/shards")[1]
            assert shard["move"] and (shard["move"]["from"], shard["move"]["to"]) == (["n3"], ["n4"]), shard
            assert (shard["copies"], shard["wanted_copies"], shard["unsound"]) == (2, 3, ["n3"]), shard
            assert sorted(shard["members"]) == ["n1", "n2", "n4"]
            return 0 < (shard["move"]["progress_percent"] or 0) < 99

        for node in first, new:
            eventually(lambda node=node: is_moving(node), f"{node.name} shows the move", 90)
        eventually(lambda: table(first, "shards")[1]["move"].startswith("from n3 to n4, "), "it is listed")
        assert last_line_of_status(first).startswith("The cluster tolerates 0 more node failures")
        assert metrics.total(first, "warren_tolerated_failures") == 0
        problems.reported(first, "under_replicated", "shard 1 (2 of 3)")

        new.restart("--zone", "c")

        def has_moved():
            status = json.loads(first.ask("status", "--output", "json")[1])
            shard = status["shards"][1]
            return (shard["copies"], shard["move"], status["redundancy"]["tolerated_failures"]) == (
                3,
                None,
                1,
            )

        eventually(has_moved, "the new replica votes", 90)


def test_a_majority_in_one_zone_is_reported_until_it_is_spread(binary, tmp_path):
    with with_zones(binary, tmp_path, "aabc", "--shards", "1") as cluster:
        first = cluster.nodes[0]
        problems.cleared(first, "zone_majority")
        problems.run(first, ["warren", "nodes", "drain", "n4"])
        problems.reported(first, "zone_majority", "the metadata group (2 of 3 voters in zone a)")
        problems.fix(first, "zone_majority", "shard 1 (2 of 3 voters in zone a)", NODE="n4")
