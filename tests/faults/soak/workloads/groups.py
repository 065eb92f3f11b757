"""A queue with message groups of concurrency 1, whose order must survive every fault."""

import dataclasses
import itertools

from kit import checker
from kit.cluster import Node

from ..clients import over_amqp
from ..messages import number_of
from ..workload import Batches
from .amqp import Amqp

GROUPS = 64


class Groups(Amqp):
    name = "groups"
    rules = (checker.unflagged_duplicates, dataclasses.replace(checker.TOTAL_ORDER, groups=GROUPS))

    def arguments(self) -> dict[str, object]:
        return super().arguments() | {"x-group-by": "header:tenant"}

    def publish(self, node: Node, batches: Batches) -> None:
        with over_amqp(self.deployment, node) as client:
            tags = itertools.count(1)
            for batch in batches:
                for body in batch:
                    headers = {"tenant": (number_of(body) or 0) % GROUPS}
                    client.publish(1, "", self.name, body, delivery_mode=2, headers=headers)
                unconfirmed = {next(tags) for _ in batch}
                while unconfirmed:
                    ack = client.expect("basic.ack")
                    unconfirmed -= {tag for tag in unconfirmed if ack.multiple and tag < ack.delivery_tag}
                    unconfirmed.remove(ack.delivery_tag)
