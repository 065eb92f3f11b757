"""MQTT 5.0 clients with QoS 1. The subscriber has a persistent session."""

from kit import mqtt
from kit.cluster import Node

from ..clients import over_mqtt
from ..messages import Delivery
from ..workload import POLL_S, Batches, Deliveries, Workload

TOPIC, SUBSCRIBER, EXPIRY_S = "soak/mqtt", "soak-subscriber", 3600
PACKET_IDS = 65535


class Mqtt(Workload):
    name = "mqtt"

    def declare(self, node: Node) -> None:
        with over_mqtt(self.deployment, node, SUBSCRIBER, EXPIRY_S) as client:
            assert client.subscribe(TOPIC, qos=1) == [1]
            client.disconnect()

    def publish(self, node: Node, batches: Batches) -> None:
        with over_mqtt(self.deployment, node, "soak-publisher") as client:
            for batch in batches:
                ids = [
                    client.publish(TOPIC, body, 1, number=next(client.ids) % PACKET_IDS + 1) for body in batch
                ]
                acks = [client.expect(mqtt.PUBACK) for _ in ids]
                assert [(ack.id, ack.reason) for ack in acks] == [(number, 0) for number in ids], acks

    def consume(self, node: Node) -> Deliveries:
        # It does not subscribe again, so a lost subscription shows as lost messages.
        with over_mqtt(self.deployment, node, SUBSCRIBER, EXPIRY_S) as client:
            while True:
                try:
                    packet = client.expect(mqtt.PUBLISH, POLL_S)
                except TimeoutError:
                    yield None
                    continue
                yield Delivery(packet.payload, bool(packet.dup))
                client.ack(mqtt.PUBACK, packet.id)
