"""History with AMQP 1.0, STOMP and MQTT clients."""

import time

from kit import amqp10, mqtt, stomp
from kit.amqp10 import message, queue_address

from .history_vhost import HOUR_MS, Queue


def causes(entries):
    return sorted((entry["reason"], entry["user"], entry["deliveries"]) for entry in entries)


def test_amqp_10_outcomes_are_recorded_and_a_replay_keeps_the_bare_message(vhost):
    queue = vhost.declare()
    with amqp10.Connection(vhost.node.address) as connection:
        session = connection.login(hostname=f"vhost:{vhost.name}").session()
        session.sender(queue_address("jobs")).store(
            message(b"data", message_id="first", application={"customer": "alice"}),
            message(value={"order": 4711}, subject="second", annotations={"x-origin": "shop"}),
        )
        receiver = session.receiver(queue_address("jobs"), credit=10)
        originals = [receiver.receive(), receiver.receive()]
        originals[0].settle()
        originals[1].settle("rejected")
        entries = queue.wait_for_entries(2)
        assert causes(entries) == [("acked", "guest", 1), ("rejected", "guest", 1)]
        assert all(entry["consumer"] for entry in entries)
        for text, reason in ("alice", "acked"), ("second", "rejected"), ("order", "rejected"):
            assert [entry["reason"] for entry in queue.entries(search=text)] == [reason]

        assert queue.replay() == (2, 0, 0)
        for original in originals:
            replayed = receiver.receive()
            assert replayed.message.bare == original.message.bare
            assert replayed.message.annotations == original.message.annotations | {"x-replayed": True}


def test_stomp_acks_are_recorded_and_replayed(vhost):
    queue = vhost.declare()
    client = stomp.Client.tcp(vhost.node.stomp_port).login(host=vhost.name)
    vhost.clients.append(client)
    for body in b"good", b"bad":
        client.publish("/amq/queue/jobs", body, customer="alice")
    client.subscribe("s", "/amq/queue/jobs", ack="client-individual")
    good, bad = client.expect("MESSAGE"), client.expect("MESSAGE")
    client.send("ACK", id=good["ack"])
    client.send("NACK", id=bad["ack"], requeue="false")
    assert causes(queue.wait_for_entries(2)) == [("acked", "guest", 1), ("rejected", "guest", 1)]
    assert queue.replay(reason="rejected") == (1, 0, 0)
    replayed = client.expect("MESSAGE")
    assert (replayed.body, replayed["customer"], replayed["x-replayed"]) == (b"bad", "alice", "true")


def test_an_mqtt_subscriber_gets_a_replay_after_the_message_expiry_has_passed(clocked):
    clocked.set_policy("mqtt-subscription-.+", {"history-ttl": HOUR_MS})
    with mqtt.Client(("127.0.0.1", clocked.node.mqtt_port), client_id="sensor") as client:
        client.open(user=f"{clocked.name}:guest", keep_alive=0, session_expiry=60).subscribe("plant/+", qos=1)
        assert client.store("plant/a", "21", message_expiry=600, user=[("unit", "C")]) == 0
        assert client.message().payload == b"21"
        queue = Queue(clocked, "mqtt-subscription-sensorqos1")
        assert causes(queue.wait_for_entries(1)) == [("acked", "guest", 1)]
        clocked.clock.advance(601)
        began = time.monotonic()
        assert queue.replay() == (1, 0, 0)
        replayed = client.message()
        assert (replayed.topic, replayed.payload) == ("plant/a", b"21")
        assert 0 <= 600 - replayed.properties["message_expiry"] <= time.monotonic() - began + 1
        assert dict(replayed.properties["user"]) == {"unit": "C", "x-replayed": "true"}
