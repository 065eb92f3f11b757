"""CONNECT, errors and the end of a connection."""

import socket
import ssl
import time

import pytest
from kit import stomp
from kit.http import http
from kit.wait import eventually


def test_the_best_common_version_is_spoken(raw):
    for accepted, version in ("1.0,1.2", "1.2"), ("1.1,1.0", "1.1"), ("1.0", "1.0"), (None, "1.0"):
        client = raw()
        client.send("STOMP", accept_version=accepted, login="guest", passcode="guest")
        connected = client.expect("CONNECTED")
        assert (connected["version"], connected["heart-beat"]) == (version, "0,0")
        assert connected["server"].startswith("RabbitMQ/4.") and connected["session"].startswith("session-")


def test_heart_beats_are_agreed_on_in_whole_seconds_and_kept(raw):
    client = raw()
    client.send("CONNECT", accept_version="1.2", login="guest", passcode="guest", heart_beat="500,1000")
    assert client.expect("CONNECTED")["heart-beat"] == "1000,1000"
    # The client keeps silent: what comes are the broker's signs of life, then the end.
    started = time.monotonic()
    client.expect_closed()
    assert client.beats >= 2 and time.monotonic() - started >= 2


def test_any_octet_is_a_sign_of_life(raw):
    client = raw()
    client.send("CONNECT", accept_version="1.2", login="guest", passcode="guest", heart_beat="1000,0")
    client.expect("CONNECTED")
    for _ in range(8):
        time.sleep(0.5)
        client.raw(b"\n")
    client.expect_quiet()


def test_a_client_that_is_refused_is_told_why_and_may_try_again(raw):
    client = raw()
    client.send("SEND", destination="/queue/a")
    assert client.expect_error("Illegal command") == "You must log in using CONNECT first"
    client.send("CONNECT", accept_version="3.0")
    assert client.expect_error("Version mismatch") == "Supported versions are 1.0,1.1,1.2\n"
    client.send("CONNECT", login="guest", passcode="wrong")
    assert client.expect_error("Bad CONNECT") == "Access refused for user 'guest'"
    client.send("CONNECT", login="guest", passcode="guest", host="nowhere")
    assert client.expect_error("Bad CONNECT") == "Virtual host 'nowhere' access denied"
    client.login()


def test_a_goodbye_is_answered_once_nothing_is_left(client, api, queue):
    client.subscribe("1", f"/queue/{queue}", durable="false")
    client.send("DISCONNECT", receipt="bye")
    assert client.expect("RECEIPT")["receipt-id"] == "bye"
    client.expect_closed()
    assert queue not in [one["name"] for one in api("GET", "/queues")]


def test_what_was_sent_counts_although_the_client_hangs_up_at_once(client, api, queue):
    client.send("SEND", b"x", destination=f"/queue/{queue}", receipt="1")
    client.stream.shutdown(socket.SHUT_WR)
    assert client.expect("RECEIPT")["receipt-id"] == "1"
    client.expect_closed()
    wanted = {"count": 1, "ackmode": "ack_requeue_false", "encoding": "auto"}
    assert len(api("POST", f"/queues/%2F/{queue}/get", wanted)) == 1


def test_the_same_id_twice_ends_the_connection(client, queue):
    client.subscribe("1", f"/queue/{queue}")
    client.send("SUBSCRIBE", id="1", destination=f"/queue/{queue}")
    told = client.expect_error("Duplicated subscription identifier")
    assert told == "A subscription identified by 'T_1' already exists."
    client.expect_closed()


@pytest.mark.parametrize(
    "octets",
    [b"SEND\nno colon\n\n\0", b"SEND\na:\\t\n\n\0", b"SEND\ncontent-length:9999999999\n\n", b"x" * (5 << 20)],
)
def test_what_is_no_frame_ends_only_its_connection(connect, octets):
    victim, bystander = connect(), connect()
    try:
        victim.raw(octets)
    except OSError:
        pass  # the broker has stopped reading
    else:
        victim.expect_error("Malformed frame")
        victim.expect_closed()
    bystander.expect_quiet()


def test_a_frame_before_the_login_is_small(raw):
    client = raw()
    client.raw(b"CONNECT\na:" + b"x" * 70_000)
    client.expect_error("Malformed frame")
    client.expect_closed()


def test_a_certificate_logs_in_whoever_gives_no_name(raw, node, authority):
    assert http(node, "PUT", "/users/device", {"password": "p", "tags": ""})[0] in (201, 204)
    everything = {"configure": ".*", "write": ".*", "read": ".*"}
    assert http(node, "PUT", "/permissions/%2F/device", everything)[0] in (201, 204)
    context = ssl.create_default_context(cafile=str(authority.path))
    context.load_cert_chain(*map(str, authority.issue("device", "/CN=device")))
    plain = stomp.Client.tcp(node.stomps_port).stream
    client = raw(context.wrap_socket(plain, server_hostname="localhost"))
    client.send("CONNECT", accept_version="1.2")
    client.expect("CONNECTED")
    shown = eventually(
        lambda: [one for one in http(node, "GET", "/connections")[1] if one["user"] == "device"],
        "the connection is listed",
    )
    assert (shown[0]["protocol"], shown[0]["ssl"]) == ("STOMP 1.2", True)


def test_a_frozen_consumer_is_closed_although_its_output_is_full(connect, client, api, queue):
    for _ in range(60):
        client.publish(f"/queue/{queue}", b"x" * 200_000)
    frozen = connect(heart_beat="1000,1000")
    frozen.send("SUBSCRIBE", id=1, destination=f"/queue/{queue}", ack="client-individual")

    def consumers():
        return api("GET", f"/queues/%2F/{queue}")["consumers"]

    eventually(lambda: consumers() == 1, "the consumer has started")
    eventually(lambda: consumers() == 0, "the silent consumer is closed")
