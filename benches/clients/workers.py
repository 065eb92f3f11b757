"""Consumers that record their deliveries, and the checks of what they received."""

import bisect
import threading
import time
from collections.abc import Iterable
from typing import Any, NamedTuple

from kit import amqp
from kit.wait import eventually

from ..brokers.broker import QUEUE, TIMEOUT_S, require


class Delivery(NamedTuple):
    at: float
    key: str
    # The message's number in the run of `warren bench` that published it.
    number: int
    redelivered: bool


class Workers:
    """Consumers that are spread over some nodes. Each has a thread, and moves to the next node if its own
    fails. They record every delivery, but process and ack it only while `may_ack` is set."""

    def __init__(self, nodes: list[Any], count: int, prefetch: int, work_s: float) -> None:
        self.nodes, self.prefetch, self.work_s = nodes, prefetch, work_s
        self.deliveries: list[Delivery] = []
        self.may_ack, self.stopping = threading.Event(), threading.Event()
        self.threads = [threading.Thread(target=self.run, args=[n], daemon=True) for n in range(count)]

    def __enter__(self) -> "Workers":
        for thread in self.threads:
            thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.stopping.set()
        self.may_ack.set()
        for thread in self.threads:
            thread.join()

    def wait_for(self, count: int) -> None:
        """Waits until there have been this many deliveries."""
        eventually(lambda: len(self.deliveries) >= count, f"{count} messages are delivered", TIMEOUT_S)

    def run(self, turn: int) -> None:
        while not self.stopping.is_set():
            try:
                self.consume(self.nodes[turn % len(self.nodes)])
            except (OSError, amqp.ClosedByPeer):
                turn += 1
                time.sleep(0.01)

    def consume(self, node: Any) -> None:
        client = amqp.Client(*node.address, timeout_s=TIMEOUT_S).login()
        with client.socket:
            client.channel(1)
            client.call(1, "basic.qos", prefetch_count=self.prefetch)
            client.consume(1, QUEUE)
            while not self.stopping.is_set():
                try:
                    got = client.expect("basic.deliver", timeout_s=0.2)
                except TimeoutError:
                    continue
                at, key = time.monotonic(), got.content.properties["headers"]["key"]
                self.deliveries.append(Delivery(at, key, int.from_bytes(got.body[3:8]), got.redelivered))
                self.may_ack.wait()
                time.sleep(self.work_s)
                client.send(1, "basic.ack", delivery_tag=got.delivery_tag)


def check_order(deliveries: Iterable[Delivery], keys: int) -> None:
    """Checks that each key's messages arrived in order and without gaps, given that `warren bench` used the
    keys in turn. Only a key's latest message may be repeated, and only with the redelivered flag."""
    latest: dict[str, int] = {}
    for _, key, number, redelivered in deliveries:
        previous = latest.get(key, int(key) - keys)
        is_in_order = number == previous + keys or (redelivered and number == previous)
        require(is_in_order, f"key {key}: received message {number} instead of {previous + keys}")
        latest[key] = number


def busiest_window(times: Iterable[float], window_s: float) -> int:
    """The largest number of events in any period of this length."""
    ordered = sorted(times)
    return max((bisect.bisect_left(ordered, at + window_s) - n for n, at in enumerate(ordered)), default=0)
