"""Policies and hash exchanges of an earlier release keep selecting the same queues."""

import json

import pytest
from kit import problems, standby
from kit.cluster import Cluster
from kit.http import http
from kit.wait import eventually

from . import single, stored_routing, unpack
from .stored import connect
from .stored_routing import POLICIES, VHOST, recorded, routes

LEGACY = {"version", "retry", "timeout", "cap", "mirror"}


@pytest.fixture
def node(binary, tmp_path):
    cluster = single(binary, tmp_path)
    unpack("0.2.0-b1f7691", "stored", tmp_path).rename(cluster.nodes[0].data_path)
    with cluster:
        yield cluster.nodes[0]


def legacy(node, vhost=VHOST):
    policies = node.http(f"/api/policies/{vhost}") + node.http(f"/api/operator-policies/{vhost}")
    return {policy["name"] for policy in policies if policy.get("legacy_reach")}


def set_again(node, path):
    assert http(node, "PUT", path, http(node, "GET", path)[1])[0] == 204


def assert_unchanged(node):
    assert [(name, seen) for name, right, seen in stored_routing.inspect(node) if not right] == []


def import_as(node, vhost, document):
    assert http(node, "PUT", f"/vhosts/{vhost}", {})[0] == 201
    assert http(node, "POST", f"/definitions/{vhost}", document) == (204, None)


def test_a_stored_policy_is_reported_and_keeps_its_reach_until_it_is_set_again(node, tmp_path):
    assert legacy(node) == LEGACY
    # The deduplication plugin's key has a legacy reach too, and the doctor names only five policies.
    set_again(node, "/policies/%2F/scope-plugin-policy")
    report = problems.reported(node, "legacy_policies")["trouble"]
    assert all(f"policy '{name}' in vhost '{VHOST}'" in report for name in LEGACY), report
    eventually(
        lambda: node.log_tail(1000).count("keeps its legacy reach") >= len(LEGACY), "the node logs them"
    )

    # An operator's own file does not say which release it was written for.
    export = recorded(node)["export"]
    own = {kind: [one | {"vhost": VHOST} for one in export[kind]] for kind in ("policies", "parameters")}
    assert http(node, "POST", "/definitions", own)[0] == 204
    for policy in own["policies"]:
        policy["priority"] += 5
    (tmp_path / "own.json").write_text(json.dumps(own))
    node.restart(*node.options, "--load-definitions", str(tmp_path / "own.json"))
    assert node.http("/api/policies/routing/version")["priority"] == 5
    assert legacy(node) == LEGACY
    assert_unchanged(node)

    for path in POLICIES:
        set_again(node, path)
    node.restart(*node.options)
    assert legacy(node) == set()
    problems.cleared(node, "legacy_policies")
    assert node.http("/api/queues/routing/skipped-stream")["policy"] == "timeout"
    channel = connect(node, VHOST).channel()
    queues = [queue for queue in stored_routing.BACKLOGS if queue != "skipped-stream"]
    eventually(
        lambda: all(channel.queue_declare(queue, passive=True).method.message_count == 2 for queue in queues),
        "the limits apply",
    )


def test_legacy_routing_survives_repeated_exports_and_a_restart(node):
    import_as(node, "first", node.http(f"/api/definitions/{VHOST}"))
    import_as(node, "second", node.http("/api/definitions/first"))
    node.restart(*node.options)
    assert routes(node, "second") == recorded(node)["routes"]
    assert legacy(node, "second") == LEGACY


def test_an_export_of_the_earlier_release_stays_legacy(node):
    import_as(node, "copy", recorded(node)["export"])
    assert legacy(node, "copy") == LEGACY
    assert routes(node, "copy")["modulus"] == recorded(node)["routes"]["modulus"]
    # The file has only the order of the queue IDs.
    for exchange in node.http("/api/definitions/copy")["exchanges"]:
        ids = exchange["legacy_queue_ids"]
        assert sorted(ids, key=ids.get) == stored_routing.PARTITIONS


def test_a_promoted_standby_keeps_both_kinds_of_routing(node, binary, tmp_path):
    import_as(node, "new", recorded(node)["export"] | {"product_name": "RabbitMQ"})
    new, old = routes(node, "new"), recorded(node)["routes"]
    assert all(new[exchange] != old[exchange] for exchange in old)
    assert http(node, "DELETE", "/warren/migration")[0] == 204
    with standby.cluster(binary, tmp_path / "standby", size=1) as other:
        standby.pair(node, other)
        standby.wait_for_cut(other)
        standby.promote(other)
        promoted = other.nodes[0]
        promoted.wait_ready()
        assert_unchanged(promoted)
        assert (routes(promoted, "new"), legacy(promoted, "new"), legacy(promoted)) == (new, set(), LEGACY)


def test_a_stored_pattern_keeps_its_meaning_until_it_is_set_again(release_0_2, binary, tmp_path):
    policy, queue = "/policies/%2F/symbols", "/queues/%2F/%C3%A9"
    with Cluster(release_0_2, tmp_path, size=1) as cluster:
        (node,) = cluster.nodes
        assert http(node, "PUT", queue, {"durable": True})[0] == 201
        assert http(node, "PUT", policy, {"pattern": r"\W", "definition": {"max-length": 0}})[0] == 201
        cluster.binary = binary
        node.restart()
        assert legacy(node, "%2F") == {"symbols"} and not http(node, "GET", queue)[1].get("policy")
        eventually(lambda: set_again(node, policy) or not legacy(node, "%2F"), "the policy is upgraded")
        node.restart()
        assert http(node, "GET", queue)[1]["policy"] == "symbols"
