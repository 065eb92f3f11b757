"""Compares what plain clients saw with "Clients with default settings" in docs/applications/guarantees.md.

`kit.checker` finds the anomalies of their messages, and this module decides which ones a fault excuses.
"""

import enum
from collections import Counter, defaultdict
from collections.abc import Iterator
from dataclasses import dataclass, field

from .. import checker
from ..checker import Kind, Violation
from ..ledger import History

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


class ClientKind(enum.StrEnum):
    """The kinds of violation that a history of messages does not show."""

    MISSED_BINDING = "missed binding"
    FALSE_EMPTY = "false empty"
    EXCLUSIVE_QUEUE = "exclusive queue"
    CLIENT_ERROR = "client error"
    LEFTOVER = "leftover"


@dataclass
class FlowRecord:
    """Messages 0 to `sent - 1`, from a publisher to a consumer. Neither is connected to the target.

    In the history, each attempt is a message of its own: `(1, 7)` is message 7 after one rejection."""

    name: str
    path: Path
    attempts: int = 1
    sent: int = 0
    sent_before_recovery: int = 0
    history: History = field(default_factory=History)

    def record_sent(self) -> None:
        for attempt in range(self.attempts):
            self.history.publish((attempt, self.sent), self.name)
        self.history.confirm((self.attempts - 1, self.sent))
        self.sent += 1

    def record_delivery(self, body: bytes, redelivered: bool, attempt: int) -> None:
        message = (attempt, int(body)) if body.isdigit() else None
        self.history.receive(message, self.name, "consumer", redelivered)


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


def tolerated(path: Path, impact: Impact) -> set[Kind]:
    """The anomalies that the guarantees allow."""
    if impact.is_planned:
        return set()
    return {
        Path.DURABLE: {Kind.FALSE_FLAG},
        Path.DEAD_LETTERS: {Kind.FALSE_FLAG, Kind.DUPLICATE},
        Path.TARGET_MEMORY: {Kind.FALSE_FLAG, Kind.DUPLICATE, Kind.ORDER, Kind.LOST},
        Path.OTHER_MEMORY: set(),
    }[path]


def awaited(flow: FlowRecord, impact: Impact) -> list[int]:
    """The missing messages that must still arrive. A transient queue outlives the messages that it loses."""
    first = flow.sent_before_recovery if Kind.LOST in tolerated(flow.path, impact) else 0
    return [number for _, number in checker.missing(flow.history) if number >= first]


def anomalies(flow: FlowRecord) -> list[Violation]:
    """Every anomaly, whether or not the guarantees allow it."""
    rules: list[checker.Rule] = [checker.undelivered, checker.invented, checker.duplicates]
    if flow.path is not Path.DEAD_LETTERS:
        rules.append(checker.TOTAL_ORDER)
    # The flag of a retry is true, because the message was delivered before it was dead-lettered.
    flags = [one for one in checker.false_flags(flow.history) if one.message and one.message[0] == 0]
    return checker.check(flow.history, rules) + flags


def count_anomalies(flows: list[FlowRecord]) -> Counter[str]:
    return Counter(one.kind for flow in flows for one in anomalies(flow))


def check_flow(flow: FlowRecord, impact: Impact) -> Iterator[Violation]:
    """Yields one violation for each kind of anomaly."""
    allowed, found = tolerated(flow.path, impact), defaultdict(list)
    for one in anomalies(flow):
        if one.kind not in allowed:
            found[one.kind].append(one.message[1] if one.message else -1)
    found[Kind.LOST] = awaited(flow, impact)
    for kind, numbers in found.items():
        if numbers:
            yield Violation(kind, f"{flow.name}: {len(numbers)} of {flow.sent} messages: {numbers[:9]}")


def check_probe(probe: ProbeRecord) -> Iterator[Violation]:
    for read in probe.reads:
        if read.body not in read.returned:
            kind = ClientKind.MISSED_BINDING if probe.binds else ClientKind.FALSE_EMPTY
            yield Violation(kind, f"{probe.name}: the queue was empty after {read.body!r} was confirmed")


def check_owner(owner: OwnerRecord, impact: Impact) -> Iterator[Violation]:
    if owner.is_open and not owner.received_marker:
        yield Violation(
            ClientKind.EXCLUSIVE_QUEUE, f"{owner.name}: the connection is open, but receives nothing"
        )
    elif not owner.is_on_target or impact is Impact.NONE:
        if not owner.is_open:
            yield Violation(ClientKind.CLIENT_ERROR, f"{owner.name}: closed with code {owner.close_code}")
    elif impact is not Impact.FAILURE and owner.close_code != CONNECTION_FORCED:
        yield Violation(
            ClientKind.EXCLUSIVE_QUEUE, f"{owner.name}: the close code is {owner.close_code}, not 320"
        )
