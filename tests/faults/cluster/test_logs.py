"""What a node's log records about its clients and operators, on every protocol."""

import os
import re
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from kit import amqp, amqp10, mqtt, stomp, stream
from kit.cluster import Cluster, free_port
from kit.http import http
from kit.wait import eventually

pytestmark = pytest.mark.limit(300)


@pytest.fixture(scope="module")
def node(binary, tmp_path_factory):
    cluster = stream.speak_streams(mqtt.speak_mqtt(Cluster(binary, tmp_path_factory.mktemp("logs"), 1)))
    (node,) = cluster.nodes
    node.stomp_port = free_port()
    node.options += ["--stomp-listen", f"127.0.0.1:{node.stomp_port}", "--shards", "1"]
    with cluster:
        yield node


def add_user(node, name, write=".*"):
    assert http(node, "PUT", f"/users/{name}", {"password": "secret", "tags": "administrator"})[0] == 201
    permissions = {"configure": ".*", "write": write, "read": ".*"}
    assert http(node, "PUT", f"/permissions/%2F/{name}", permissions)[0] == 201


def lines(node, *words):
    return [line for line in node.log_path.read_text().splitlines() if all(word in line for word in words)]


def logged(node, *words):
    return eventually(lambda: lines(node, *words), f"the log has a line with {words}")


def test_errors_are_logged_with_their_client_on_every_protocol(node):
    add_user(node, "clumsy", write=r"^(?!amq\.topic$)")

    def expect(protocol, *words):
        client = f'protocol="{protocol}" from=127.0.0.1 user="clumsy" vhost="/" connection="127.0.0.1:'
        logged(node, "warren::client", client, *words)

    client = amqp.Client(*node.address).login("clumsy", "secret")
    client.channel(1)
    client.publish(1, "mis\x1bspelt", "key")
    client.expect("channel.close", 1)
    expect("amqp091", r"channel 1: basic.publish failed with 404 NOT_FOUND - no exchange 'mis\u{1b}spelt'")
    client.send(7, "basic.qos", prefetch_count=1)
    client.expect("connection.close", 0)
    expect("amqp091", "connection error: basic.qos failed with 504 CHANNEL_ERROR")
    client.abort()

    with amqp10.Connection(node.address) as connection:
        session = connection.login("clumsy", "secret").session()
        with pytest.raises(amqp10.Failed):
            session.receiver("/queues/absent")
        assert http(node, "PUT", "/queues/%2F/declared", {"durable": True})[0] == 201
        session.manage("PUT", "/queues/declared", {"arguments": {"x-max-length": 1}})
    expect("amqp10", "refused link", "absent")
    expect("amqp10", "management request refused", "inequivalent arg")

    text = stomp.Client.tcp(node.stomp_port).login(login="clumsy", passcode="secret")
    text.send("SEND", destination="/nowhere/at-all")
    text.expect("ERROR")
    expect("stomp", "sent an ERROR frame", "/nowhere/at-all")
    text.send("SEND", destination="/exchange/absent/key")
    text.expect("ERROR")
    expect("stomp", "sent an ERROR frame", "no exchange 'absent'")
    text.abort()

    with mqtt.Client(("127.0.0.1", node.mqtt_port), client_id="sensor") as device:
        device.open(user="clumsy", password="secret").publish("forbidden", qos=1)
        device.gone()
    expect("mqtt", "MQTT client 'sensor'", "amq.topic")

    with stream.Connection(("127.0.0.1", node.stream_port)) as connection:
        connection.login(user="clumsy", password="secret")
        with pytest.raises(stream.Refused):
            connection.publisher("absent")
    expect("stream", "stream request refused", "absent")


def test_a_repeated_error_is_counted_and_hides_no_other_error(node):
    add_user(node, "looping")
    client = amqp.Client(*node.address).login("looping", "secret")
    for number in range(1, 201):
        client.channel(number)
        client.send(number, "basic.ack", delivery_tag=number)
        client.expect("channel.close", number)
    client.channel(201)
    client.send(201, "queue.declare", queue="absent", passive=True)
    client.expect("channel.close", 201)
    client.abort()
    logged(node, 'user="looping"', "queue.declare failed with 404")

    def total():
        counts = [int(line.split("left_out=")[1]) for line in lines(node, "suppressed further client errors")]
        return counts and sum(counts) + len(lines(node, 'user="looping"', "unknown delivery tag"))

    eventually(lambda: total() == 200, "every error is logged or counted")


def test_logins_are_audited_on_every_protocol(node):
    add_user(node, "visitor")
    amqp.Client(*node.address).login("visitor", "secret").close()
    stomp.Client.tcp(node.stomp_port).login(login="visitor", passcode="secret").abort()
    amqp10.Connection(node.address).login("visitor", "secret").close()
    mqtt.Client(("127.0.0.1", node.mqtt_port)).open(user="visitor", password="secret").disconnect()
    stream.Connection(("127.0.0.1", node.stream_port)).login(user="visitor", password="secret").close()
    for protocol in "amqp091", "stomp", "amqp10", "mqtt", "stream":
        (line,) = logged(
            node, f'warren::audit: logged in protocol="{protocol}" from=127.0.0.1 user="visitor"'
        )
        assert line.endswith('vhost="/"')

    probe = amqp.Client(*node.address)
    probe.start()
    probe.start_ok("visitor", "secret")
    probe.expect("connection.tune", 0)
    probe.abort()
    login = 'logged in protocol="amqp091" from=127.0.0.1 user="visitor"'
    eventually(lambda: len(lines(node, login)) == 2, "a login that opens no vhost is logged")

    login = 'logged in protocol="http" from=127.0.0.1 user="visitor"'
    for _ in range(3):
        assert http(node, "GET", "/overview", user="visitor:secret")[0] == 200
    assert len(lines(node, login)) == 1
    form = {"name": "visitor", "password": "secret"}
    assert http(node, "POST", "/session", form, headers={"x-warren-pages": "1"})[0] == 200
    assert len(lines(node, login)) == 2


def test_exports_and_every_access_to_messages_are_audited(node):
    add_user(node, "curious")
    client = amqp.Client(*node.address).login()
    client.confirm_channel(1)
    for queue in "cards", "other":
        client.declare(1, queue, durable=True, arguments={"x-history-ttl": 600_000})
    client.publish_confirmed(1, "", "cards", b"private", b"private", b"private")
    client.close()
    cards = "/warren/queues/%2F/cards"
    position = http(node, "GET", f"{cards}/messages")[1]["messages"][0]["position"]
    move = {"to": {"routing_key": "other"}, "search": "private"}
    get = {"count": 5, "ackmode": "ack_requeue_false", "encoding": "auto"}
    for method, path, body, message, what in [
        ("GET", "/definitions", None, "read", ""),
        ("GET", "/users", None, "read", ""),
        ("GET", f"{cards}/messages?search=private", None, "read", "3 messages"),
        ("DELETE", f"{cards}/messages/{position}", None, "changed", "1 messages deleted"),
        (
            "POST",
            f"{cards}/move",
            move,
            "changed",
            "2 messages moved to exchange '' with routing key 'other'",
        ),
        ("GET", f"{cards}/history", None, "read", " entries"),
        ("POST", "/queues/%2F/other/get", get, "changed", "2 messages fetched with ack_requeue_false"),
    ]:
        assert http(node, method, path, body, user="curious:secret")[0] < 300, path
        (line,) = lines(node, f'user="curious" request="{method} /api{path.split("?")[0]}"')
        assert f"warren::audit: {message} " in line and what in line
    assert not lines(node, "warren::audit", "private")


def test_the_admin_socket_is_audited_with_the_callers_uid(node):
    assert http(node, "PUT", "/queues/%2F/local", {"durable": True})[0] == 201
    for command, message in ("add_vhost", "changed"), ("delete_queue", "queue deleted"):
        arguments = [node.cluster.binary, "rabbitmqctl", "--data-dir", node.data_path, command, "local"]
        subprocess.run(arguments, check=True, capture_output=True)
        (line,) = logged(node, f'warren::audit: {message} protocol="http" uid=', "local")
        assert re.search(rf" uid={os.getuid()} ", line)


def test_wrong_passwords_are_refused_late_on_every_protocol_and_lock_nobody_out(node):
    add_user(node, "target")

    def over_amqp():
        client = amqp.Client(*node.address)
        client.start()
        client.start_ok("target", "guess")
        assert client.expect("connection.close", 0).reply_code == 403
        client.abort()

    def over_mqtt():
        with mqtt.Client(("127.0.0.1", node.mqtt_port)) as device:
            assert device.connect(user="target", password="guess").reason != 0

    def over_stomp():
        client = stomp.Client.tcp(node.stomp_port)
        client.send("CONNECT", login="target", passcode="guess")
        client.expect_error("Bad CONNECT")
        client.abort()

    def over_http():
        assert http(node, "GET", "/whoami", user="target:guess")[0] == 401

    def over_the_ui():
        form = {"name": "target", "password": "guess"}
        assert http(node, "POST", "/session", form, headers={"x-warren-pages": "1"})[0] == 401

    def duration(guess):
        started = time.monotonic()
        guess()
        return time.monotonic() - started

    def failures():
        attempts = http(node, "GET", f"/auth/attempts/{node.name}/source")[1]
        return sum(one["auth_attempts_failed"] for one in attempts if one["username"] == "target")

    for count in range(30):
        impatient = amqp.Client(*node.address)
        impatient.start()
        impatient.start_ok("target", "guess")
        eventually(lambda count=count: failures() > count, "the guess is counted before it is refused")
        impatient.abort()
    with ThreadPoolExecutor(5) as pool:
        durations = pool.map(duration, [over_amqp, over_mqtt, over_stomp, over_http, over_the_ui])
        amqp.Client(*node.address).login("target", "secret").close()
        assert http(node, "GET", "/whoami", user="target:secret")[0] == 200
        # A busy machine can only make these longer.
        assert min(durations) >= 1


def test_parallel_connections_get_no_more_guesses(node):
    add_user(node, "hunted")

    def guess(_):
        assert http(node, "GET", "/whoami", user="hunted:guess")[0] in (401, 503)

    with ThreadPoolExecutor(40) as pool:
        list(pool.map(guess, range(10)))
        started = time.monotonic()
        list(pool.map(guess, range(40)))
        # Ten per second, and then the delay of the last refusal. A busy machine can only make this longer.
        assert time.monotonic() - started >= 4
    assert http(node, "GET", "/whoami", user="hunted:secret")[0] == 200
