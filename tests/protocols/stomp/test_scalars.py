"""Booleans and integers in the forms that client libraries write."""

import time

import pytest
from kit.amqp import Typed
from kit.http import http
from kit.wait import eventually

SPELLINGS = pytest.mark.parametrize("yes, no", [("True", "False"), ("TRUE", "FALSE")])


@SPELLINGS
def test_a_durable_subscription_keeps_messages(connect, queue, yes, no):
    first, topic = connect(), f"/topic/{queue}"
    headers = {"durable": yes, "auto_delete": no, "x_queue_name": queue}
    first.subscribe("1", topic, **headers)
    first.call("DISCONNECT")
    second = connect()
    second.publish(topic, b"kept", persistent=yes)
    second.subscribe("1", topic, **headers)
    message = second.expect("MESSAGE")
    assert (message.body, message["persistent"]) == (b"kept", "true")


@pytest.mark.parametrize("requeue, following", [("False", b"second"), ("True", b"first"), ("0", b"first")])
def test_only_false_discards_a_message(client, queue, requeue, following):
    client.subscribe("1", f"/queue/{queue}", ack="client-individual", prefetch_count="1.0")
    client.publish(f"/queue/{queue}", b"first")
    client.publish(f"/queue/{queue}", b"second")
    client.call("NACK", id=client.expect("MESSAGE")["ack"], requeue=requeue)
    assert client.messages(1) == [following]


def test_a_delivery_time_may_have_a_zero_fraction(client, queue):
    client.subscribe("1", f"/queue/{queue}")
    client.publish(f"/queue/{queue}", b"later", x_opt_delivery_time=int(time.time() + 3600) * 1000.0)
    client.publish(f"/queue/{queue}", b"now")
    assert client.messages(1) == [b"now"]


@pytest.mark.parametrize("count", [*(Typed(bytes([tag]), 4) for tag in b"bBsuIilfd"), "4"], ids=str)
def test_the_count_of_a_republished_dead_letter_continues(channel, queue, count):
    channel.declare(1, queue, durable=True, arguments={"x-dead-letter-exchange": ""})
    channel.publish(
        1, "", queue, headers={"x-death": [{"queue": queue, "reason": "rejected", "count": count}]}
    )
    first = eventually(lambda: channel.get(1, queue), "the message arrives")
    channel.send(1, "basic.reject", delivery_tag=first.delivery_tag)
    dead = eventually(lambda: channel.get(1, queue), "the dead letter arrives")
    assert [entry["count"] for entry in dead.content.properties["headers"]["x-death"]] == [5]


@SPELLINGS
def test_http_fields_and_query_parameters(node, api, channel, queue, yes, no):
    api("PUT", f"/queues/%2F/{queue}", {"durable": yes, "auto_delete": no})
    message = {"routing_key": queue, "payload": "", "payload_encoding": "string"}
    api(
        "POST",
        "/exchanges/%2F/amq.default/publish",
        message | {"properties": {"delivery_mode": "2", "priority": 3.0}},
    )
    assert http(node, "DELETE", f"/queues/%2F/{queue}?if-empty={yes}")[0] == 400
    channel.declare(1, queue, durable=True)
    assert channel.get(1, queue).content.properties == {"delivery_mode": 2, "priority": 3}
