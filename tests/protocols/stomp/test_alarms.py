"""A resource alarm, for which STOMP has no word."""

import pytest
from kit import cluster as clusters
from kit import stomp
from kit.wait import eventually


@pytest.fixture
def nodes(binary, tmp_path):
    cluster = clusters.Cluster(binary, tmp_path)
    served = cluster.nodes[1]
    served.stomp_port = clusters.free_port()
    served.options = ["--stomp-listen", f"127.0.0.1:{served.stomp_port}", "--alarm-scope", "cluster"]
    with cluster:
        yield cluster.nodes


def restart(node, monkeypatch, limit):
    """Starts the node again with this limit for its disk."""
    node.stop()
    with monkeypatch.context() as context:
        context.setenv("WARREN_DISK_FREE_LIMIT", limit)
        context.setenv("WARREN_ALARM_SCOPE", "cluster")
        node.start()
    node.wait_ready()


def alarms(asked):
    """The nodes of which a node knows that they are low on disk."""
    return [node["name"] for node in asked.http("/api/nodes") if node["disk_free_alarm"]]


def test_an_alarm_holds_back_what_is_published_and_nothing_else(nodes, monkeypatch):
    short, served, _ = nodes
    client, queue = stomp.Client.tcp(served.stomp_port).login(), "/queue/alarms"
    client.subscribe("1", queue, ack="client", prefetch_count=1)
    client.publish(queue, b"0")
    client.publish(queue, b"1")
    restart(short, monkeypatch, "1000000GB")
    eventually(lambda: alarms(served) == [short.name], "the alarm is known")
    client.send("SEND", b"2", destination=queue, receipt="second")
    for body in b"0", b"1":
        message = client.expect("MESSAGE")
        assert message.body == body
        client.call("ACK", id=message["ack"])
    eventually(lambda: served.http("/api/queues/%2F/alarms")["messages"] == 0, "the queue is empty")
    client.expect_quiet()
    assert served.http("/api/connections")[0]["state"] == "blocked"
    restart(short, monkeypatch, "1MB")
    assert {client.recv().command for _ in range(2)} == {"MESSAGE", "RECEIPT"}
    client.abort()
