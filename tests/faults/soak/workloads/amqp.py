"""AMQP 0-9-1 clients of a quorum queue. Other workloads override parts of this one."""

from kit.cluster import Node

from ..clients import over_amqp
from ..messages import Delivery
from ..workload import POLL_S, Batches, Deliveries, Workload

PREFETCH = 50


class Amqp(Workload):
    name = "amqp"

    def arguments(self) -> dict[str, object]:
        # The default limit would drop a message that was in flight during 20 reconnects.
        return {"x-queue-type": "quorum", "x-delivery-limit": -1}

    def routing_key(self) -> str:
        return self.name

    def declare(self, node: Node) -> None:
        with over_amqp(self.deployment, node) as client:
            client.declare(1, self.name, durable=True, arguments=self.arguments())

    def publish(self, node: Node, batches: Batches) -> None:
        with over_amqp(self.deployment, node) as client:
            for batch in batches:
                client.publish_confirmed(1, "", self.routing_key(), *batch, delivery_mode=2)

    def consume(self, node: Node) -> Deliveries:
        with over_amqp(self.deployment, node) as client:
            client.call(1, "basic.qos", prefetch_count=PREFETCH)
            client.consume(1, self.name)
            while True:
                try:
                    received = client.expect("basic.deliver", timeout_s=POLL_S)
                except TimeoutError:
                    yield None
                    continue
                yield Delivery(received.body, received.redelivered)
                client.send(1, "basic.ack", delivery_tag=received.delivery_tag)
