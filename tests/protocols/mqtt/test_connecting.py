"""The first packet, takeover, keep-alive, and how connections end."""

import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from kit import mqtt
from kit.http import http
from kit.wait import eventually


@pytest.fixture(scope="module")
def bob(nodes):
    """A user who may do everything in a virtual host of his own, and has no access to `/`."""
    assert http(nodes[0], "PUT", "/vhosts/v1")[0] in (201, 204)
    assert http(nodes[0], "PUT", "/users/bob", {"password": "secret", "tags": ""})[0] in (201, 204)
    grant = {"configure": ".*", "write": ".*", "read": ".*"}
    assert http(nodes[0], "PUT", "/permissions/v1/bob", grant)[0] in (201, 204)
    return {"user": "bob", "password": "secret"}


@pytest.mark.parametrize("version", [3, 4, 5])
def test_every_version_is_let_in(connect, name, version):
    client = connect(name, version)
    client.ping()
    client.disconnect()


def test_an_old_client_without_an_identifier_gets_no_lasting_session(mqtt_client):
    assert mqtt_client("", version=4).connect(clean=False).reason == 2


def test_a_client_without_an_identifier_gets_one_of_its_own(mqtt_client):
    given = [mqtt_client("").connect().properties["assigned_client_id"] for _ in range(2)]
    assert all(given) and given[0] != given[1]


def test_wrong_credentials_are_refused_after_a_while(mqtt_client, bob):
    attempts = [
        (4, {"password": "wrong"}, 4),
        (5, {"password": "wrong"}, 0x86),
        (5, {"user": None}, 0x86),
        (5, {**bob, "user": "nowhere:bob"}, 0x86),  # no such virtual host
        (5, bob, 0x87),  # no access to the default one
    ]
    began = time.monotonic()
    with ThreadPoolExecutor(len(attempts)) as pool:
        clients = [(mqtt_client("x", version), options) for version, options, _ in attempts]
        answers = pool.map(lambda one: one[0].connect(**one[1]).reason, clients)
    assert list(answers) == [reason for *_, reason in attempts]
    assert time.monotonic() - began >= 2.9


def test_a_user_name_can_begin_with_a_virtual_host(connect, nodes, bob, name):
    connect(name, user="v1:bob", password="secret")
    shown = http(nodes[0], "GET", "/connections")[1]
    [own] = [one for one in shown if one["client_properties"].get("client_id") == name]
    assert (own["vhost"], own["user"], own["protocol"]) == ("v1", "bob", "MQTT 5-0")


def test_a_second_client_with_the_identifier_replaces_the_first_on_any_node(connect, name):
    first = connect(name, node=0)
    second = connect(name, node=1)
    assert first.gone() == 0x8E
    third = connect(name, node=2)
    assert second.gone() == 0x8E
    third.ping()


def test_the_same_identifier_in_two_virtual_hosts_is_two_clients(connect, bob, name):
    first = connect(name)
    second = connect(name, user="v1:bob", password="secret")
    for client in (first, second):
        assert client.subscribe("a") == [0]
        client.ping()


def test_a_silent_client_is_closed_after_one_and_a_half_times_its_keep_alive(connect, name):
    began = time.monotonic()
    client = connect(name, keep_alive=2)
    assert client.gone() == 0x8D
    assert time.monotonic() - began >= 2.9


def test_any_packet_is_a_sign_of_life(connect, name):
    client = connect(name, keep_alive=1)
    for _ in range(6):
        time.sleep(0.5)
        client.publish(name, b"x")
    client.ping()


@pytest.mark.parametrize(
    "properties, reason",
    [
        ({"receive_maximum": 0}, 0x82),
        ({"maximum_packet_size": 0}, 0x82),
        ({"authentication_method": "SCRAM-SHA-1"}, 0x8C),
    ],
)
def test_properties_that_cannot_be_are_refused(mqtt_client, name, properties, reason):
    client = mqtt_client(name)
    assert client.connect(**properties).reason == reason
    client.gone()


def test_an_unknown_version_is_told_so(mqtt_client):
    client = mqtt_client("x", version=5)
    client.version = 6
    client.send(mqtt.CONNECT, 0, b"\0\4MQTT\x06\2\0\0\0\1x")
    client.version = 5
    assert client.expect(mqtt.CONNACK).reason == 0x84
    old = mqtt_client("x", version=4)
    old.send(mqtt.CONNECT, 0, b"\0\4MQTT\x02\2\0\0\0\1x")
    assert old.expect(mqtt.CONNACK).reason == 1


@pytest.mark.parametrize(
    "octets, reason",
    [
        (b"\x30\x03\0\1\xff", 0x81),
        (b"\x36\x05\0\1a\0\1", 0x81),
        (b"\x82\x04\0\1\0\0", 0x81),
        (b"\x10\x0e\0\4MQTT\5\2\0\0\0\0\1x", 0x82),
        (b"\x30\x80\x80\x80\x10", 0x95),
        (b"\x30\x07\0\3a/#\0x", 0x90),
        (b"\xf0\0", 0x82),
    ],
)
def test_hostile_octets_end_only_their_connection(connect, name, octets, reason):
    bystander = connect(name)
    hostile = connect()
    hostile.raw(octets)
    assert hostile.gone() == reason
    bystander.ping()


def test_what_comes_before_a_connect_is_not_answered(mqtt_client):
    client = mqtt_client()
    client.raw(b"GET / HTTP/1.1\r\n\r\n")
    client.expect(mqtt.CONNACK)
    client.gone()


def test_an_operator_closes_a_connection_and_its_will_is_published(connect, nodes, name):
    watcher = connect()
    watcher.subscribe(name)
    client = connect(name + "c", will=(name, b"gone"))

    def listed():
        shown = http(nodes[0], "GET", "/connections")[1]
        return [one for one in shown if one["client_properties"].get("client_id") == name + "c"]

    [own] = eventually(listed, "the connection is listed")
    path = own["name"].replace(" ", "%20").replace(">", "%3E")
    assert http(nodes[0], "DELETE", f"/connections/{path}")[0] == 204
    assert client.gone() == 0x98
    assert watcher.message().payload == b"gone"


def test_a_topic_alias_beyond_the_maximum_is_refused(connect, name):
    for alias, topic, reason in [(17, name, 0x94), (0, name, 0x94), (3, "", 0x82)]:
        client = connect()
        client.publish(topic, b"x", topic_alias=alias)
        assert client.gone() == reason, alias


def test_a_packet_above_the_limit_is_refused(connect):
    client = connect()
    client.raw(b"\x30" + mqtt.varint((16 << 20) + 1))
    assert client.gone() == 0x95
