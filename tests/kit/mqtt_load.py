"""An MQTT publisher and a subscriber with persistent sessions, which record their messages in a `History`.

They keep the state that the standard requires between connections, and reconnect after any fault."""

import struct
import threading
import time

from . import checker, mqtt
from .ledger import make_body, read_body

LOST = (OSError, mqtt.Closed, TimeoutError, AssertionError, struct.error)
PATIENCE_S = 5.0


class Client(threading.Thread):
    """A thread with a session, at whichever node answers."""

    def __init__(self, name, addresses, topic, history):
        super().__init__(daemon=True, name=name)
        self.topic, self.history = topic, history
        self.addresses, self.turn = list(addresses), 0
        self.stopping = threading.Event()

    def run(self):
        while not self.stopping.is_set():
            address = self.addresses[self.turn % len(self.addresses)]
            self.turn += 1
            try:
                with mqtt.Client(address, client_id=self.name, timeout_s=PATIENCE_S) as client:
                    client.open(clean=False, session_expiry=3600)
                    client.timeout_s = 15.0
                    self.live(client)
            except LOST:
                self.stopping.wait(0.1)


class Publisher(Client):
    """Numbered messages of QoS 1 and 2 in turn, a window of them under way."""

    def __init__(self, name, addresses, topic, history, window=10, rate=100.0):
        super().__init__(name, addresses, topic, history)
        self.window, self.rate = window, rate
        self.next = self.last_id = 0
        self.under_way = {}  # packet identifier: number of the message, whether PUBREC has come

    def send(self, client, number, identifier, dup=0):
        client.publish(self.topic, make_body(0, number), qos_of(number), number=identifier, dup=dup)

    def live(self, client):
        for identifier, (number, recorded) in list(self.under_way.items()):
            if recorded:
                client.ack(mqtt.PUBREL, identifier)
            else:
                self.send(client, number, identifier, dup=1)
        heard = due = time.monotonic()
        while self.under_way or not self.stopping.is_set():
            now = time.monotonic()
            if now >= due and len(self.under_way) < self.window and not self.stopping.is_set():
                due = max(due + 1 / self.rate, now - 1)
                self.last_id = self.last_id % 65535 + 1
                while self.last_id in self.under_way:
                    self.last_id = self.last_id % 65535 + 1
                number = self.next
                # Counted first: the connection may break as it is sent, and it is under way all the same.
                self.next += 1
                self.under_way[self.last_id] = (number, False)
                self.history.publish((0, number), self.topic)
                self.send(client, number, self.last_id)
            try:
                packet = client.recv(max(0.001, min(0.05, due - time.monotonic())))
            except TimeoutError:
                if self.under_way and now - heard > PATIENCE_S:
                    return
                continue
            if packet.kind == mqtt.DISCONNECT:
                return
            heard = time.monotonic()
            number, _ = self.under_way.get(packet.id, (None, False))
            if packet.kind == mqtt.PUBREC and packet.reason < 0x80:
                if number is not None:
                    self.under_way[packet.id] = (number, True)
                client.ack(mqtt.PUBREL, packet.id)
            elif packet.kind in (mqtt.PUBACK, mqtt.PUBCOMP, mqtt.PUBREC):
                self.under_way.pop(packet.id, None)
                # A PUBCOMP may say that the identifier is not known: the one before was lost with its node.
                is_refused = packet.reason >= 0x80 and packet.kind != mqtt.PUBCOMP
                if number is not None:
                    (self.history.nacked if is_refused else self.history.confirmed)[0, number] = heard
        client.disconnect()


class Subscriber(Client):
    """Receives every message of a topic."""

    def __init__(self, name, addresses, topic, history):
        super().__init__(name, addresses, topic, history)
        self.ready = threading.Event()
        self.known = set()  # packet identifiers of QoS 2 that the server has not released

    def live(self, client):
        assert client.subscribe(self.topic, qos=2) == [2]
        self.ready.set()
        while not self.stopping.is_set():
            try:
                packet = client.recv(0.1)
            except TimeoutError:
                continue
            if packet.kind == mqtt.PUBREL:
                self.known.discard(packet.id)
                client.ack(mqtt.PUBCOMP, packet.id)
            elif packet.kind == mqtt.PUBLISH:
                if packet.qos == 1 or packet.id not in self.known:
                    self.history.receive(read_body(packet.payload), self.topic, self.name, bool(packet.dup))
                if packet.qos == 2:
                    self.known.add(packet.id)
                client.ack(mqtt.PUBREC if packet.qos == 2 else mqtt.PUBACK, packet.id)


def qos_of(number):
    return 1 + number % 2


def verify(history):
    """Asserts that every acknowledged message arrived intact, and with QoS 2 only once."""
    violations = checker.check(history, [checker.undelivered, checker.invented])
    violations += [one for one in checker.duplicates(history) if qos_of(one.message[1]) == 2]
    assert not violations, checker.describe(violations)
