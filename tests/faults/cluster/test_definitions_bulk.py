"""The cost of an import, in entries of the metadata log, and its report after a failure."""

import json
from typing import Any

import pytest
from kit.cluster import Cluster
from kit.http import http

Document = dict[str, Any]
EACH = 100
# The nodes also commit a few changes of their own.
NOISE = 10


def metadata(node: Any) -> Document:
    return next(shard for shard in http(node, "GET", "/warren/shards")[1] if shard["shard"] is None)


def entries(node: Any, path: str, document: Document) -> int:
    before = metadata(node)["last_log"]
    status, body = http(node, "POST", path, document)
    assert status < 300, body
    return int(metadata(node)["last_log"] - before)


def every_kind(prefix: str) -> Document:
    """Has EACH objects of eleven kinds."""
    names = [f"{prefix}{number}" for number in range(EACH)]
    access = {"configure": ".*", "write": ".*", "read": ".*"}
    return {
        "users": [
            {"name": name, "password": name, "tags": "", "limits": {"max-channels": 5}} for name in names
        ],
        # RabbitMQ exports limits like this.
        "vhosts": [{"name": name, "description": "d", "limits": {}} for name in names],
        "permissions": [{"user": name, "vhost": name, **access} for name in names],
        "topic_permissions": [
            {"user": name, "vhost": name, "exchange": "x", "write": "a", "read": "b"} for name in names
        ],
        "global_parameters": [{"name": name, "value": 1} for name in names],
        "parameters": [
            {"vhost": name, **parameter}
            for name in names
            for parameter in (
                {"component": "vhost-limits", "name": "limits", "value": {"max-queues": 9}},
                {"component": "federation-upstream", "name": "u", "value": {"uri": "amqp://"}},
            )
        ],
        "policies": [
            {"vhost": name, "name": "p", "pattern": "^q", "definition": {"max-length": 9}} for name in names
        ],
        "exchanges": [{"vhost": name, "name": "x", "type": "topic"} for name in names],
        "queues": [{"vhost": name, "name": "q", "durable": True} for name in names],
        "bindings": [binding("x", "q", "k") | {"vhost": name} for name in names],
    }


def binding(source: str, queue: str, key: str) -> Document:
    return {
        "vhost": "/",
        "source": source,
        "destination": queue,
        "destination_type": "queue",
        "routing_key": key,
    }


@pytest.fixture(scope="module")
def nodes(binary: Any, tmp_path_factory: pytest.TempPathFactory) -> Any:
    """The metadata leader and a follower."""
    with Cluster(binary, tmp_path_factory.mktemp("bulk")) as cluster:
        leader = metadata(cluster.nodes[0])["leader"]
        yield sorted(cluster.nodes, key=lambda node: node.name != leader)[:2]


@pytest.mark.parametrize(("path", "prefix"), [("/definitions", "i"), ("/warren/apply/definitions", "a")])
def test_objects_share_entries_and_unchanged_ones_cost_none(nodes: Any, path: str, prefix: str) -> None:
    document = every_kind(prefix)
    assert entries(nodes[0], path, document) < 2 * EACH
    exported = http(nodes[1], "GET", "/definitions")[1]
    for kind, objects in document.items():
        owners = [one.get("vhost", one.get("name")) for one in exported[kind]]
        assert sum(owner[0] == prefix and owner[1:].isdigit() for owner in owners) == len(objects), kind
    assert entries(nodes[1], path, document) < NOISE
    assert entries(nodes[1], "/definitions", exported) < NOISE


def test_a_ring_keeps_the_order_of_the_file_through_a_follower(nodes: Any) -> None:
    queues = [f"ring{number * 37 % 100}" for number in range(100)]
    document = {
        "exchanges": [{"vhost": "/", "name": "ring", "type": "x-consistent-hash"}],
        "queues": [{"vhost": "/", "name": queue} for queue in queues],
        "bindings": [binding("ring", queue, "1") for queue in queues],
    }
    entries(nodes[1], "/definitions", document)
    bindings = http(nodes[1], "GET", "/definitions/%2F")[1]["bindings"]
    assert [one["destination"] for one in bindings if one["source"] == "ring"] == queues


def test_a_failure_reports_what_was_imported(nodes: Any) -> None:
    document = {
        "exchanges": [{"vhost": "/", "name": "local", "type": "x-local-random"}],
        "queues": [{"vhost": "/", "name": "replicated", "arguments": {"x-queue-type": "quorum"}}],
        "bindings": [binding("amq.direct", "replicated", "k"), binding("local", "replicated", "k")],
    }
    status, body = http(nodes[1], "POST", "/definitions", document)
    assert status == 400
    assert body["reason"].endswith("\nimported: 1 exchange, 1 queue, 1 binding; not imported: 1 binding")
    assert len(http(nodes[1], "GET", "/bindings/%2F/e/amq.direct/q/replicated")[1]) == 1


def test_a_start_commits_nothing_for_unchanged_definitions(binary: Any, tmp_path: Any) -> None:
    document = every_kind("s")
    document["users"].append({"name": "guest", "password": "guest", "tags": "administrator"})
    file = tmp_path / "definitions.json"
    file.write_text(json.dumps(document))
    cluster = Cluster(binary, tmp_path, size=1)
    [node] = cluster.nodes
    node.options = ["--load-definitions", str(file)]
    with cluster:
        first = metadata(node)["last_log"]
        assert first < 2 * EACH
        node.stop()
        node.start()
        node.wait_ready()
        assert node.log_path.read_text().count("imported definitions") == 2
        assert metadata(node)["last_log"] - first < NOISE
