"""Clients that check whether a response stays true: `bind-ok`, `get-empty`, and an exclusive `declare-ok`."""

import contextlib
import time
from collections.abc import Callable
from dataclasses import dataclass

from .. import amqp
from .checks import OwnerRecord, ProbeRecord, Read
from .client import ERRORS, TIMEOUT_S, Client, Connect, bind_sink

# Most faults should begin in this pause, so that the steps after it all run during the fault.
PAUSE_S = 0.5


@dataclass(frozen=True)
class Route:
    """The nodes of a probe. Without a binder, it publishes through the default exchange."""

    binder: Connect | None
    publisher: Connect
    reader: Connect


class Probe(Client):
    """Repeatedly binds a new key through one node, publishes through a second, and gets through a third.

    If `may_fail` is set, it starts again after an error, with a queue from `new_queue`."""

    def __init__(
        self,
        name: str,
        route: Route,
        exchange: str,
        queue: str,
        new_queue: Callable[[amqp.Client], str],
        may_fail: bool,
    ) -> None:
        super().__init__(name)
        self.record, self.may_fail = ProbeRecord(name, binds=route.binder is not None), may_fail
        self._route, self._exchange, self._new_queue = route, exchange, new_queue
        self._queue: str | None = queue
        self._step = self._completed = 0

    @property
    def started(self) -> int:
        return self._step

    @property
    def completed(self) -> int:
        return self._completed

    def work(self) -> None:
        while not self.stopping.is_set():
            try:
                self._connect_and_probe()
            except ERRORS:
                if not self.may_fail:
                    raise
                # An abandoned `basic.get` could still take a later message from the old queue.
                self._queue = None
                self.stopping.wait(PAUSE_S)

    def _connect_and_probe(self) -> None:
        with contextlib.ExitStack() as stack:

            def open_connection(connect: Connect) -> amqp.Client:
                connection = connect()
                stack.callback(connection.abort)
                return connection

            binder = open_connection(self._route.binder) if self._route.binder else None
            publisher, reader = open_connection(self._route.publisher), open_connection(self._route.reader)
            publisher.call(1, "confirm.select")
            if binder:
                bind_sink(publisher, self._exchange)
            queue = self._queue or self._new_queue(reader)
            while not self.stopping.wait(PAUSE_S):
                self._step += 1
                key = str(self._step)
                binding = {"queue": queue, "exchange": self._exchange, "routing_key": key}
                if binder:
                    binder.call(1, "queue.bind", **binding)
                    publisher.publish_confirmed(1, self._exchange, key, key.encode())
                else:
                    publisher.publish_confirmed(1, "", queue, key.encode())
                self.record.reads.append(_read(reader, queue, key.encode()))
                if binder:
                    binder.call(1, "queue.unbind", **binding)
                self._completed = self._step


def _read(reader: amqp.Client, queue: str, body: bytes) -> Read:
    # A failure can undo the removal of earlier messages.
    returned: list[bytes] = []
    while body not in returned and (got := reader.get(1, queue, no_ack=True)):
        returned.append(got.body)
    return Read(body, tuple(returned))


class Owner:
    """An idle subscriber with an exclusive queue."""

    def __init__(self, name: str, connection: amqp.Client, is_on_target: bool) -> None:
        self._name, self._connection, self._is_on_target = name, connection, is_on_target
        self.queue: str = connection.declare(1, exclusive=True).queue
        connection.consume(1, self.queue, no_ack=True)

    def finish(self, publisher: amqp.Client) -> OwnerRecord:
        """Sends a marker to the queue, waits for it or for a close, and disconnects."""
        publisher.publish(1, "", self.queue, b"marker")
        is_open, received_marker, code = True, False, None
        deadline_s = time.monotonic() + TIMEOUT_S
        try:
            while is_open and not received_marker:
                method = self._connection.recv(deadline_s - time.monotonic())
                received_marker = method.name == "basic.deliver"
                if method.name == "connection.close":
                    is_open, code = False, method.reply_code
        except TimeoutError:
            pass
        except (OSError, amqp.ClosedByPeer):
            is_open = False
        self._connection.abort()
        return OwnerRecord(self._name, self._is_on_target, is_open, received_marker, code)
