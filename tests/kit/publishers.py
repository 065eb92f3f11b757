"""Each `with_*` function connects, publishes one message, and returns a function that awaits its confirm."""

import pytest
from kit import amqp, amqp10, mqtt, stomp
from kit.wait import eventually

QUEUE = "orders"


def with_amqp(node, body, is_transaction=False):
    client = amqp.Client(*node.address).login(capabilities={})
    client.call(client.channel(), "tx.select" if is_transaction else "confirm.select")
    commit = amqp.frame(amqp.FRAME_METHOD, 1, amqp.encode_method("tx.commit")) if is_transaction else b""
    client.send_bytes(client.publish_bytes(1, "", QUEUE, body) + commit)
    return lambda timeout_s: client.expect("tx.commit-ok" if is_transaction else "basic.ack", 1, timeout_s)


def with_amqp10(node, body):
    link = amqp10.Connection(node.address).login().session().sender(f"/queues/{QUEUE}")
    number = link.send(amqp10.message(body))
    return lambda timeout_s: link.outcome(number, timeout_s)


def with_mqtt(node, body, qos=1, retain=0):
    client = mqtt.Client(("127.0.0.1", node.mqtt_port), client_id=body.decode()).open(session_expiry=60)
    number = client.publish(QUEUE, body, qos, retain)

    def confirm(timeout_s):
        assert client.expect(mqtt.PUBACK if qos == 1 else mqtt.PUBREC, timeout_s).reason == 0
        if qos == 2:
            client.ack(mqtt.PUBREL, number)
            client.expect(mqtt.PUBCOMP)

    return confirm


def with_stomp(node, body):
    client = stomp.Client.tcp(node.stomp_port).login()
    client.send("SEND", body, destination=f"/amq/queue/{QUEUE}", receipt="1")
    return lambda timeout_s: client.stream.settimeout(timeout_s) or client.expect("RECEIPT")


def wait_for_blocked(node, count, ignored=()):
    """`ignored` has the names of connections that do not count."""

    def are_blocked():
        listed = [one for one in node.http("/api/connections") if one["name"] not in ignored]
        blocked = [one["protocol"] for one in listed if one["state"] == "blocked"]
        assert len(blocked) == count, blocked
        return True

    eventually(are_blocked, f"{count} connections are blocked")


def assert_unconfirmed(confirms):
    """Checks what has arrived so far. Call `wait_for_blocked` first."""
    for confirm in confirms:
        with pytest.raises(TimeoutError):
            confirm(0.02)
