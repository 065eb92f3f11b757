"""Seeded sequences of AMQP 0-9-1 methods. After each step, it compares everything that the clients see."""

import contextlib
from collections.abc import Iterable, Iterator
from typing import Any

from .. import accepted
from ..brokers import Broker
from ..difference import Difference, diff
from ..part import Part, Steps
from . import arguments, frames, known, messaging, permissions, topology
from .run import Run
from .sequence import Fields, Sequence, Step, label

PROFILES = (
    arguments.declarations, topology.lifecycle, topology.routing, messaging.properties, messaging.classic,
    messaging.quorum, messaging.limits, messaging.transactions, messaging.policies, messaging.retries,
    messaging.streams, permissions.restricted_user,
)  # fmt: skip


class Amqp(Part):
    recorded_seeds = range(72)
    # Dead letters still cross shards, and the node needs less CPU time.
    warren_options = ("--shards=2",)
    unit = "steps"
    # No barrier covers all of RabbitMQ's timers and background processes.
    rabbitmq_reruns = 2

    def fixed_cases(self) -> dict[str, Steps]:
        return known.cases() | frames.cases() | arguments.cases() | permissions.cases()

    def generate(self, seed: int) -> Steps:
        sequence = Sequence(seed)
        PROFILES[seed % len(PROFILES)](sequence)
        return sequence.steps

    def observe(self, broker: Broker, steps: Steps, expected: Any) -> list[Fields]:
        entries, observed = accepted.of_part("amqp"), []

        def is_final(seen: Fields) -> bool:
            pair = (expected[index], seen) if broker.name == "warren" else (seen, expected[index])
            found = differences_at(index, step, *pair)
            # A reply that has arrived does not change, even if it differs.
            return all(
                "].reply.0" in one.where or any(entry.accepts(one) for entry in entries) for one in found
            )

        with contextlib.closing(Run(broker)) as run:
            for index, step in enumerate(steps):
                run.perform(*step)
                if expected and not run.wait_until(is_final):
                    # The brokers have diverged, so every later step would wait for the timeout too.
                    expected = None
                # An event that follows the expected ones fails the next step, if there is one.
                if not expected or index == len(steps) - 1:
                    run.wait_until_idle()
                observed.append(run.take_events())
        return observed

    def differences(self, steps: Steps, rabbitmq: Any, warren: Any) -> Iterable[Difference]:
        for index, (step, theirs, ours) in enumerate(zip(steps, rabbitmq, warren, strict=True)):
            yield from differences_at(index, step, theirs, ours)

    def count(self, observation: Any) -> int:
        return sum("skipped" not in seen for seen in observation)

    def simpler(self, step: Step) -> Iterable[Step]:
        channel, name, fields = step
        for key in ("arguments", "properties"):
            for table in without_one_entry(fields.get(key, {})):
                yield channel, name, fields | {key: table}


def differences_at(index: int, step: Step, rabbitmq: Fields, warren: Fields) -> Iterator[Difference]:
    return diff(rabbitmq, warren, f"{index} [{label(step)}]")


def without_one_entry(table: Fields) -> Iterator[Fields]:
    for key, value in table.items():
        # Without priorities, the choice of consumer would be unspecified.
        if key != "x-priority":
            yield {other: kept for other, kept in table.items() if other != key}
        if isinstance(value, dict):
            yield from (table | {key: smaller} for smaller in without_one_entry(value))


PART = Amqp()
