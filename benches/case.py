"""What a case consists of, and what it gets for one run."""

import sys
import time
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass

from .brokers.broker import Broker, Contender, Layout
from .brokers.pool import Pool

# One run's results. A figure's name includes its unit.
Figures = dict[str, float]

WARREN, AMQP, ALL = ("warren",), ("warren", "rabbitmq"), ("warren", "rabbitmq", "nats")
MIB = 1 << 20
# The figures of an operation. In a case with a size, each is prefixed with the operation's name.
CPU, SYNCS, PEAK = "CPU per operation, µs", "syncs per operation", "peak memory, MiB"
TIME, GROWTH = "time per operation, µs", "growth"
# Follows an operation's name at ten times the usual size.
TENFOLD = " at 10x"


@dataclass(frozen=True)
class Run:
    contender: Contender
    pool: Pool
    # Counts a case's runs from 0.
    number: int
    seconds: float
    scale: float

    def start(self, layout: Layout) -> AbstractContextManager[Broker]:
        return self.pool.broker(self.contender, layout)

    def scaled(self, count: int) -> int:
        return max(1, round(count * self.scale))


@dataclass(frozen=True)
class Target:
    """A limit for the median of one of Warren's figures."""

    figure: str
    at_least: float | None = None
    at_most: float | None = None
    # A broker or another case. The limit then applies to the ratio to its figure.
    against: str | None = None
    # Another figure of the same run. The limit then applies to the ratio to it.
    relative_to: str | None = None
    # Meeting this target counts too.
    alternative: "Target | None" = None


@dataclass(frozen=True)
class Case:
    name: str
    title: str
    # Raises an exception if the broker has lost, duplicated or reordered messages.
    measure: Callable[[Run], Figures]
    brokers: Sequence[str] = WARREN
    runs: int = 3
    seconds: float = 10
    targets: Sequence[Target] = ()
    # The usual size of a case that also runs at ten times that. Its table has a line for each operation.
    size: int | None = None


def prefixed(prefix: str, figures: Figures) -> Figures:
    return {f"{prefix}: {name}": value for name, value in figures.items()}


def timed(action: Callable[[], object]) -> float:
    began = time.monotonic()
    action()
    return time.monotonic() - began


def progress(text: str) -> None:
    print(f"{time.strftime('%H:%M:%S')} {text}", file=sys.stderr, flush=True)
