"""Publishers without confirms, each with one consumer. Neither reconnects, so any error ends the flow."""

import time
from collections import deque
from dataclasses import dataclass

from .. import amqp
from .checks import FlowRecord, Impact, Path, awaited
from .client import Client, bind_sink, receive

INTERVAL_S = 0.2
# The consumer keeps this many messages waiting, because only those can get a false flag.
BACKLOG = 10
# A transient queue that moves redelivers the messages that are not acknowledged within 1 s.
HOLD_MAX_S = 0.3
# At the end, a missing message counts as lost after this long without a delivery.
QUIET_S = 30.0
POLL_S = 0.005
MESSAGES_PER_BINDING = 5


@dataclass(frozen=True)
class Ends:
    """A flow's connections, which it owns."""

    publisher: amqp.Client
    consumer: amqp.Client


class Flow(Client):
    """Publishes to `queue` through the default exchange, and consumes from it."""

    def __init__(self, record: FlowRecord, impact: Impact, ends: Ends, queue: str) -> None:
        super().__init__(record.name)
        self.record, self.records, self._impact = record, [record], impact
        self._publisher, self._consumer, self._queue = ends.publisher, ends.consumer, queue
        self._held: deque[tuple[float, amqp.Method]] = deque()
        self._settled, self._delivered_at_s = 0, time.monotonic()
        self._consumer.call(1, "basic.qos", prefetch_count=record.attempts)
        self._consumer.consume(1, queue)

    @property
    def completed(self) -> int:
        record = self.records[-1]
        messages = (one.message for one in record.history.deliveries)
        return max((number for attempt, number in messages if attempt == record.attempts - 1), default=0)

    @property
    def started(self) -> int:
        return self.record.sent

    def work(self) -> None:
        try:
            while not self.stopping.is_set():
                for _ in range(1 if self.record.sent else BACKLOG):
                    self._send_next()
                self._poll()
            self._delivered_at_s = time.monotonic()
            while self._is_waiting() and time.monotonic() < self._delivered_at_s + QUIET_S:
                self._poll()
        finally:
            self._publisher.abort()
            self._consumer.abort()

    def _is_waiting(self) -> bool:
        return any(awaited(record, self._impact) for record in self.records)

    def _send_next(self) -> None:
        self._publish(str(self.record.sent).encode())
        for record in self.records:
            record.record_sent()

    def _poll(self) -> None:
        self._settle_due()
        for method in receive(self._consumer, time.monotonic() + INTERVAL_S):
            self._on_consumer_method(method)
        for method in receive(self._publisher, time.monotonic() + POLL_S):
            self._on_publisher_method(method)

    def _settle_due(self) -> None:
        while self._held:
            backlog = self.record.sent - self._settled // self.record.attempts
            is_old = time.monotonic() > self._held[0][0] + HOLD_MAX_S
            if backlog <= BACKLOG and not is_old and not self.stopping.is_set():
                return
            self._settle(self._held.popleft()[1])
            self._settled += 1

    def _on_consumer_method(self, method: amqp.Method) -> None:
        assert method.name == "basic.deliver", f"the consumer received {method}"
        self.record.record_delivery(method.body, method.redelivered, _rejections(method))
        self._delivered_at_s = time.monotonic()
        self._held.append((self._delivered_at_s, method))
        self._settle_due()

    def _on_publisher_method(self, method: amqp.Method) -> None:
        raise AssertionError(f"the publisher received {method}")

    def _publish(self, body: bytes) -> None:
        self._publisher.publish(1, "", self._queue, body)

    def _settle(self, delivery: amqp.Method) -> None:
        self._consumer.send(1, "basic.ack", delivery_tag=delivery.delivery_tag)


class RetryLoop(Flow):
    """Each message waits in `delay` until it expires into `queue`. The consumer rejects it back once."""

    def __init__(self, name: str, impact: Impact, ends: Ends, queue: str, delay: str) -> None:
        super().__init__(FlowRecord(name, Path.DEAD_LETTERS, attempts=2), impact, ends, queue)
        self._delay = delay

    def _publish(self, body: bytes) -> None:
        self._publisher.publish(1, "", self._delay, body)

    def _settle(self, delivery: amqp.Method) -> None:
        if _rejections(delivery) < self.record.attempts - 1:
            self._consumer.send(1, "basic.reject", delivery_tag=delivery.delivery_tag)
        else:
            super()._settle(delivery)


class Rpc(Flow):
    """The consumer is a worker that replies to the publisher's exclusive queue, and then acks."""

    def __init__(self, name: str, impact: Impact, ends: Ends, queue: str) -> None:
        super().__init__(FlowRecord(f"{name} requests", Path.DURABLE), impact, ends, queue)
        self._replies = FlowRecord(f"{name} replies", Path.OTHER_MEMORY)
        self.records.append(self._replies)
        self.reply_queue: str = self._publisher.declare(1, exclusive=True).queue
        self._publisher.consume(1, self.reply_queue, no_ack=True)

    def _publish(self, body: bytes) -> None:
        self._publisher.publish(1, "", self._queue, body, reply_to=self.reply_queue)

    def _settle(self, delivery: amqp.Method) -> None:
        self._consumer.publish(1, "", delivery.content.properties["reply_to"], delivery.body)
        super()._settle(delivery)

    def _on_publisher_method(self, method: amqp.Method) -> None:
        assert method.name == "basic.deliver", f"the caller received {method}"
        self._replies.record_delivery(method.body, method.redelivered, _rejections(method))


class Rebinding(Flow):
    """The consumer keeps binding new routing keys, and the publisher uses each one right after `bind-ok`."""

    def __init__(self, name: str, impact: Impact, ends: Ends, queue: str, exchange: str) -> None:
        bind_sink(ends.publisher, exchange)
        ends.consumer.channel(2)
        ends.consumer.call(2, "queue.bind", queue=queue, exchange=exchange, routing_key="0")
        super().__init__(FlowRecord(name, Path.DURABLE), impact, ends, queue)
        self._exchange, self._is_requesting = exchange, False
        # The bound keys, each with the number of its first message.
        self._keys = deque([(0, 0)])

    def _publish(self, body: bytes) -> None:
        key, first = self._keys[-1]
        self._publisher.publish(1, self._exchange, str(key), body)
        if self._is_requesting:
            return
        deliveries = self.record.history.deliveries
        if len(self._keys) > 1 and deliveries and deliveries[-1].message[1] >= self._keys[1][1]:
            self._request("queue.unbind", self._keys.popleft()[0])
        elif self.record.sent >= first + MESSAGES_PER_BINDING:
            self._request("queue.bind", key + 1)

    def _request(self, method: str, key: int) -> None:
        self._consumer.send(2, method, queue=self._queue, exchange=self._exchange, routing_key=str(key))
        self._is_requesting = True

    def _on_consumer_method(self, method: amqp.Method) -> None:
        if method.name == "queue.bind-ok":
            self._keys.append((self._keys[-1][0] + 1, self.record.sent))
            self._is_requesting = False
            if not self.stopping.is_set():
                self._send_next()
        elif method.name == "queue.unbind-ok":
            self._is_requesting = False
        else:
            super()._on_consumer_method(method)


def _rejections(method: amqp.Method) -> int:
    deaths = method.content.properties.get("headers", {}).get("x-death", [])
    return sum(death["count"] for death in deaths if death["reason"] == "rejected")
