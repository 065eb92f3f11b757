"""A publisher or consumer with Qpid Proton's own failover. See test_amqp10_node_failure.py for the output."""

import itertools
import sys

from proton import Message
from proton.handlers import MessagingHandler
from proton.reactor import Container

IN_FLIGHT_MAX = 20
role, queue, *ports = sys.argv[1:]


class Client(MessagingHandler):
    def __init__(self):
        super().__init__(prefetch=IN_FLIGHT_MAX)
        self.numbers, self.in_flight = itertools.count(), set()

    def on_start(self, event):
        urls = [f"amqp://guest:guest@127.0.0.1:{port}" for port in ports]
        connection = event.container.connect(urls=urls, allowed_mechs="PLAIN")
        attach = event.container.create_sender if role == "publish" else event.container.create_receiver
        attach(connection, f"/queues/{queue}")

    def on_link_opened(self, event):
        print("attached", event.connection.connected_address.rsplit(":", 1)[1], flush=True)

    def on_disconnected(self, event):
        self.in_flight.clear()

    def on_sendable(self, event):
        while event.sender.credit and len(self.in_flight) < IN_FLIGHT_MAX:
            number = str(next(self.numbers))
            event.sender.send(Message(number, durable=True), tag=number)
            self.in_flight.add(number)

    def on_accepted(self, event):
        print("accepted", event.delivery.tag, flush=True)

    def on_settled(self, event):
        if event.link.is_sender:
            self.in_flight.discard(event.delivery.tag)
            self.on_sendable(event)

    def on_message(self, event):
        print("received", event.message.body, flush=True)


Container(Client()).run()
