"""An AMQP 0-9-1 channel with confirms. Its bodies are numbered, to verify their order."""

from collections.abc import Callable, Iterable, Sequence
from typing import Any

from faults.shapes.load import await_confirms
from kit.wait import eventually

from ..brokers.broker import require

BODY_BYTES, NUMBER_BYTES = 100, 10
WINDOW, PREFETCH = 1000, 500
TIMEOUT_S = 120

Table = dict[str, Any]


def body(number: int) -> bytes:
    return (b"%0*d" % (NUMBER_BYTES, number)).ljust(BODY_BYTES, b"x")


def numbers(bodies: Iterable[bytes]) -> list[int]:
    return [int(one[:NUMBER_BYTES]) for one in bodies]


def require_all(bodies: Iterable[bytes], count: int) -> None:
    require(numbers(bodies) == list(range(count)), "messages were lost, repeated or reordered")


class Channel:
    def __init__(self, client: Any, has_confirms: bool = True) -> None:
        self.client, self.published = client, 0
        client.channel(1)
        if has_confirms:
            self.call("confirm.select")

    def call(self, method: str, **arguments: object) -> Any:
        return self.client.call(1, method, **arguments)

    def send(self, method: str, **arguments: object) -> None:
        self.client.send(1, method, **arguments)

    def queue(self, name: str, arguments: Table | None = None) -> str:
        self.call("queue.declare", queue=name, durable=True, arguments=arguments)
        return name

    def exchange(self, name: str, kind: str, arguments: Table | None = None) -> str:
        self.call("exchange.declare", exchange=name, type=kind, durable=True, arguments=arguments)
        return name

    def bind(self, queue: str, exchange: str, key: str = "", arguments: Table | None = None) -> None:
        self.call("queue.bind", queue=queue, exchange=exchange, routing_key=key, arguments=arguments)

    def message(self, key: str, number: int, exchange: str = "", **properties: object) -> bytes:
        """The frames of a persistent message."""
        return bytes(self.client.publish_bytes(1, exchange, key, body(number), delivery_mode=2, **properties))

    def publish(self, messages: Sequence[bytes], window: int = WINDOW) -> None:
        for start in range(0, len(messages), window):
            batch = messages[start : start + window]
            self.client.send_bytes(b"".join(batch))
            await_confirms(self.client, self.published, self.published + len(batch))
            self.published += len(batch)

    def fill(self, queue: str, count: int, properties: Callable[[int], Table] = lambda _: {}) -> None:
        self.publish([self.message(queue, number, **properties(number)) for number in range(count)])

    def consume(self, queue: str, prefetch: int = PREFETCH, **options: object) -> str:
        self.call("basic.qos", prefetch_count=prefetch)
        return str(self.client.consume(1, queue, **options))

    def receive(self) -> Any:
        return self.client.expect("basic.deliver")

    def take(self, count: int, method: str = "basic.ack", **arguments: object) -> list[bytes]:
        """Settles each of the next deliveries with the method."""
        bodies = []
        for _ in range(count):
            delivery = self.receive()
            self.send(method, delivery_tag=delivery.delivery_tag, **arguments)
            bodies.append(delivery.body)
        return bodies

    def drain(
        self, queue: str, count: int, method: str = "basic.ack", prefetch: int = PREFETCH
    ) -> list[bytes]:
        """Fails if the queue delivers more than this count."""
        tag = self.consume(queue, prefetch)
        bodies = self.take(count, method)
        self.call("basic.cancel", consumer_tag=tag)
        self.expect(0, queue)
        return bodies

    def expect(self, count: int, *queues: str) -> None:
        """Waits until the queues have this many ready messages in total."""

        def has_count() -> bool:
            found = sum(self.client.ready(1, queue) for queue in queues)
            assert found == count, found
            return True

        eventually(has_count, f"'{queues[0]}' has {count} messages", TIMEOUT_S, every_s=0.02)
