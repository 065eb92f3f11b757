"""Judges a `ledger.History`. This module has no clock or I/O.

Each rule is a function that yields violations. A suite passes `check` the rules that its clients may rely on.
"""

import enum
import itertools
import math
from collections import Counter, defaultdict
from collections.abc import Callable, Hashable, Iterable, Iterator, Sequence
from dataclasses import dataclass

from .ledger import Delivery, History, Message

# A whole cluster records an acknowledgement that it has read in less than this, on a busy machine too
SETTLE_S = 4.0


class Kind(enum.StrEnum):
    LOST = "lost"
    INVENTED = "invented"
    DUPLICATE = "duplicate"
    UNFLAGGED = "unflagged"
    FALSE_FLAG = "false flag"
    ORDER = "order"
    CONTRADICTION = "contradiction"
    CAME_BACK = "came back"
    ACK_UNDONE = "ack undone"
    TWO_HOLDERS = "two holders"
    STUCK = "stuck"
    DEPTH = "depth"
    UNEXPECTED = "unexpected"


@dataclass(frozen=True)
class Violation:
    """A broken guarantee. `message` is set if it concerns one message."""

    kind: str
    text: str
    message: Message | None = None

    def __str__(self) -> str:
        return f"{self.kind}: {self.text}"


Rule = Callable[[History], Iterable[Violation]]


def check(history: History, rules: Iterable[Rule]) -> list[Violation]:
    return [violation for rule in rules for violation in rule(history)]


def describe(violations: Sequence[Violation]) -> str:
    """The counts and the first examples, for the text of an assertion."""
    counts = Counter(str(violation.kind) for violation in violations)
    return "\n".join([f"violations: {dict(counts)}", *map(str, violations[:9])])


def compact(history: History, rules: Sequence[Rule]) -> list[Violation]:
    """Checks a history, and replaces its delivered messages with a summary, so that a long run stays small.

    The history must have only one queue, and no client may record meanwhile. The summary is not enough for
    `twice_unflagged`, or for the rules that read acks."""
    violations, archive = check(history, rules), history.archive
    for order in (rule for rule in rules if isinstance(rule, Order)):
        order.archive(history)
    for delivery, is_first in list(_arrivals(history)):
        archive.delivered.add(delivery.message)
        archive.received += is_first
        archive.duplicates += not is_first
    # A confirm can follow the delivery, so it may belong to a message of an earlier call.
    for message in [*history.published, *history.confirmed, *history.abandoned]:
        if message in archive.delivered:
            history.published.pop(message, None)
            archive.confirmed += history.confirmed.pop(message, None) is not None
            archive.abandoned += history.abandoned.pop(message, None) is not None
    for connection in history.ended:
        history.connections.pop(connection, None)
    for entries in history.ended, history.deliveries, history.corrupt, history.unexpected:
        entries.clear()
    return violations


# Loss.


def missing(history: History, confirmed_before: float = math.inf) -> list[Message]:
    """The messages that were confirmed before that time, and have not arrived. Clients may still record."""
    confirmed = history.confirmed.copy()
    deliveries = history.deliveries.copy()
    delivered = {delivery.message for delivery in deliveries if _was_published(history, delivery)}
    return [
        message
        for message, at in confirmed.items()
        if at < confirmed_before and message not in delivered and message not in history.archive.delivered
    ]


def undelivered(history: History) -> Iterator[Violation]:
    """A confirmed message that never arrived."""
    for message in missing(history):
        yield _lost(history, message, "never delivered")


def unacked(history: History) -> Iterator[Violation]:
    """A confirmed message that no consumer was left to acknowledge. After a forced promotion, a message that
    was confirmed after the cut may be in the file of unshipped messages instead."""
    acked = {message for _, message, _ in history.acks}
    delivered = {delivery.message for delivery in history.deliveries}
    for message, at in history.confirmed.items():
        if message not in acked and not (at >= history.cut and message in history.saved):
            fate = "delivered, requeued, and never seen again" if message in delivered else "never delivered"
            yield _lost(history, message, fate)


def _lost(history: History, message: Message, fate: str) -> Violation:
    queue, at = history.published[message][1], history.confirmed[message]
    return Violation(Kind.LOST, f"{message} on {queue}, confirmed at {at:.3f}: {fate}", message)


def wrong_depth(history: History) -> Iterator[Violation]:
    """A queue that has more or fewer messages than its clients left in it."""
    for queue, depth in history.depths.items():
        if depth != (expected := history.expected_depths[queue]):
            yield Violation(Kind.DEPTH, f"{queue} has {depth} messages instead of {expected}")


def stuck(history: History) -> Iterator[Violation]:
    """What only the drain's own consumer got, though the queue's consumers had been there all the time."""
    first = (delivery for delivery, is_first in _arrivals(history) if is_first)
    late = [d for d in first if d.consumer == history.drain and d.message in history.confirmed]
    for queue, count in Counter(delivery.queue for delivery in late).items():
        yield Violation(
            Kind.STUCK, f"{count} messages of {queue} were not delivered until a new consumer asked for them"
        )


# Messages that should not exist.


def _was_published(history: History, delivery: Delivery) -> bool:
    if known := history.published.get(delivery.message):
        at, queue, _ = known
        return queue == delivery.queue and at <= delivery.at
    return delivery.message in history.archive.delivered


def invented(history: History) -> Iterator[Violation]:
    """A corrupt body, or a delivery or ack of a message that was not published to that queue."""
    for at, queue, consumer in history.corrupt:
        yield Violation(Kind.INVENTED, f"{consumer} received a corrupt body on {queue} at {at:.3f}")
    for delivery in history.deliveries:
        if not _was_published(history, delivery):
            yield Violation(Kind.INVENTED, f"{delivery} was not published there", delivery.message)
    delivered = {delivery.message for delivery in history.deliveries}
    for message in {message for _, message, _ in history.acks} - delivered - history.published.keys():
        yield Violation(Kind.INVENTED, f"{message} was acknowledged, but not published", message)


def refused_and_kept(history: History) -> Iterator[Violation]:
    """A publish that was both confirmed and nacked. One that was only nacked may be stored or not."""
    for message in history.nacked:
        if message in history.confirmed:
            yield Violation(Kind.CONTRADICTION, f"{message} was confirmed and nacked", message)


def surprises(history: History) -> Iterator[Violation]:
    """An error or a frame that a client did not expect."""
    for at, client, text in history.unexpected:
        yield Violation(Kind.UNEXPECTED, f"{client} at {at:.3f}: {text}")


# Duplicates, and the redelivered flag.


def _arrivals(history: History) -> Iterator[tuple[Delivery, bool]]:
    """The deliveries that are not invented, by time, and whether each is the first of its message."""
    seen: set[Message] = set()
    for delivery in sorted(history.deliveries, key=lambda delivery: delivery.at):
        if _was_published(history, delivery):
            yield delivery, delivery.message not in seen and delivery.message not in history.archive.delivered
            seen.add(delivery.message)


def duplicates(history: History) -> Iterator[Violation]:
    """A second delivery, with or without the flag."""
    for delivery, is_first in _arrivals(history):
        if not is_first:
            yield Violation(Kind.DUPLICATE, f"{delivery} repeats a message", delivery.message)


def acked_twice(history: History) -> Iterator[Violation]:
    """Each time that a consumer finished a message again."""
    for message, count in Counter(message for _, message, _ in history.acks).items():
        yield from [Violation(Kind.DUPLICATE, f"{message} was finished {count} times", message)] * (count - 1)


def unflagged_duplicates(history: History) -> Iterator[Violation]:
    """A second delivery without the flag."""
    for delivery, is_first in _arrivals(history):
        if not is_first and not delivery.redelivered:
            yield Violation(Kind.UNFLAGGED, f"{delivery} repeats a message", delivery.message)


def twice_unflagged(history: History) -> Iterator[Violation]:
    """Two deliveries without the flag. This allows a paused or partitioned consumer to read the original
    after another one has read the redelivery."""
    fresh = defaultdict(list)
    for delivery in history.deliveries:
        if not delivery.redelivered:
            fresh[delivery.message].append(delivery)
    for message, twice in fresh.items():
        if len(twice) > 1:
            text = f"{message} came {len(twice)} times without `redelivered`: {twice}"
            yield Violation(Kind.UNFLAGGED, text, message)


def false_flags(history: History) -> Iterator[Violation]:
    """A first delivery with the flag."""
    for delivery, is_first in _arrivals(history):
        if is_first and delivery.redelivered:
            yield Violation(Kind.FALSE_FLAG, f"{delivery} is the first delivery", delivery.message)


# Order.


@dataclass(frozen=True)
class Order:
    """A consumer receives each publisher's messages in order. An abandoned publish may arrive late.

    By default, this is AMQP's guarantee: it covers the deliveries without the flag, from one connection of
    the publisher to one connection of the consumer. Message `n` belongs to the group `n % groups`, and each
    group has its own order."""

    across_publisher_connections: bool = False
    across_consumer_connections: bool = False
    # Covers the first delivery of each message instead, with or without the flag.
    with_flagged: bool = False
    groups: int = 1

    def __call__(self, history: History) -> list[Violation]:
        return self._scan(history, history.archive.highest.copy())

    def archive(self, history: History) -> None:
        """Keeps what later checks need of the deliveries that `compact` removes."""
        highest = history.archive.highest
        self._scan(history, highest)
        if not self.across_consumer_connections:
            for key in [key for key, delivery in highest.items() if delivery.connection in history.ended]:
                del highest[key]

    def _scan(self, history: History, highest: dict[Hashable, Delivery]) -> list[Violation]:
        violations = []
        for delivery, is_first in _arrivals(history):
            if not (is_first if self.with_flagged else not delivery.redelivered):
                continue
            key, message = self._sequence(history, delivery), delivery.message
            before = highest.setdefault(key, delivery).message
            if message > before:
                highest[key] = delivery
            elif message < before and delivery.at < history.abandoned.get(message, math.inf):
                violations.append(Violation(Kind.ORDER, f"{delivery} came after number {before[1]}", message))
        return violations

    def _sequence(self, history: History, delivery: Delivery) -> Hashable:
        publisher, number = delivery.message
        published = history.published.get(delivery.message)
        source = None if self.across_publisher_connections or not published else published[2]
        target = None if self.across_consumer_connections else delivery.connection
        return delivery.queue, delivery.consumer, target, publisher, source, number % self.groups


TOTAL_ORDER = Order(across_publisher_connections=True, across_consumer_connections=True, with_flagged=True)


# Acknowledgements. These rules need the history's connections and faults.


def sure_acks(history: History) -> dict[Message, float]:
    """message -> the moment from which its acknowledgement must hold: its node had read it, and then the
    whole cluster was well for a while with the connection still standing."""
    by_connection = defaultdict(list)
    for asked, answered, connection in history.synced:
        by_connection[connection].append((asked, answered))
    calm = calm_spans(history)
    sure: dict[Message, float] = {}
    for at, message, connection in history.acks:
        read = next((answered for asked, answered in by_connection[connection] if asked >= at), None)
        if read is None:
            continue
        over = history.ended.get(connection, math.inf)
        for start, end in calm:
            begins = max(start, read)
            if begins + SETTLE_S <= min(end, over):
                sure[message] = min(sure.get(message, math.inf), begins + SETTLE_S)
                break
    return sure


def calm_spans(history: History) -> list[tuple[float, float]]:
    """The spans without any fault, with time to recover after each."""
    spans, begin = [], -math.inf
    for fault in sorted(history.faults, key=lambda fault: fault.start):
        if fault.start > begin:
            spans.append((begin, fault.start))
        begin = max(begin, fault.end + SETTLE_S)
    spans.append((begin, math.inf))
    return spans


def came_back(history: History) -> Iterator[Violation]:
    """A message delivered again after its acknowledgement was surely recorded."""
    sure = sure_acks(history)
    for delivery in history.deliveries:
        since = sure.get(delivery.message)
        if since is not None and delivery.at > since:
            yield Violation(
                Kind.CAME_BACK, f"{delivery}, though its ack was committed by {since:.3f}", delivery.message
            )


def ack_undone(history: History) -> Iterator[Violation]:
    """A message delivered again after an ack whose consumer is still connected, in a run whose faults hit the
    network and no node."""
    if not history.faults or any(fault.nodes for fault in history.faults):
        return
    acks = defaultdict(list)
    for at, message, connection in history.acks:
        acks[message].append((at, history.ended.get(connection, math.inf)))
    for delivery in history.deliveries:
        for at, disconnected in acks[delivery.message]:
            if at < delivery.at < disconnected:
                yield Violation(
                    Kind.ACK_UNDONE, f"{delivery}, though acknowledged at {at:.3f}", delivery.message
                )


def was_closed_after(history: History, delivery: Delivery) -> bool:
    return history.ended.get(delivery.connection, math.inf) <= delivery.at + 1.0


def first_holders(history: History, earlier: Delivery, later: Delivery) -> list[Delivery]:
    """Which of two deliveries, given in the order of reading, the broker may have sent first."""
    # A delivery can still be in a socket's buffer when its node closes the connection.
    if not (earlier.redelivered and was_closed_after(history, later)):
        return [earlier]
    return [earlier, later] if later.redelivered else [later]


def two_holders(history: History) -> Iterator[Violation]:
    """A message handed to a second consumer while the first one holds it, its node not being hurt."""
    let_go: dict[tuple[Message, int], list[float]] = {}
    for at, message, connection in [*history.acks, *history.requeues]:
        let_go.setdefault((message, connection), []).append(at)
    by_message = defaultdict(list)
    for delivery in history.deliveries:
        by_message[delivery.message].append(delivery)
    for message, deliveries in by_message.items():
        deliveries.sort(key=lambda delivery: delivery.at)
        for earlier, later in itertools.pairwise(deliveries):
            ends = [at for at in let_go.get((message, earlier.connection), []) if at >= earlier.at]
            end = min([*ends, history.ended.get(earlier.connection, math.inf)])
            if end <= later.at:
                continue
            nodes = {history.connections[d.connection].node for d in first_holders(history, earlier, later)}
            hurt = any(
                nodes & fault.nodes and fault.start <= later.at and fault.end + SETTLE_S >= earlier.at
                for fault in history.faults
            )
            if not hurt:
                yield Violation(Kind.TWO_HOLDERS, f"{later}, while {earlier} was still held", message)
