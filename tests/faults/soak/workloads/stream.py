"""A named producer and a consumer of a stream with a size limit, over the stream protocol."""

from kit import checker
from kit.cluster import Node

from ..clients import over_stream
from ..messages import MEAN_BYTES, Delivery, number_of
from ..workload import DELIVERY_TIMEOUT_S, POLL_S, Batches, Deliveries, Workload


class Stream(Workload):
    name = "stream"
    rules = (checker.duplicates, checker.TOTAL_ORDER)
    next_offset = 0

    def declare(self, node: Node) -> None:
        # Retention starts within the warm-up, and removes only messages that are overdue anyway.
        limit_bytes = 2 * DELIVERY_TIMEOUT_S * self.rate * MEAN_BYTES
        with over_stream(self.deployment, node) as client:
            client.create(self.name, max_length_bytes=limit_bytes)

    def publish(self, node: Node, batches: Batches) -> None:
        with over_stream(self.deployment, node) as client:
            publisher = client.publisher(self.name, "soak")
            for batch in batches:
                publisher.store(*batch, ids=[(number_of(body) or 0) + 1 for body in batch])

    def consume(self, node: Node) -> Deliveries:
        with over_stream(self.deployment, node) as client:
            first = self.next_offset
            subscription = client.subscribe(self.name, first)
            while True:
                try:
                    chunk = subscription.chunk(POLL_S)
                except TimeoutError:
                    assert not client.inbox, client.inbox
                    yield None
                    continue
                for offset, body in chunk.records():
                    # A subscription starts with the whole chunk that contains its offset.
                    if offset >= first:
                        self.next_offset = offset + 1
                        yield Delivery(body)
                client.store_offset("soak", self.name, self.next_offset - 1)
                subscription.credit()
