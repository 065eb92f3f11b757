"""The HTTP backend in a chain, and behind the cache.

"Statement N" in a docstring is a testable statement of the authentication reference. With
`RABBITMQ_HTTP_AUTH=AMQP,HTTP,SERVICE`, a list of ports, they run against RabbitMQ 4.3 on this host instead.
It needs `PLAIN` or `CACHED` as its configuration, and `AuthServer.settings` for the port SERVICE.
"""

import contextlib
import os
import time
from types import SimpleNamespace

import pytest
from kit import amqp, amqp10, mqtt, stomp, stream
from kit.amqp10_codec import message
from kit.auth_server import DROP, HANG, AuthServer
from kit.http import http
from kit.stream_codec import Code, Key
from kit.wait import eventually

from .oauth2_broker import unique, warren

RABBITMQ = os.environ.get("RABBITMQ_HTTP_AUTH")
warren_only = pytest.mark.skipif(bool(RABBITMQ), reason="needs its own node, or behavior that RabbitMQ lacks")

PLAIN = """
auth_backends.1 = http
auth_backends.2 = internal
auth_http.request_timeout = 3000
auth_http.authorization_failure_disclosure = true
"""
CACHED = """
auth_backends.1 = cache
auth_backends.2 = internal
auth_cache.cached_backend = http
auth_cache.cache_ttl = 600000
auth_http.http_method = post
auth_http.request_timeout = 600000
"""


@contextlib.contextmanager
def broker(request, directory, settings):
    ports = [int(port) for port in RABBITMQ.split(",")] if RABBITMQ else [0]
    with AuthServer(ports[-1]) as service:
        if RABBITMQ:
            yield SimpleNamespace(address=("127.0.0.1", ports[0]), http_port=ports[1], service=service)
            return
        with warren(request.getfixturevalue("binary"), directory, settings + service.settings()) as node:
            node.service = service
            yield node


@pytest.fixture(scope="module")
def node(request, tmp_path_factory):
    with broker(request, tmp_path_factory.mktemp("plain"), PLAIN) as node:
        yield node


@pytest.fixture(scope="module")
def cached(request, tmp_path_factory):
    with broker(request, tmp_path_factory.mktemp("cached"), CACHED) as node:
        yield node


def connect(node, user, password="secret"):
    client = amqp.Client(*node.address).login(user, password)
    client.confirm_channel(1)
    return client


def logs_in(node, user, password):
    client = amqp.Client(*node.address)
    client.start()
    client.start_ok(user, password)
    reply = client.recv()
    client.abort()
    assert reply.name == "connection.tune" or reply.reply_code == 403, reply
    return reply.name == "connection.tune"


def add_internal_user(node, name, password):
    assert http(node, "PUT", f"/users/{name}", {"password": password, "tags": "impersonator"})[0] < 300
    everything = dict.fromkeys(("configure", "write", "read"), ".*")
    assert http(node, "PUT", f"/permissions/%2F/{name}", everything)[0] < 300


def deny(*words, reason=""):
    """A rule that denies the checks that have all of these words among their parameters."""
    return lambda _, parameters: f"deny {reason}" if set(words) <= set(parameters.values()) else "allow"


def refusal(client, channel=1):
    closed = client.expect("channel.close", channel, reply_code=403)
    client.send(channel, "channel.close-ok")
    return closed.reply_text.removeprefix("ACCESS_REFUSED - ")


def test_a_user_gets_nothing_from_an_internal_user_of_the_same_name(node):
    """Statement 3."""
    user, queue = node.service.add_user(unique(), check=deny("configure")), unique()
    add_internal_user(node, user, "internal")
    client = connect(node, user)
    client.send(1, "queue.declare", queue=queue, exclusive=True)
    assert refusal(client) == f"configure access to queue '{queue}' in vhost '/' refused for user '{user}'"
    client.confirm_channel(2)
    client.publish(2, "amq.fanout", "", user_id="guest")
    client.expect("channel.close", 2, reply_code=406)
    connect(node, user, "internal").declare(1, queue, exclusive=True)


def test_tags_come_from_the_response(node):
    """Statement 22."""
    user = node.service.add_user(unique(), tags="administrator")
    status, body = http(node, "GET", "/whoami", user=f"{user}:secret")
    assert (status, body["name"], body["tags"]) == (200, user, ["administrator"])


@pytest.mark.parametrize("failure", [500, HANG, DROP, "<html>"], ids=["500", "hang", "drop", "html"])
def test_a_failure_at_login_moves_on_to_the_next_backend(node, failure):
    """Statement 23."""
    add_internal_user(node, user := unique(), "internal")
    node.service.users[user] = lambda *_: failure
    assert logs_in(node, user, "internal")
    assert node.service.calls(user, "user")
    assert failure is HANG or not logs_in(node, user, "other")


def test_a_failed_check_grants_nothing(node):
    user = node.service.add_user(unique(), check=lambda path, _: "allow" if path == "vhost" else 503)
    client = connect(node, user)
    client.publish(1, "", "q")
    assert refusal(client).startswith(
        f"write access to exchange 'amq.default' in vhost '/' refused for user '{user}', "
        "backend rabbit_auth_backend_http returned an error: "
    )


def test_a_reason_is_disclosed_if_that_is_enabled(node):
    """Statement 24."""
    client = connect(node, user := node.service.add_user(unique(), check=deny("queue", reason="because")))
    client.send(1, "queue.declare", queue="q")
    assert refusal(client).endswith(f"for user '{user}' by backend rabbit_auth_backend_http: because")


def test_a_topic_publish_checks_the_exchange_and_then_the_key(node):
    """Statement 25."""
    user = node.service.add_user(unique(), password="p&ss w=rd", tags="a b", check=deny("no"))
    client = connect(node, user, "p&ss w=rd")
    client.publish_confirmed(1, "amq.topic", "a&b=ü", b"1", b"2")
    common = {"username": user, "vhost": "/", "tags": "a b"}
    write = common | {"name": "amq.topic", "permission": "write"}
    variables = {"variable_map.username": user, "variable_map.vhost": "/"}
    assert node.service.calls(user)[:4] == [
        ("user", {"username": user, "password": "p&ss w=rd"}),
        ("vhost", common | {"ip": "127.0.0.1"}),
        ("resource", write | {"resource": "exchange"}),
        ("topic", write | variables | {"resource": "topic", "routing_key": "a&b=ü"}),
    ]
    client.publish(1, "amq.topic", "no")
    assert refusal(client).startswith("write access to topic 'no' in exchange 'amq.topic'")


def test_behind_the_cache_only_refusals_are_requested_again(cached):
    """Statement 29."""
    user = cached.service.add_user(unique())
    for _ in range(2):
        connect(cached, user).publish_confirmed(1, "amq.topic", "key", b"")
        assert not logs_in(cached, user, "wrong")
    calls = [(path, parameters.get("password")) for path, parameters in cached.service.calls(user)]
    assert calls.count(("user", "wrong")) == 2
    assert [path for path, _ in calls if path != "user"] == ["vhost", "resource", "topic"]
    assert calls[-2:] == [("user", "wrong")] * 2


def test_behind_the_cache_a_reason_is_hidden_by_default(cached):
    """Statement 24."""
    client = connect(cached, user := cached.service.add_user(unique(), check=deny("queue", reason="because")))
    client.send(1, "queue.declare", queue="q")
    assert refusal(client) == f"configure access to queue 'q' in vhost '/' refused for user '{user}'"


@warren_only
def test_hung_requests_delay_no_other_user(cached):
    """Statement 30. These requests never time out."""
    hung = [unique() for _ in range(40)]
    clients = [amqp.Client(*cached.address) for _ in hung]
    for user, client in zip(hung, clients, strict=True):
        cached.service.users[user] = lambda *_: HANG
        client.start()
        client.start_ok(user, "secret")
    eventually(lambda: all(map(cached.service.calls, hung)), "all requests hang")
    for user, password in (cached.service.add_user(unique()), "secret"), ("guest", "guest"):
        connect(cached, user, password).publish_confirmed(1, "amq.topic", "key", b"")
    for client in clients:
        client.abort()


@warren_only
def test_a_running_publisher_survives_an_outage_but_not_a_revocation(node):
    verdict = ["allow"]
    user = node.service.add_user(unique(), check=lambda *_: verdict[0])
    client = connect(node, user)
    client.publish_confirmed(1, "amq.fanout", "", b"")
    verdict[0] = 503
    while len(node.service.calls(user, "resource")) < 2:
        client.publish_confirmed(1, "amq.fanout", "", b"")
        time.sleep(0.02)
    client.publish_confirmed(1, "amq.fanout", "", b"")
    verdict[0] = 403
    eventually(
        lambda: client.publish(1, "amq.fanout", "") or client.recv().name == "channel.close", "refused"
    )


@warren_only
def test_publishes_keep_their_order_while_keys_are_checked_and_the_client_leaves(node):
    consumer = connect(node, "guest", "guest")
    consumer.declare(1, queue := unique(), exclusive=True)
    consumer.call(1, "queue.bind", queue=queue, exchange="amq.topic", routing_key=f"{queue}.#")
    consumer.consume(1, queue, no_ack=True)
    bodies = [b"%d" % number for number in range(200)]
    client = amqp.Client(*node.address).login(node.service.add_user(unique()), "secret")
    client.channel(1)
    for number, body in enumerate(bodies):
        client.publish(1, "amq.topic", f"{queue}.{number % 50}", body)
    client.close()
    assert [delivery.body for delivery in consumer.deliveries(200)] == bodies


@warren_only
def test_a_transaction_is_authorized(node):
    client = amqp.Client(*node.address).login(node.service.add_user(unique(), check=deny("no")), "secret")
    client.channel(1)
    client.declare(1, queue := unique(), exclusive=True)
    client.call(1, "queue.bind", queue=queue, exchange="amq.topic", routing_key=queue)
    client.call(1, "tx.select")
    client.publish(1, "", queue, b"1")
    client.publish(1, "amq.topic", queue, b"2")
    client.call(1, "tx.commit")
    assert client.get_all(1, queue) == [b"1", b"2"]
    client.publish(1, "amq.topic", queue, headers={"CC": ["no"]})
    assert refusal(client).startswith("write access to topic 'no'")


@warren_only
def test_mqtt_sends_the_client_id_and_checks_retained_messages_and_wills(node):
    topic, address = unique(), ("127.0.0.1", node.mqtt_port)
    user = node.service.add_user(unique(), check=deny(f"{topic}.no"))
    add_internal_user(node, user, "internal")
    watcher = mqtt.Client(address, 5, unique()).open(user=user, password="secret")
    watcher.subscribe(f"{topic}/#")
    for name in "no", "yes":
        client = mqtt.Client(address, 5, name).open(
            user=user, password="secret", will=(f"{topic}/{name}", "gone")
        )
        client.publish(f"{topic}/{name}", b"retained", qos=1, retain=1)
        reply = client.recv()
        assert (reply.kind, reply.reason) == {"no": (mqtt.DISCONNECT, 0x87), "yes": (mqtt.PUBACK, 0)}[name]
        client.abort()
    received = [(packet.topic, packet.payload) for packet in watcher.messages(2)]
    assert received == [(f"{topic}/yes", b"retained"), (f"{topic}/yes", b"gone")]
    login = {"username": user, "password": "secret", "vhost": "/", "client_id": "yes"}
    assert login in node.service.calls(user, "user")
    assert node.service.calls(user, "topic")[-1]["variable_map.client_id"] == "yes"
    # A client's earlier will is published or cancelled before its next CONNACK.
    mqtt.Client(address, 5, "no").open(user=user, password="secret").disconnect()
    watcher.expect_no_message(f"{topic}/yes")


@warren_only
def test_amqp10_and_stomp_check_each_key(node):
    user = node.service.add_user(unique(), check=deny("no"))
    session = amqp10.Connection(node.address).login(user, "secret").session()
    assert session.sender("/exchanges/amq.topic/yes").publish(message(b"")).kind in ("accepted", "released")
    session.sender("/exchanges/amq.topic/no").send(message(b""))
    assert session.ended().condition == "amqp:unauthorized-access"
    client = stomp.Client.tcp(node.stomp_port).login(login=user, passcode="secret")
    client.publish("/topic/yes")
    client.send("SEND", destination="/topic/no")
    client.expect_error("access_refused")


@warren_only
def test_stream_clients_are_checked_for_requests_and_stored_offsets(node):
    address = ("127.0.0.1", node.stream_port)
    owner = stream.Connection(address).login()
    allowed, denied = owner.create(unique()), owner.create(unique())
    user = node.service.add_user(unique(), check=deny(denied))
    client = stream.Connection(address).login(user=user, password="secret")
    client.store_offset("c", denied, 1)
    client.store_offset("c", allowed, 1)
    client.store_offset("c", allowed, 2)
    assert client.query_offset("c", allowed) == 2
    client.publisher(allowed).store(b"a")
    assert client.subscribe(allowed).take(1) == [b"a"]
    for request, code in (
        (client.publisher, Code.ACCESS_REFUSED),
        (lambda name: owner.query_offset("c", name), Code.NO_OFFSET),
    ):
        with pytest.raises(stream.Refused) as refused:
            request(denied)
        assert refused.value.code == code


@warren_only
def test_an_idle_stream_publisher_and_link_do_not_depend_on_the_backend(node):
    verdict = ["allow"]
    user = node.service.add_user(unique(), check=lambda *_: verdict[0])
    client = stream.Connection(("127.0.0.1", node.stream_port)).login(user=user, password="secret")
    publisher = client.publisher(name := client.create(unique()), "p")
    sender = amqp10.Connection(node.address).login(user, "secret").session().sender(f"/queues/{name}")
    channel = connect(node, user)
    channel.publish_confirmed(1, "", name, b"")
    verdict[0] = 503
    # Other grants lapse after 5 s without use.
    time.sleep(5.1)
    channel.publish(1, "", name)
    assert "returned an error" in refusal(channel)
    publisher.store(b"a")
    sender.store(message(b"b"))


@warren_only
def test_acks_behind_a_hung_check_are_not_lost_when_the_connection_ends(node):
    user = node.service.add_user(unique(), check=lambda path, _: HANG if path == "topic" else "allow")
    owner = connect(node, "guest", "guest")
    owner.declare(1, queue := unique(), durable=True)
    owner.publish_confirmed(1, "", queue, b"a")
    client = connect(node, user)
    tag = client.get(1, queue).delivery_tag
    ack = amqp.frame(amqp.FRAME_METHOD, 1, amqp.encode_method("basic.ack", delivery_tag=tag))
    client.send_bytes(b"".join(client.publish_bytes(1, "amq.topic", f"{key}") for key in range(400)) + ack)
    eventually(lambda: len(node.service.calls(user, "topic")) > 1, "several checks hang at once")
    client.abort()
    eventually(lambda: owner.ready(1, queue) == 1, "the refused publish discards the ack, and requeues")


@warren_only
def test_a_client_whose_will_cannot_be_checked_is_refused(node):
    address, topic = ("127.0.0.1", node.mqtt_port), unique()
    user = node.service.add_user(unique(), check=lambda path, _: 503 if path == "topic" else "allow")
    connack = mqtt.Client(address, 5, unique()).connect(user=user, password="secret", will=(topic, "gone"))
    assert connack.reason == 0x88


@warren_only
def test_a_token_as_the_user_name_is_not_logged(binary, tmp_path):
    """It has its own node, because a node logs only the first few refusals from an address."""
    with warren(binary, tmp_path, "") as node:
        assert not logs_in(node, "eyJhbGciOiJub25lIn0.e30.c2lnbmF0dXJl", "x")
        eventually(lambda: "(a token)" in node.log_path.read_text(), "the refusal is logged")
        assert "c2lnbmF0dXJl" not in node.log_path.read_text()


@warren_only
def test_no_password_is_logged(node):
    for number, response in enumerate(("allow", "deny wrong password: hunter2x", 500, DROP, "hunter2x")):
        node.service.users[user := unique()] = lambda *_, response=response: response
        assert logs_in(node, user, "hunter2x") == (number == 0)
    log = node.log_path.read_text()
    assert "authentication backend failed" in log
    assert "hunter2x" not in log


@warren_only
def test_a_fault_postpones_the_resumption_of_an_mqtt_session(node):
    user, address = node.service.add_user(unique()), ("127.0.0.1", node.mqtt_port)
    options = {"user": user, "password": "secret", "clean": False, "session_expiry": 60}
    owner = mqtt.Client(address, 5, user).open(**options)
    assert owner.subscribe("a/#", qos=1) == [1]
    owner.disconnect()
    node.service.add_user(user, check=lambda path, _: 503 if path == "topic" else "allow")
    assert mqtt.Client(address, 5, user).connect(**options).reason == 0x88
    node.service.add_user(user)
    mqtt.Client(address, 5, user).open(**options).disconnect()


@warren_only
def test_a_stream_publisher_survives_an_outage_but_not_a_revocation(node):
    verdicts = {}
    user = node.service.add_user(unique(), check=lambda _, sent: verdicts.get(sent.get("name"), "allow"))
    client = stream.Connection(("127.0.0.1", node.stream_port)).login(user=user, password="secret")
    names = client.create(unique()), client.create(unique())
    kept, revoked = map(client.publisher, names)
    verdicts.update(zip(names, (503, (401, "deny")), strict=True))
    before = len(node.service.calls(user, "resource"))
    # A message that is in flight at the revocation gets no outcome of its own.
    eventually(lambda: revoked.send(b"a") and client.expect(Key.METADATA_UPDATE, 0.2), "the revocation")
    [late] = revoked.send(b"a")
    refusal = late, Code.NO_PUBLISHER
    client.wait(lambda one: one.key == Key.PUBLISH_ERROR and refusal in one.outcomes)
    assert {sent["name"] for sent in node.service.calls(user, "resource")[before:]} == set(names)
    kept.store(b"b")


@warren_only
@pytest.mark.parametrize("status", [301, 302, 307, 308])
def test_a_redirect_is_followed_only_within_the_origin(cached, status):
    def log_in_through(location):
        user, redirect = unique(), (status, "", ("Location", location))
        cached.service.users[user] = lambda path, _: "allow" if path == "user/" else redirect
        return logs_in(cached, user, "secret"), len(cached.service.calls(user))

    assert log_in_through("/user/") == (True, 2)
    assert log_in_through(f"http://127.0.0.1:{cached.service.port}/user/") == (True, 2)
    assert log_in_through(f"http://localhost:{cached.service.port}/user/") == (False, 1)
    assert log_in_through("/user") == (False, 6)


@warren_only
def test_each_protocol_sends_rabbitmqs_login_parameters(cached):
    def extra_parameters(log_in):
        log_in(user := cached.service.add_user(unique(), tags="management"))
        sent = dict(cached.service.calls(user, "user")[0])
        assert (sent.pop("username"), sent.pop("password")) == (user, "secret")
        return sent

    streams = ("127.0.0.1", cached.stream_port)
    for log_in, expected in [
        (lambda user: amqp10.Connection(cached.address).login(user, "secret"), {}),
        (lambda user: stream.Connection(streams).login(user=user, password="secret"), {}),
        (
            lambda user: stomp.Client.tcp(cached.stomp_port).login(login=user, passcode="secret"),
            {"vhost": "/"},
        ),
        (lambda user: http(cached, "GET", "/exchanges/%2F", user=f"{user}:secret"), {"vhost": "/"}),
        (lambda user: http(cached, "GET", "/exchanges/missing", user=f"{user}:secret"), {}),
        (lambda user: http(cached, "GET", "/whoami", user=f"{user}:secret"), {}),
    ]:
        assert extra_parameters(log_in) == expected


@warren_only
def test_a_backend_fault_is_not_stored_as_a_denial_of_a_link(node):
    source, target, path = unique(), unique(), f"/parameters/shovel/%2F/{unique()}"
    shovel = {"src-uri": "amqp://", "src-queue": source, "dest-uri": "amqp://", "dest-queue": target}

    def define(response):
        def check(_, parameters):
            # The shovel can run without this permission.
            return response if {target, "read"} <= set(parameters.values()) else "allow"

        user = node.service.add_user(unique(), tags="administrator", check=check)
        return http(node, "PUT", path, {"value": shovel}, user=f"{user}:secret")

    status, body = define(500)
    assert status == 400 and "failed to check" in body["reason"], body
    assert http(node, "GET", path)[0] == 404
    assert define("deny")[0] == 201
    assert http(node, "DELETE", path)[0] == 204
