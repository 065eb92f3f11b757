"""The cluster and single queues get as many copies as they ask for."""

import json
import subprocess

import pytest
from kit import problems
from kit.http import http
from kit.wait import eventually

from .test_members import Load, client_of, declare, wait_settled
from .test_repair import make

pytestmark = pytest.mark.limit(400)


def sizes(cluster):
    return sorted(len(shard["members"]) for shard in cluster.shards())


def wait_sizes(cluster, expected):
    def probe():
        assert sizes(cluster) == expected and all(shard["settled"] for shard in cluster.shards())
        return True

    eventually(probe, f"the shards have {expected} replicas", 120, 0.3)


def quorum(node, name, size=None):
    arguments = {"x-queue-type": "quorum"} | ({"x-quorum-initial-group-size": size} if size else {})
    assert http(node, "PUT", f"/queues/%2F/{name}", {"durable": True, "arguments": arguments})[0] == 201


def queues_tool(node, *arguments):
    command = [node.cluster.binary, "rabbitmq-queues", *arguments]
    variables = {"WARREN_NODE": f"http://127.0.0.1:{node.http_port}"}
    done = subprocess.run(command, env=variables, capture_output=True, text=True, timeout=150, check=False)
    return done.returncode, done.stdout + done.stderr


def test_the_clusters_number_rises_and_falls_under_load(binary, tmp_path):
    cluster = make(binary, tmp_path, 5)
    cluster.nodes[1].options = ["--replication-factor", "3"]
    with cluster:
        first, _, _, *victims = cluster.nodes
        declare(first)
        load = Load(first)
        load.must_go_on()
        wait_settled(cluster, 3)
        for wrong in "0", "10":
            status, said = first.ask("shards", "replicas", wrong)
            assert status != 0 and "must be 1 to 9" in said, said
        status, said = first.ask("shards", "replicas", "5", "--dry-run")
        assert (
            status == 0 and "add 8 replicas and remove 0" in said and "tolerates 2 node failures" in said
        ), said
        plan = json.loads(first.ask("shards", "replicas", "5", "--dry-run", "--output", "json")[1])
        assert plan["bytes_copied"] >= 0 and plan["tolerated_failures"] == 2
        assert [shard["wanted_copies"] for shard in cluster.shards()] == [3] * 4
        status, said = first.ask("shards", "replicas", "5")
        assert status == 0 and "shard 1 (" in said and sizes(cluster) == [5] * 4, said
        problems.reported(
            first, "replication_factor_differs", "n2 has replication_factor = 3, but the cluster keeps 5"
        )
        for victim in victims:
            victim.kill()
        load.must_go_on()
        for victim in victims:
            victim.start()
        cluster.wait_ready()
        status, said = first.ask("shards", "replicas", "3")
        assert status != 0 and "--force" in said and "tolerates 1 node failure" in said, said
        assert http(first, "PUT", "/warren/shards/replicas", {"count": 3})[0] == 409
        assert sizes(cluster) == [5] * 4
        status, said = first.ask("shards", "replicas", "3", "--force")
        assert status == 0 and sizes(cluster) == [3] * 4, said
        problems.cleared(first, "replication_factor_differs")
        assert load.finish() > 0


def test_queues_ask_by_arguments_policies_and_commands(binary, tmp_path):
    with make(binary, tmp_path, 5, delay_s=1) as cluster:
        first = cluster.nodes[0]
        quorum(first, "small", 1)
        wait_settled(cluster, 3)
        for name in "abc":
            quorum(first, name, 5)
        wait_sizes(cluster, [3, 3, 3, 5])
        assert [len(cluster.queue(name)["members"]) for name in ("small", *"abc")] == [3, 5, 5, 5]
        for name in "abc":
            assert http(first, "DELETE", f"/queues/%2F/{name}")[0] == 204
        wait_sizes(cluster, [3] * 4)

        policy = {"pattern": "^small$", "definition": {"target-group-size": 7}}
        assert http(first, "PUT", "/policies/%2F/size", policy)[0] == 201
        wait_sizes(cluster, [3, 3, 3, 5])
        problems.reported(
            first, "unmet_replica_request", "5 of the 7 that queue 'small' in vhost '/' asks for"
        )
        status, said = queues_tool(first, "delete_member", "small", "n1")
        assert status != 0 and "target group size of 7" in said, said
        assert http(first, "DELETE", "/policies/%2F/size")[0] == 204
        problems.cleared(first, "unmet_replica_request")
        wait_sizes(cluster, [3] * 4)

        spare = max({node.name for node in cluster.nodes} - set(cluster.queue("small")["members"]))
        for _ in range(2):
            status, said = queues_tool(first, "add_member", "small", spare)
            members = cluster.queue("small")["members"]
            assert status == 0 and len(members) == 4 and spare in members, said
        status, said = queues_tool(first, "grow_to_count", "5", "all", "--queue-pattern", "^sm")
        assert status == 0 and sizes(cluster) == [3, 3, 3, 5], said
        for name in "n1", "n1", "n2":
            assert queues_tool(first, "delete_member", "small", name)[0] == 0
        wait_sizes(cluster, [3] * 4)
        assert sorted(cluster.queue("small")["members"]) == ["n3", "n4", "n5"]
        for arguments, words in [
            (("delete_member", "small", "n3"), "fewer replicas than the cluster's number"),
            (("add_member", "small", "n9"), "not a member"),
            (("add_member", "none", "n1"), "not found"),
            (("grow_to_count", "10", "all"), "must be 1 to 9"),
        ]:
            status, said = queues_tool(first, *arguments)
            assert status != 0 and words in said, said


def test_requests_from_before_the_upgrade_wait_for_an_operator(binary, previous_release, tmp_path):
    cluster = make(previous_release, tmp_path, 2, shards=2)
    for node in cluster.nodes:
        node.variables["WARREN_REPLICATION_FACTOR"] = "1"
    with cluster:
        first = cluster.nodes[0]
        quorum(first, "old", 2)
        client = client_of(first)
        client.publish_confirmed(2, "", "old", b"kept")
        client.close()
        for node in cluster.nodes:
            node.stop()
        cluster.binary = binary
        cluster.start()
        problems.reported(first, "unapproved_replica_requests", "2 for queue 'old'")
        assert sizes(cluster) == [1, 1]
        problems.fix(first, "unapproved_replica_requests")
        wait_sizes(cluster, [1, 2])
        eventually(lambda: cluster.queue("old").get("messages") == 1, "the message is there")
