"""What clients of MQTT and STOMP leave behind: put into a node, and looked for again in a later build."""

import contextlib
from collections.abc import Iterator
from typing import Any

from kit import mqtt, stomp
from kit.cluster import Node
from kit.http import http
from kit.wait import eventually

from . import stored
from .stored import Finding

LASTING = {"clean": False, "session_expiry": 86_400}
# Subscriptions of one client with their QoS, and a topic of each.
FILTERS = {"home/+/heat": 0, "home/light/#": 1, "home/door": 2}
TOPICS = {"home/a/heat": 0, "home/light/b/c": 1, "home/door": 2}
NUMBERS = [b"0", b"1", b"2", b"3", b"4"]  # the messages of each topic
WILL = ("home/light/will", b"gone", 1, 0, {"will_delay": 10})
# The packet identifier of a message that the client had and did not acknowledge, and that of a message whose
# PUBREL is missing.
UNACKNOWLEDGED, UNRELEASED = 2, 77
SHARED = "$share/workers/jobs"
DESCRIBED = {
    "payload_format": 1, "content_type": "text/plain", "response_topic": "r/t", "correlation_data": b"c",
    "user": [("k", "v"), ("k", "w")],
}  # fmt: skip
NEWS = {"id": "news", "destination": "/topic/news.*", "durable": "true", "auto_delete": "false"}


def client_of(node: Node, name: str, version: int = 5, **options: Any) -> mqtt.Client:
    return mqtt.Client(("127.0.0.1", node.mqtt_port), version, name).open(**options)


def fill(node: Node) -> None:
    """The node must stop before the will is due."""
    reader = stomp.Client.tcp(node.stomp_port).login()
    reader.call("SUBSCRIBE", **NEWS)
    reader.call("DISCONNECT")
    writer = stomp.Client.tcp(node.stomp_port).login()
    writer.publish("/topic/news.eu", b"kept", priority=3)
    writer.call("DISCONNECT")

    home = client_of(node, "home", **LASTING)
    home.subscribe(*FILTERS.items(), subscription_id=7)
    old = client_of(node, "old", version=4, clean=False)
    old.subscribe("home/door", qos=1)
    worker = client_of(node, "worker", **LASTING)
    worker.subscribe(SHARED, qos=1)
    publisher = client_of(node, "publisher", **LASTING)
    publisher.store("home/light/b/c", b"0")
    assert home.expect(mqtt.PUBLISH).id == UNACKNOWLEDGED
    for client in (home, old, worker):
        client.disconnect()
    for topic, qos in TOPICS.items():
        for number in NUMBERS[qos == 1 :]:
            publish = publisher.store if qos else publisher.publish
            publish(topic, number, qos)
    for number in NUMBERS:
        publisher.store("jobs", number)
    publisher.store("kept/a", b"old", retain=1)
    publisher.store("kept/a", b"new", 2, retain=1, **DESCRIBED)
    publisher.store("kept/b", b"cleared", retain=1)
    publisher.store("kept/b", b"", retain=1)
    publisher.publish("home/door", b"released", 2, number=UNRELEASED)
    assert publisher.answer(mqtt.PUBREC).id == UNRELEASED
    publisher.abort()
    client_of(node, "gone", session_expiry=86_400, will=WILL).abort()
    eventually(
        lambda: http(node, "GET", "/queues/%2F/mqtt-will-gone")[1].get("messages") == 1, "the will waits"
    )


def inspect(node: Node) -> Iterator[Finding]:
    publisher = client_of(node, "publisher", **LASTING)
    publisher.publish("home/door", b"released", 2, number=UNRELEASED, dup=1)
    publisher.answer(mqtt.PUBREC)
    publisher.ack(mqtt.PUBREL, UNRELEASED)
    publisher.answer(mqtt.PUBCOMP)
    yield from inspect_session(node)
    old = client_of(node, "old", version=4, clean=False)
    came = [got.payload for got in receive(old, len(NUMBERS) + 1)]
    yield "session of MQTT 3.1.1", came == [*NUMBERS, b"released"], came
    other = client_of(node, "other")
    other.subscribe(SHARED, qos=1)
    came = [got.payload for got in receive(other, len(NUMBERS))]
    yield "shared subscription", came == NUMBERS, came
    other.subscribe("kept/#", qos=2)
    kept = receive(other, 1)
    right = [(got.topic, got.payload, got.properties) for got in kept] == [("kept/a", b"new", DESCRIBED)]
    yield "retained messages", right, kept
    reader = stomp.Client.tcp(node.stomp_port).login()
    reader.call("SUBSCRIBE", **NEWS)
    found = reader.recv()
    yield "STOMP", found.body == b"kept" and found["priority"] == "3", found


def inspect_session(node: Node) -> Iterator[Finding]:
    home = mqtt.Client(("127.0.0.1", node.mqtt_port), client_id="home")
    yield "session of MQTT 5.0", home.connect(**LASTING).present == 1, None
    came = receive(home, 3 * len(NUMBERS) + 2)
    for topic, qos in TOPICS.items():
        seen = [(got.payload, got.qos) for got in came if got.topic == topic]
        expected = NUMBERS + [b"released"] * (topic == "home/door")
        yield f"{topic}: messages and their order", seen == [(number, qos) for number in expected], seen
    wills = [got.payload for got in came if got.topic == WILL[0]]
    yield "delayed will", wills == [b"gone"], wills
    again = [(got.topic, got.payload, got.id) for got in came if got.dup]
    yield "unacknowledged message", again == [("home/light/b/c", b"0", UNACKNOWLEDGED)], again
    named = {tuple(got.properties.get("subscription_id", [])) for got in came}
    yield "subscription identifier", named == {(7,)}, named


def receive(client: mqtt.Client, count: int) -> list[mqtt.Packet]:
    """As many messages as are expected and come, and what comes besides."""
    came = []
    with contextlib.suppress(TimeoutError):
        while len(came) < count:
            came.append(client.message(stored.PATIENCE_S))
        client.ping()
    return came + client.held
