"""Draws load shapes from seeds."""

import math
import random
from dataclasses import dataclass

MIB = 1 << 20
# What a message takes besides its body: its exchange, routing key and properties.
ENVELOPE_BYTES = 64


@dataclass(frozen=True)
class Size:
    """The resources of a node, and the most that a shape stores on it."""

    memory: int
    volume: int
    backlog_bytes: int
    backlog_messages: int


FULL = Size(memory=1024 * MIB, volume=2048 * MIB, backlog_bytes=900 * MIB, backlog_messages=3_000_000)
SMALL = Size(memory=320 * MIB, volume=1024 * MIB, backlog_bytes=250 * MIB, backlog_messages=800_000)


@dataclass(frozen=True)
class Shape:
    nodes: int
    body_bytes: int
    queues: int
    # The number of queues that each message is routed to.
    fanout: int
    publishes: int
    # "durable", "transient", "exclusive" or "mixed".
    durability: str
    # "absent", "slow", "stuck" (reads but never acks) or "deaf" (stops reading).
    consumers: str
    is_delayed: bool
    # Of every ten queues, this many are purged at the end, unless they have a consumer.
    purged_tenths: int


def draw(seed: int, size: Size) -> Shape:
    rng = random.Random(seed)

    def spread(least: int, most: int) -> int:
        """Every order of magnitude is equally likely, and so is each bound."""
        between = round(math.exp(rng.uniform(math.log(least), math.log(most))))
        return rng.choices([least, between, most], [1, 5, 1])[0]

    body_bytes, queues = spread(10, MIB), spread(1, 5000)
    share = rng.choice([0.2, 0.5, 1])
    messages = share * min(size.backlog_messages, size.backlog_bytes // (body_bytes + ENVELOPE_BYTES))
    fanout = rng.choice([1, spread(1, min(queues, int(messages) // 4))])
    return Shape(
        nodes=rng.choices([1, 3], [4, 1])[0],
        body_bytes=body_bytes,
        queues=queues,
        fanout=fanout,
        publishes=int(messages) // fanout,
        durability=rng.choice(["durable", "durable", "transient", "exclusive", "mixed"]),
        consumers=rng.choice(["absent", "absent", "slow", "stuck", "deaf"]),
        is_delayed=rng.random() < 0.2,
        purged_tenths=rng.choice([0, 3, 9]),
    )
