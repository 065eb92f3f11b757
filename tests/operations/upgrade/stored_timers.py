"""MQTT's timers and owed PUBRELs: stored in a node, and checked by a later build."""

from collections.abc import Iterator

from kit import mqtt
from kit.cluster import Node
from kit.http import http
from kit.wait import eventually

from .stored import Finding
from .stored_protocols import LASTING, client_of, receive

TEN_YEARS_S = 10 * 365 * 86_400
# The expiry intervals that clients set when they disconnect. The short one ends after the node has stopped.
CHANGED_EXPIRY_S = {"shortened": 30, "extended": TEN_YEARS_S}
FIRST_START = {"WARREN_MQTT_SESSION_EXPIRY_MAX_S": str(TEN_YEARS_S)}
WILL = ("timers/will", b"delayed", 1, 0, {"will_delay": TEN_YEARS_S})


def has_queue(node: Node, name: str) -> bool:
    return http(node, "GET", f"/queues/%2F/{name}")[0] == 200


def fill(node: Node) -> None:
    """The node must have been started with `FIRST_START`."""
    subscriber = client_of(node, "owed", **LASTING)
    subscriber.subscribe("timers/owed", qos=2)
    publisher = client_of(node, "owing")
    publisher.store("timers/owed", b"once", qos=2)
    publisher.disconnect()
    packet_id = subscriber.expect(mqtt.PUBLISH).id
    subscriber.ack(mqtt.PUBREC, packet_id)
    assert subscriber.expect(mqtt.PUBREL).id == packet_id
    subscriber.abort()

    client_of(node, "delayed", session_expiry=TEN_YEARS_S, will=WILL).abort()
    eventually(
        lambda: http(node, "GET", "/queues/%2F/mqtt-will-delayed")[1].get("messages"), "the will is stored"
    )
    for name, seconds in CHANGED_EXPIRY_S.items():
        client = client_of(node, name, **LASTING)
        client.subscribe("timers/other", qos=1)
        client.disconnect(session_expiry=seconds)
        eventually(lambda name=name: has_queue(node, f"mqtt-expiry-{name}"), "the expiry is stored")


def inspect(node: Node) -> Iterator[Finding]:
    packet = client_of(node, "owed", **LASTING).recv()
    yield "an owed PUBREL is sent", packet.kind == mqtt.PUBREL, packet

    yield "the timer of an extended session", has_queue(node, "mqtt-expiry-extended"), None
    for name, expected in [("shortened", 0), ("extended", 1)]:
        present = mqtt.Client(("127.0.0.1", node.mqtt_port), client_id=name).connect(**LASTING).present
        yield f"the {name} session expiry applies", present == expected, present

    watcher = client_of(node, "watcher")
    watcher.subscribe(WILL[0], qos=1)
    # A clean start ends the session, which makes its will due.
    client_of(node, "delayed", clean=True)
    wills = [got.payload for got in receive(watcher, 1)]
    yield "a delayed will is still pending", wills == [WILL[1]], wills
