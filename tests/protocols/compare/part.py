"""The interface of a part of the comparison. A part is a package in this folder that defines `PART`."""

import importlib
from collections.abc import Iterable
from pathlib import Path
from typing import Any

from .brokers import Broker
from .difference import Difference, diff, leaves

Steps = list[Any]


class Part:
    """Generates cases, and observes how a broker responds to them. Only `observe` is required."""

    recorded_seeds = range(0)
    """The seeds that CI replays."""
    rabbitmq_settings = ""
    """Additional lines for `rabbitmq.conf`."""
    warren_options: tuple[str, ...] = ()
    """Additional flags for `warren server`."""
    rabbitmq_reruns = 0
    """How often a case that differs is observed again on RabbitMQ. Warren is never observed twice."""
    unit = "values"
    """What `count` counts."""

    def fixed_cases(self) -> dict[str, Steps]:
        """The cases that need no seed, by name. They run in this order, on the same broker."""
        return {}

    def generate(self, seed: int) -> Steps | None:
        """The case for a seed. Its `repr` must be the same in every run, and any subsequence must run."""
        return None

    def observe(self, broker: Broker, steps: Steps, expected: Any) -> Any:
        """Runs a case, and returns the responses as JSON, without values that vary between runs.

        `expected` is the other broker's observation, or None. Use it only to decide how long to wait."""
        raise NotImplementedError

    def differences(self, steps: Steps, rabbitmq: Any, warren: Any) -> Iterable[Difference]:
        return diff(rabbitmq, warren)

    def count(self, observation: Any) -> int:
        return leaves(observation)

    def simpler(self, step: Any) -> Iterable[Any]:
        """Simpler variants of a step, for the shrinker."""
        return ()

    def seeded_cases(self, seeds: Iterable[int]) -> dict[str, Steps]:
        generated = {f"seed-{seed}": self.generate(seed) for seed in seeds}
        return {name: steps for name, steps in generated.items() if steps is not None}

    def recorded_cases(self) -> dict[str, Steps]:
        return self.fixed_cases() | self.seeded_cases(self.recorded_seeds)


def names() -> list[str]:
    packages = (path.parent.name for path in Path(__file__).parent.glob("*/__init__.py"))
    return sorted(name for name in packages if name != "accepted")


def load(name: str) -> Part:
    part: Part = importlib.import_module(f"{__package__}.{name}").PART
    return part
