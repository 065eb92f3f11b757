"""A shovel between two queues of the cluster. It may repeat messages, but must not lose any."""

from kit.cluster import Node
from kit.http import http

from ..clients import over_amqp
from .amqp import Amqp

SOURCE = "shovel-source"


class Shovel(Amqp):
    name = "shovel"
    # A shovel may repeat and reorder messages.
    rules = ()

    def routing_key(self) -> str:
        return SOURCE

    def declare(self, node: Node) -> None:
        super().declare(node)
        with over_amqp(self.deployment, node) as client:
            client.declare(1, SOURCE, durable=True)
        value = {"src-uri": "amqp://", "src-queue": SOURCE, "dest-uri": "amqp://", "dest-queue": self.name}
        status, response = http(node, "PUT", "/parameters/shovel/%2F/soak", {"value": value})
        assert status == 201, response
