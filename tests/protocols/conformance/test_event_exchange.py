"""The event exchange, and the audit log of queues and exchanges.

To run these tests against a RabbitMQ on this host that has the event exchange, management and shovel plugins,
set RABBITMQ_PORTS to its AMQP and HTTP ports, such as `5672,15672`.
"""

import os
import time
import uuid
from types import SimpleNamespace

import pytest
from kit import amqp, amqp10, mqtt, stomp, stream
from kit.cluster import Cluster, free_port
from kit.events import EXCHANGE, Subscriber
from kit.http import http
from kit.wait import eventually

RABBITMQ_PORTS = os.environ.get("RABBITMQ_PORTS")
warren_only = pytest.mark.skipif(bool(RABBITMQ_PORTS), reason="tests behaviour that RabbitMQ does not have")

WHO = "user_who_performed_action"
BY_GUEST = {WHO: "guest"}
BY_BROKER = {WHO: "rmq-internal"}
JSON = {"Content-Type": "application/json"}
EVERYTHING = {"configure": ".*", "write": ".*", "read": ".*"}


@pytest.fixture(scope="module")
def node(request, tmp_path_factory):
    if RABBITMQ_PORTS:
        amqp_port, http_port = map(int, RABBITMQ_PORTS.split(","))
        yield SimpleNamespace(address=("127.0.0.1", amqp_port), http_port=http_port)
        return
    cluster = Cluster(request.getfixturevalue("binary"), tmp_path_factory.mktemp("events"), size=1)
    (node,) = stream.speak_streams(mqtt.speak_mqtt(cluster)).nodes
    node.stomp_port = free_port()
    node.options += ["--event-exchange=true", "--stomp-listen", f"127.0.0.1:{node.stomp_port}"]
    with cluster:
        yield node


@pytest.fixture
def events(node):
    subscriber = Subscriber(node.address)
    yield subscriber
    subscriber.client.abort()


@pytest.fixture
def client(node, events):
    client = amqp.Client(*node.address).login()
    client.channel(1)
    yield client
    client.abort()


@pytest.fixture
def name():
    return f"e-{uuid.uuid4().hex[:10]}"


def change(node, method, path, body=None):
    status, response = http(node, method, path, body, headers=JSON)
    assert status < 300, response


def audit_lines(node, name):
    lines = node.log_path.read_text().splitlines()
    return [
        line.split(" warren::audit: ")[1] for line in lines if " warren::audit: " in line and name in line
    ]


def test_an_event_is_an_empty_persistent_message_with_a_timestamp(events, client, name):
    client.declare(1, name, durable=True, arguments={"x-overflow": "drop-head"})
    headers = events.wait("queue.created", name=name)
    event = events.received[-1]
    properties = event.content.properties
    assert (event.exchange, event.body, properties["delivery_mode"]) == (EXCHANGE, b"", 2)
    assert properties["timestamp"] == properties["headers"]["timestamp_in_ms"] // 1000
    assert abs(properties["timestamp"] - time.time()) < 3600
    assert headers.pop("leader") in headers.pop("members")
    assert headers == BY_GUEST | {
        "name": name,
        "vhost": "/",
        "type": "rabbit_classic_queue",
        "durable": True,
        "auto_delete": False,
        "exclusive": False,
        "owner_pid": "",
        "arguments": [
            '{<<"x-overflow">>,longstr,<<"drop-head">>}',
            '{<<"x-queue-type">>,longstr,<<"classic">>}',
        ],
    }


def test_the_exchange_is_internal_and_needs_read_permission(node, client, name):
    exchange = http(node, "GET", f"/exchanges/%2F/{EXCHANGE}")[1]
    assert (exchange["type"], exchange["durable"], exchange["internal"]) == ("topic", True, True)
    client.publish(1, EXCHANGE, "user.deleted")
    assert client.expect("channel.close", 1).reply_code == 403

    change(node, "PUT", f"/users/{name}", {"password": "p", "tags": ""})
    change(node, "PUT", f"/permissions/%2F/{name}", EVERYTHING | {"read": "^e-"})
    other = amqp.Client(*node.address).login(name, "p")
    other.channel(1)
    other.declare(1, name, exclusive=True)
    other.send(1, "queue.bind", queue=name, exchange=EXCHANGE, routing_key="#")
    assert other.expect("channel.close", 1).reply_code == 403
    other.abort()


def test_users_cannot_create_the_exchange_in_another_vhost(node, name):
    change(node, "PUT", f"/vhosts/{name}", {})
    definition = {"type": "topic", "durable": True, "internal": True}
    assert http(node, "PUT", f"/exchanges/{name}/{EXCHANGE}", definition, headers=JSON)[0] in (400, 401)
    assert http(node, "GET", f"/exchanges/{name}/{EXCHANGE}")[0] == 404


def test_deleting_a_queue_reports_its_binding_and_auto_delete_exchange_once(node, events, client, name):
    for _ in range(2):
        client.declare(1, name, durable=True)
        client.call(1, "exchange.declare", exchange=name, type="topic", auto_delete=True)
        client.call(1, "queue.bind", queue=name, exchange=name, routing_key="k")
    client.call(1, "queue.delete", queue=name)
    place = {"name": name, "vhost": "/"}
    binding = {
        "source_name": name,
        "source_kind": "exchange",
        "destination_name": name,
        "destination_kind": "queue",
        "routing_key": "k",
        "arguments": [],
        "vhost": "/",
    }
    flags = {"durable": False, "auto_delete": True, "internal": False}
    exchange = place | flags | {"type": "topic", "arguments": [], "policy": ""}
    assert events.wait("exchange.created", name=name) == exchange | BY_GUEST
    assert events.wait("binding.created", source_name=name) == binding | BY_GUEST
    assert events.wait("binding.deleted", source_name=name) == binding | BY_BROKER
    assert events.wait("exchange.deleted", name=name) == place | BY_BROKER
    assert events.wait("queue.deleted", name=name) == place | BY_GUEST | {"type": "rabbit_classic_queue"}
    events.sync(node.address)
    for key in ("queue.created", "queue.deleted", "exchange.created", "exchange.deleted"):
        assert len(events.find(key, name=name)) == 1, key
    assert len(events.find("binding.deleted", source_name=name)) == 1


def test_unbinding_and_deleting_an_exchange_report_each_binding_once(node, events, client, name):
    client.declare(1, name, exclusive=True)
    client.call(1, "exchange.declare", exchange=name, type="topic")
    client.call(1, "queue.bind", queue=name, exchange=name, routing_key=f"{name}.unbound")
    client.call(1, "queue.bind", queue=name, exchange=name, routing_key=f"{name}.out")
    client.call(1, "exchange.bind", destination=name, source="amq.topic", routing_key=f"{name}.in")
    client.call(1, "exchange.bind", destination=name, source=name, routing_key=f"{name}.self")
    client.call(1, "queue.unbind", queue=name, exchange=name, routing_key=f"{name}.unbound")
    client.call(1, "exchange.delete", exchange=name)
    events.wait("exchange.deleted", name=name, **BY_GUEST)
    events.sync(node.address)
    for key in ("unbound", "out", "in", "self"):
        assert len(events.find("binding.deleted", routing_key=f"{name}.{key}", **BY_GUEST)) == 1, key


def test_the_broker_deletes_auto_delete_expired_and_exclusive_queues(events, client, name):
    client.declare(1, f"{name}-auto", durable=True, auto_delete=True)
    client.call(1, "basic.cancel", consumer_tag=client.consume(1, f"{name}-auto"))
    client.declare(1, f"{name}-expires", durable=True, arguments={"x-expires": 1})
    client.declare(1, f"{name}-exclusive", exclusive=True)
    client.close()
    for kind in ("auto", "expires", "exclusive"):
        assert events.wait("queue.deleted", name=f"{name}-{kind}")[WHO] == "rmq-internal"


def test_a_connection_its_channels_and_its_consumers_refer_to_each_other(node, events, name):
    change(node, "PUT", f"/users/{name}", {"password": "p", "tags": ""})
    change(node, "PUT", f"/permissions/%2F/{name}", EVERYTHING)
    client = amqp.Client(*node.address).login(name, "p")
    client.channel(7)
    client.declare(7, name, exclusive=True)
    client.call(7, "basic.qos", prefetch_count=5)
    client.consume(7, name, "tag")

    address = {"host": "{127,0,0,1}", "peer_host": "{127,0,0,1}", "protocol": "{0,9,1}", "ssl": False}
    connection = events.wait("connection.created", user=name, vhost="/", port=node.address[1], **address)
    assert '{<<"product">>,longstr,<<"warren-kit">>}' in connection["client_properties"]
    assert events.wait("user.authentication.success", name=name) == address | {
        "name": name,
        "auth_mechanism": "PLAIN",
        "connection_name": connection["name"],
        "connection_type": "network",
        "peer_port": connection["peer_port"],
    }
    channel = events.wait("channel.created", user=name)
    assert channel == {
        "name": f"{connection['name']} (7)",
        "number": 7,
        "pid": channel["pid"],
        "connection": connection["pid"],
        "user": name,
        "vhost": "/",
        WHO: name,
    }
    consumer = {"consumer_tag": "tag", "channel": channel["pid"], "queue": name, "vhost": "/", WHO: name}
    options = {"ack_required": True, "exclusive": False, "prefetch_count": 5, "arguments": []}
    assert events.wait("consumer.created", queue=name) == consumer | options
    assert events.wait("queue.created", name=name)["owner_pid"] == connection["pid"]

    client.call(7, "basic.cancel", consumer_tag="tag")
    assert events.wait("consumer.deleted", queue=name) == consumer
    client.call(7, "channel.close")
    assert events.wait("channel.closed", pid=channel["pid"]) == {
        "pid": channel["pid"],
        "consumer_count": 0,
        WHO: name,
    }
    client.channel(8)
    client.abort()
    events.wait("channel.closed", pid=events.wait("channel.created", user=name, number=8)["pid"])
    events.wait("connection.closed", **{key: connection[key] for key in ("pid", "name", "node")})


def test_a_failed_login_reports_the_user_and_the_error(node, events, name):
    stranger = amqp.Client(*node.address)
    stranger.start()
    stranger.start_ok(name, "hunter2")
    failure = events.wait("user.authentication.failure", name=name, auth_mechanism="PLAIN")
    error = "".join(map(chr, failure["error"]))
    assert error
    assert "hunter2" not in error + str(failure)
    stranger.abort()


def test_users_permissions_and_limits(node, events, name):
    user, grant = {"name": name} | BY_GUEST, {"user": name, "vhost": "/"} | BY_GUEST
    topic = {"exchange": "amq.topic", "write": "w", "read": "r"}
    limits = {"name": "limits", "username": name} | BY_GUEST
    for method, path, body, expected in [
        ("PUT", "/users/", {"password": "p", "tags": "management"},
         {"user.created": user, "user.tags.set": user | {"tags": ["management"]}}),
        ("PUT", "/users/", {"password": "q", "tags": "management"}, {"user.password.changed": user}),
        ("PUT", "/permissions/%2F/", EVERYTHING, {"permission.created": grant | EVERYTHING}),
        ("PUT", "/topic-permissions/%2F/", topic, {"topic.permission.created": grant | topic}),
        ("DELETE", "/topic-permissions/%2F/", None, {"topic.permission.deleted": grant}),
        ("DELETE", "/permissions/%2F/", None, {"permission.deleted": grant}),
        ("PUT", "/user-limits/{}/max-channels", {"value": 5},
         {"user.limits.set": limits | {"max-channels": 5}}),
        ("DELETE", "/user-limits/{}/max-channels", None, {"user.limits.cleared": limits}),
        ("DELETE", "/users/", None, {"user.deleted": user}),
    ]:  # fmt: skip
        change(node, method, path.format(name) if "{}" in path else path + name, body)
        for key, headers in expected.items():
            assert events.wait(key, **headers) == headers


def test_policies_and_parameters(node, events, name):
    policy = {"pattern": f"^{name}$", "definition": {"max-length": 3}, "apply-to": "queues", "priority": 1}
    place, kind = {"name": name, "vhost": "/"} | BY_GUEST, {"type": "rabbit_classic_queue"}
    parameter = {"name": name, "component": "global"} | BY_GUEST
    change(node, "PUT", f"/queues/%2F/{name}", {"durable": True})
    for method, path, body, expected in [
        ("PUT", "/policies/%2F/", policy,
         {"policy.set": place | policy, "queue.policy.updated": place | policy | kind}),
        ("DELETE", "/policies/%2F/", None, {"policy.cleared": place, "queue.policy.cleared": place | kind}),
        ("PUT", "/operator-policies/%2F/", policy,
         {"parameter.set": place | {"component": "operator_policy", "value": policy}}),
        ("DELETE", "/operator-policies/%2F/", None, {"operator.policy.cleared": place}),
        ("PUT", "/global-parameters/", {"value": {"a": [1]}},
         {"parameter.set": parameter | {"value": {"a": [1]}}}),
        ("DELETE", "/global-parameters/", None, {"parameter.cleared": parameter}),
    ]:  # fmt: skip
        change(node, method, path + name, body)
        for key, headers in expected.items():
            assert events.wait(key, **headers) == headers


def test_deleting_a_vhost_reports_its_contents(node, events, name):
    change(node, "PUT", f"/vhosts/{name}", {})
    events.wait("vhost.created", name=name, tracing=False, **BY_GUEST)
    events.wait("exchange.created", name="amq.topic", vhost=name)
    change(node, "PUT", f"/vhost-limits/{name}/max-queues", {"value": 5})
    assert events.wait("vhost.limits.set", vhost=name)["max-queues"] == 5
    change(node, "PUT", f"/queues/{name}/q", {"durable": True})
    change(node, "POST", f"/bindings/{name}/e/amq.direct/q/q", {"routing_key": "k"})
    change(node, "DELETE", f"/vhosts/{name}")
    assert events.wait("vhost.deleted", name=name) == {"name": name} | BY_GUEST
    for key in ("queue.deleted", "exchange.deleted", "permission.deleted", "vhost.limits.cleared"):
        assert events.wait(key, vhost=name)[WHO] == "guest", key
    events.wait("binding.deleted", vhost=name, destination_name="q")


def test_a_shovel_reports_its_status(node, events, name):
    uri = "amqp://guest:guest@{}:{}".format(*node.address)
    shovel = {"src-uri": uri, "src-queue": f"{name}-a", "dest-uri": uri, "dest-queue": f"{name}-b"}
    place = {"name": name, "vhost": "/"}
    change(node, "PUT", f"/parameters/shovel/%2F/{name}", {"value": shovel})
    assert events.wait("shovel.worker.status", name=name) == place | {"status": "starting"}
    running = events.wait("shovel.worker.status", name=name, status="running")
    assert (running["src_queue"], running["dest_uri"]) == (f"{name}-a", uri.replace("guest:guest@", ""))
    change(node, "DELETE", f"/parameters/shovel/%2F/{name}")
    assert events.wait("shovel.worker.removed", name=name) == place


@warren_only
def test_a_federation_link_reports_its_status_without_credentials(node, events, name):
    change(node, "PUT", f"/users/{name}", {"password": "hunter2", "tags": ""})
    change(node, "PUT", f"/permissions/%2F/{name}", EVERYTHING)
    location = "{}:{}".format(*node.address)
    upstream = {"uri": f"amqp://{name}:hunter2@{location}", "exchange": "amq.direct"}
    change(node, "PUT", f"/parameters/federation-upstream/%2F/{name}", {"value": upstream})
    change(node, "PUT", f"/exchanges/%2F/{name}", {"type": "direct"})
    change(
        node,
        "PUT",
        f"/policies/%2F/{name}",
        {"pattern": f"^{name}$", "definition": {"federation-upstream": name}},
    )
    link = {"type": "exchange", "exchange": name, "upstream": name, "upstream_exchange": "amq.direct"}
    running = events.wait("federation.link.status", status="running", uri=f"amqp://{location}", **link)
    change(node, "DELETE", f"/policies/%2F/{name}")
    assert events.wait("federation.link.removed", **link)["id"] == running["id"]

    (parameter,) = events.find("parameter.set")
    assert parameter["value"]["uri"] == f"amqp://{location}"
    everything = str([event.content.properties for event in events.received])
    assert "hunter2" not in everything
    assert http(node, "GET", f"/users/{name}")[1]["password_hash"] not in everything


@warren_only
def test_an_oversized_header_is_omitted(node, events, name):
    change(node, "PUT", f"/global-parameters/{name}", {"value": "x" * 200_000})
    assert events.wait("parameter.set", name=name) == {"name": name, "component": "global"} | BY_GUEST


@warren_only
def test_every_protocol_has_events_and_audit_lines(node, events, name):
    with mqtt.Client(("127.0.0.1", node.mqtt_port), client_id=name) as device:
        device.open(clean=False, session_expiry=60)
        device.subscribe(name, qos=1)
    stomper = stomp.Client.tcp(node.stomp_port)
    stomper.login()
    stomper.subscribe("1", f"/queue/{name}-stomp")
    stomper.abort()
    with stream.Connection(("127.0.0.1", node.stream_port)) as reader:
        reader.login().subscribe(reader.create(f"{name}-stream"))
    with amqp10.Connection(node.address) as connection:
        session = connection.login().session()
        assert session.manage("PUT", f"/queues/{name}-amqp10", {"durable": True})[0] == 201
        session.receiver(f"/queues/{name}-amqp10")

    for protocol, term, queue in [
        ("mqtt", "{'MQTT',{5,0}}", f"mqtt-subscription-{name}qos1"),
        ("stomp", "{'STOMP',{1,2}}", f"{name}-stomp"),
        ("stream", "stream", f"{name}-stream"),
        ("amqp10", "{1,0}", f"{name}-amqp10"),
    ]:
        pid = events.wait("connection.created", protocol=term, user="guest")["pid"]
        events.wait("queue.created", name=queue, **BY_GUEST)
        events.wait("consumer.created", queue=queue, channel=pid)
        events.wait("consumer.deleted", queue=queue, channel=pid)
        events.wait("connection.closed", pid=pid)
        (line,) = eventually(lambda queue=queue: audit_lines(node, queue), "the audit line")
        assert line.startswith(f'queue created protocol="{protocol}" from=127.0.0.1 user="guest"')
    events.wait("binding.created", routing_key=name, **BY_GUEST)


@warren_only
def test_the_audit_log_records_changes_to_queues_and_exchanges_without_a_subscriber(node, name):
    client = amqp.Client(*node.address).login()
    client.confirm_channel(1)
    client.declare(1, f"{name}-exclusive", exclusive=True)
    client.call(1, "queue.delete", queue=f"{name}-exclusive")
    for _ in range(2):
        client.declare(1, name, durable=True)
        client.call(1, "exchange.declare", exchange=name, type="direct")
    client.publish_confirmed(1, "", name, b"1", b"2")
    client.call(1, "queue.purge", queue=name)
    for _ in range(2):
        client.call(1, "queue.delete", queue=name)
        client.call(1, "exchange.delete", exchange=name)
    client.close()
    change(node, "PUT", f"/queues/%2F/{name}", {"durable": True})
    change(node, "PUT", f"/exchanges/%2F/{name}", {"type": "direct"})
    change(node, "DELETE", f"/queues/%2F/{name}/contents")
    change(node, "DELETE", f"/queues/%2F/{name}")
    change(node, "DELETE", f"/exchanges/%2F/{name}")

    messages = ["queue created", "exchange created", "queue purged", "queue deleted", "exchange deleted"]
    expected = [
        f'{message} protocol="{protocol}"' for protocol in ("amqp091", "http") for message in messages
    ]
    eventually(lambda: len(audit_lines(node, name)) >= len(expected), "the audit lines")
    lines = audit_lines(node, name)
    assert [line.split(' from=127.0.0.1 user="guest" ')[0] for line in lines] == expected
    assert lines[2].endswith(f'request="queue.purge" vhost="/" queue="{name}" messages=2')


@warren_only
def test_rabbitmq_settings_choose_the_vhost_and_amqp_10(binary, tmp_path):
    (tmp_path / "rabbitmq.conf").write_text(
        "event_exchange.vhost = audit\nevent_exchange.protocol = amqp_1_0\n"
    )
    cluster = Cluster(binary, tmp_path, size=1)
    (node,) = cluster.nodes
    node.variables |= {
        "RABBITMQ_CONFIG_FILE": str(tmp_path / "rabbitmq.conf"),
        "RABBITMQ_ENABLED_PLUGINS": "rabbitmq_management,rabbitmq_event_exchange",
    }
    with cluster:
        assert http(node, "GET", f"/exchanges/%2F/{EXCHANGE}")[0] == 404
        change(node, "PUT", "/permissions/audit/guest", EVERYTHING)
        change(node, "PUT", "/queues/audit/events", {"durable": True})
        change(node, "POST", f"/bindings/audit/e/{EXCHANGE}/q/events", {"routing_key": "queue.created"})
        change(node, "PUT", "/queues/%2F/work", {"durable": True})
        with amqp10.Connection(node.address) as connection:
            session = connection.login(vhost="audit").session()
            event = session.receiver("/queues/events", credit=1).receive().message
    expected = {
        "x-routing-key": "queue.created",
        "x-opt-name": "work",
        "x-opt-vhost": "/",
        "x-opt-auto-delete": False,
        "x-opt-arguments": {"x-queue-type": "classic"},
        "x-opt-user-who-performed-action": "guest",
    }
    assert {key: event.annotations[key] for key in expected} == expected
    assert event.properties.creation_time
