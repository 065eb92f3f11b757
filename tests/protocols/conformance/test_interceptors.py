"""`set_header_timestamp` and `set_header_routing_node`, from and to every protocol."""

import time
import uuid

import pytest
from kit import amqp, amqp10, mqtt, stomp, stream
from kit.amqp10_codec import Message, message
from kit.cluster import Cluster, free_port
from kit.http import http
from kit.wait import eventually

RECEIVED, ROUTED_BY = "x-opt-rabbitmq-received-time", "x-routed-by"


@pytest.fixture(scope="module", params=["false", "true"], ids=["if-absent", "overwrite"])
def node(request, binary, tmp_path_factory):
    cluster = Cluster(binary, tmp_path_factory.mktemp("interceptors"), size=1)
    (node,) = stream.speak_streams(mqtt.speak_mqtt(cluster)).nodes
    node.stomp_port, node.overwrites = free_port(), request.param == "true"
    node.options += ["--stomp-listen", f"127.0.0.1:{node.stomp_port}"]
    conf = cluster.directory / "rabbitmq.conf"
    keys = (f"message_interceptors.incoming.set_header_{name}" for name in ("timestamp", "routing_node"))
    conf.write_text("".join(f"{key}.overwrite = {request.param}\n" for key in keys))
    node.variables["RABBITMQ_CONFIG_FILE"] = str(conf)
    with cluster:
        yield node


@pytest.fixture
def client(node):
    made = amqp.Client(*node.address).login()
    made.confirm_channel(1)
    yield made
    made.abort()


@pytest.fixture
def session(node):
    with amqp10.Connection(node.address) as connection:
        yield connection.login().session()


def now_ms():
    return int(time.time() * 1000)


def bound_queue(client, key, kind="classic"):
    queue = uuid.uuid4().hex
    client.declare(1, queue, durable=True, arguments={"x-queue-type": kind})
    client.call(1, "queue.bind", queue=queue, exchange="amq.topic", routing_key=key)
    return queue


def publish_with_every_protocol(node, client, session, key):
    """Returns the bodies, in order."""
    client.publish_confirmed(1, "amq.topic", key, b"0-9-1")
    client.channel(2)
    client.call(2, "tx.select")
    client.publish(2, "amq.topic", key, b"transaction")
    client.call(2, "tx.commit")
    session.sender(amqp10.exchange_address("amq.topic", key)).store(message(b"1.0"))
    with mqtt.Client(("127.0.0.1", node.mqtt_port)) as device:
        assert device.open().store(key, b"mqtt") == 0
        assert device.store(key, b"expiring", qos=2, message_expiry=600) == 0
    sender = stomp.Client.tcp(node.stomp_port).login()
    sender.publish(f"/topic/{key}", b"stomp", persistent="true")
    sender.abort()
    body = {"routing_key": key, "properties": {}, "payload": "http", "payload_encoding": "string"}
    assert http(node, "POST", "/exchanges/%2F/amq.topic/publish", body)[0] == 200
    return [b"0-9-1", b"transaction", b"1.0", b"mqtt", b"expiring", b"stomp", b"http"]


def test_a_message_of_any_protocol_has_the_time_and_the_node_in_every_other(node, client, session):
    key, name = uuid.uuid4().hex, node.http("/api/overview")["node"]
    for_091, for_10, for_stomp = (bound_queue(client, key) for _ in range(3))
    for_stream = bound_queue(client, key, "stream")
    before = now_ms()
    bodies = publish_with_every_protocol(node, client, session, key)
    after, times = now_ms(), []
    for body in bodies:
        got = client.get(1, for_091, no_ack=True)
        headers = got.content.properties["headers"]
        times.append(headers["timestamp_in_ms"])
        assert (got.body, headers[ROUTED_BY], RECEIVED in headers) == (body, name, False)
        assert before <= times[-1] <= after
        assert before // 1000 <= got.content.properties["timestamp"] <= after // 1000

    link = session.receiver(amqp10.queue_address(for_10), len(bodies))
    reader = stream.Connection(("127.0.0.1", node.stream_port)).login()
    records = reader.subscribe(for_stream).records(len(bodies))
    reader.abort()
    for received in [link.receive().message for _ in bodies], [Message.decode(data) for _, data in records]:
        assert [int(one.annotations[RECEIVED]) for one in received] == times
        assert {one.annotations[ROUTED_BY] for one in received} == {name}
        # Only the STOMP publisher sends a header of its own.
        assert [key for one in received for key in one.application] == ["receipt"]

    subscriber = stomp.Client.tcp(node.stomp_port).login()
    subscriber.send("SUBSCRIBE", id="s", destination=f"/amq/queue/{for_stomp}")
    assert [int(subscriber.expect("MESSAGE")["timestamp_in_ms"]) for _ in bodies] == times
    subscriber.abort()


def test_a_publishers_own_values_are_replaced_only_with_overwrite(node, client, session):
    key, before = uuid.uuid4().hex, now_ms()
    for_091, for_10 = bound_queue(client, key), bound_queue(client, key)
    own = {"timestamp_in_ms": 1000, ROUTED_BY: "elsewhere"}
    client.publish_confirmed(1, "amq.topic", key, b"", headers=own | {"a": 1}, timestamp=1, app_id="shop")
    properties = client.get(1, for_091).content.properties
    converted = session.receiver(amqp10.queue_address(for_10), 1).receive().message
    headers = properties["headers"]
    assert (headers.pop("a"), converted.application.pop("a"), properties["app_id"]) == (1, 1, "shop")
    if node.overwrites:
        assert headers["timestamp_in_ms"] >= before and headers[ROUTED_BY] != "elsewhere"
        assert (properties["timestamp"], converted.application) == (headers["timestamp_in_ms"] // 1000, {})
    else:
        assert (headers, properties["timestamp"]) == (own, 1)
        assert (converted.application, RECEIVED in converted.annotations) == (
            {"timestamp_in_ms": 1000},
            False,
        )


def test_the_bare_message_of_amqp_1_0_stays_unchanged(client, session):
    address = amqp10.queue_address(bound_queue(client, "unused"))
    sent = message(b"signed", annotations={"x-own": "a"}, application={"timestamp_in_ms": 5}, subject="s")
    session.sender(address).store(sent)
    received = session.receiver(address, 1).receive().message
    assert (received.bare, received.annotations["x-own"]) == (Message.decode(sent).bare, "a")
    assert RECEIVED in received.annotations


def test_a_will_gets_the_time(node, client):
    key = uuid.uuid4().hex
    queue = bound_queue(client, key)
    mqtt.Client(("127.0.0.1", node.mqtt_port), 4, key).open(will=(key, b"gone")).abort()
    got = eventually(lambda: client.get(1, queue, no_ack=True), "the will arrives")
    assert "timestamp_in_ms" in got.content.properties["headers"]


def test_an_old_time_of_another_broker_does_not_expire_a_message_for_mqtt(node, client):
    key = uuid.uuid4().hex
    with mqtt.Client(("127.0.0.1", node.mqtt_port), 4, key).open() as subscriber:
        subscriber.subscribe(key, qos=1)
        client.publish_confirmed(
            1, "amq.topic", key, b"late", expiration="60000", headers={"timestamp_in_ms": 1000}
        )
        assert subscriber.message().payload == b"late"


def test_a_transaction_to_the_default_exchange_gets_the_time(client):
    queue = bound_queue(client, "unused")
    client.channel(2)
    client.call(2, "tx.select")
    client.publish(2, "", queue, b"")
    client.call(2, "tx.commit")
    assert "timestamp_in_ms" in client.get(1, queue).content.properties["headers"]


def test_a_dead_letter_keeps_the_time_of_its_first_arrival(client):
    key, first = uuid.uuid4().hex, uuid.uuid4().hex
    dead = bound_queue(client, key)
    arguments = {"x-dead-letter-exchange": "amq.topic", "x-dead-letter-routing-key": key}
    client.declare(1, first, durable=True, arguments=arguments)
    client.publish_confirmed(1, "", first, b"")
    got = client.get(1, first)
    arrived = got.content.properties["headers"]["timestamp_in_ms"]
    eventually(lambda: now_ms() > arrived, "the clock has advanced")
    client.send(1, "basic.reject", delivery_tag=got.delivery_tag, requeue=False)
    got = eventually(lambda: client.get(1, dead), "the dead letter arrives")
    assert got.content.properties["headers"]["timestamp_in_ms"] == arrived


def test_the_time_starts_no_mqtt_expiry_interval_for_other_protocols(node, client, session):
    """A delayed message's TTL starts when it is due, so the subscriber must not take it for expired."""
    key = uuid.uuid4().hex
    with mqtt.Client(("127.0.0.1", node.mqtt_port)) as device:
        device.open().subscribe(key, qos=1)
        client.publish_confirmed(1, "amq.topic", key, b"0-9-1", expiration="600000")
        session.sender(amqp10.exchange_address("amq.topic", key)).store(message(b"1.0", ttl=600_000))
        assert ["message_expiry" in one.properties for one in device.messages(2)] == [False, False]
        device.publish(key, b"mqtt", message_expiry=600)
        assert 0 < device.message().properties["message_expiry"] <= 600


def test_a_client_cannot_pass_for_a_migration(node, client):
    queue = bound_queue(client, "unused")
    other = amqp.Client(*node.address)
    other.start_ok = lambda *_, **__: other.send(
        0, "connection.start-ok", mechanism="PLAIN", response="\0guest\0guest", locale="en_US",
        client_properties={"warren_migration": True},
    )  # fmt: skip
    other.login()
    other.confirm_channel(1)
    other.publish_confirmed(1, "", queue, b"")
    other.abort()
    assert "timestamp" in client.get(1, queue).content.properties


def test_the_new_formats_wait_for_the_end_of_an_upgrade(binary, previous_release, tmp_path):
    with Cluster(previous_release, tmp_path, size=1) as cluster:
        (node,), cluster.binary = cluster.nodes, binary
        assert node.ask("upgrade", "hold")[0] == 0
        assert node.stop() == 0
        node.options += ["--set-header-timestamp", "overwrite"]
        cluster.start()
        client = amqp.Client(*node.address).login()
        client.confirm_channel(1)
        queue = bound_queue(client, "unused")

        def accepted():
            client.publish_confirmed(1, "", queue, b"")
            policy = {"pattern": "", "definition": {"member-placement-tag": "az"}}
            status, _ = http(node, "PUT", "/policies/%2F/az", policy)
            return "timestamp" in client.get(1, queue, no_ack=True).content.properties, status < 400

        assert accepted() == (False, False)
        assert node.ask("upgrade", "finalize")[0] == 0
        eventually(lambda: accepted() == (True, True), "log format 12 is enabled")
        client.abort()
