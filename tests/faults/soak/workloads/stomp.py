"""STOMP clients of a classic queue, with receipts and individual acks."""

from kit.cluster import Node

from ..clients import over_amqp, over_stomp
from ..messages import Delivery
from ..workload import POLL_S, Batches, Deliveries, Workload

DESTINATION = "/amq/queue/stomp"


class Stomp(Workload):
    name = "stomp"

    def declare(self, node: Node) -> None:
        with over_amqp(self.deployment, node) as client:
            client.declare(1, self.name, durable=True)

    def publish(self, node: Node, batches: Batches) -> None:
        with over_stomp(self.deployment, node) as client:
            for batch in batches:
                for index, body in enumerate(batch):
                    client.send(
                        "SEND",
                        body,
                        destination=DESTINATION,
                        persistent="true",
                        receipt=index,
                        content_length=len(body),
                    )
                receipts = sorted(int(client.expect("RECEIPT")["receipt-id"]) for _ in batch)
                assert receipts == list(range(len(batch))), receipts

    def consume(self, node: Node) -> Deliveries:
        with over_stomp(self.deployment, node) as client:
            client.subscribe("soak", DESTINATION, ack="client-individual", prefetch_count=50)
            client.stream.settimeout(POLL_S)
            while True:
                try:
                    frame = client.expect("MESSAGE")
                except TimeoutError:
                    yield None
                    continue
                yield Delivery(frame.body, frame["redelivered"] == "true")
                client.send("ACK", id=frame["ack"])
