"""A new queue, exchange and binding for every batch. The consumer empties and deletes them."""

import time
import uuid
from collections import deque

from kit import amqp, checker
from kit.cluster import Node

from ..clients import over_amqp
from ..deployment import Deployment
from ..messages import Delivery
from ..workload import DELIVERY_TIMEOUT_S, POLL_S, Batches, Deliveries, Workload


class QueueChurn(Workload):
    name = "queue-churn"
    rules = (checker.unflagged_duplicates,)
    batches_per_s = 1

    def __init__(self, deployment: Deployment, rate: int) -> None:
        super().__init__(deployment, rate)
        # Each queue's name, and the confirmed messages that have not arrived from it.
        self._queues: deque[tuple[str, set[bytes]]] = deque()

    def declare(self, node: Node) -> None:
        pass

    def publish(self, node: Node, batches: Batches) -> None:
        # A channel keeps metric series for up to 4,096 objects that it has used, which would look like a
        # leak. So each queue gets its own connections.
        for batch in batches:
            name, confirmed = f"churn-{uuid.uuid4().hex}", set()
            try:
                with over_amqp(self.deployment, node) as client:
                    _declare(client, name)
                    client.call(1, "exchange.declare", exchange=name, type="fanout", durable=True)
                    client.call(1, "queue.bind", queue=name, exchange=name)
                    client.publish_confirmed(1, name, "", *batch, delivery_mode=2)
                confirmed.update(batch)
            finally:
                self._queues.append((name, confirmed))

    def consume(self, node: Node) -> Deliveries:
        while True:
            if self._queues:
                yield from self._empty_and_delete(node, *self._queues[0])
                self._queues.popleft()
            else:
                time.sleep(POLL_S)
            yield None

    def _empty_and_delete(self, node: Node, name: str, awaited: set[bytes]) -> Deliveries:
        with over_amqp(self.deployment, node) as client:
            if awaited:
                client.consume(1, name)
            while awaited:
                try:
                    received = client.expect("basic.deliver", timeout_s=POLL_S)
                except TimeoutError:
                    yield None
                    continue
                awaited.discard(received.body)
                yield Delivery(received.body, received.redelivered)
            client.send(1, "queue.delete", queue=name)
            client.send(1, "exchange.delete", exchange=name)
            while (response := client.recv().name) != "exchange.delete-ok":
                assert response in ("basic.deliver", "basic.cancel", "queue.delete-ok"), response


def _declare(client: amqp.Client, name: str) -> None:
    # A paused node can run a declaration after the deletion. The expiry removes such a queue.
    kind = "quorum" if int(name[-1], 16) % 2 else "classic"
    arguments = {"x-queue-type": kind, "x-expires": 2 * DELIVERY_TIMEOUT_S * 1000}
    client.declare(1, name, durable=True, arguments=arguments)
