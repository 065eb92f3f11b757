"""Runs a workload's publisher and consumer in two threads, reconnects them, and records what they see."""

import contextlib
import itertools
import random
import threading
import time
import traceback
from collections.abc import Callable, Generator
from dataclasses import dataclass

from kit import checker
from kit.cluster import Node
from kit.ledger import History

from .clients import ERRORS
from .messages import body_of, message_of
from .workload import Workload

RECONNECT_DELAY_S = 0.3
VIOLATIONS_MAX = 20


@dataclass(frozen=True)
class Totals:
    confirmed: int
    received: int
    abandoned: int
    duplicates: int


class Role:
    """A thread that calls `connect` again and again, while it is enabled."""

    def __init__(self, driver: "Driver", name: str, connect: Callable[[Node, float], None]) -> None:
        self._driver, self._name, self._connect = driver, name, connect
        self.enabled, self._connected = threading.Event(), threading.Lock()
        threading.Thread(target=self._run, daemon=True).start()

    def disable(self) -> None:
        """Returns once the connection has ended."""
        self.enabled.clear()
        with self._connected:
            pass

    def _run(self) -> None:
        while self.enabled.wait():
            with self._connected:
                if self.enabled.is_set():
                    self._connect_once()
            time.sleep(RECONNECT_DELAY_S)

    def _connect_once(self) -> None:
        driver, began_s = self._driver, time.monotonic()
        deployment = driver.workload.deployment
        node = random.choice(deployment.primary.nodes)
        try:
            # Without a limited lifetime, all clients would end up on the node that is never restarted.
            self._connect(node, began_s + random.expovariate(1 / driver.lifetime_s))
        except ERRORS as error:
            with driver.lock:
                driver.errors += 1
                driver.last_error = f"the {self._name} failed on {deployment.name_of(node)}: {error!r:.300}"
                if deployment.was_calm_since(began_s):
                    self._report(f"without a fault, {driver.last_error}")
        except Exception:
            with driver.lock:
                self._report(f"crashed: {traceback.format_exc()}")

    def _report(self, text: str) -> None:
        self._driver.history.unexpected.append((time.monotonic(), self._name, text))


class Driver:
    """Hold `lock` to use `history`. A connection lasts `lifetime_s` on average."""

    def __init__(self, workload: Workload, lifetime_s: float) -> None:
        self.workload, self.lifetime_s = workload, lifetime_s
        self.history, self.lock = History(), threading.Lock()
        self._numbers = itertools.count()
        self._violations: list[str] = []
        self.errors, self.last_error = 0, ""
        self.publisher = Role(self, "publisher", self._publish)
        self.consumer = Role(self, "consumer", self._consume)

    def missing(self, confirmed_before_s: float = float("inf")) -> list[int]:
        with self.lock:
            return [number for _, number in checker.missing(self.history, confirmed_before_s)]

    def check(self) -> list[str]:
        """Returns the first violations of the run. Call it regularly: it also compacts the history."""
        rules = [checker.invented, checker.surprises, *self.workload.rules]
        with self.lock:
            found = checker.compact(self.history, rules)[: VIOLATIONS_MAX - len(self._violations)]
        self._violations += [f"{self.workload.name}: {violation}" for violation in found]
        return self._violations

    def totals(self) -> Totals:
        self.check()
        with self.lock:
            history, archive = self.history, self.history.archive
            confirmed = archive.confirmed + len(history.confirmed)
            abandoned = archive.abandoned + len(history.abandoned)
            return Totals(confirmed, archive.received, abandoned, archive.duplicates)

    def _publish(self, node: Node, until_s: float) -> None:
        with contextlib.closing(self._batches(until_s)) as batches:
            self.workload.publish(node, batches)

    def _batches(self, until_s: float) -> Generator[list[bytes], None, None]:
        workload = self.workload
        while self.publisher.enabled.is_set() and (began_s := time.monotonic()) < until_s:
            size = max(1, workload.rate // workload.batches_per_s)
            messages = [(0, number) for number in itertools.islice(self._numbers, size)]
            with self.lock:
                for message in messages:
                    self.history.publish(message, workload.name)
            try:
                yield [body_of(workload.name, number) for _, number in messages]
            except GeneratorExit:
                with self.lock:
                    self.history.abandoned |= dict.fromkeys(messages, time.monotonic())
                raise
            with self.lock:
                self.history.confirmed |= dict.fromkeys(messages, time.monotonic())
            time.sleep(max(0, began_s + 1 / workload.batches_per_s - time.monotonic()))

    def _consume(self, node: Node, until_s: float) -> None:
        name = self.workload.name
        with self.lock:
            connection = self.history.connect("consumer", node.name)
        try:
            with contextlib.closing(self.workload.consume(node)) as deliveries:
                for delivery in deliveries:
                    if delivery:
                        message = message_of(name, delivery.body)
                        with self.lock:
                            self.history.receive(message, name, "consumer", delivery.redelivered, connection)
                    if not self.consumer.enabled.is_set() or time.monotonic() > until_s:
                        return
        finally:
            with self.lock:
                self.history.disconnect(connection)
