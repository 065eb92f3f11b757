"""What is promised when nodes die."""

import random
import time

import pytest
from kit import metrics, mqtt
from kit.checker import missing
from kit.cluster import Cluster
from kit.faketime import Clock
from kit.http import http
from kit.ledger import History
from kit.mqtt import speak_mqtt
from kit.mqtt_load import Publisher, Subscriber, verify
from kit.wait import eventually


@pytest.fixture
def own_nodes(binary, tmp_path):
    """Three nodes for one test."""
    with speak_mqtt(Cluster(binary, tmp_path)) as cluster:
        yield cluster.nodes


@pytest.fixture
def clocked_nodes(binary, tmp_path):
    """Three nodes for one test, whose cluster has a `clock`."""
    cluster = speak_mqtt(Cluster(binary, tmp_path), "--shards", "1")
    cluster.clock = Clock(*cluster.nodes)
    with cluster:
        yield cluster.nodes


def kill_and_skip_grace_period(node):
    """The other nodes act for a dead node's clients after 15 to 30 s."""
    cluster = node.cluster
    node.kill()
    eventually(
        lambda: all(shard["leader"] not in (None, node.name) for shard in cluster.ask("/api/warren/shards")),
        "the other nodes lead",
    )
    cluster.clock.advance(30)


@pytest.mark.limit(240)
def test_nothing_acknowledged_is_lost_and_qos_2_comes_once_though_nodes_die(own_nodes):
    addresses = [("127.0.0.1", node.mqtt_port) for node in own_nodes]
    history = History()
    subscriber = Subscriber("subscriber", addresses, "load", history)
    publisher = Publisher("publisher", addresses[1:] + addresses[:1], "load", history)
    subscriber.start()
    assert subscriber.ready.wait(30)
    publisher.start()
    dice = random.Random(7)
    for _ in range(4):
        before = len(history.confirmed)
        eventually(lambda before=before: len(history.confirmed) > before + 100, "publishes go on", 60)
        node = own_nodes[dice.randrange(3)]
        node.kill()
        time.sleep(1)
        node.start()
        node.wait_ready()
    publisher.stopping.set()
    publisher.join(60)
    assert not publisher.is_alive() and not publisher.under_way
    eventually(lambda: not missing(history), "everything has come", 60)
    time.sleep(1)
    subscriber.stopping.set()
    subscriber.join(20)
    verify(history)
    assert len(history.confirmed) > 400 and not history.nacked


@pytest.mark.parametrize("has_pubcomp", [False, True])
def test_qos_2_is_stored_once_if_the_node_dies_right_after_routing(binary, tmp_path, has_pubcomp):
    """The session log still has the message. The client repeats its PUBREL, or sends an equal message."""
    with speak_mqtt(Cluster(binary, tmp_path, size=1)) as cluster:
        [node] = cluster.nodes

        def resume(name):
            return mqtt.Client(("127.0.0.1", node.mqtt_port), 4, name).open(clean=False)

        with resume("subscriber") as subscriber:
            subscriber.subscribe("t", qos=1)
            subscriber.disconnect()
        with resume("publisher") as publisher:
            publisher.store("t", b"same", qos=2, number=1)
            node.kill()
        node.start()
        node.wait_ready()
        with resume("publisher") as publisher, resume("subscriber") as subscriber:
            if not has_pubcomp:
                publisher.ack(mqtt.PUBREL, 1)
                publisher.expect(mqtt.PUBCOMP)
            publisher.store("t", b"same", qos=2, number=1, dup=1)
            assert [message.payload for message in subscriber.messages(2)] == [b"same"] * 2
            subscriber.expect_no_message("t")


def test_a_qos_2_publish_takes_two_syncs(binary, tmp_path):
    with speak_mqtt(Cluster(binary, tmp_path, size=1)) as cluster:
        [node] = cluster.nodes
        subscriber, publisher = (mqtt.Client(("127.0.0.1", node.mqtt_port), 4, name) for name in "sp")
        with subscriber.open(clean=False), publisher.open(clean=False):
            subscriber.subscribe("t", qos=1)
            subscriber.disconnect()
            before = metrics.total(node, "warren_log_syncs_total")
            for _ in range(100):
                publisher.store("t", b"x", qos=2)
            assert 200 <= metrics.total(node, "warren_log_syncs_total") - before < 250


def test_an_alarm_stops_publishers_only_and_a_node_that_stops_says_so(binary, tmp_path):
    """More than any disk has must be free."""
    options = ["--disk-free-limit", "1000000GB"]
    with speak_mqtt(Cluster(binary, tmp_path, size=1), *options) as cluster:
        [node] = cluster.nodes
        made = [mqtt.Client(("127.0.0.1", node.mqtt_port), client_id=f"c{number}") for number in range(3)]
        publisher, subscriber, late = made
        publisher.open()
        subscriber.open()
        assert subscriber.subscribe("a", qos=1) == [1]
        for _ in range(3):
            publisher.publish("a", b"x", qos=1)
        publisher.ping()
        subscriber.ping()
        assert not subscriber.held
        late.open()
        node.process.terminate()
        assert late.gone() == 0x8B


def test_the_will_of_a_client_is_published_though_its_node_dies(clocked_nodes):
    made = [
        mqtt.Client(("127.0.0.1", clocked_nodes[node].mqtt_port), client_id=f"c{node}") for node in range(3)
    ]
    lost, watcher, left = made
    watcher.open(keep_alive=0)
    assert watcher.subscribe("will/#", qos=1) == [1]
    left.open(will=("will/left", b"x"))
    left.disconnect()
    lost.open(will=("will/lost", b"gone", 1, 1))
    eventually(
        lambda: any(
            queue["name"].startswith("mqtt-wills-") and queue["messages"] == 1
            for queue in http(clocked_nodes[1], "GET", "/queues/%2F")[1]
        ),
        "the will is noted",
    )
    kill_and_skip_grace_period(clocked_nodes[0])
    got = watcher.message(timeout_s=60)
    assert (got.topic, got.payload) == ("will/lost", b"gone")
    # A client's earlier will is published or cancelled before its next CONNACK.
    mqtt.Client(("127.0.0.1", clocked_nodes[2].mqtt_port), client_id="c2").open().disconnect()
    watcher.expect_no_message("will/marker")


def test_a_changed_session_expiry_survives_the_clients_node(clocked_nodes):
    def resume(client_id, node, expiry):
        client = mqtt.Client(("127.0.0.1", clocked_nodes[node].mqtt_port), client_id=client_id)
        return client, client.connect(clean=False, session_expiry=expiry).present

    connected = []
    for client_id, before, after in (("longer", 4, 3600), ("shorter", 3600, 0)):
        client, _ = resume(client_id, 0, before)
        client.subscribe(client_id, qos=1)
        connected += [client, resume(client_id, 2, after)]
        assert connected[-1][1]
    kill_and_skip_grace_period(clocked_nodes[2])
    publisher, _ = resume("publisher", 0, 0)
    publisher.store("longer", b"kept")

    def exists(queue):
        return http(clocked_nodes[0], "GET", f"/queues/%2F/{queue}")[0] == 200

    # This takes at least 15 s, which is longer than the original interval of the other session.
    eventually(lambda: not exists("mqtt-subscription-shorterqos1"), "the short session ends", 60)
    client, is_present = resume("longer", 1, 3600)
    assert is_present and client.message().payload == b"kept"


def test_a_node_that_may_be_out_of_date_does_not_report_that_nothing_is_retained(own_nodes):
    """Another node may have created the stream of retained messages."""
    node, *others = own_nodes
    with mqtt.Client(("127.0.0.1", node.mqtt_port), client_id="c") as client:
        client.open()
        # A repeated SUBSCRIBE needs no new binding, which would wait for the other nodes anyway.
        assert client.subscribe("a") == [0]
        for other in others:
            other.pause()
        client.send(mqtt.SUBSCRIBE, 2, b"\x00\x63\x00" + mqtt.text("a") + b"\x00")
        # A marker would wait behind the SUBSCRIBE, which fails if the nodes stay paused for long.
        with pytest.raises(TimeoutError):
            client.recv(timeout_s=0.3)
        for other in others:
            other.resume()
        assert client.answer(mqtt.SUBACK).reasons == [0]


def test_a_replaced_connection_does_not_overwrite_its_successors_retained_value(own_nodes):
    def connect(node, client_id):
        return mqtt.Client(("127.0.0.1", own_nodes[node].mqtt_port), client_id=client_id, timeout_s=60).open()

    with connect(2, "sensor") as old, connect(1, "display") as display:
        old.store("door", b"first", retain=1)
        own_nodes[2].pause()
        old.publish("door", b"older", qos=1, retain=1, number=2)
        old.publish("marker", b"older", qos=1, retain=1, number=3)
        old.abort()
        with connect(0, "sensor") as new:
            new.store("door", b"newer", retain=1)
        own_nodes[2].resume()
        display.subscribe("marker")
        assert display.message().payload == b"older", "the paused node has stored the old messages"

    def retained(topic):
        with connect(1, "reader") as reader:
            reader.subscribe(topic)
            reader.publish(topic, b"nothing")
            return reader.message().payload

    eventually(lambda: retained("marker") == b"older", "the marker is retained")
    assert retained("door") == b"newer"
