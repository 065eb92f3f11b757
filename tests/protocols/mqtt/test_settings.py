"""A node whose operator wants it otherwise."""

import socket
import ssl

import pytest
from kit import amqp, mqtt, websocket
from kit.certificates import Authority
from kit.cluster import Cluster, free_port
from kit.http import http

OPTIONS = {
    "session-queues": "quorum", "sparkplug": "true", "disconnect-on-unauthorized": "false",
    "session-expiry-max-s": "500", "prefetch": "3", "packet-max-bytes": "2000", "retained-max": "2",
    "allow-anonymous": "false", "topic-alias-max": "1",
}  # fmt: skip


@pytest.fixture(scope="module")
def node(binary, tmp_path_factory):
    options = [part for key, value in OPTIONS.items() for part in (f"--mqtt-{key}", value)]
    web_port = free_port()
    options += ["--web-mqtt-listen", f"127.0.0.1:{web_port}"]
    cluster = mqtt.speak_mqtt(Cluster(binary, tmp_path_factory.mktemp("own"), size=1), *options)
    cluster.nodes[0].web_mqtt_port = web_port
    with cluster:
        yield cluster.nodes[0]


@pytest.fixture
def connect(node):
    made = []

    def make(client_id="", version=5, **options):
        made.append(mqtt.Client(("127.0.0.1", node.mqtt_port), version, client_id))
        return made[-1], made[-1].connect(**options)

    yield make
    for client in made:
        client.abort()


def test_sessions_can_have_quorum_queues(node, connect):
    options = {"clean": False, "session_expiry": 600}
    client, connack = connect("lasting", **options)
    assert connack.properties["session_expiry"] == 500
    assert client.subscribe("a", qos=2) == [2]
    [queue] = [q for q in http(node, "GET", "/queues/%2F")[1] if q["name"] == "mqtt-subscription-lastingqos1"]
    assert queue["type"] == "quorum" and queue["arguments"]["x-expires"] == 500_000
    for number in range(5):
        client.store("a", b"%d" % number, qos=2)
    held = [client.expect(mqtt.PUBLISH) for _ in range(3)]
    # A marker would not fit into the window. The queue's count follows its deliveries to the node.
    assert http(node, "GET", f"/queues/%2F/{queue['name']}")[1]["messages"] == 5
    client.ping()
    assert not client.held
    client.abort()
    again, connack = connect("lasting", **options)
    assert connack.present == 1
    got = again.messages(5)
    assert [one.payload for one in got] == [b"%d" % number for number in range(5)]
    assert [one.id for one in got[:3]] == [one.id for one in held]


def test_the_first_level_of_sparkplug_stays_one_word(node, connect):
    client, _ = connect()
    client.subscribe("spBv1.0/+/NBIRTH")
    other = amqp.Client(*node.address).login()
    other.channel(1)
    other.declare(1, "spark")
    other.call(1, "queue.bind", queue="spark", exchange="amq.topic", routing_key="spBv1___0.*.NBIRTH")
    client.publish("spBv1.0/g/NBIRTH", b"x")
    assert client.message().topic == "spBv1.0/g/NBIRTH"
    assert other.get(1, "spark", no_ack=True).routing_key == "spBv1___0.g.NBIRTH"
    other.close()


def test_what_is_forbidden_can_be_answered_without_a_disconnect(node, connect):
    assert http(node, "PUT", "/users/small", {"password": "p", "tags": ""})[0] == 201
    grant = {"configure": "^mqtt-", "write": "^mqtt-", "read": "^mqtt-"}
    assert http(node, "PUT", "/permissions/%2F/small", grant)[0] == 201
    client, _ = connect(user="small", password="p")
    assert client.subscribe("a") == [0x87]
    assert client.store("a", b"x") == 0x87
    client.ping()


def test_limits_are_kept(node, connect):
    client, connack = connect()
    assert connack.properties["maximum_packet_size"] == 2000
    assert [client.store(f"r/{number}", b"x", retain=1) for number in range(3)] == [0x10, 0x10, 0x97]
    assert client.store("r/1", b"changed", retain=1) == 0x10
    old, _ = connect("old", version=4)
    old.raw(b"\x33\x08\0\3r/2\0\x63x")
    assert old.store("not/retained", b"x") == 0 and not old.held
    assert client.store("r/0", b"", retain=1) == 0x10
    assert old.expect(mqtt.PUBACK).id == 0x63
    old.subscribe("r/2")
    assert old.message().payload == b"x"
    client.publish("a", b"x" * 2000)
    assert client.gone() == 0x95
    assert connect(user=None, password=None)[1].reason == 0x86


def test_packets_may_be_cut_anywhere_over_websocket(node, connect):
    web = websocket.WebSocket(node.web_mqtt_port, protocols=("mqtt",), kind=websocket.BINARY)
    client = mqtt.Client(None, client_id="web", transport=web).open()
    assert client.subscribe("web") == [0]
    packet = b"\x30\x09\0\3web\0abc"
    for part in (packet[:1], packet[1:4], packet[4:]):
        client.raw(part)
    assert client.message().payload == b"abc"
    protocols = [one["protocol"] for one in http(node, "GET", "/connections")[1]]
    assert "Web MQTT 5-0" in protocols


def test_a_text_frame_closes_an_mqtt_websocket(node):
    web = websocket.WebSocket(node.web_mqtt_port, protocols=("mqtt",), kind=websocket.TEXT)
    web.sendall(b"\x10\0")
    assert (web.recv(), web.close_code) == (b"", 1003)


def test_a_certificate_can_determine_the_client_identifier(binary, tmp_path):
    authority, port = Authority(tmp_path), free_port()
    certificate, key = authority.issue("server", "/CN=localhost")
    context = ssl.create_default_context(cafile=authority.path)
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    context.load_cert_chain(*authority.issue("device", "/CN=device", san="DNS:device-1"))
    cluster = Cluster(binary, tmp_path, size=1)
    cluster.nodes[0].options += [
        "--mqtts-listen", f"127.0.0.1:{port}", "--mqtt-client-id-from", "subject_alternative_name",
        "--tls-cert", str(certificate), "--tls-key", str(key), "--tls-ca", str(authority.path),
        "--tls-verify-peer", "true",
    ]  # fmt: skip
    with cluster:
        for client_id, reason in [("device-1", 0), ("device-2", 0x85)]:
            tls = context.wrap_socket(
                socket.create_connection(("127.0.0.1", port)), server_hostname="localhost"
            )
            with mqtt.Client(None, client_id=client_id, transport=tls) as client:
                assert client.connect().reason == reason
