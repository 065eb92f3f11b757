"""Compares what plain clients saw with "Clients with default settings" in docs/applications/guarantees.md.

This module has no clock or I/O.
"""

import enum
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, field

CONNECTION_FORCED = 320


class Impact(enum.Enum):
    """What happens to the target node of a round."""

    # It is drained or left alone, and keeps its clients.
    NONE = enum.auto()
    RESTART = enum.auto()
    FAILURE = enum.auto()
    # A failure for more than 10 s, during which its clients still reach it.
    LONG_PARTITION = enum.auto()

    @property
    def is_planned(self) -> bool:
        return self in (Impact.NONE, Impact.RESTART)


class Path(enum.Enum):
    """Where a flow's messages are stored on their way."""

    DURABLE = enum.auto()
    DEAD_LETTERS = enum.auto()
    TARGET_MEMORY = enum.auto()
    OTHER_MEMORY = enum.auto()


class Rule(enum.StrEnum):
    LOST = "lost"
    DUPLICATE = "duplicate"
    FALSE_FLAG = "false flag"
    ORDER = "order"
    INVENTED = "invented"
    MISSED_BINDING = "missed binding"
    FALSE_EMPTY = "false empty"
    EXCLUSIVE_QUEUE = "exclusive queue"
    CLIENT_ERROR = "client error"
    STUCK = "stuck"
    LEFTOVER = "leftover"


@dataclass(frozen=True)
class Violation:
    rule: Rule
    text: str


@dataclass(frozen=True)
class Delivery:
    """`attempt` is the number of times that the consumer has rejected the message."""

    number: int
    redelivered: bool = False
    attempt: int = 0


@dataclass
class FlowRecord:
    """Messages 0 to `sent - 1`, from a publisher to a consumer. Neither is connected to the target."""

    name: str
    path: Path
    attempts: int = 1
    sent: int = 0
    sent_before_recovery: int = 0
    deliveries: list[Delivery] = field(default_factory=list)


@dataclass(frozen=True)
class Read:
    """The bodies that `basic.get` returned after `body` was confirmed, until that one or `get-empty`."""

    body: bytes
    returned: tuple[bytes, ...]


@dataclass
class ProbeRecord:
    """With `binds`, each message depends on a binding that was created just before it."""

    name: str
    binds: bool
    reads: list[Read] = field(default_factory=list)


@dataclass(frozen=True)
class OwnerRecord:
    """The state of an exclusive queue's connection after the recovery."""

    name: str
    is_on_target: bool
    is_open: bool
    received_marker: bool = False
    close_code: int | None = None


def tolerated(path: Path, impact: Impact) -> set[Rule]:
    """The anomalies that the guarantees allow."""
    if impact.is_planned:
        return set()
    return {
        Path.DURABLE: {Rule.FALSE_FLAG},
        Path.DEAD_LETTERS: {Rule.FALSE_FLAG, Rule.DUPLICATE},
        Path.TARGET_MEMORY: {Rule.FALSE_FLAG, Rule.DUPLICATE, Rule.ORDER, Rule.LOST},
        Path.OTHER_MEMORY: set(),
    }[path]


def missing(flow: FlowRecord, first: int = 0) -> list[int]:
    """The messages from `first` on whose last attempt has not arrived."""
    finished = {one.number for one in flow.deliveries if one.attempt == flow.attempts - 1}
    return [number for number in range(first, flow.sent) if number not in finished]


def awaited(flow: FlowRecord, impact: Impact) -> list[int]:
    """The missing messages that must still arrive. A transient queue outlives the messages that it loses."""
    return missing(flow, flow.sent_before_recovery if Rule.LOST in tolerated(flow.path, impact) else 0)


def anomalies(flow: FlowRecord) -> dict[Rule, list[int]]:
    """The numbers of the affected messages, whether or not the guarantees allow the anomaly."""
    found: dict[Rule, list[int]] = {rule: [] for rule in Rule}
    found[Rule.LOST] = missing(flow)
    seen, highest = set(), -1
    for one in flow.deliveries:
        if not 0 <= one.number < flow.sent:
            found[Rule.INVENTED].append(one.number)
        elif (one.number, one.attempt) in seen:
            found[Rule.DUPLICATE].append(one.number)
        else:
            seen.add((one.number, one.attempt))
            # The flag of a retry is true, because the message was delivered before it was dead-lettered.
            if one.redelivered and one.attempt == 0:
                found[Rule.FALSE_FLAG].append(one.number)
            if one.number < highest and flow.path is not Path.DEAD_LETTERS:
                found[Rule.ORDER].append(one.number)
            highest = max(highest, one.number)
    return found


def count_anomalies(flows: list[FlowRecord]) -> Counter[Rule]:
    return Counter(rule for flow in flows for rule, numbers in anomalies(flow).items() for _ in numbers)


def check_flow(flow: FlowRecord, impact: Impact) -> Iterator[Violation]:
    allowed = tolerated(flow.path, impact)
    found = {rule: numbers for rule, numbers in anomalies(flow).items() if rule not in allowed}
    for rule, numbers in (found | {Rule.LOST: awaited(flow, impact)}).items():
        if numbers:
            yield Violation(rule, f"{flow.name}: {len(numbers)} of {flow.sent} messages: {numbers[:9]}")


def check_probe(probe: ProbeRecord) -> Iterator[Violation]:
    for read in probe.reads:
        if read.body not in read.returned:
            rule = Rule.MISSED_BINDING if probe.binds else Rule.FALSE_EMPTY
            yield Violation(rule, f"{probe.name}: the queue was empty after {read.body!r} was confirmed")


def check_owner(owner: OwnerRecord, impact: Impact) -> Iterator[Violation]:
    if owner.is_open and not owner.received_marker:
        yield Violation(Rule.EXCLUSIVE_QUEUE, f"{owner.name}: the connection is open, but receives nothing")
    elif not owner.is_on_target or impact is Impact.NONE:
        if not owner.is_open:
            yield Violation(Rule.CLIENT_ERROR, f"{owner.name}: closed with code {owner.close_code}")
    elif impact is not Impact.FAILURE and owner.close_code != CONNECTION_FORCED:
        yield Violation(Rule.EXCLUSIVE_QUEUE, f"{owner.name}: the close code is {owner.close_code}, not 320")
