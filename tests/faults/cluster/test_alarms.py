"""A node that is short of disk or memory stops publishers before anything is full: those of the whole cluster
if `alarm_scope` says so, as RabbitMQ does. They go on by themselves."""

import json
import urllib.error

import pytest
from kit import amqp, problems
from kit.http import http
from kit.publishers import assert_unconfirmed, wait_for_blocked
from kit.wait import eventually

QUEUE = "alarms"
# More than any disk of a test has.
UNREACHABLE = "1000000GB"


def connect(node, **options):
    client = amqp.Client(*node.address).login(**options)
    client.channel(1)
    return client


def alarms(node, which="alarms"):
    """What the node's health check says is raised, as (node, resource)."""
    try:
        assert node.http(f"/api/health/checks/{which}") == {"status": "ok"}
        return []
    except urllib.error.HTTPError as error:
        assert error.code == 503
        return [(a["node"], a["resource"]) for a in json.load(error)["alarms"]]


@pytest.fixture
def alarms_for_all(monkeypatch):
    """Of whatever starts later."""
    monkeypatch.setenv("WARREN_ALARM_SCOPE", "cluster")


@pytest.mark.limit(300)
@pytest.mark.usefixtures("alarms_for_all")
@pytest.mark.parametrize(
    "setting, value, reason, resource",
    [
        ("--disk-free-limit", UNREACHABLE, "low on disk", "disk"),
        ("--memory-high-watermark", "1MB", "low on memory", "memory"),
    ],
)
def test_an_alarm_of_one_node_stops_publishers_of_all_until_it_is_over(
    cluster, setting, value, reason, resource
):
    short, other, third = cluster.nodes
    publisher, consumer = connect(other), connect(third)
    publisher.declare(1, QUEUE, durable=True)
    publisher.call(1, "confirm.select")
    consumer.consume(1, QUEUE)
    publisher.publish(1, "", QUEUE, b"before")
    publisher.expect("basic.ack", 1)
    assert consumer.expect("basic.deliver", 1).body == b"before"

    short.restart(setting, value)
    eventually(lambda: alarms(other) == [(short.name, resource)], "the alarm is known everywhere")
    assert alarms(short, "local-alarms") == [(short.name, resource)] and alarms(other, "local-alarms") == []
    shown = {node["name"]: node for node in other.http("/api/nodes")}
    flag = {"disk": "disk_free_alarm", "memory": "mem_alarm"}[resource]
    assert [name for name, node in shown.items() if node[flag]] == [short.name]

    publisher.publish(1, "", QUEUE, b"waits")
    publisher.expect("connection.blocked", 0, reason=reason)
    message = {"routing_key": QUEUE, "properties": {}, "payload": "x", "payload_encoding": "string"}
    status, error = http(other, "POST", "/exchanges/%2F/amq.default/publish", message)
    assert (status, error["reason"]) == (503, "publishers are blocked by a resource alarm")
    wait_for_blocked(other, 1)

    # Who cannot understand that is stopped without a word.
    simple = connect(other, capabilities={})
    simple.call(1, "confirm.select")
    simple.publish(1, "", QUEUE, b"simple waits")
    wait_for_blocked(other, 2)
    assert other.http(f"/api/queues/%2F/{QUEUE}")["messages"] == 1
    assert_unconfirmed([publisher.recv, simple.recv])

    # Who does not publish does not notice, and goes on declaring, acknowledging and asking.
    consumer.send(1, "basic.ack", delivery_tag=0, multiple=True)
    assert consumer.declare(1, QUEUE, passive=True).message_count == 0

    if resource == "memory":
        assert "give it more memory" in problems.reported(third, "low_memory", short.name)["cure"]
    assert "add memory or disk space" in problems.reported(third, "publishers_blocked", short.name)["cure"]
    problems.reported(third, "blocked_connections", "(user guest)")

    short.restart()
    publisher.expect("connection.unblocked", 0)
    publisher.expect("basic.ack", 1)
    simple.expect("basic.ack", 1)
    assert {consumer.expect("basic.deliver", 1).body for _ in range(2)} == {b"waits", b"simple waits"}
    assert alarms(other) == []
    problems.cleared(third, "low_memory", "publishers_blocked", "blocked_connections")
    for client in (publisher, consumer, simple):
        client.close()


@pytest.mark.limit(240)
def test_a_blocked_client_that_goes_is_noticed_and_a_waiting_one_keeps_its_heartbeats(single):
    (node,) = single.nodes
    node.restart("--disk-free-limit", UNREACHABLE)
    eventually(lambda: alarms(node) != [], "the alarm is on")
    client = connect(node, heartbeat=1)
    client.declare(1, QUEUE, durable=True)
    client.publish(1, "", QUEUE, b"x")
    client.expect("connection.blocked", 0)
    # It is not read, so its silence is no reason to drop it; it hears that the broker lives.
    for _ in range(8):  # twice the time after which a silent client is dropped
        assert client.recv_frame() == (amqp.FRAME_HEARTBEAT, 0, b"")
    client.abort()
    eventually(lambda: node.http("/api/connections") == [], "the connection is gone", timeout_s=60)


def test_a_blocked_worker_without_heartbeats_releases_its_deliveries_when_it_disconnects(single):
    (node,) = single.nodes
    client = connect(node)
    client.declare(1, QUEUE, durable=True)
    client.confirm_channel(2)
    client.publish_confirmed(2, "", QUEUE, b"job")
    client.close()
    node.restart("--disk-free-limit", UNREACHABLE)
    eventually(lambda: alarms(node) != [], "the alarm is on")
    worker, other = connect(node, heartbeat=0), connect(node)
    job = worker.get(1, QUEUE)
    worker.confirm_channel(2)
    worker.publish(2, "", QUEUE, b"result")
    worker.expect("connection.blocked", 0)
    worker.send(1, "basic.ack", delivery_tag=job.delivery_tag)
    assert other.ready(1, QUEUE) == 0
    worker.abort()
    eventually(lambda: other.ready(1, QUEUE) == 1, "the job is requeued", timeout_s=20)
    assert other.get_all(1, QUEUE) == [b"job"]


def test_an_idle_node_returns_freed_memory(single):
    """The memory alarm watches resident memory. Other activity may return it by chance, so this repeats."""
    (node,) = single.nodes
    client = connect(node)
    client.call(1, "tx.select")
    limit = node.resident_bytes() + (100 << 20)
    for _ in range(3):
        for _ in range(25):
            client.publish(1, "", "nowhere", bytes(8 << 20))
        assert node.resident_bytes() > limit
        client.call(1, "tx.rollback")
        eventually(lambda: node.resident_bytes() < limit, "the memory is returned", timeout_s=6)
    client.close()
