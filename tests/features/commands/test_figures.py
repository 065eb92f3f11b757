"""The figures that the commands and the HTTP API share are exact or absent."""

import json

import pytest
from kit import amqp, problems
from kit import cluster as clusters
from kit.http import http
from kit.wait import eventually

pytestmark = pytest.mark.limit(180)


@pytest.fixture(scope="module")
def nodes(binary, tmp_path_factory):
    cluster = clusters.Cluster(binary, tmp_path_factory.mktemp("figures"))
    for node in cluster.nodes:
        node.options = ["--shards", "2"]
    with cluster:
        yield cluster.nodes


def test_a_queue_whose_messages_leave_without_acks_is_not_growing(nodes):
    client = amqp.Client(*nodes[0].address).login()
    client.confirm_channel(1)
    client.declare(1, "capped", durable=True, arguments={"x-max-length": 1})
    client.declare(1, "growing", durable=True)

    def publish():
        for queue in "capped", "growing":
            client.publish_confirmed(1, "", queue, b"x")

    def growth(queue):
        described = nodes[1].http(f"/api/queues/%2F/{queue}")
        rate = described.get("message_stats", {}).get("publish_details", {}).get("rate", 0)
        assert rate > 2, described
        return round(described["messages_details"]["rate"] / rate, 1)

    with problems.while_repeating(publish):
        eventually(lambda: (growth("capped"), growth("growing")) == (0, 1), "only one queue grows", 60, 0.2)
        found = nodes[1].http("/api/warren/queues?only=grows")["items"]
        assert [queue["name"] for queue in found] == ["growing"]
    client.close()


def test_a_missing_dead_letter_exchange_is_reported_until_it_is_declared(nodes):
    first, other, _ = nodes
    queue = {"durable": True, "arguments": {"x-dead-letter-exchange": "daed"}}
    assert http(first, "PUT", "/queues/%2F/orders", queue)[0] == 201
    problems.reported(other, "missing_dead_letter_target", "orders (exchange 'daed')")
    assert http(first, "PUT", "/exchanges/%2F/daed", {"type": "fanout"})[0] == 201
    problems.cleared(other, "missing_dead_letter_target")


def test_a_missing_upstream_is_reported_until_it_is_defined(nodes):
    first, other, _ = nodes
    policy = {"pattern": "^nothing$", "definition": {"federation-upstream-set": "regions"}}
    assert http(first, "PUT", "/policies/%2F/federate", policy)[0] == 201
    problems.reported(other, "missing_upstream", "upstream set 'regions' of policy federate")
    members = {"value": [{"upstream": "east"}]}
    assert http(first, "PUT", "/parameters/federation-upstream-set/%2F/regions", members)[0] == 201
    problems.reported(other, "missing_upstream", "upstream 'east' of policy federate")
    upstream = {"value": {"uri": "amqp://"}}
    assert http(first, "PUT", "/parameters/federation-upstream/%2F/east", upstream)[0] == 201
    problems.cleared(other, "missing_upstream")


def test_a_listing_names_the_node_that_did_not_respond(nodes):
    first, _, stalled = nodes
    assert "unresponsive_nodes" not in http(first, "GET", "/connections?page=1")[1]

    def while_stalled(request):
        """A node that stalls for long is disconnected, so each request gets a new stall."""

        def probe():
            eventually(lambda: all(node["uptime"] for node in first.http("/api/nodes")), "all nodes respond")
            stalled.pause()
            try:
                return request()
            finally:
                stalled.resume()

        eventually(probe, "the stalled node is reported", 60)

    def names_the_node(path):
        return lambda: http(first, "GET", f"{path}?page=1")[1].get("unresponsive_nodes") == ["n3"]

    stream = {"durable": True, "arguments": {"x-queue-type": "stream"}}
    assert http(first, "PUT", "/queues/%2F/events", stream)[0] == 201
    while_stalled(names_the_node("/connections"))
    while_stalled(names_the_node("/stream/consumers"))

    def lacks_totals():
        status, output = first.ask("status", "--output", "json")
        assert status == 0, output
        overview = json.loads(output)["overview"]
        return "connections" not in overview["object_totals"] and "publish" not in overview["message_stats"]

    while_stalled(lacks_totals)
