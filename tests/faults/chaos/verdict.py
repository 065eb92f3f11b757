"""The rules that every scenario must satisfy, and the figures of its report."""

from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from kit import checker
from kit.checker import Violation
from kit.ledger import History

RULES: tuple[checker.Rule, ...] = (
    checker.unacked,
    checker.invented,
    checker.twice_unflagged,
    checker.refused_and_kept,
    checker.came_back,
    checker.ack_undone,
    checker.two_holders,
    checker.Order(),
    checker.stuck,
    checker.wrong_depth,
    checker.surprises,
)


@dataclass
class Verdict:
    """What came of a run."""

    violations: list[Violation]
    published: int
    confirmed: int
    unknown: int
    delivered: int
    duplicates: int
    flagged: int
    unavailable: list[float]  # seconds, one for each fault and queue
    waits: dict[str, list[float]]  # the same, by the kind of fault

    @property
    def ok(self) -> bool:
        return not self.violations

    def count(self, kind: str) -> int:
        return sum(1 for violation in self.violations if violation.kind == kind)


def unavailability(history: History) -> Iterator[tuple[str, str, float]]:
    """(kind of fault, queue, seconds): from the fault to the first confirm of something published after it.
    Whose publisher was at a node that the fault hit waits for another reason, its own connection, and is told
    apart where other nodes stayed whole."""
    by_queue = defaultdict(list)
    for message, at in history.confirmed.items():
        published, queue, _ = history.published[message]
        by_queue[queue].append((published, at))
    sent = defaultdict(list)
    for published, queue, source in history.published.values():
        sent[queue].append((published, source))
    all_nodes = {connection.node for connection in history.connections.values()}
    for fault in history.faults:
        for queue, confirms in by_queue.items():
            after = [at - fault.start for published, at in confirms if published >= fault.start]
            if not after:
                continue
            before = [entry for entry in sent[queue] if entry[0] < fault.start]
            if not before and any(entries[0][0] < fault.start for entries in sent.values() if entries):
                # This queue's clients joined later, so they did not wait for this fault.
                continue
            connection = history.connections.get(max(before)[1]) if before else None
            is_hit = (
                connection is not None and connection.node in fault.nodes and not all_nodes <= fault.nodes
            )
            yield f"{fault.kind}: its own clients" if is_hit else fault.kind, queue, min(after)


def judge(history: History) -> Verdict:
    """The verdict on a run that is over."""
    waits = defaultdict(list)
    for kind, _, seconds in unavailability(history):
        waits[kind].append(seconds)
    times = Counter(delivery.message for delivery in history.deliveries)
    return Verdict(
        violations=checker.check(history, RULES),
        published=len(history.published),
        confirmed=len(history.confirmed),
        unknown=len(history.published.keys() - history.confirmed.keys() - history.nacked.keys()),
        delivered=len(history.deliveries),
        duplicates=sum(count - 1 for count in times.values()),
        flagged=sum(1 for delivery in history.deliveries if delivery.redelivered),
        unavailable=sorted(wait for waited in waits.values() for wait in waited),
        waits=dict(waits),
    )


def percentile(sorted_values: Sequence[float], share: float) -> float | None:
    """Nearest rank; None of nothing."""
    if not sorted_values:
        return None
    return sorted_values[min(len(sorted_values) - 1, int(share * len(sorted_values)))]
