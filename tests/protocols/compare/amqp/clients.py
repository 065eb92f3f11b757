"""The client connections of one sequence, and what they have received."""

from dataclasses import dataclass, field
from typing import Any

from kit.amqp import Client, ClosedByPeer, Method

from .render import render
from .sequence import Fields, Step

# Channels from this number on belong to the connection that inspects the queues.
OBSERVER = 100


def connection_of(channel: int) -> int:
    """Channels 1 and 2 share a connection."""
    return min(max(channel, 2), OBSERVER)


@dataclass
class Consumer:
    queue: str
    no_ack: bool
    priority: int = 0


@dataclass
class Delivery:
    queue: str
    consumer: str
    """Empty for `basic.get`."""
    method: Method
    priority: int = 0
    """The consumer's priority."""


@dataclass
class Channel:
    consumers: dict[str, Consumer] = field(default_factory=dict)
    unacked: list[Delivery] = field(default_factory=list)
    published: int | None = None
    """None unless the channel is in confirm mode."""
    unconfirmed: set[int] = field(default_factory=set)
    last_queue: str = ""
    last_quorum_get: int = 0
    """The delivery tag of the last `basic.get` from a quorum queue."""


class Clients:
    def __init__(self, address: tuple[str, int], vhost: str) -> None:
        self.address, self.vhost, self.user = address, vhost, "guest"
        self.connections: dict[int, Client] = {}
        self.channels: dict[int, Channel] = {}
        self.queue_types: dict[str, str] = {}
        # By source, because only the events of one source have a specified order.
        self.events: Fields = {}
        self.pending: dict[int, tuple[str, Fields]] = {}
        self.replies: dict[int, Method] = {}

    def close(self) -> None:
        for connection in list(self.connections):
            self.disconnect(connection)

    def open(self, channel: int) -> Client:
        number = connection_of(channel)
        if number not in self.connections:
            user = "guest" if number == OBSERVER else self.user
            self.connections[number] = Client(*self.address, timeout_s=60).login(user, vhost=self.vhost)
        client = self.connections[number]
        if channel not in self.channels:
            self.channels[channel] = Channel()
            self.call([(channel, "channel.open", {})])
        return client

    def call(self, requests: list[Step]) -> dict[int, Method]:
        """Sends one request on each channel. A request has no reply if the broker closes its channel."""
        clients = {channel: self.open(channel) for channel, _, _ in requests}
        self.replies = {}
        for channel, name, fields in requests:
            if channel in self.channels:
                self.pending[channel] = name, fields
                clients[channel].send(0 if name == "connection.close" else channel, name, **fields)
        while self.pending:
            self.receive(connection_of(next(iter(self.pending))))
        return self.replies

    def sync(self, *channels: int) -> None:
        """Waits until these channels, or else all, have processed the earlier methods."""
        chosen = channels or [one for one in self.channels if one < OBSERVER]
        self.call([(one, "channel.flow", {"active": True}) for one in chosen])

    def unacked(self) -> list[Delivery]:
        deliveries = (one for channel in self.channels.values() for one in channel.unacked)
        return sorted(deliveries, key=lambda one: (one.method.channel, one.consumer))

    def note(self, source: str, event: Any) -> None:
        self.events.setdefault(source, []).append(event)

    def receive(self, connection: int) -> None:
        client = self.connections[connection]
        try:
            method = client.recv()
        except ClosedByPeer:
            self.note("reply", "socket closed")
            return self.disconnect(connection)
        if method.name.endswith(".close"):
            client.send(method.channel, f"{method.name}-ok")
        if ".close" in method.name:
            if method.channel < OBSERVER:
                self.note("reply", render(method))
            return self.forget(method.channel) if method.channel else self.disconnect(connection)
        # Whether an event overtakes the client's close depends on timing.
        is_closing = any(name.endswith(".close") for name, _ in self.pending.values()) and (
            method.channel in self.pending or ("connection.close", {}) in self.pending.values()
        )
        if method.channel not in self.channels:
            self.note("closed channel", render(method))
        elif not is_closing:
            self.on_method(self.channels[method.channel], method)

    def on_method(self, channel: Channel, method: Method) -> None:
        match method.name:
            case "basic.ack" | "basic.nack":
                last = method.delivery_tag
                earlier = {one for one in channel.unconfirmed if one < last and method.multiple}
                for number in earlier | {last}:
                    channel.unconfirmed.discard(number)
                    self.note(f"confirm {method.channel}/{number}", method.name)
            case "basic.return":
                self.note("return", render(method))
            case "basic.deliver" | "basic.cancel":
                tag = method.consumer_tag
                consumer = channel.consumers.get(tag, Consumer("", no_ack=True))
                self.note(f"{self.queue_types.get(consumer.queue)} consumer {tag}", render(method))
                if method.name == "basic.cancel":
                    channel.consumers.pop(tag, None)
                elif not consumer.no_ack:
                    channel.unacked.append(Delivery(consumer.queue, tag, method, consumer.priority))
            case _ if method.channel in self.pending:
                self.on_reply(channel, self.pending.pop(method.channel)[1], method)
            case _:
                self.note("unrequested", render(method))

    def on_reply(self, channel: Channel, request: Fields, reply: Method) -> None:
        self.replies[reply.channel] = reply
        queue = (request.get("queue") or channel.last_queue).strip()
        match reply.name:
            case "queue.declare-ok":
                channel.last_queue = reply.queue
                if not request.get("passive"):
                    self.queue_types[reply.queue] = request.get("arguments", {}).get(
                        "x-queue-type", "classic"
                    )
            case "basic.consume-ok":
                priority = request.get("arguments", {}).get("x-priority", 0)
                channel.consumers[reply.consumer_tag] = Consumer(
                    queue, request.get("no_ack", False), priority
                )
            case "basic.cancel-ok":
                channel.consumers.pop(reply.consumer_tag, None)
            case "basic.get-ok" if not request.get("no_ack"):
                channel.unacked.append(Delivery(queue, "", reply))
                if self.queue_types.get(queue) == "quorum":
                    channel.last_quorum_get = reply.delivery_tag
            case "confirm.select-ok":
                channel.published = channel.published or 0

    def forget(self, channel: int) -> None:
        self.channels.pop(channel, None)
        self.pending.pop(channel, None)

    def disconnect(self, connection: int) -> None:
        self.connections.pop(connection).abort()
        for channel in [one for one in self.channels if connection_of(one) == connection]:
            self.forget(channel)
