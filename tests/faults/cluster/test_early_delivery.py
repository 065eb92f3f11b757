"""Deliveries while no disk syncs, and the failures that follow them."""

import time
from contextlib import contextmanager

import pytest
from kit import amqp, mqtt, stomp
from kit.cluster import Cluster, free_port
from kit.wait import eventually

from .test_disk import with_faulty_disk

pytestmark = pytest.mark.limit(240)

FILLERS = 16


def with_faulty_disks(cluster):
    for node in cluster.nodes:
        node.directory.mkdir(parents=True, exist_ok=True)
        node.set_disk = with_faulty_disk(node)
    return cluster


def connect(node):
    client = amqp.Client(*node.address, timeout_s=30).login()
    client.confirm_channel(1)
    return client


def expect_silence(client):
    with pytest.raises(TimeoutError):
        client.recv(timeout_s=0.1)


@pytest.fixture(scope="module")
def node(binary, tmp_path_factory):
    cluster = mqtt.speak_mqtt(with_faulty_disks(Cluster(binary, tmp_path_factory.mktemp("early"), 1)))
    (node,) = cluster.nodes
    node.stomp_port = free_port()
    node.options += ["--stomp-listen", f"127.0.0.1:{node.stomp_port}", "--shards", "1"]
    with cluster:
        yield node


@contextmanager
def without_syncs(node):
    witness = connect(node)
    witness.declare(1, "witness", durable=True)
    # This also commits what the test's consumers have made the only shard record.
    witness.publish_confirmed(1, "", "witness", b"")
    node.set_disk("sync-hang")
    try:
        witness.publish(1, "", "witness", b"")
        yield
        expect_silence(witness)
    finally:
        node.set_disk("well")
    witness.expect("basic.ack", 1)


def test_a_delivery_waits_for_no_sync_but_its_confirm_does(node):
    publisher, consumer = connect(node), connect(node)
    consumer.declare(1, "rpc", durable=True)
    consumer.call(1, "basic.qos", prefetch_count=1)
    consumer.consume(1, "rpc")
    with without_syncs(node):
        for body in (b"1", b"2", b"3"):
            publisher.publish(1, "", "rpc", body, delivery_mode=2)
            got = consumer.expect("basic.deliver", 1, redelivered=False)
            assert got.body == body
            consumer.send(1, "basic.ack", delivery_tag=got.delivery_tag)
        expect_silence(publisher)
    while publisher.expect("basic.ack", 1).delivery_tag < 3:
        pass
    consumer.close()
    assert publisher.get_all(1, "rpc") == []


@pytest.mark.parametrize("kind", ["quorum", "transaction"])
def test_quorum_queues_and_transactions_deliver_only_what_is_stored(node, kind):
    client, consumer = connect(node), connect(node)
    arguments = {"x-queue-type": "quorum"} if kind == "quorum" else {}
    consumer.declare(1, kind, durable=True, arguments=arguments)
    consumer.consume(1, kind)
    client.channel(2)
    if kind == "transaction":
        client.call(2, "tx.select")
    with without_syncs(node):
        client.publish(2, "", kind, b"stored")
        if kind == "transaction":
            client.send(2, "tx.commit")
        expect_silence(consumer)
    assert consumer.expect("basic.deliver", 1).body == b"stored"


@pytest.mark.parametrize("qos", [0, 1])
def test_a_persistent_mqtt_session_receives_before_the_sync(node, qos):
    address, topic = ("127.0.0.1", node.mqtt_port), f"early/{qos}"
    subscriber = mqtt.Client(address, 4, f"subscriber-{qos}").open(clean=False)
    subscriber.subscribe(topic, qos=1)
    publisher = mqtt.Client(address, 4, f"publisher-{qos}").open()
    publisher.store(topic, b"first")
    assert subscriber.message().payload == b"first"
    with without_syncs(node):
        for payload in (b"1", b"2"):
            publisher.publish(topic, payload, qos)
            assert subscriber.message().payload == payload
        expect_silence(publisher)


def test_stomp_delivers_before_the_sync(node):
    subscriber, sender = (stomp.Client.tcp(node.stomp_port).login() for _ in range(2))
    subscriber.subscribe("s", "/queue/stomp")
    sender.publish("/queue/stomp", b"first")
    assert subscriber.messages(1) == [b"first"]
    with without_syncs(node):
        for body in (b"1", b"2"):
            sender.send("SEND", body, destination="/queue/stomp")
            assert subscriber.messages(1) == [body]


def test_a_killed_leader_causes_no_duplicate_and_a_late_ack_settles_its_own_message(binary, tmp_path):
    with with_faulty_disks(Cluster(binary, tmp_path).without_locality()) as cluster:
        connect(cluster.nodes[0]).declare(1, "jobs", durable=True)
        leader = cluster.stable_leader_of("jobs")
        publisher, consumer = (connect(node) for node in cluster.nodes if node is not leader)
        consumer.consume(1, "jobs")
        publisher.publish_confirmed(1, "", "jobs", b"stored")
        consumer.send(1, "basic.ack", delivery_tag=consumer.expect("basic.deliver", 1).delivery_tag)

        for node in cluster.nodes:
            node.set_disk("sync-hang")
        # A leader has at most eight records in flight, so the later messages reach no follower.
        for _ in range(FILLERS):
            publisher.publish(1, "", "jobs", b"filler")
            consumer.send(1, "basic.ack", delivery_tag=consumer.expect("basic.deliver", 1).delivery_tag)
            time.sleep(0.01)
        for body in (b"acked", b"acked late", b"requeued"):
            publisher.publish(1, "", "jobs", body)
        acked, late, requeued = consumer.deliveries(3)
        consumer.send(1, "basic.ack", delivery_tag=acked.delivery_tag)
        expect_silence(publisher)
        leader.kill()
        for node in cluster.nodes:
            node.set_disk("well")

        while publisher.expect("basic.ack", 1).delivery_tag < 4 + FILLERS:
            pass
        publisher.publish(1, "", "jobs", b"next")
        assert consumer.expect("basic.deliver", 1).body == b"next"
        consumer.send(1, "basic.ack", delivery_tag=late.delivery_tag)
        consumer.send(1, "basic.reject", delivery_tag=requeued.delivery_tag, requeue=True)
        assert consumer.expect("basic.deliver", 1, redelivered=True).body == b"requeued"
        consumer.close()
        reader = connect(cluster.running()[0])
        eventually(lambda: reader.ready(1, "jobs") == 2, "both unacknowledged messages are back")
        # The gap in the positions proves that the records were lost.
        first, _ = cluster.ask("/api/warren/queues/%2F/jobs/messages")["messages"]
        assert first["position"] > 4 + FILLERS
        assert reader.get_all(1, "jobs") == [b"requeued", b"next"]
