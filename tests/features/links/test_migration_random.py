"""A seeded, randomized migration. The seed fixes the clients' actions, but not the brokers' timing.

All messages have the same body and ids. Only a header, which is there for the accounting, tells them apart.
Messages that a TTL or a length limit removes are dead-lettered, so they are accounted for too.
"""

import collections
import contextlib
import os
import random
import time

import pytest
from kit.relay import Relay
from kit.wait import eventually

from .test_migration import migrate, place

SEEDS = [int(seed) for seed in os.environ.get("MIGRATION_SEEDS", "1").split(",")]
STEPS = 150
EXPIRES_MS = 4000
DEAD = {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "dead"}
KINDS = {
    "plain": {},
    "quorum": {"arguments": {"x-queue-type": "quorum"}},
    "priority": {"arguments": {"x-max-priority": 3}},
    "expiring": {"arguments": {"x-expires": EXPIRES_MS}},
    "auto-delete": {"auto_delete": True},
    "ttl": {"arguments": {"x-message-ttl": 300, **DEAD}},
    "limited": {"arguments": {"x-max-length": 5, **DEAD}},
}


class Application:
    """A publisher and a consumer of one queue. Each starts on a broker, and moves on its own."""

    def __init__(self, books, kind, queue, side):
        self.books, self.kind, self.queue = books, kind, queue
        self.publishes_at = self.consumes_at = side
        self.consumer = self.subscribe(side)

    def connect(self, side):
        client = side.connect()
        client.declare(1, self.queue, durable=True, **KINDS[self.kind])
        return client

    def subscribe(self, side):
        client = self.connect(side)
        client.call(1, "basic.qos", prefetch_count=8)
        client.consume(1, self.queue)
        return client

    def publish(self, count):
        client = self.connect(self.publishes_at)
        for _ in range(count):
            serial = len(self.books.confirmed)
            properties = {"message_id": "m", "correlation_id": "c", "headers": {"serial": serial}}
            client.publish_confirmed(1, "", self.queue, b"+1", delivery_mode=2, **properties)
            self.books.confirmed.append(self.queue)
        client.close()

    def consume(self):
        """Processes what has arrived. Whatever arrives later is requeued when the consumer moves."""
        with contextlib.suppress(TimeoutError):
            while True:
                got = self.consumer.expect("basic.deliver", 1, timeout_s=0.02)
                self.books.receive(got)
                self.consumer.send(1, "basic.ack", delivery_tag=got.delivery_tag)

    def disconnect(self, client):
        client.send(0, "connection.close", reply_code=200)
        while client.recv().name != "connection.close-ok":
            pass
        client.abort()

    def move_consumer(self, side):
        if self.consumes_at is not side:
            # The old broker deletes an auto-delete queue when a link breaks as its last consumer. The plan
            # therefore says to move the publisher first.
            if self.kind == "auto-delete":
                self.move_publisher(side)
            previous, self.consumer, self.consumes_at = self.consumer, self.subscribe(side), side
            self.disconnect(previous)

    def move_publisher(self, side):
        # A broker deletes an auto-delete queue with its messages when the consumer leaves, also without a
        # migration. So the consumer finishes the old broker's messages first.
        if self.kind == "auto-delete" and self.publishes_at is not side:
            eventually(lambda: self.consume() or not self.books.missing(self.queue), f"{self.queue} drains")
        self.publishes_at = side


class Books:
    def __init__(self):
        self.confirmed = []  # the queue of each serial number
        self.received = collections.defaultdict(list)  # the redelivered flags of each serial number

    def receive(self, got):
        headers = got.content.properties["headers"]
        # Dead-lettering clears the flag, so a dead letter may be a duplicate without it.
        self.received[headers["serial"]].append(got.redelivered or "x-death" in headers)

    def missing(self, only=None):
        lost = (queue for serial, queue in enumerate(self.confirmed) if serial not in self.received)
        return collections.Counter(queue for queue in lost if only in (None, queue))


@pytest.mark.limit(240)
@pytest.mark.parametrize("seed", SEEDS)
def test_every_confirmed_message_is_accounted_for(binary, old, new, seed):
    chance, books = random.Random(seed), Books()
    old.declare("dead")
    applications = [Application(books, kind, kind, old) for kind in KINDS]
    for application in applications:
        application.publish(12)
    # An application that moves nothing but its publisher until the end: its queue is unused here.
    late = Application(books, "expiring", "late", old)
    with contextlib.closing(Relay(old.cluster.nodes[0].address)) as relay:
        migrate(new, binary, "start", f"amqp://guest:guest@127.0.0.1:{relay.port}", *place(old)[1:])
        late.move_publisher(new)
        late.publish(3)
        expiry = time.monotonic() + 1.5 * EXPIRES_MS / 1000
        for step in range(STEPS):
            application = chance.choice(applications)
            action = chance.choices(
                ["publish", "consume", "publisher", "consumer", "declare", "delete", "cut", "sync"],
                [40, 25, 8, 8, 6, 4, 6, 2],
            )[0]
            if action == "publish":
                application.publish(chance.randint(1, 12))
            elif action == "consume":
                application.consume()
            elif action == "publisher":
                application.move_publisher(new)
            elif action == "consumer":
                application.move_consumer(new)
            elif action == "declare":
                # A queue that is not linked yet is not protected from expiry.
                kind = chance.choice(["plain", "quorum", "ttl", "limited"])
                applications.append(Application(books, kind, f"{kind}-{step}", chance.choice([old, new])))
            elif action == "delete":
                delete_on_one_side(books, f"deleted-{step}", binary, old, new, chance.choice([old, new]))
            elif action == "cut":
                relay.cut()
            else:
                migrate(new, binary, "sync")
        eventually(relay.cut, "a link breaks")
        time.sleep(max(0, expiry - time.monotonic()))
        applications.append(late)
        for application in applications:
            application.move_consumer(new)
        unlinked = Application(books, "plain", "declared-last", old)
        unlinked.publish(10)
        unlinked.move_consumer(new)
        applications.append(unlinked)
        assert "All messages have moved" in migrate(new, binary, "finish")

    queues = {application.queue for application in applications}
    unconsumed = {"dead", *books.confirmed} - queues

    def nothing_is_missing():
        for application in applications:
            application.consume()
        for queue in unconsumed:
            for got in new.take(queue):
                books.receive(got)
        assert not books.missing(), books.missing()
        return True

    eventually(nothing_is_missing, f"all confirmed messages of seed {seed} arrive", 60)
    unflagged = [serial for serial, flags in books.received.items() if flags.count(False) > 1]
    assert not unflagged, f"duplicates without the redelivered flag: {unflagged}"
    assert any(any(flags) for flags in books.received.values()), "no message was redelivered"


def delete_on_one_side(books, queue, binary, old, new, side):
    """Links a queue, deletes it on one broker, and leaves messages in it on the other."""
    application = Application(books, "plain", queue, old)
    application.disconnect(application.consumer)
    migrate(new, binary, "sync")
    assert side.http("DELETE", f"/queues/%2F/{queue}")[0] == 204
    application.publishes_at = new if side is old else old
    application.publish(3)
