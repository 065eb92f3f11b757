"""AMQP 0-9-1 publishers and consumers that record their messages in a `History`.

After a reconnect, a publisher sends new messages instead of the unconfirmed ones, so only the broker can
duplicate a message."""

import contextlib
import threading
import time

from . import amqp, checker
from .ledger import make_body, read_body
from .wait import eventually

RULES = (
    checker.undelivered,
    checker.invented,
    checker.unflagged_duplicates,
    checker.Order(across_publisher_connections=True, across_consumer_connections=True),
)
# A node that stops in order says so, also in the middle of a handshake.
LOST = (OSError, amqp.ClosedByPeer, amqp.Unexpected, TimeoutError, EOFError)


class Publisher(threading.Thread):
    """Publishes numbered messages with confirms, `window` at a time, and pauses after each batch.
    Reconnects to any node if `addresses` has several."""

    def __init__(self, number, addresses, queue, history, count, window=500, login=None, pause_s=0):
        super().__init__(daemon=True)
        self.number, self.addresses, self.queue, self.count, self.window = (
            number,
            addresses,
            queue,
            count,
            window,
        )
        self.history, self.login, self.pause_s = history, login or {}, pause_s
        self.confirmed, self.errors, self.reconnects = 0, [], 0

    def run(self):
        attempt = self.number
        next_message = 0
        while self.confirmed < self.count:
            try:
                client = amqp.Client(*self.addresses[attempt % len(self.addresses)], timeout_s=30)
                client.login(**self.login)
                client.confirm_channel(1)
                unconfirmed, tag = {}, 0
                while self.confirmed < self.count:
                    batch = bytearray()
                    while len(unconfirmed) < min(self.window, self.count - self.confirmed):
                        message = self.number, next_message
                        next_message += 1
                        tag += 1
                        unconfirmed[tag] = message
                        self.history.publish(message, self.queue)
                        batch += client.publish_bytes(1, "", self.queue, make_body(*message), delivery_mode=2)
                    if batch:
                        client.send_bytes(bytes(batch))
                        time.sleep(self.pause_s)
                    got = client.recv()
                    if got.name == "connection.close":
                        raise amqp.ClosedByPeer(got)
                    if got.name == "basic.ack":
                        last = got.delivery_tag
                        done = [t for t in unconfirmed if t <= last] if got.multiple else [last]
                        for one in done:
                            self.history.confirm(unconfirmed.pop(one))
                        self.confirmed += len(done)
                    else:
                        self.errors.append(f"unexpected {got}")
                        return
                client.close()
            except LOST as error:
                if len(self.addresses) == 1:
                    self.errors.append(repr(error))
                    return
                attempt += 1
                self.reconnects += 1
                time.sleep(0.1)


class Consumer(threading.Thread):
    """Consumes with manual acks until told to stop."""

    def __init__(self, number, addresses, queue, history, prefetch=100, login=None):
        super().__init__(daemon=True, name=f"consumer {number}")
        self.number, self.addresses, self.queue, self.prefetch = number, addresses, queue, prefetch
        self.history, self.login = history, login or {}
        self.errors, self.reconnects = [], 0
        self.stopping = threading.Event()

    def run(self):
        attempt = self.number
        while not self.stopping.is_set():
            try:
                client = amqp.Client(*self.addresses[attempt % len(self.addresses)], timeout_s=30)
                client.login(**self.login)
                client.channel(1)
                client.call(1, "basic.qos", prefetch_count=self.prefetch)
                client.consume(1, self.queue)
                unacked = 0
                while not self.stopping.is_set():
                    try:
                        got = client.recv(timeout_s=0.2)
                    except TimeoutError:
                        if unacked:
                            # Tag 0 would also cover deliveries in transit, which are then acknowledged twice.
                            client.send(1, "basic.ack", delivery_tag=got.delivery_tag, multiple=True)
                            unacked = 0
                        continue
                    if got.name == "connection.close":
                        raise amqp.ClosedByPeer(got)
                    if got.name != "basic.deliver":
                        self.errors.append(f"unexpected {got}")
                        return
                    self.history.receive(read_body(got.body), self.queue, self.name, got.redelivered)
                    unacked += 1
                    if unacked >= self.prefetch // 2:
                        client.send(1, "basic.ack", delivery_tag=got.delivery_tag, multiple=True)
                        unacked = 0
                client.close()
            except LOST as error:
                if len(self.addresses) == 1:
                    self.errors.append(repr(error))
                    return
                attempt += 1
                self.reconnects += 1
                time.sleep(0.1)


def wait_for_deliveries(history, timeout_s=60):
    """Waits until every confirmed message has arrived. After a timeout, `verify` reports the others."""
    with contextlib.suppress(AssertionError):
        eventually(lambda: not checker.missing(history), "every confirmed message arrives", timeout_s, 0.2)


def verify(history):
    violations = checker.check(history, RULES)
    assert not violations, checker.describe(violations)
