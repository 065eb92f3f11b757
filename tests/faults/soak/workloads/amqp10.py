"""AMQP 1.0 clients of a classic queue."""

from kit.amqp10 import queue_address
from kit.amqp10_codec import message
from kit.cluster import Node

from ..clients import over_amqp, over_amqp10
from ..messages import Delivery
from ..workload import POLL_S, Batches, Deliveries, Workload

CREDIT = 50


class Amqp10(Workload):
    name = "amqp10"

    def declare(self, node: Node) -> None:
        with over_amqp(self.deployment, node) as client:
            client.declare(1, self.name, durable=True)

    def publish(self, node: Node, batches: Batches) -> None:
        with over_amqp10(self.deployment, node) as session:
            sender = session.sender(queue_address(self.name))
            for batch in batches:
                sender.store(*(message(body, durable=True) for body in batch))
                # The client keeps every frame that no call has asked for, such as the server's flows.
                inbox = session.connection.inbox
                inbox[:] = [frame for frame in inbox if frame.kind not in ("flow", "disposition")]

    def consume(self, node: Node) -> Deliveries:
        with over_amqp10(self.deployment, node) as session:
            receiver = session.receiver(queue_address(self.name), credit=CREDIT)
            while True:
                try:
                    received = receiver.receive(POLL_S)
                except TimeoutError:
                    yield None
                    continue
                header = received.message.header
                yield Delivery(received.body, not (header and header.first_acquirer))
                received.settle()
                if received.id % (CREDIT // 2) == 0:
                    receiver.flow(CREDIT)
