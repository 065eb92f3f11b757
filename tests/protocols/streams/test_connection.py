"""The handshake, heartbeats, closing, and metadata."""

import struct
import time

import pytest
from kit.faketime import Clock
from kit.stream import plain
from kit.stream_codec import NO_LEADER, Code, Key, blob, string
from kit.wait import eventually

from .checks import assert_usable, refused


def test_the_server_names_itself_and_its_mechanisms(raw):
    client = raw().greet(product="tests")
    properties = client.server_properties
    assert properties.keys() >= {"product", "version", "cluster_name", "platform", "copyright", "information"}
    # Clients enable filters by this version.
    assert tuple(map(int, properties["version"].split(".")[:2])) >= (3, 13)
    assert set(client.mechanisms) == {"PLAIN", "AMQPLAIN", "ANONYMOUS"}


def test_tune_follows_authentication_without_a_request(raw):
    """Statement 1."""
    client = raw().greet()
    client.authenticate()
    tune = client.expect(Key.TUNE)
    assert (tune.is_response, tune.version, tune.frame_max, tune.heartbeat) == (False, 1, 1048576, 60)


@pytest.mark.parametrize("key", [0x0014, 0x8014])
def test_the_response_to_tune_may_have_either_key(raw, key):
    client = raw().greet()
    client.authenticate()
    client.expect(Key.TUNE)
    client.send(key, struct.pack(">II", 0, 0))
    client.open()
    assert_usable(client)


@pytest.mark.warren_only("RabbitMQ closes the connection after SaslHandshake")
def test_peer_properties_are_optional(raw):
    client = raw()
    client.request(Key.SASL_HANDSHAKE)
    client.authenticate()
    client.tune()
    client.open()


def test_amqplain_and_anonymous_log_in(connect):
    table = b"\5LOGINS" + blob(b"guest") + b"\x08PASSWORDS" + blob(b"guest")
    assert_usable(connect(mechanism="AMQPLAIN", data=table))
    assert_usable(connect(mechanism="ANONYMOUS", data=b""))


def test_a_failed_login_is_delayed_and_does_not_block_others(raw, connect, nodes, api, name, user, vhost):
    """Statements 2 and 3. The cases share one test so that their delays overlap."""
    api("PUT", f"/vhost-limits/{vhost}/max-connections", {"value": 0})
    no_access = user(vhost=vhost)
    began, waiting = time.monotonic(), []
    for login in plain("guest", "wrong"), plain(name("users"), "secret"):
        client = raw(nodes[0]).greet()
        number = client.ask(Key.SASL_AUTHENTICATE, string("PLAIN"), blob(login))
        waiting.append((client, number, Code.AUTHENTICATION_FAILED))
    for credentials, wanted in ({}, "missing"), (no_access, "/"), ({}, vhost):
        client = raw(nodes[0]).greet()
        client.authenticate(**credentials)
        client.tune()
        waiting.append((client, client.ask(Key.OPEN, string(wanted)), Code.VHOST_REFUSED))
    assert_usable(connect(nodes[0]))
    for client, number, code in waiting:
        assert client.response(number).code == code
        assert time.monotonic() - began > 2.5
        assert client.eof() == []


@pytest.mark.parametrize(
    "mechanism, data, code", [("SCRAM-SHA-1", b"x", Code.UNKNOWN_MECHANISM), ("PLAIN", b"x", Code.SASL_ERROR)]
)
def test_an_unusable_sasl_request_ends_the_connection(raw, mechanism, data, code):
    client = raw().greet()
    with refused(code):
        client.authenticate(mechanism=mechanism, data=data)
    assert client.eof() == []


def test_a_stalled_handshake_times_out(request, external, raw):
    if external:
        [node] = external
    else:
        [node] = request.getfixturevalue("own_cluster")(1, "--handshake-timeout-ms", "600000").nodes
        clock = Clock(node)
        node.cluster.start()
    silent, greeted, tuned = raw(node), raw(node).greet(), raw(node).greet()
    tuned.authenticate()
    tuned.tune()

    def are_closed():
        if not external:
            clock.advance(601)
        return [client.eof(timeout_s=0.5) for client in (silent, greeted, tuned)] == [[], [], []]

    # The Tune frame has no response, and restarts the timer when the node reads it.
    eventually(are_closed, "the connections are closed without a frame")


def test_virtual_hosts_are_separate(connect, stream, vhost):
    with refused(Code.NO_STREAM):
        connect(vhost=vhost).publisher(stream)


def test_command_versions_are_listed_in_order(client):
    keys = [1, 2, 5, 6, 7, *range(9, 16), *range(22, 26), *range(28, 32)]
    assert client.exchange_versions() == [(key, 1, 2 if key == Key.PUBLISH else 1) for key in keys]


def test_metadata_names_the_address_of_open(connect, nodes, stream):
    """Statement 4. Each node names itself in every role, so a client never needs a second address."""
    for node in nodes:
        client = connect(node)
        address = client.opened["advertised_host"], int(client.opened["advertised_port"])
        assert address == ("127.0.0.1", node.stream_port)
        response = client.metadata(stream)
        [(listed, code, leader, replicas)] = response.streams
        assert (listed, code, replicas) == (stream, Code.OK, [leader] * (len(nodes) - 1))
        assert response.brokers == {leader: address}


def test_metadata_has_a_code_for_each_distinct_stream(client, stream, name, channel):
    """Statement 9."""
    missing, queue = name(), name()
    channel.declare(1, queue, durable=True)
    listed = client.metadata(missing, stream, queue, stream).streams
    assert sorted(one[0] for one in listed) == sorted([missing, stream, queue])
    assert (missing, Code.NO_STREAM, NO_LEADER, []) in listed
    assert (queue, Code.NO_STREAM, NO_LEADER, []) in listed


def test_pipelined_requests_get_their_own_responses(client, stream):
    names = [stream, "missing"] * 20
    numbers = [client.ask(Key.STREAM_STATS, string(one)) for one in names]
    assert [client.response(number).code for number in numbers] == [Code.OK, Code.NO_STREAM] * 20


def test_close_is_acknowledged(client):
    client.request(Key.CLOSE, struct.pack(">H", Code.OK), string("done"))
    assert client.eof() == []


def test_heartbeats_keep_a_connection_alive_and_silence_ends_it(connect):
    silent, alive, disabled = connect(heartbeat=1), connect(heartbeat=1), connect(heartbeat=0)

    def is_dropped():
        alive.send(Key.HEARTBEAT)
        return silent.eof(timeout_s=0.2) == []

    eventually(is_dropped, "the silent connection is closed without a frame")
    assert_usable(alive)
    assert_usable(disabled)
    assert silent.heartbeats and alive.heartbeats and not disabled.heartbeats


def test_an_operator_can_close_a_connection(connect, api, name):
    label = name()
    client = connect(properties={"connection_name": label})

    def find():
        listed = api("GET", "/connections")
        return [one for one in listed if one.get("client_properties", {}).get("connection_name") == label]

    [connection] = eventually(find, "the connection is listed", every_s=0.3)
    assert connection["protocol"] == "stream"
    api("DELETE", "/connections/" + connection["name"].replace(" ", "%20").replace(">", "%3E"))
    assert client.eof() == []
