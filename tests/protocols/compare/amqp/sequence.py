"""Builds sequences of steps.

A step is (channel, name, fields). The name is an AMQP method, or one of the other actions in `run.py`. Every
subsequence is valid: channels open on first use, and an ack names the `nth` unacknowledged delivery.
"""

import random
from collections.abc import Callable
from typing import Any

from kit.amqp import Typed

Fields = dict[str, Any]
Step = tuple[int, str, Fields]
Weighted = list[tuple[float, Callable[[], None]]]

SCALARS = [
    True, False, 0, 1, -7, Typed(b"b", -3), Typed(b"B", 250), Typed(b"s", -999), Typed(b"u", 50_000),
    Typed(b"i", 3_000_000_000), Typed(b"l", 1), -(2**60), Typed(b"f", 0.5), 1.0, "", "1", "text", "naïve",
    Typed(b"x", b"text"), Typed(b"x", b"\0\xfe"), None, "wide" * 90,
]  # fmt: skip
CONTAINERS = [[], ["text", 1], {}, {"b": 1, "a": {"c": [None]}}, [{"key": "value"}]]
TIMESTAMP, DECIMAL, NOT_UTF8 = Typed(b"T", 1_600_000_000), Typed(b"D", (1, 25)), b"\xfe"
# A duration that never elapses during a sequence.
LONG_MS = 3_600_000


def label(step: Step) -> str:
    """Names a step in the path of a difference."""
    _, name, fields = step
    return str(fields.get("label", name))


class Sequence:
    def __init__(self, seed: int = 0) -> None:
        self.random, self.serial = random.Random(seed), 0
        self.steps: list[Step] = []

    def pick(self, *choices: Any) -> Any:
        return self.random.choice(choices)

    def chance(self, probability: float) -> bool:
        return self.random.random() < probability

    def some(self, probability: float, choices: Fields) -> Fields:
        """Includes each key with this probability, with one of its values."""
        return {key: self.pick(*values) for key, values in choices.items() if self.chance(probability)}

    def flags(self, probability: float, *names: str) -> Fields:
        return {name: True for name in names if self.chance(probability)}

    def interleave(self, count: int, required: Weighted, optional: Weighted) -> None:
        """Each seed omits some actions, which reaches states that those actions would reset."""
        weights, actions = zip(*required, *(one for one in optional if self.chance(0.6)), strict=True)
        for action in self.random.choices(actions, weights, k=count):
            action()

    def add(self, name: str, channel: int = 1, /, **fields: Any) -> None:
        self.steps.append((channel, name, fields))

    def queue(self, name: str, kind: str, arguments: Fields | None = None, durable: bool = True) -> None:
        typed = {} if kind == "classic" else {"x-queue-type": kind}
        self.add("queue.declare", queue=name, durable=durable, arguments=typed | (arguments or {}))

    def publish(self, key: str, channel: int = 1, /, **fields: Any) -> None:
        self.serial += 1
        self.add("basic.publish", channel, routing_key=key, body=b"m%03d" % self.serial, **fields)

    def consume(self, queue: str, channel: int, /, **fields: Any) -> None:
        """By default, priorities are distinct, because the choice among equal consumers is unspecified."""
        self.serial += 1
        fields.setdefault("arguments", {"x-priority": self.pick(self.serial, -self.serial)})
        self.add("basic.consume", channel, queue=queue, consumer_tag=f"c{self.serial}", **fields)

    def settle(self) -> None:
        multiple, requeue = self.flags(0.3, "multiple"), self.flags(0.6, "requeue")
        name, flags = self.pick(("ack", multiple), ("nack", multiple | requeue), ("reject", requeue))
        self.add(f"basic.{name}", nth=self.pick(0, 0, 1, 2, -1), **flags)

    def drain(self, *queues: str) -> None:
        for queue in queues:
            self.consume(queue, 5, no_ack=True)
