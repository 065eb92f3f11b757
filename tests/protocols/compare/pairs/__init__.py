"""Messages with random properties, from every publishing protocol to every consuming protocol.

A step publishes one message, which all consumers receive, directly or as a dead letter. A value's path is
`STEP.PUBLISHER.ROUTE.QUEUE_TYPE.CONSUMER.FIELD`. Stream clients publish only to streams, and MQTT
clients cannot read one, so that pair does not exist.
"""

import random
from collections.abc import Iterable
from typing import Any

from ..brokers import Broker
from ..part import Part, Steps
from .messages import FIELDS, random_message
from .topology import ROUTES, Topology


def routes_of(publisher: str) -> list[str]:
    return ["direct"] if publisher == "stream" else ["direct", *ROUTES]


class Pairs(Part):
    recorded_seeds = range(40)

    def __init__(self) -> None:
        # Declaring takes longer than a case, and a case leaves the queues empty.
        self.topologies: dict[Broker, Topology] = {}

    def fixed_cases(self) -> dict[str, Steps]:
        """A message without properties on every route, and every value of every field on its own."""
        cases: dict[str, Steps] = {}
        for publisher, fields in FIELDS.items():
            cases[f"{publisher}-routes"] = [(publisher, route, {}) for route in routes_of(publisher)]
            for name, values in fields.items():
                cases[f"{publisher}-{name}"] = [(publisher, "direct", {name: value}) for value in values]
        cases["amqp-binary-id"] = [("amqp", "direct", {"correlation_id": b"\xff\xfe"})]
        traced = {"user:x-correlation-id": "trace"}
        cases["mqtt5-traced"] = [
            ("mqtt5", "direct", traced | other) for other in ({}, {"response_topic": "replies/a"})
        ]
        return cases

    def generate(self, seed: int) -> Steps:
        rng = random.Random(seed)
        return [
            (
                publisher,
                rng.choice(["direct", rng.choice(routes_of(publisher))]),
                random_message(publisher, rng),
            )
            for publisher in FIELDS
        ]

    def observe(self, broker: Broker, steps: Steps, expected: Any) -> Any:
        observed = []
        for publisher, route, message in steps:
            if broker not in self.topologies:
                self.topologies[broker] = Topology(broker)
            topology = self.topologies[broker]
            observed.append({publisher: {route: topology.transfer(publisher, route, message)}})
            if topology.has_failed:
                self.topologies.pop(broker).close()
        return observed

    def simpler(self, step: Any) -> Iterable[Any]:
        publisher, route, message = step
        for omitted in message:
            yield publisher, route, {name: value for name, value in message.items() if name != omitted}


PART = Pairs()
