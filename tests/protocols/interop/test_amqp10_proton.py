"""Everyday use of Qpid Proton for Python, with the publisher and the consumer on different nodes."""

import os
import uuid
from concurrent.futures import ThreadPoolExecutor

import pytest

from .amqp10_clients import missing

pytest.importorskip("proton", reason=missing("python-qpid-proton"))

from proton import Delivery, Message, symbol, timestamp, ulong
from proton.reactor import AtMostOnce
from proton.utils import BlockingConnection, LinkDetached, SyncRequestResponse


@pytest.fixture
def dial(broker):
    connections = []

    def dial(node, **options):
        host, port = broker.addresses[node % len(broker.addresses)]
        url = f"amqp://guest:guest@{host}:{port}"
        connections.append(BlockingConnection(url, timeout=30, **{"allowed_mechs": "PLAIN", **options}))
        return connections[-1]

    yield dial
    for connection in connections:
        connection.close()


@pytest.fixture
def declare(client, name):
    """Declares a quorum queue, and returns its address."""

    def declare(suffix="q", **arguments):
        queue = name(suffix)
        client.declare(1, queue, durable=True, arguments={"x-queue-type": "quorum", **arguments})
        return f"/queues/{queue}"

    return declare


def test_properties_and_typed_values_arrive_unchanged(declare, dial):
    address = declare()
    fields = dict(
        id=uuid.uuid4(),
        correlation_id=ulong(7),
        subject="subject",
        reply_to="/queues/replies",
        content_type="text/plain",
        group_id="group",
        creation_time=1700000000.5,
        durable=True,
        priority=7,
        properties={"text": "é", "number": -7, "when": timestamp(1), "id": uuid.uuid4()},
        body={"list": [1, None, 0.5], symbol("key"): True},
    )
    dial(0).create_sender(address).send(Message(annotations={symbol("x-trace"): "abc"}, **fields))
    received = dial(1).create_receiver(address).receive()
    assert {field: getattr(received, field) for field in fields} == fields
    assert received.annotations["x-trace"] == "abc"


def test_a_large_message_passes_in_small_frames(declare, dial):
    address, body = declare(), os.urandom(300_000)
    dial(0, max_frame_size=4096).create_sender(address).send(Message(body, inferred=True))
    assert dial(1, max_frame_size=4096).create_receiver(address).receive().body == body


def test_presettled_messages_arrive_in_order(declare, dial):
    address, count = declare(), 500
    publishing = dial(0)
    sender = publishing.create_sender(address, options=AtMostOnce())
    for number in range(count):
        sender.send(Message(number))
    publishing.wait(lambda: sender.queued == 0)
    publishing.close()
    receiver = dial(1).create_receiver(address, credit=50, options=AtMostOnce())
    assert [receiver.receive().body for _ in range(count)] == list(range(count))


def test_a_released_message_is_redelivered_and_a_rejected_one_is_dead_lettered(declare, dial):
    dead = declare("dead")
    address = declare(**{"x-dead-letter-exchange": "", "x-dead-letter-routing-key": dead.split("/")[-1]})
    dial(0).create_sender(address).send(Message("task"))
    consuming = dial(1)
    receiver = consuming.create_receiver(address)
    assert receiver.receive().first_acquirer
    receiver.release(delivered=False)
    assert not receiver.receive().first_acquirer
    receiver.reject()
    message = consuming.create_receiver(dead).receive()
    assert (message.body, message.annotations["x-first-death-reason"]) == ("task", "rejected")


def test_an_anonymous_sender_routes_each_message_by_its_address(declare, dial, name):
    addresses = [declare("a"), declare("b")]
    sender = dial(0).create_sender(None)
    for address in addresses:
        sender.send(Message(address, address=address))
    unroutable = sender.send(Message("", address=f"/exchanges/amq.direct/{name('key')}"), error_states=[])
    assert unroutable.remote_state == Delivery.RELEASED
    consuming = dial(1)
    assert [consuming.create_receiver(address).receive().body for address in addresses] == addresses


def test_a_link_to_a_missing_queue_is_refused_and_the_connection_stays_open(declare, dial):
    address, connection = declare(), dial(0)
    for attach in (connection.create_sender, connection.create_receiver):
        with pytest.raises(LinkDetached, match="amqp:not-found"):
            attach(f"{address}-missing")
    assert connection.create_sender(address).send(Message("")).remote_state == Delivery.ACCEPTED


def test_the_request_response_helper_works(declare, dial, own_broker):
    """The helper asks for a dynamic source without a capability, which RabbitMQ refuses."""
    address, responding = declare(), dial(1)
    requests, replies = responding.create_receiver(address), responding.create_sender(None)
    rpc = SyncRequestResponse(dial(0), address)
    with ThreadPoolExecutor(1) as requester:
        response = requester.submit(rpc.call, Message("ping"))
        request = requests.receive()
        replies.send(Message("pong", address=request.reply_to, correlation_id=request.correlation_id))
        assert (request.body, response.result().body) == ("ping", "pong")


def test_messages_pass_to_and_from_amqp_0_9_1(declare, dial, client):
    address = declare()
    queue, connection = address.split("/")[-1], dial(1)
    connection.create_sender(address).send(Message(b"from 1.0", inferred=True, properties={"n": 1}))
    got = client.get(1, queue, no_ack=True)
    assert (got.body, got.content.properties["headers"]["n"]) == (b"from 1.0", 1)
    client.publish(1, "", queue, b"from 0-9-1", headers={"n": 2}, reply_to="replies")
    message = connection.create_receiver(address).receive()
    assert (message.body, message.properties, message.reply_to) == (
        b"from 0-9-1",
        {"n": 2},
        "/queues/replies",
    )
