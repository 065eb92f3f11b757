"""Clients that reconnect to either region and record every message.

`warren bench` stops when its connection is closed, so it cannot measure a promotion."""

import itertools
import os
import struct
import threading
import time
from collections import deque
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from typing import Any

from kit import amqp

from ..brokers.broker import QUORUM

Address = tuple[str, int]

BODY_BYTES = 1024
WINDOW = 1000
RETRY_S = 0.01
TICK_S = 0.005
TIMEOUT_S = 30.0
DISCONNECTED = (OSError, amqp.ClosedByPeer, amqp.Unexpected)
NUMBER = struct.Struct(">Q")
DELIVER, QOS_OK = struct.pack(">HH", 60, 60), struct.pack(">HH", 60, 11)
CONSUMER_TAG = "c"
PREFETCH = 500
BARRIER_EVERY_S = 0.05


def connect(address: Address) -> Any:
    """Returns a client with channel 1 open."""
    client = amqp.Client(*address, timeout_s=TIMEOUT_S)
    try:
        client.login().channel(1)
    except BaseException:
        client.abort()
        raise
    return client


def declare(address: Address, queue: str) -> None:
    client = connect(address)
    client.declare(1, queue, durable=True, arguments=QUORUM)
    client.close()


class Client(threading.Thread):
    """Tries the addresses in turn whenever it has no connection."""

    def __init__(self, addresses: Sequence[Address], queue: str) -> None:
        super().__init__(daemon=True)
        self.addresses, self.queue = addresses, queue
        self.stopping = threading.Event()
        self.error: Exception | None = None

    def run(self) -> None:
        for address in itertools.cycle(self.addresses):
            try:
                with suppress(*DISCONNECTED), closing((client := connect(address)).socket):
                    self.work(client, address)
            except Exception as error:
                self.error = error
                return
            if self.stopping.wait(RETRY_S):
                return

    def work(self, client: Any, address: Address) -> None:
        raise NotImplementedError


@contextmanager
def running(client: Client) -> Iterator[None]:
    client.start()
    try:
        yield
    finally:
        client.stopping.set()
        client.join(TIMEOUT_S)
    if client.error:
        raise client.error


class Publisher(Client):
    """Publishes numbered, random 1 KiB messages at a fixed rate, and never repeats one."""

    def __init__(self, addresses: Sequence[Address], queue: str, rate: float) -> None:
        super().__init__(addresses, queue)
        self.rate, self.numbers = rate, itertools.count()
        # The time of each message's confirm, in the order of their arrival.
        self.confirmed: dict[int, float] = {}
        # The node that sent the latest confirm.
        self.confirmed_by: Address | None = None

    def work(self, client: Any, address: Address) -> None:
        client.call(1, "confirm.select")
        head = client.publish_bytes(1, "", self.queue, bytes(BODY_BYTES), delivery_mode=2)[: -BODY_BYTES - 1]
        end, began, tag = bytes([amqp.FRAME_END]), time.monotonic(), 0
        unconfirmed: dict[int, int] = {}
        while not self.stopping.is_set():
            due = int((time.monotonic() - began) * self.rate) + 1 - tag
            frames = []
            for number in itertools.islice(self.numbers, max(0, min(due, WINDOW - len(unconfirmed)))):
                tag += 1
                unconfirmed[tag] = number
                frames += [head, NUMBER.pack(number), os.urandom(BODY_BYTES - NUMBER.size), end]
            client.socket.settimeout(TIMEOUT_S)
            client.send_bytes(b"".join(frames))
            until = time.monotonic() + TICK_S
            with suppress(TimeoutError):
                while True:
                    self.settle(client.recv(max(0.0, until - time.monotonic())), unconfirmed, address)

    def settle(self, got: Any, unconfirmed: dict[int, int], address: Address) -> None:
        if got.name in ("connection.close", "channel.close"):
            raise ConnectionError(got.reply_text)
        if got.name not in ("basic.ack", "basic.nack"):
            return
        now, last = time.monotonic(), got.delivery_tag
        for tag in (
            list(itertools.takewhile(lambda tag: tag <= last, unconfirmed)) if got.multiple else [last]
        ):
            number = unconfirmed.pop(tag)
            if got.name == "basic.ack":
                self.confirmed[number], self.confirmed_by = now, address

    def longest_pause_s(self, since: float) -> float:
        """The longest time without a confirm that ended after `since`."""
        times = list(self.confirmed.values())
        return max(later - earlier for earlier, later in itertools.pairwise(times) if later > since)


class Consumer(Client):
    """Acks every message, and finds those that are delivered again after their ack.

    AMQP does not confirm acks. The consumer therefore sends `basic.qos` regularly, whose response proves that
    the node has read all earlier acks. An ack counts as logged if the node responded again more than
    `logged_after_s` later."""

    def __init__(self, addresses: Sequence[Address], queue: str, logged_after_s: float) -> None:
        super().__init__(addresses, queue)
        self.logged_after_s = logged_after_s
        self.received: set[int] = set()
        self.logged: set[int] = set()
        # Redeliveries after a logged ack, and all redeliveries.
        self.undone = self.repeated = 0

    def work(self, client: Any, address: Address) -> None:
        client.call(1, "basic.qos", prefetch_count=PREFETCH)
        client.consume(1, self.queue, CONSUMER_TAG)
        acked: list[int] = []
        behind_barrier: list[int] | None = None
        read: deque[tuple[float, list[int]]] = deque()
        barrier_at = time.monotonic()
        while not self.stopping.is_set():
            numbers, tag, has_barrier = self.receive(client)
            now = time.monotonic()
            if numbers:
                self.record(numbers)
                acked += numbers
                client.send(1, "basic.ack", delivery_tag=tag, multiple=True)
            if has_barrier:
                read.append((now, behind_barrier or []))
                behind_barrier = None
                while read[0][0] + self.logged_after_s < barrier_at:
                    self.logged.update(read.popleft()[1])
            if behind_barrier is None and now > barrier_at + BARRIER_EVERY_S:
                behind_barrier, acked, barrier_at = acked, [], now
                client.send(1, "basic.qos", prefetch_count=PREFETCH)

    def receive(self, client: Any) -> tuple[list[int], int, bool]:
        """Reads for one tick. Returns the message numbers, the last tag and whether `qos-ok` arrived."""
        numbers: list[int] = []
        tag, has_barrier, until = 0, False, time.monotonic() + TICK_S
        while True:
            try:
                kind, _, payload = client.recv_frame(max(0.0, until - time.monotonic()))
            except TimeoutError:
                return numbers, tag, has_barrier
            if kind == amqp.FRAME_METHOD and payload.startswith(DELIVER):
                # Decoding whole methods and headers would take too much of the CPU that the nodes share.
                (tag,) = NUMBER.unpack_from(payload, len(DELIVER) + 1 + len(CONSUMER_TAG))
                client.recv_frame()
                numbers.append(NUMBER.unpack_from(client.recv_frame()[2])[0])
            elif kind == amqp.FRAME_METHOD and payload.startswith(QOS_OK):
                has_barrier = True
            elif kind == amqp.FRAME_METHOD:
                raise ConnectionError(amqp.decode_method(payload)[0])

    def record(self, numbers: list[int]) -> None:
        for number in numbers:
            self.repeated += number in self.received
            self.undone += number in self.logged
            self.received.add(number)

    def missing(self, expected: set[int], quiet_s: float = 10.0) -> int:
        """Waits for these messages until none has arrived for `quiet_s`. Returns the number missing."""
        left, changed = len(expected) + 1, time.monotonic()
        while left and time.monotonic() < changed + quiet_s:
            time.sleep(0.1)
            if (now_left := len(expected - self.received)) < left:
                left, changed = now_left, time.monotonic()
        return left


def wait_until_serving(addresses: Sequence[Address], queue: str, timeout_s: float) -> tuple[float, float]:
    """Returns the times of the queue's first confirm and first delivery."""
    deadline = time.monotonic() + timeout_s
    for address in itertools.cycle(addresses):
        with suppress(*DISCONNECTED), closing((client := connect(address)).socket):
            client.call(1, "confirm.select")
            client.call(1, "basic.qos", prefetch_count=1)
            client.publish(1, "", queue, b"probe", delivery_mode=2)
            client.send(1, "basic.consume", queue=queue)
            seen: dict[str, float] = {}
            while not {"basic.ack", "basic.deliver"} <= seen.keys():
                name = client.recv().name
                if name in ("basic.nack", "channel.close", "connection.close"):
                    raise ConnectionError(name)
                seen.setdefault(name, time.monotonic())
            return seen["basic.ack"], seen["basic.deliver"]
        if time.monotonic() > deadline:
            break
        time.sleep(RETRY_S)
    raise TimeoutError(f"no node served '{queue}' within {timeout_s:.0f} s")
