"""An alarm blocks clients that open a connection for each message, on every protocol."""

import gc

import pytest
from kit import amqp, amqp10, mqtt, stomp, stream
from kit.cluster import Cluster, free_port
from kit.http import http
from kit.publishers import (
    QUEUE,
    assert_unconfirmed,
    wait_for_blocked,
    with_amqp,
    with_amqp10,
    with_mqtt,
    with_stomp,
)
from kit.stream_codec import Code
from kit.wait import eventually

pytestmark = pytest.mark.limit(240)


@pytest.fixture(scope="module")
def nodes(binary, tmp_path_factory):
    cluster = stream.speak_streams(mqtt.speak_mqtt(Cluster(binary, tmp_path_factory.mktemp("first-publish"))))
    home = cluster.nodes[0]
    home.stomp_port = free_port()
    home.options += ["--stomp-listen", f"127.0.0.1:{home.stomp_port}"]
    with cluster:
        yield home, cluster.nodes[-1]


@pytest.fixture(autouse=True)
def no_earlier_clients(nodes):
    """The next alarm would block the publishers of an earlier test too, and they would be counted."""
    home, _ = nodes
    gc.collect()
    http(home, "DELETE", "/connections/username/guest")
    eventually(lambda: not home.http("/api/connections"), "the earlier clients are gone", 60)


def connect(node):
    client = amqp.Client(*node.address).login()
    client.channel(1)
    return client


def declare(node, **options):
    client = connect(node)
    client.call(1, "queue.delete", queue=QUEUE)
    client.declare(1, QUEUE, **options)
    client.call(1, "queue.bind", queue=QUEUE, exchange="amq.topic", routing_key=QUEUE)
    return client


def raise_alarm(home, short, scope):
    short.restart("--disk-free-limit", "1000000GB", "--alarm-scope", scope)
    eventually(lambda: http(home, "GET", "/health/checks/alarms")[0] == 503, "the alarm is known")


def wait_until_http_is_blocked(node):
    message = {
        "routing_key": QUEUE,
        "properties": {"expiration": "0"},
        "payload": "",
        "payload_encoding": "string",
    }
    eventually(
        lambda: http(node, "POST", "/exchanges/%2F/amq.default/publish", message)[0] == 503, "HTTP is blocked"
    )


def test_nothing_is_confirmed_or_enqueued_until_the_alarm_clears(nodes):
    home, short = nodes
    consumer = declare(home, durable=True)
    with_amqp(home, b"before")(20)
    streaming = stream.Connection(("127.0.0.1", home.stream_port)).login()
    producer = streaming.publisher(streaming.create("ledger"))
    raise_alarm(home, short, "cluster")
    wait_until_http_is_blocked(home)

    for qos in range(3):
        device = mqtt.Client(("127.0.0.1", home.mqtt_port), client_id=f"gone{qos}").open(session_expiry=60)
        device.publish(QUEUE, f"gone{qos}", qos)
        device.disconnect()
    producer.send(b"stream")
    confirms = [
        with_amqp(home, b"amqp"),
        with_amqp(home, b"tx", is_transaction=True),
        with_mqtt(home, b"qos1"),
        with_mqtt(home, b"qos2", qos=2),
        with_mqtt(home, b"retained", retain=1),
        with_stomp(home, b"stomp"),
    ]
    wait_for_blocked(home, len(confirms) + 1)
    with amqp10.Connection(home.address).login() as connection:
        session = connection.session()
        assert session.receiver(f"/queues/{QUEUE}", credit=1).take(1) == [b"before"]
        assert session.remote_window == 0
        connection.close()
    subscriber = mqtt.Client(("127.0.0.1", home.mqtt_port)).open(keep_alive=0)
    assert subscriber.subscribe(QUEUE) == [0]
    assert consumer.get_all(1, QUEUE) == []
    assert_unconfirmed([*confirms, lambda timeout_s: producer.outcomes(1, timeout_s)])

    short.restart()
    assert not subscriber.message(timeout_s=60).retain, "a message was retained during the alarm"
    for confirm in confirms:
        confirm(60)
    assert producer.outcomes(1) == [(1, Code.OK)]
    # Only the QoS 0 client does not send its message again.
    expected = [b"amqp", b"gone0", b"qos1", b"qos2", b"retained", b"stomp", b"tx"]
    eventually(lambda: consumer.ready(1, QUEUE) >= len(expected), "all messages are enqueued")
    assert sorted(consumer.get_all(1, QUEUE)) == expected


def test_an_alarm_on_the_node_of_one_queue_blocks_the_first_publish_to_it(nodes):
    home, short = nodes
    raise_alarm(home, short, "affected")
    consumer = declare(short)
    wait_until_http_is_blocked(home)
    confirms = [publish(home, b"x") for publish in (with_amqp, with_amqp10, with_mqtt, with_stomp)]
    confirms.append(with_amqp(home, b"tx", is_transaction=True))
    wait_for_blocked(home, len(confirms))
    assert consumer.get_all(1, QUEUE) == []
    assert_unconfirmed(confirms)
    short.restart()
    wait_for_blocked(home, 0)


def relay_with_amqp(node):
    client = connect(node)
    ack = amqp.encode_method("basic.ack", delivery_tag=client.get(1, "input").delivery_tag)
    client.send_bytes(client.publish_bytes(1, "", QUEUE, b"job") + amqp.frame(amqp.FRAME_METHOD, 1, ack))
    return client


def relay_with_stomp(node):
    client = stomp.Client.tcp(node.stomp_port).login()
    client.send("SUBSCRIBE", id="1", destination="/amq/queue/input", ack="client-individual")
    ack = stomp.encode("ACK", id=client.expect("MESSAGE")["ack"])
    client.raw(stomp.encode("SEND", b"job", destination=f"/amq/queue/{QUEUE}") + ack)
    return client


@pytest.mark.parametrize("scope, clears", [("cluster", False), ("affected", False), ("cluster", True)])
def test_an_ack_does_not_overtake_a_blocked_publish(nodes, scope, clears):
    home, short = nodes
    short.restart()
    eventually(
        lambda: all(node["running"] and not node["disk_free_alarm"] for node in home.http("/api/nodes")),
        "the earlier test's alarm has cleared",
    )
    observer = connect(home)
    observer.call(1, "queue.delete", queue="input")
    observer.declare(1, "input", durable=True)
    observer.confirm_channel(2)
    observer.publish_confirmed(2, "", "input", b"job", b"job", delivery_mode=2)
    raise_alarm(home, short, scope)
    declare(short, durable=scope == "cluster")
    wait_until_http_is_blocked(home)
    relays = [relay_with_amqp(home), relay_with_stomp(home)]
    wait_for_blocked(home, len(relays))
    if clears:
        short.restart()
        eventually(lambda: observer.ready(1, QUEUE) == 2, "the copies are enqueued")
        eventually(lambda: home.http("/api/queues/%2F/input").get("messages") == 0, "the originals are acked")
    else:
        home.restart(*home.options)
        observer = connect(home)
        eventually(lambda: observer.ready(1, "input") == 2, "the originals are requeued")
