"""Clients that move from one broker to another while they work, and record a `History`."""

import threading
import time

from kit import amqp
from kit.ledger import make_body, read_body
from kit.load import LOST


def say_goodbye(client):
    """Closes in order, whatever is still on its way to the client."""
    client.send(0, "connection.close", reply_code=200, reply_text="", class_id=0, method_id=0)
    while client.recv().name != "connection.close-ok":
        pass
    client.abort()


class Mover(threading.Thread):
    """Works at `there` until told to move, then at `here`, where nodes may die."""

    def __init__(self, number, there, here, queue, history):
        super().__init__(daemon=True)
        self.history = history
        self.number, self.there, self.here, self.queue = number, there, here, queue
        self.moving, self.stopping = threading.Event(), threading.Event()
        self.errors, self.reconnects = [], 0
        self.has_moved = False

    def connect(self):
        """A client of the side where this one works now."""
        if not self.moving.is_set():
            client = amqp.Client(*self.there, timeout_s=30)
        else:
            self.has_moved = True
            client = amqp.Client(*self.here[(self.number + self.reconnects) % len(self.here)], timeout_s=30)
        return client.login()

    def run(self):
        while not self.stopping.is_set():
            at = self.moving.is_set()
            try:
                client = self.connect()
                self.work(client, at)
                say_goodbye(client)
            except LOST as error:
                if not at:
                    self.errors.append(repr(error))
                    return
                time.sleep(0.1)
            self.reconnects += 1

    def goes_on(self, at):
        return not self.stopping.is_set() and self.moving.is_set() == at


class Publisher(Mover):
    """Publishes with confirms, and has all of them before it moves."""

    def __init__(self, *args):
        super().__init__(*args)
        self.confirmed = self.next = 0

    def work(self, client, at):
        client.confirm_channel(1)
        unconfirmed, tag = {}, 0
        while self.goes_on(at):
            batch = bytearray()
            for _ in range(20):
                message = self.number, self.next
                self.next += 1
                tag += 1
                unconfirmed[tag] = message
                self.history.publish(message, self.queue)
                batch += client.publish_bytes(1, "", self.queue, make_body(*message), delivery_mode=2)
            client.send_bytes(bytes(batch))
            while unconfirmed:
                got = client.recv()
                assert got.name == "basic.ack", got
                last = got.delivery_tag
                for one in [t for t in unconfirmed if t <= last] if got.multiple else [last]:
                    self.history.confirm(unconfirmed.pop(one))
                    self.confirmed += 1
            time.sleep(0.02)


class Consumer(Mover):
    """Consumes with manual acknowledgements."""

    def work(self, client, at):
        client.channel(1)
        client.call(1, "basic.qos", prefetch_count=50)
        client.consume(1, self.queue)
        while self.goes_on(at):
            try:
                got = client.recv(timeout_s=0.2)
            except TimeoutError:
                continue
            assert got.name == "basic.deliver", got
            self.history.receive(read_body(got.body), self.queue, self.name, got.redelivered)
            client.send(1, "basic.ack", delivery_tag=got.delivery_tag)
