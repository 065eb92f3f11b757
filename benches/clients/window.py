"""Drives the MQTT and STOMP loads from one thread."""

import selectors
import socket
import time
from collections.abc import Callable
from contextlib import ExitStack

from ..brokers.broker import require
from ..case import Figures

WARMUP_S = 1

# Each socket's callback, and a function that returns the number of messages delivered so far.
Load = tuple[dict[socket.socket, Callable[[], None]], Callable[[], int]]


class Window:
    """Limits the messages that are unconfirmed or undelivered, so that no backlog distorts the figures."""

    def __init__(self, size: int, send: Callable[[int], None]) -> None:
        self.size, self.send, self.sent = size, send, 0
        self.refill(0, 0)

    def refill(self, confirmed: int, delivered: int) -> None:
        count = min(confirmed, delivered) + self.size - self.sent
        self.sent += count
        self.send(count)


def drive(load: Load, broker_cpu_s: Callable[[], float], seconds: float) -> Figures:
    callbacks, delivered = load

    def sample_after(duration_s: float) -> tuple[float, float, float, int]:
        deadline = time.monotonic() + duration_s
        while time.monotonic() < deadline:
            for key, _ in selector.select(0.1):
                key.data()
        return time.monotonic(), broker_cpu_s(), time.process_time(), delivered()

    with ExitStack() as stack:
        selector = stack.enter_context(selectors.DefaultSelector())
        for connection, callback in callbacks.items():
            selector.register(stack.enter_context(connection), selectors.EVENT_READ, callback)
        before, after = sample_after(WARMUP_S), sample_after(seconds)
    elapsed_s, broker_s, client_s, count = (end - start for start, end in zip(before, after, strict=True))
    require(count, "no message was delivered")
    return {
        "messages/s": count / elapsed_s,
        "CPU per message, µs": broker_s * 1e6 / count,
        "client's CPU per message, µs": client_s * 1e6 / count,
    }
