"""A node that is short of disk or memory harms nobody: who can go on without it does, and it catches up."""

import urllib.request

import pytest
from kit import amqp
from kit.wait import eventually

QUEUE = "sick"
# No disk of a test has so much room, and no node takes so little memory.
SHORT = {"disk": ("--disk-free-limit", "1000000GB"), "memory": ("--memory-high-watermark", "1MB")}


def connect(node, **options):
    client = amqp.Client(*node.address, timeout_s=30).login(**options)
    client.confirm_channel(1)
    return client


def alarms(asked):
    """The nodes of which a node knows that they are short."""
    nodes = asked.http("/api/nodes")
    return [node["name"] for node in nodes if node["disk_free_alarm"] or node["mem_alarm"]]


def troubles(asked):
    """What a node says of all: their names with their troubles, without those that are well."""
    return {node["name"]: node["troubles"] for node in asked.http("/api/nodes") if node["troubles"]}


def backs_off(node, asked, kind):
    """Waits until `asked` knows of the node's trouble and the node leads nothing."""
    eventually(lambda: [t["kind"] for t in troubles(asked).get(node.name, ())] == [kind], f"{node} is {kind}")
    eventually(
        lambda: node.name not in {group["leader"] for group in asked.http("/api/warren/shards")},
        f"{node} leads nothing",
    )


def is_blocked(client, queue):
    """Publishes a message, which the broker answers by blocking the connection; returns its reason."""
    client.publish(1, "", queue, b"waits", delivery_mode=2)
    return client.expect("connection.blocked", 0).reason


@pytest.mark.limit(240)
@pytest.mark.parametrize("resource", SHORT)
def test_a_node_that_is_short_stops_only_who_needs_it_and_has_everything_afterwards(cluster, resource):
    short, other, third = cluster.nodes
    first = connect(other)
    first.declare(1, QUEUE, durable=True)
    first.publish_confirmed(1, "", QUEUE, b"before")
    short.restart(*SHORT[resource])
    eventually(lambda: alarms(other) == [short.name], "the alarm is known")
    # A connection that is blocked says so before its confirm.
    for node in cluster.nodes:
        connect(node).publish_confirmed(1, "", QUEUE, b"through " + node.name.encode())

    kind = f"low_{resource}"
    backs_off(short, other, kind)
    (trouble,) = troubles(other)[short.name]
    assert trouble["since"] > 0 and len(trouble["text"].split()) > 3, trouble
    with urllib.request.urlopen(f"http://127.0.0.1:{short.metrics_port}/metrics", timeout=10) as answer:
        assert f'warren_node_trouble{{node="{short.name}",kind="{kind}"}} 1' in answer.read().decode()

    for node, queue in ((short, "in its memory"), (third, "elsewhere")):
        client = connect(node)
        client.declare(1, queue)
        client.close()
    reason = is_blocked(connect(other), "in its memory")
    assert reason.startswith(f"low on {resource}") and short.name in reason, reason
    own = connect(short)
    own.declare(1, "its own", exclusive=True)
    # Which holds answers, and who sends these answers others, too.
    own.publish_confirmed(1, "", "its own", b"an answer")
    own.close()
    connect(other).publish_confirmed(1, "", "elsewhere", b"goes on")

    short.restart()
    eventually(lambda: not troubles(other), "all are well")
    # Another than the one that is well again has to lead, or it has to itself.
    next(node for node in (cluster.leader_of(QUEUE), third) if node is not short).kill()
    everything = [b"before", *(b"through " + node.name.encode() for node in cluster.nodes)]
    assert connect(short).get_all(1, QUEUE) == everything


@pytest.mark.limit(240)
def test_without_a_majority_that_has_room_publishers_wait_and_consumers_go_on(cluster):
    well, *short = cluster.nodes
    publisher, consumer = connect(well), connect(well)
    publisher.declare(1, QUEUE, durable=True)
    publisher.publish_confirmed(1, "", QUEUE, *[b"%d" % number for number in range(100)])
    for node in short:
        node.restart(*SHORT["disk"])
    eventually(lambda: len(alarms(well)) == 2, "both are known to be short")
    reason = is_blocked(publisher, QUEUE)
    assert reason.startswith("low on disk") and all(node.name in reason for node in short), reason
    publisher.publish(1, "", QUEUE, b"waits longer", delivery_mode=2)
    consumer.consume(1, QUEUE, no_ack=True)
    assert [consumer.expect("basic.deliver", 1).body for _ in range(100)] == [b"%d" % n for n in range(100)]
    eventually(lambda: cluster.queue(QUEUE)["messages"] == 0, "the queue is empty")

    short[0].restart()
    publisher.expect("connection.unblocked", 0)
    while publisher.expect("basic.ack", 1).delivery_tag < 102:
        pass
    assert [consumer.expect("basic.deliver", 1).body for _ in range(2)] == [b"waits", b"waits longer"]


@pytest.mark.limit(240)
def test_a_node_that_has_no_room_when_it_starts_joins_and_serves_clients(cluster):
    other = cluster.nodes[0]
    new = cluster.add_node(options=SHORT["disk"])
    new.wait_ready()
    eventually(lambda: alarms(other) == [new.name], "the alarm is known")
    client = connect(new)
    client.declare(1, QUEUE, durable=True)
    client.publish_confirmed(1, "", QUEUE, b"through it")
    backs_off(new, other, "low_disk")
    assert connect(other).get_all(1, QUEUE) == [b"through it"]
