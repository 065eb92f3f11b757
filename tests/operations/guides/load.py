"""Clients on desk.example that publish and consume while a reader follows the guides."""

import math
import socket

from kit import amqp, load
from kit.ledger import History
from kit.wait import eventually

from .hosts import NAMES, Lab

AMQP_PORT = 5672
ADDRESSES = {name: (f"10.0.0.{NAMES.index(name) + 1}", AMQP_PORT) for name in NAMES[:5]}
QUEUES_PER_HOST = 3
# It has no consumer until the end, so that its messages take part in every move.
BACKLOG = "load-backlog"
TIMEOUT_S = 120


class Load:
    """Each host that runs a node gets its own queues and clients. They fall back to one.example."""

    def __init__(self, lab: Lab) -> None:
        self.history, self.hosts = History(), set[str]()
        self._network = lab.hosts["desk"].network
        password = (lab.hosts["one"].home / "admin.password").read_text().strip()
        self._login = {"user": "admin", "password": password}
        self._publishers: list[load.Publisher] = []
        self._consumers: list[load.Consumer] = []
        self._add_queue("one", BACKLOG)

    def expect_progress(self) -> None:
        """Adds clients for new hosts, and waits until each queue has confirmed a new message."""
        for host in ADDRESSES.keys() - self.hosts:
            if self._is_listening(host):
                self.hosts.add(host)
                for number in range(QUEUES_PER_HOST):
                    self._add_queue(host, f"load-{host}-{number}")
                    self._consume(host, f"load-{host}-{number}")
        goals = {publisher: publisher.confirmed + publisher.window for publisher in self._publishers}

        def probe() -> bool:
            stalled = {one.queue: one.errors for one, goal in goals.items() if one.confirmed <= goal}
            assert not stalled, stalled
            return True

        eventually(probe, "every queue confirms messages", TIMEOUT_S, every_s=0.2)

    def stop(self) -> None:
        for publisher in self._publishers:
            publisher.count = 0
        for consumer in self._consumers:
            consumer.stopping.set()

    def verify(self) -> None:
        """Ends the publishers, and checks that every confirmed message has arrived in order."""
        for publisher in self._publishers:
            publisher.count = 0
        for publisher in self._publishers:
            publisher.join(TIMEOUT_S)
        self._consume("one", BACKLOG)
        load.wait_for_deliveries(self.history, TIMEOUT_S)
        assert not [error for client in (*self._publishers, *self._consumers) for error in client.errors]
        load.verify(self.history)

    def _is_listening(self, host: str) -> bool:
        with self._network, socket.socket() as probe:
            return probe.connect_ex(ADDRESSES[host]) == 0

    def _add_queue(self, host: str, queue: str) -> None:
        # A thread stays in the network in which it has started.
        with self._network:
            client = amqp.Client(*ADDRESSES[host], timeout_s=TIMEOUT_S).login(**self._login)
            client.channel(1)
            client.declare(1, queue, durable=True)
            client.close()
            number = len(self._publishers)
            # A client starts at the address that its number selects.
            addresses = [ADDRESSES[host], ADDRESSES["one"]][:: -1 if number % 2 else 1]
            publisher = load.Publisher(number, addresses, queue, self.history, math.inf, 5, self._login, 0.1)
            self._publishers.append(publisher)
            publisher.start()

    def _consume(self, host: str, queue: str) -> None:
        addresses = [ADDRESSES[host], ADDRESSES["one"]]
        self._consumers.append(load.Consumer(0, addresses, queue, self.history, login=self._login))
        with self._network:
            self._consumers[-1].start()
