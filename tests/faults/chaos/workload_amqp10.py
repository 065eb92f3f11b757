"""AMQP 1.0 publishers and consumers. They behave like those in `workload.py`, and record the same history."""

import contextlib
import random
import time
from collections import deque

from kit import amqp10
from kit.amqp10_codec import message
from kit.ledger import Delivery, read_body

from .workload import CONNECT_S, STALL_S, Consumer, Publisher, keep_alive

QUEUES = ("chaos-amqp10", "chaos-both-protocols")
FIRST_PUBLISHER = 110
# No fault justifies these errors: they accuse the client of violating the protocol.
PROTOCOL_ERRORS = ("amqp:decode-error", "amqp:invalid-field", "amqp:link:transfer-", "amqp:session:")
# Enough for the largest message, so that sending one never waits for the session window.
MESSAGE_FRAMES_MAX = 8


def clients(nodes, history, seed, rate=30.0, **options):
    """Each queue has an AMQP 1.0 publisher. One consumer of the second queue uses AMQP 0-9-1."""
    dice, threads = random.Random(seed), []
    for n, (queue, other) in enumerate(zip(QUEUES, (Amqp10Consumer, Consumer), strict=True)):
        number = FIRST_PUBLISHER + n
        threads.append(Amqp10Publisher(number, queue, nodes, history, dice.random(), rate, **options).pin(n))
        for turn, kind in enumerate((Amqp10Consumer, other)):
            name = f"consumer {number}.{turn}"
            threads.append(kind(name, queue, nodes, history, dice.random()).pin(n + turn + 1))
    return threads


@contextlib.contextmanager
def session_of(client):
    """A session on the client's current node. A closed link, session or connection raises EOFError."""
    with amqp10.Connection(client.node.address, timeout_s=CONNECT_S) as connection:
        keep_alive(connection.socket)
        try:
            if connection.sasl() != 0:
                raise EOFError("the login failed")
            connection.open()
            connection.timeout_s = 15.0
            yield connection.session()
            client.history.disconnect(client.connection)
            connection.send("close")
            connection.expect("close")
        except (amqp10.Closed, amqp10.Failed, AssertionError) as error:
            condition = getattr(error, "condition", None) or ""
            if isinstance(error, AssertionError) or condition.startswith(PROTOCOL_ERRORS):
                client.surprise(repr(error))
            raise EOFError(str(error)) from error
        finally:
            # Closing the socket requeues the client's messages, so the history must record the end first.
            if client.connection is not None:
                client.history.disconnect(client.connection)


def next_frame(session, timeout_s):
    """The next frame, or None after the timeout. Raises Failed for a detach, end or close."""
    connection = session.connection
    try:
        return connection.wait(lambda got: got.kind not in ("detach", "end", "close"), bool, timeout_s)
    except TimeoutError:
        return None
    finally:
        # Writes would otherwise inherit the short timeout of this read.
        connection.socket.settimeout(STALL_S)


class Amqp10Publisher(Publisher):
    """Publishes unsettled messages within the link credit. `accepted` is a confirm, and `rejected` a nack."""

    def run(self):
        super().run()
        # Without this check, a cluster that refuses every link would pass.
        if not any(publisher == self.number for publisher, _ in list(self.history.confirmed)):
            self.surprise("no AMQP 1.0 message was accepted")

    def live(self):
        with session_of(self) as session:
            link = session.sender(amqp10.queue_address(self.queue))
            self.connection = self.history.connect(self.name, self.node.name)
            self.publish(session, link)

    def publish(self, session, link):
        waiting, heard, due = {}, time.monotonic(), time.monotonic()
        blocked = session.begun.incoming_window == 0
        while not self.stopping.is_set() or waiting:
            now = time.monotonic()
            due = max(due, now - 1.0)
            while due <= now and len(waiting) < self.window and not self.stopping.is_set():
                if link.credit <= 0 or session.remote_window < MESSAGE_FRAMES_MAX:
                    break
                due += 1.0 / self.rate
                sent, payload = (self.number, self.next), message(self.body(), durable=True)
                self.next += 1
                self.history.published[sent] = (now, self.queue, self.connection)
                waiting[link.send(payload)] = sent
            got = next_frame(session, due - now if 0 < due - now < 0.05 else 0.05)
            if got is not None or blocked or (not waiting and link.credit > 0):
                heard = time.monotonic()
            if got is None:
                if time.monotonic() - heard > (20.0 if self.stopping.is_set() else STALL_S):
                    raise TimeoutError("the node sends no outcomes or no credit")
            elif got.kind == "flow":
                blocked = got.incoming_window == 0
            elif got.kind == "disposition":
                while session.outcomes:
                    delivery_id, outcome = session.outcomes.popitem()
                    self.record(waiting.pop(delivery_id, None), outcome, heard)
            else:
                self.surprise(f"a publisher got {got}")

    def record(self, sent, outcome, at):
        kind = outcome and outcome.kind
        if sent is None:
            self.surprise(f"{outcome} for a message that is not outstanding")
        elif kind == "accepted":
            self.history.confirmed[sent] = at
        elif kind == "rejected":
            self.history.nacked[sent] = at
        else:
            self.surprise(f"{outcome} for {sent}, although its queue exists")


class Amqp10Consumer(Consumer):
    """Accepts messages in ranges, and returns some as `released` or `modified`. A delivery counts as
    redelivered unless its header has `first-acquirer`."""

    def live(self):
        with session_of(self) as session:
            link = session.receiver(amqp10.queue_address(self.queue))
            self.connection = self.history.connect(self.name, self.node.name)
            link.flow(self.prefetch)
            self.consume(session, link)

    def consume(self, session, link):
        held, transfers = deque(), []
        asked, unsynced, next_sync = None, False, time.monotonic() + 0.5
        while not self.stopping.is_set() or held:
            now = time.monotonic()
            if self.settle_due(session, held, now):
                unsynced = True
                link.flow(0 if self.stopping.is_set() else self.prefetch - len(held))
            if asked is None and unsynced and now >= next_sync:
                # The node's response proves that it has read all earlier dispositions.
                asked, unsynced = time.monotonic(), False
                link.flow(self.prefetch - len(held), echo=True)
            if self.random.random() < self.drops * 0.02 and not self.stopping.is_set():
                raise EOFError("dropping the connection on purpose")
            got = next_frame(session, 0.02)
            now = time.monotonic()
            if got is None:
                if asked is not None and now - asked > 2 * STALL_S:
                    raise TimeoutError("the node does not respond to a flow with echo")
            elif got.kind == "transfer":
                transfers.append(got)
                if not got.more:
                    self.hold(amqp10.Delivery(session, transfers), held, now)
                    transfers = []
            elif got.kind != "flow":
                self.surprise(f"a consumer got {got}")
            elif asked is not None and got.handle is not None:
                self.history.synced.append((asked, now, self.connection))
                asked, next_sync = None, now + 0.5

    def hold(self, delivery, held, now):
        self.received += 1
        received = read_body(delivery.body)
        if received is None:
            self.history.corrupt.append((now, self.queue, self.name))
            delivery.settle()
            return
        redelivered = not delivery.message.header.first_acquirer
        self.history.deliveries.append(
            Delivery(now, received, self.queue, self.name, self.connection, redelivered)
        )
        held.append((delivery.id, received, now + self.random.random() * self.hold_s))

    def settle_due(self, session, held, now):
        """Settles the messages that have been held long enough. Returns whether there were any."""
        due = []
        while held and (held[0][2] <= now or self.stopping.is_set()):
            due.append(held.popleft())
        any_due = bool(due)
        while due:
            if self.random.random() < self.gives_back and not self.stopping.is_set():
                count, record = 1, self.history.requeues
                outcome = self.random.choice(
                    ({"outcome": "released"}, {"outcome": "modified", "delivery_failed": True})
                )
            else:
                count, record, outcome = self.random.choice((1, 1, 5, 20)), self.history.acks, {}
            batch, due = due[:count], due[count:]
            record.extend((time.monotonic(), received, self.connection) for _, received, _ in batch)
            session.settle(batch[0][0], batch[-1][0], **outcome)
        return any_due
