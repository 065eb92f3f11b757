"""The clients of a shape."""

import contextlib
import os
import threading
from collections import Counter

from kit import amqp
from kit.ledger import History

from .shape import MIB, Shape

EXCHANGE = "shape"
DELAY_MS = 3_600_000
WINDOW_MESSAGES, WINDOW_BYTES = 20_000, 4 * MIB
TIMEOUT_S = 60


class Blocked(Exception):
    """The broker has blocked the publisher."""


class Load:
    """One connection owns and consumes the queues, and another one publishes."""

    def __init__(self, shape: Shape, address: tuple[str, int]) -> None:
        self._shape, self._address = shape, address
        self._owner = amqp.Client(*address, timeout_s=TIMEOUT_S).login()
        self._owner.channel(1)
        self._keys = shape.queues // shape.fanout
        self._consumed = range(0, 0 if shape.consumers == "absent" else shape.queues, 2)
        self._stop_acking, self._has_stopped_acking = threading.Event(), threading.Event()
        self._consumer = threading.Thread(target=self._consume, daemon=True)
        # It holds only the queues' depths, because a shape can have millions of identical messages.
        self.history = History()
        self._acked: Counter[str] = Counter()

    def declare(self) -> None:
        shape, owner = self._shape, self._owner
        if shape.is_delayed:
            kind = {"type": "x-delayed-message", "arguments": {"x-delayed-type": "direct"}}
            owner.call(1, "exchange.declare", exchange=EXCHANGE, **kind)
        else:
            owner.call(1, "exchange.declare", exchange=EXCHANGE, type="direct")
        for number in range(shape.queues):
            name, kind_name = f"q{number}", self._durability(number)
            options = {"durable": kind_name == "durable", "exclusive": kind_name == "exclusive"}
            owner.declare(1, name, **options)
            owner.call(
                1, "queue.bind", queue=name, exchange=EXCHANGE, routing_key=f"{number // shape.fanout}"
            )
        if shape.consumers == "slow":
            owner.call(1, "basic.qos", prefetch_count=10)
        for number in self._consumed:
            owner.consume(1, f"q{number}", f"q{number}")
        self._consumer.start()

    def publish(self) -> None:
        shape = self._shape
        client = amqp.Client(*self._address, timeout_s=TIMEOUT_S).login()
        client.confirm_channel(1)
        headers = {"headers": {"x-delay": DELAY_MS}} if shape.is_delayed else {}
        # Random bytes, so that no compression hides anything.
        body = os.urandom(shape.body_bytes)
        frames = [
            client.publish_bytes(1, EXCHANGE, f"{key}", body, delivery_mode=2, **headers)
            for key in range(min(self._keys, shape.publishes))
        ]
        window = max(1, min(WINDOW_MESSAGES // shape.fanout, WINDOW_BYTES // shape.body_bytes))
        for first in range(0, shape.publishes, window):
            end = min(first + window, shape.publishes)
            with contextlib.suppress(TimeoutError):
                client.send_bytes(b"".join(frames[number % self._keys] for number in range(first, end)))
            await_confirms(client, first, end)
        client.close()
        for number in range(self._keys * shape.fanout):
            routed = range(number // shape.fanout, shape.publishes, self._keys)
            self.history.expected_depths[f"q{number}"] = len(routed)

    def finish(self) -> None:
        """Stops acknowledging, and purges some queues."""
        if self._shape.consumers == "slow":
            self._stop_acking.set()
            self._has_stopped_acking.wait()
            self.history.expected_depths.subtract(self._acked)
        # A purge leaves delayed messages alone.
        tenths = 0 if self._shape.is_delayed else self._shape.purged_tenths
        other = amqp.Client(*self._address, timeout_s=TIMEOUT_S).login()
        other.channel(1)
        for number in range(self._shape.queues):
            is_exclusive = self._durability(number) == "exclusive"
            # The broker stops reading from a client that does not read.
            can_purge = not (is_exclusive and self._shape.consumers == "deaf")
            if number % 10 < tenths and number not in self._consumed and can_purge:
                (self._owner if is_exclusive else other).send(
                    1, "queue.purge", queue=f"q{number}", no_wait=True
                )
                self.history.expected_depths[f"q{number}"] = 0
        other.close()

    def close(self) -> None:
        self._stop_acking.set()
        self._owner.abort()

    def _durability(self, number: int) -> str:
        kinds = ("durable", "transient", "exclusive")
        return kinds[number % 3] if self._shape.durability == "mixed" else self._shape.durability

    def _consume(self) -> None:
        with contextlib.suppress(OSError):
            try:
                while self._shape.consumers == "slow" and not self._stop_acking.wait(0.01):
                    with contextlib.suppress(TimeoutError):
                        delivery = self._owner.expect("basic.deliver", 1, 0.2)
                        self._owner.send(1, "basic.ack", delivery_tag=delivery.delivery_tag)
                        self._acked[delivery.consumer_tag] += 1
            finally:
                self._has_stopped_acking.set()
            while self._shape.consumers in ("slow", "stuck"):
                with contextlib.suppress(TimeoutError):
                    if not self._owner.socket.recv(MIB):
                        return


def await_confirms(client: amqp.Client, first: int, end: int) -> None:
    """Waits for the delivery tags after `first`, up to `end`."""
    confirmed, singles = first, set[int]()
    while confirmed + len(singles) < end:
        method = client.recv()
        if method.name != "basic.ack":
            raise Blocked(method.reason if method.name == "connection.blocked" else str(method))
        if method.multiple:
            confirmed = max(confirmed, method.delivery_tag)
            singles = {tag for tag in singles if tag > confirmed}
        else:
            singles.add(method.delivery_tag)
