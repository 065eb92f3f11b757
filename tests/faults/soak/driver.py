"""Runs a workload's publisher and consumer in two threads, reconnects them, and records what they see."""

import contextlib
import random
import threading
import time
import traceback
from collections.abc import Callable, Generator

from kit.cluster import Node

from .clients import ERRORS
from .ledger import Ledger, body_of
from .workload import Workload

RECONNECT_DELAY_S = 0.3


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
                    driver.ledger.report(f"without a fault, {driver.last_error}")
        except Exception:
            with driver.lock:
                driver.ledger.report(f"the {self._name} crashed: {traceback.format_exc()}")


class Driver:
    """Hold `lock` to use `ledger`. A connection lasts `lifetime_s` on average."""

    def __init__(self, workload: Workload, lifetime_s: float) -> None:
        self.workload, self.lifetime_s = workload, lifetime_s
        self.ledger, self.lock = Ledger(workload.name, workload.rules), threading.Lock()
        self.errors, self.last_error = 0, ""
        self.publisher = Role(self, "publisher", self._publish)
        self.consumer = Role(self, "consumer", self._consume)

    def missing(self, confirmed_before_s: float = float("inf")) -> list[int]:
        with self.lock:
            return self.ledger.missing(confirmed_before_s)

    def _publish(self, node: Node, until_s: float) -> None:
        with contextlib.closing(self._batches(until_s)) as batches:
            self.workload.publish(node, batches)

    def _batches(self, until_s: float) -> Generator[list[bytes], None, None]:
        workload = self.workload
        while self.publisher.enabled.is_set() and (began_s := time.monotonic()) < until_s:
            with self.lock:
                numbers = self.ledger.send(max(1, workload.rate // workload.batches_per_s))
            try:
                yield [body_of(workload.name, number) for number in numbers]
            except GeneratorExit:
                with self.lock:
                    self.ledger.doubt(numbers)
                raise
            with self.lock:
                self.ledger.confirm(numbers, time.monotonic())
            time.sleep(max(0, began_s + 1 / workload.batches_per_s - time.monotonic()))

    def _consume(self, node: Node, until_s: float) -> None:
        with self.lock:
            self.ledger.on_consumer_connected()
        with contextlib.closing(self.workload.consume(node)) as deliveries:
            for delivery in deliveries:
                if delivery:
                    with self.lock:
                        self.ledger.receive(delivery)
                if not self.consumer.enabled.is_set() or time.monotonic() > until_s:
                    return
