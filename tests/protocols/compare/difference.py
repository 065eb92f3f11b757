"""Finds the values in which two observations differ."""

import json
import re
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

ABSENT = "(absent)"


@dataclass(frozen=True)
class Difference:
    where: str
    """The path to the value: keys and list indexes, joined with dots."""
    rabbitmq: Any
    warren: Any
    case: str = ""

    @property
    def kind(self) -> str:
        """What the shrinker preserves. It has no numbers, because they change when a step is removed."""
        return re.sub(r"\d+", "N", self.where)

    def __str__(self) -> str:
        return (
            f"{self.case}: {self.where}\n"
            f"    RabbitMQ: {as_text(self.rabbitmq):.600}\n    Warren:   {as_text(self.warren):.600}"
        )


def diff(rabbitmq: Any, warren: Any, where: str = "") -> Iterator[Difference]:
    """Descends into objects, and into lists of equal length. Types count: 1 differs from true."""
    prefix = f"{where}." if where else ""
    if isinstance(rabbitmq, dict) and isinstance(warren, dict):
        for key in rabbitmq | warren:
            yield from diff(rabbitmq.get(key, ABSENT), warren.get(key, ABSENT), f"{prefix}{key}")
    elif isinstance(rabbitmq, list) and isinstance(warren, list) and len(rabbitmq) == len(warren):
        for index, (theirs, ours) in enumerate(zip(rabbitmq, warren, strict=True)):
            yield from diff(theirs, ours, f"{prefix}{index}")
    elif type(rabbitmq) is not type(warren) or rabbitmq != warren:
        yield Difference(where, rabbitmq, warren)


def as_text(value: Any) -> str:
    return value if isinstance(value, str) else json.dumps(value, sort_keys=True)


def leaves(value: Any) -> int:
    if isinstance(value, dict):
        return sum(map(leaves, value.values()))
    return sum(map(leaves, value)) if isinstance(value, list) else 1
