"""The interface of a workload. `driver.py` runs it, and `workloads/` has the implementations."""

import abc
from collections.abc import Generator, Iterable

from kit.cluster import Node

from .deployment import Deployment
from .messages import QUEUE_RULES, Delivery, Rules

# A confirmed message that has not arrived after this time counts as lost.
DELIVERY_TIMEOUT_S = 300
POLL_S = 0.5

Batches = Iterable[list[bytes]]
Deliveries = Generator[Delivery | None, None, None]


class Workload(abc.ABC):
    """One publisher and one consumer. Each call gets a node, and uses a new connection to it."""

    name: str
    # Every workload is also checked for lost and invented messages.
    rules: Rules = QUEUE_RULES
    batches_per_s = 10

    def __init__(self, deployment: Deployment, rate: int) -> None:
        self.deployment, self.rate = deployment, rate

    @abc.abstractmethod
    def declare(self, node: Node) -> None:
        """Creates the queues and other objects, once."""

    @abc.abstractmethod
    def publish(self, node: Node, batches: Batches) -> None:
        """Publishes each batch. It must be confirmed before the next one is taken."""

    @abc.abstractmethod
    def consume(self, node: Node) -> Deliveries:
        """Yields each delivery and then acknowledges it. Yields None after `POLL_S` without one."""
