"""The bodies of the workloads' messages, and the rules that most workloads must satisfy."""

import hashlib
from dataclasses import dataclass

from kit import checker
from kit.ledger import Message

# Every 500th message needs several frames in each protocol.
LARGE_EVERY, LARGE_BYTES = 500, 200_000
MEAN_BYTES = 1000

Rules = tuple[checker.Rule, ...]
# A consumer's new connection can overtake the messages that the previous one still holds.
QUEUE_RULES: Rules = (checker.unflagged_duplicates, checker.Order(across_publisher_connections=True))


@dataclass(frozen=True)
class Delivery:
    body: bytes
    redelivered: bool = False


def body_of(name: str, number: int) -> bytes:
    """The body of a workload's message. It does not compress, so it takes its full size on disk."""
    head = f"{number} {name} ".encode()
    size = LARGE_BYTES if number % LARGE_EVERY == LARGE_EVERY - 1 else number * 37 % 1200
    return head + hashlib.shake_128(head).digest(size)


def number_of(body: bytes) -> int | None:
    digits = body[:20].partition(b" ")[0]
    return int(digits) if digits.isdigit() else None


def message_of(name: str, body: bytes) -> Message | None:
    """The message in the workload's history, or None if the body is corrupt or another workload's."""
    number = number_of(body)
    return (0, number) if number is not None and body == body_of(name, number) else None
