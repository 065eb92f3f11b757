"""The queues, publishers and consumers on one broker."""

import contextlib
from collections.abc import Callable
from typing import Any

from kit import amqp, amqp10, mqtt, stomp, stream
from kit.amqp10_codec import Message, message
from kit.http import http

from ..brokers import Broker
from . import views
from .messages import Fields, nested

VHOST = "pairs"
EXCHANGE = "amq.topic"
STREAM = "copies"
REASONS: dict[str, Fields] = {"rejected": {}, "expired": {"x-message-ttl": 0}, "maxlen": {"x-max-length": 0}}
ROUTES = {
    f"{reason}-{kind}": arguments | {"x-queue-type": kind}
    for reason, arguments in REASONS.items()
    for kind in ("classic", "quorum")
}
"""The queues that dead-letter every message to the consumers' routing key, `direct`."""
FAILURES = (
    OSError,
    UnicodeDecodeError,
    AssertionError,
    amqp.ClosedByPeer,
    amqp10.Closed,
    amqp10.Failed,
    mqtt.Closed,
    stream.Closed,
)

Consumer = Callable[[], Fields]


class Topology:
    """Every client has its own connection, so a message that breaks one does not hide the others' results."""

    def __init__(self, broker: Broker) -> None:
        self.broker, self.cleanup, self.offset, self.has_failed = broker, contextlib.ExitStack(), 0, False
        http(broker, "DELETE", f"/vhosts/{VHOST}")
        assert http(broker, "PUT", f"/vhosts/{VHOST}", {})[0] == 201
        http(
            broker, "PUT", f"/permissions/{VHOST}/guest", dict.fromkeys(("configure", "write", "read"), ".*")
        )
        self.amqp, self.rejecter = self.connect_amqp(), self.connect_amqp()
        self.declare(STREAM, "direct", {"x-queue-type": "stream"})
        for route, arguments in ROUTES.items():
            self.declare(
                route,
                route,
                arguments | {"x-dead-letter-exchange": EXCHANGE, "x-dead-letter-routing-key": "direct"},
            )
            if route.startswith("rejected"):
                self.rejecter.consume(1, route)
        session = self.connect_amqp10()
        self.links = {
            key: session.sender(amqp10.exchange_address(EXCHANGE, key)) for key in ("direct", *ROUTES)
        }
        self.mqtt = {name: self.connect_mqtt(name, "publisher") for name in ("mqtt3", "mqtt5")}
        self.stomp, self.producer = self.connect_stomp(), self.connect_stream().publisher(STREAM)

        self.consumers = {f"classic.{name}": self.consume_mqtt(name) for name in self.mqtt}
        self.consumers["stream.stream"] = self.consume_stream()
        starters = {"amqp": self.consume_amqp, "amqp10": self.consume_amqp10, "stomp": self.consume_stomp}
        for name, consume in starters.items():
            self.consumers[f"stream.{name}"] = consume(STREAM)
            for kind in "classic", "quorum":
                self.declare(f"{kind}.{name}", "direct", {"x-queue-type": kind})
                self.consumers[f"{kind}.{name}"] = consume(f"{kind}.{name}")

    def transfer(self, publisher: str, route: str, fields: Fields) -> Fields:
        """Publishes a message, and returns what each consumer receives."""
        self.publish(publisher, route, nested(fields))
        if route.startswith("rejected"):
            self.rejecter.send(
                1, "basic.reject", delivery_tag=self.rejecter.expect("basic.deliver").delivery_tag
            )
        received: Fields = {}
        for name, receive in self.consumers.items():
            if publisher != "stream" or name.startswith("stream."):
                try:
                    received[name] = views.shown(receive(), self.offset)
                except FAILURES as error:
                    received[name], self.has_failed = f"failed: {type(error).__name__}", True
        self.offset += 1
        return received

    def close(self) -> None:
        self.cleanup.close()

    def publish(self, publisher: str, key: str, fields: Fields) -> None:
        body = fields.pop("body", b"body")
        if publisher == "amqp":
            self.amqp.publish_confirmed(1, EXCHANGE, key, body, **fields)
        elif publisher == "amqp10":
            self.links[key].store(message(body, **fields))
        elif publisher == "stream":
            self.producer.store(message(body, **fields))
        elif publisher == "stomp":
            self.stomp.send("SEND", body, destination=f"/topic/{key}", content_length=len(body), **fields)
        else:
            fields["user"] = [
                (name, value)
                for name, values in fields.get("user", {}).items()
                for value in (values if isinstance(values, list) else [values])
            ]
            client = self.mqtt[publisher]
            (client.store if fields.get("qos", 1) else client.publish)(key, body, **fields)

    def declare(self, queue: str, key: str, arguments: Fields) -> None:
        self.amqp.declare(1, queue, durable=True, arguments=arguments)
        self.amqp.call(1, "queue.bind", queue=queue, exchange=EXCHANGE, routing_key=key)

    def track(self, client: Any) -> Any:
        self.cleanup.callback(client.abort)
        return client

    def connect_amqp(self) -> Any:
        client = self.track(amqp.Client(*self.broker.address)).login(vhost=VHOST)
        client.call(client.confirm_channel(), "basic.qos", prefetch_count=10)
        return client

    def connect_amqp10(self) -> Any:
        return self.track(amqp10.Connection(self.broker.address)).login(vhost=VHOST).session()

    def connect_mqtt(self, name: str, role: str) -> Any:
        client = mqtt.Client(
            ("127.0.0.1", self.broker.mqtt_port), 5 if name == "mqtt5" else 4, f"{name}-{role}"
        )
        return self.track(client).open(user=f"{VHOST}:guest", keep_alive=0)

    def connect_stomp(self) -> Any:
        return self.track(stomp.Client.tcp(self.broker.stomp_port)).login(host=VHOST)

    def connect_stream(self) -> Any:
        return self.track(stream.Connection(("127.0.0.1", self.broker.stream_port))).login(VHOST)

    def consume_amqp(self, queue: str) -> Consumer:
        client = self.connect_amqp()
        client.consume(1, queue)

        def receive() -> Fields:
            delivery = client.expect("basic.deliver")
            client.send(1, "basic.ack", delivery_tag=delivery.delivery_tag)
            return views.of_amqp(delivery)

        return receive

    def consume_amqp10(self, queue: str) -> Consumer:
        link = self.connect_amqp10().receiver(amqp10.queue_address(queue), credit=1_000_000)
        return lambda: views.of_amqp10(link.receive().settle().message)

    def consume_mqtt(self, name: str) -> Consumer:
        client = self.connect_mqtt(name, "consumer")
        assert client.subscribe("direct", qos=1) == [1]
        return lambda: views.of_mqtt(client.message())

    def consume_stomp(self, queue: str) -> Consumer:
        client = self.connect_stomp()
        client.subscribe("1", f"/amq/queue/{queue}", ack="client-individual", prefetch_count=10)

        def receive() -> Fields:
            frame = client.expect("MESSAGE")
            client.send("ACK", id=frame["ack"])
            return views.of_stomp(frame)

        return receive

    def consume_stream(self) -> Consumer:
        subscription = self.connect_stream().subscribe(STREAM)
        return lambda: views.of_amqp10(Message.decode(subscription.take(1)[0]))
