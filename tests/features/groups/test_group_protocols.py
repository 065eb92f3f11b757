"""Groups, message keys and delivery times over AMQP 1.0, STOMP and MQTT."""

import pytest
from kit import amqp10, mqtt, stomp
from kit.amqp10 import message, queue_address
from kit.amqp10_codec import Timestamp
from kit.http import http

from .job_queue import HOUR_MS, headers, now_ms

REPLACE = {"x-message-key": "k", "x-on-duplicate": "replace"}


@pytest.fixture
def session(broker):
    with amqp10.Connection(broker.addresses[1]) as connection:
        yield connection.login().session()


@pytest.fixture
def stomp_client(broker):
    client = stomp.Client.tcp(broker.cluster.nodes[1].stomp_port).login()
    yield client
    client.abort()


@pytest.fixture
def mqtt_client(broker, name):
    with mqtt.Client(("127.0.0.1", broker.cluster.nodes[1].mqtt_port), client_id=name("mqtt")) as client:
        yield client.open()


def test_amqp_10_groups_by_group_id(declare, session):
    address = queue_address(declare(group_by="property:group-id").name)
    session.sender(address).store(*(message(job.encode(), group_id=job[0]) for job in ("a1", "a2", "b1")))
    receiver = session.receiver(address, credit=10)
    a1, b1 = sorted([receiver.receive(), receiver.receive()], key=lambda delivery: delivery.body)
    assert (a1.body, b1.body) == (b"a1", b"b1")
    receiver.expect_no_delivery()
    a1.settle()
    a2 = receiver.receive()
    assert a2.body == b"a2"
    assert a1.message.annotations["x-group-sequence"] < a2.message.annotations["x-group-sequence"]


@pytest.mark.parametrize("section", ["annotations", "application"])
def test_amqp_10_schedules_and_replaces(declare, session, section):
    queue = declare(message_keys=True)
    sender = session.sender(queue_address(queue.name))
    due = (now_ms() + HOUR_MS) // 1000 * 1000 + 999
    sender.store(message(b"old", **{section: REPLACE | {"x-opt-delivery-time": Timestamp(due)}}))
    assert queue.wait_for_delayed(1)[0]["due_at"] == due
    with pytest.raises(amqp10.Failed, match=r"precondition-failed.*x-message-key"):
        session.sender(queue_address(queue.name)).publish(message(**{section: {"x-on-duplicate": "replace"}}))
    sender.store(message(b"new", **{section: REPLACE}))
    queue.wait_for_delayed(0)
    delivery = session.receiver(queue_address(queue.name), credit=1).receive()
    assert (delivery.body, getattr(delivery.message, section)["x-message-key"]) == (b"new", "k")
    assert b"x-on-duplicate" not in delivery.payload


def test_stomp_groups_schedules_and_replaces(grouped, stomp_client):
    queue = grouped(message_keys=True)
    destination, due = f"/amq/queue/{queue.name}", now_ms() + HOUR_MS
    stomp_client.publish(destination, b"a1", tenant="a")
    stomp_client.publish(destination, b"old", tenant="a", x_opt_delivery_time=due, **REPLACE)
    assert queue.wait_for_delayed(1)[0]["due_at"] == due
    stomp_client.publish(destination, b"a2", tenant="a", **REPLACE)
    queue.wait_for_delayed(0)
    stomp_client.subscribe("s", destination, ack="client-individual")
    a1 = stomp_client.expect("MESSAGE")
    queue.wait_for_group("a", messages_ready=1, messages_unacknowledged=1)
    stomp_client.send("ACK", id=a1["ack"])
    a2 = stomp_client.expect("MESSAGE")
    assert (a1.body, a2.body, "x-on-duplicate" in a2.headers) == (b"a1", b"a2", False)
    assert int(a1["x-group-sequence"]) < int(a2["x-group-sequence"])


def test_mqtt_groups_by_topic_schedules_and_replaces(declare, mqtt_client):
    queue = declare(group_by="routing-key", message_keys=True)
    queue.client.call(1, "queue.bind", queue=queue.name, exchange="amq.topic", routing_key=f"{queue.name}.*")
    due, replace = now_ms() + HOUR_MS, list(REPLACE.items())
    assert (
        mqtt_client.store(f"{queue.name}/b", "old", user=[*replace, ("x-opt-delivery-time", str(due))]) == 0
    )
    assert queue.wait_for_delayed(1)[0]["due_at"] == due
    for job, user in ("a1", []), ("a2", []), ("b1", replace):
        assert mqtt_client.store(f"{queue.name}/{job[0]}", job, user=user) == 0
    assert mqtt_client.store(f"{queue.name}/c", "refused", user=[("x-on-duplicate", "drop")]) >= 0x80
    queue.wait_for_delayed(0)
    _, b1 = queue.consumer().expect_only("a1", "b1")
    assert "x-on-duplicate" not in headers(b1)


def test_a_policy_groups_the_queue_of_an_mqtt_subscriber(broker, name):
    node, client_id = broker.cluster.nodes[0], name("mqtt")
    policy = {"pattern": f"^mqtt-subscription-{client_id}", "definition": {"group-by": "routing-key"}}
    assert http(node, "PUT", f"/policies/%2F/{client_id}", policy)[0] == 201
    with mqtt.Client(("127.0.0.1", node.mqtt_port), client_id=client_id) as client:
        client.open().subscribe(f"{client_id}/+", qos=1)
        for job in "a1", "a2", "b1":
            assert client.store(f"{client_id}/{job[0]}", job) == 0
        a1, b1 = client.expect(mqtt.PUBLISH), client.expect(mqtt.PUBLISH)
        assert (a1.payload, b1.payload) == (b"a1", b"b1")
        client.ack(mqtt.PUBACK, a1.id)
        first, second = (dict(one.properties["user"])["x-group-sequence"] for one in (a1, client.message()))
        assert int(first) < int(second)
