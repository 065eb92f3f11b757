"""The history of a test's messages: what its clients sent and received. `checker` judges it.

A message is published once, whatever happens to it, so its number identifies one message in the broker.
Clients only add entries, so their threads need no lock. All times of one history come from the same clock.
"""

import bisect
import itertools
import math
import struct
import time
import zlib
from collections import Counter, defaultdict
from collections.abc import Hashable, Iterable, Iterator
from dataclasses import dataclass, field

# The publisher's number, and the number of its message.
Message = tuple[int, int]

_HEAD = struct.Struct(">IQI")  # publisher, number, CRC of all the rest


def make_body(publisher: int, number: int, size: int = 0) -> bytes:
    """The body of a message, at least as long as its head."""
    filler = struct.pack(">IQ", publisher, number) * (size // 12 + 1)
    return _HEAD.pack(publisher, number, zlib.crc32(filler)) + filler


def read_body(body: bytes) -> Message | None:
    """The message, or None if `make_body` did not make this body."""
    if len(body) < _HEAD.size:
        return None
    publisher, number, crc = _HEAD.unpack_from(body)
    filler = body[_HEAD.size :]
    honest = (
        filler == struct.pack(">IQ", publisher, number) * (len(filler) // 12) and zlib.crc32(filler) == crc
    )
    return (publisher, number) if honest and filler else None


@dataclass(frozen=True)
class Delivery:
    """One delivery, as its client received it."""

    at: float
    message: Message
    queue: str
    consumer: str
    connection: int
    redelivered: bool


@dataclass(frozen=True)
class Connection:
    """A client's connection, and the node that it is to."""

    number: int
    client: str
    node: str
    at: float


@dataclass
class Fault:
    """Something that was done to the cluster.
    `nodes` are those that cannot be trusted to reach the others meanwhile."""

    kind: str
    nodes: frozenset[str]
    start: float
    end: float = math.inf
    # Whether a majority stayed whole: only then may one expect service to come back before the fault ends.
    majority: bool = True


class MessageSet:
    """A set of messages, whose size depends on the gaps between their numbers, and not on their count."""

    def __init__(self) -> None:
        # For each publisher, the sorted bounds of half-open ranges.
        self.bounds: defaultdict[int, list[int]] = defaultdict(list)

    def __contains__(self, message: Message) -> bool:
        publisher, number = message
        return bisect.bisect_right(self.bounds.get(publisher, []), number) % 2 == 1

    def add(self, message: Message) -> None:
        publisher, number = message
        bounds = self.bounds[publisher]
        first, last = bisect.bisect_left(bounds, number), bisect.bisect_right(bounds, number + 1)
        bounds[first:last] = [number] * (first % 2 == 0) + [number + 1] * (last % 2 == 0)


@dataclass
class Archive:
    """The summary of the entries that `checker.compact` has removed from a history."""

    delivered: MessageSet = field(default_factory=MessageSet)
    # The delivery with the highest number, in each sequence whose order is checked.
    highest: dict[Hashable, Delivery] = field(default_factory=dict)
    confirmed: int = 0
    abandoned: int = 0
    received: int = 0
    duplicates: int = 0


@dataclass
class History:
    """Everything recorded in one run. A suite fills the parts that its rules read."""

    published: dict[Message, tuple[float, str, int]] = field(default_factory=dict)  # time, queue, connection
    # Without publisher confirms, a message counts as confirmed once the client has sent it.
    confirmed: dict[Message, float] = field(default_factory=dict)
    nacked: dict[Message, float] = field(default_factory=dict)
    # Publishes whose client has stopped waiting for the confirm. They may arrive at any later time, or never.
    abandoned: dict[Message, float] = field(default_factory=dict)
    deliveries: list[Delivery] = field(default_factory=list)
    # The time, the message and the connection. The client has sent these; the node may not have read them.
    acks: list[tuple[float, Message, int]] = field(default_factory=list)
    requeues: list[tuple[float, Message, int]] = field(default_factory=list)
    # The times of a request and its response, and the connection. The node has read everything before it.
    synced: list[tuple[float, float, int]] = field(default_factory=list)
    connections: dict[int, Connection] = field(default_factory=dict)
    ended: dict[int, float] = field(default_factory=dict)
    faults: list[Fault] = field(default_factory=list)
    corrupt: list[tuple[float, str, str]] = field(default_factory=list)  # time, queue, consumer
    unexpected: list[tuple[float, str, str]] = field(default_factory=list)  # time, client, text
    blocked: list[tuple[float, str, str | None]] = field(default_factory=list)  # time, client, reason
    # The number of messages that each queue must have at the end, and the broker's count, if it exists.
    expected_depths: Counter[str] = field(default_factory=Counter)
    depths: dict[str, int | None] = field(default_factory=dict)
    # Messages that a forced promotion left behind and `warren standby rejoin` saved, and the promoted cut.
    saved: set[Message] = field(default_factory=set)
    cut: float = math.inf
    healed: float = math.inf
    drain: str = "drain"
    archive: Archive = field(default_factory=Archive)
    _numbers: Iterator[int] = field(default_factory=lambda: itertools.count(1))

    def connect(self, client: str, node: str) -> int:
        """Records a new connection, and returns its number."""
        number = next(self._numbers)
        self.connections[number] = Connection(number, client, node, time.monotonic())
        return number

    def disconnect(self, number: int) -> None:
        """Records the end of a connection, whichever side closed it."""
        self.ended.setdefault(number, time.monotonic())

    def fault(self, kind: str, nodes: Iterable[str], majority: bool = True) -> Fault:
        """Records the start of a fault. The caller sets its end."""
        made = Fault(kind, frozenset(nodes), time.monotonic(), majority=majority)
        self.faults.append(made)
        return made

    def publish(self, message: Message, queue: str, connection: int = 0) -> None:
        """Call it before the message is sent."""
        self.published[message] = (time.monotonic(), queue, connection)

    def confirm(self, message: Message) -> None:
        self.confirmed[message] = time.monotonic()

    def receive(
        self, message: Message | None, queue: str, consumer: str, redelivered: bool, connection: int = 0
    ) -> None:
        """Records a delivery. None stands for a corrupt body."""
        now = time.monotonic()
        if message is None:
            self.corrupt.append((now, queue, consumer))
        else:
            self.deliveries.append(Delivery(now, message, queue, consumer, connection, redelivered))
