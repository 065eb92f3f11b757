"""Accounts for the numbered messages of one publisher and one consumer.

This module has no clock or lock. It stores ranges of numbers, so its size depends on the number of failed
publishes, and not on the number of messages.
"""

import bisect
import enum
import hashlib
from collections import deque
from dataclasses import dataclass

VIOLATIONS_MAX = 20
# Every 500th message needs several frames in each protocol.
LARGE_EVERY, LARGE_BYTES = 500, 200_000
MEAN_BYTES = 1000


class Order(enum.Enum):
    """The order in which the messages of a group must arrive for the first time."""

    ANY = enum.auto()
    # A new connection can overtake the messages that the previous one still holds.
    PER_CONNECTION = enum.auto()
    TOTAL = enum.auto()


class Duplicates(enum.Enum):
    ALLOWED = enum.auto()
    FLAGGED = enum.auto()
    NEVER = enum.auto()


@dataclass(frozen=True)
class Rules:
    """The guarantees to check besides delivery. Message `n` belongs to the group `n % groups`."""

    order: Order = Order.PER_CONNECTION
    duplicates: Duplicates = Duplicates.FLAGGED
    groups: int = 1


@dataclass(frozen=True)
class Delivery:
    body: bytes
    redelivered: bool = False


def body_of(name: str, number: int) -> bytes:
    """The body of a workload's message, which the ledger computes again to detect corruption."""
    head = f"{number} {name} ".encode()
    size = LARGE_BYTES if number % LARGE_EVERY == LARGE_EVERY - 1 else number * 37 % 1200
    return head + hashlib.shake_128(head).digest(size)


def number_of(body: bytes) -> int | None:
    digits = body[:20].partition(b" ")[0]
    return int(digits) if digits.isdigit() else None


class Ranges:
    """A set of integers, stored as the sorted bounds of half-open ranges."""

    def __init__(self) -> None:
        self.bounds: list[int] = []

    def __contains__(self, number: int) -> bool:
        return bisect.bisect_right(self.bounds, number) % 2 == 1

    def add(self, numbers: range) -> None:
        first = bisect.bisect_left(self.bounds, numbers.start)
        last = bisect.bisect_right(self.bounds, numbers.stop)
        self.bounds[first:last] = [numbers.start] * (first % 2 == 0) + [numbers.stop] * (last % 2 == 0)


class Ledger:
    """A publish that was not confirmed is *in doubt*: it may arrive at any time, or never."""

    def __init__(self, name: str, rules: Rules) -> None:
        self.name, self.rules = name, rules
        self.sent = self.confirmed = self.received = self.duplicates = self.in_doubt = 0
        self.violations: list[str] = []
        self._received, self._in_doubt = Ranges(), Ranges()
        self._awaited: deque[tuple[int, float]] = deque()
        self._highest: dict[int, int] = {}

    def send(self, count: int) -> range:
        """Numbers the next messages. Pass the result to `confirm` or `doubt` before the next call."""
        self.sent += count
        return range(self.sent - count, self.sent)

    def confirm(self, numbers: range, now_s: float) -> None:
        self.confirmed += len(numbers)
        self._awaited.extend((number, now_s) for number in numbers)
        self._drop_received()

    def doubt(self, numbers: range) -> None:
        self.in_doubt += len(numbers)
        self._in_doubt.add(numbers)

    def on_consumer_connected(self) -> None:
        if self.rules.order is Order.PER_CONNECTION:
            self._highest.clear()

    def receive(self, delivery: Delivery) -> None:
        number = number_of(delivery.body)
        if number is None or number >= self.sent or delivery.body != body_of(self.name, number):
            self.report(f"received a corrupt or unpublished message: {delivery.body[:40]!r}")
        elif number in self._received:
            self._on_duplicate(number, delivery)
        else:
            self.received += 1
            self._received.add(range(number, number + 1))
            self._check_order(number, delivery)

    def missing(self, confirmed_before_s: float = float("inf")) -> list[int]:
        """The messages that were confirmed before that time, and have not arrived."""
        self._drop_received()
        return [n for n, at_s in self._awaited if at_s < confirmed_before_s and n not in self._received]

    def report(self, violation: str) -> None:
        if len(self.violations) < VIOLATIONS_MAX:
            self.violations.append(f"{self.name}: {violation}")

    def _drop_received(self) -> None:
        while self._awaited and self._awaited[0][0] in self._received:
            self._awaited.popleft()

    def _on_duplicate(self, number: int, delivery: Delivery) -> None:
        self.duplicates += 1
        if self.rules.duplicates is Duplicates.NEVER:
            self.report(f"message {number} arrived twice")
        elif self.rules.duplicates is Duplicates.FLAGGED and not delivery.redelivered:
            self.report(f"message {number} arrived twice without the redelivered flag")

    def _check_order(self, number: int, delivery: Delivery) -> None:
        order, group = self.rules.order, number % self.rules.groups
        if order is Order.ANY or (order is Order.PER_CONNECTION and delivery.redelivered):
            return
        highest = self._highest.get(group, -1)
        if number < highest and number not in self._in_doubt:
            self.report(f"message {number} arrived after message {highest}")
        self._highest[group] = max(number, highest)
