"""A subscriber to the event exchange."""

import uuid

from kit import amqp

EXCHANGE = "amq.rabbitmq.event"


class Subscriber:
    """Binds a queue as Spring AMQP's BrokerEventListener does, and collects the events that arrive."""

    def __init__(self, address, key="#", vhost="/"):
        self.client = amqp.Client(*address, timeout_s=60).login(vhost=vhost)
        self.client.channel(1)
        queue = f"spring.events.{uuid.uuid4().hex}"
        self.client.declare(1, queue, exclusive=True, auto_delete=True)
        self.client.call(1, "queue.bind", queue=queue, exchange=EXCHANGE, routing_key=key)
        self.client.consume(1, queue, no_ack=True)
        self.received = []

    def find(self, key, **match):
        """The headers of the received events that have this routing key and these headers."""
        found = (one.content.properties["headers"] for one in self.received if one.routing_key == key)
        return [headers for headers in found if match.items() <= headers.items()]

    def wait(self, key, **match):
        """Waits for an event and returns its headers, without the time."""
        while not self.find(key, **match):
            self.received.append(self.client.expect("basic.deliver", 1))
        headers = self.find(key, **match)[0]
        del headers["timestamp_in_ms"]
        return headers

    def sync(self, address):
        """Receives all events that the node at `address` has published so far."""
        client, marker = amqp.Client(*address).login(), f"marker-{uuid.uuid4().hex}"
        client.channel(1)
        client.declare(1, marker, exclusive=True)
        self.wait("queue.created", name=marker)
        client.close()
