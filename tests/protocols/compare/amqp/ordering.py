"""Keeps random sequences away from the situations in which the brokers order deliveries differently.

After such a difference, all later steps would differ too. `known.py` compares those situations instead. The
decisions depend only on what the clients have seen, so both brokers get the same methods.
"""

from .clients import Clients, Consumer, Delivery, connection_of
from .sequence import Fields


class Ordering:
    def __init__(self, clients: Clients) -> None:
        self.clients, self.is_enabled = clients, True
        # For each quorum queue, the newest requeued message that may still be ready.
        self.requeued: dict[str, bytes] = {}
        self.single_active: set[str] = set()

    def update(self, events: Fields) -> None:
        held = {(one.queue, one.method.body) for one in self.clients.unacked()}
        self.requeued = {
            queue: body
            for queue, body in self.requeued.items()
            if events.get(f"ready in {queue}") and (queue, body) not in held
        }

    def allows_multiple(self, channel: int, dead_letters: bool) -> bool:
        """RabbitMQ settles the deliveries of one consumer after the other, and delivers in between. It also
        sorts dead letters by priority."""
        held = self.clients.channels[channel].unacked
        priorities = {one.method.content.properties.get("priority") for one in held if dead_letters}
        return len({(one.queue, one.consumer) for one in held}) <= 1 and len(priorities) <= 1

    def allows_requeue(self, deliveries: list[Delivery]) -> bool:
        """Whether quorum queues get these deliveries back in their original order. If so, records them."""
        requeued = dict(self.requeued)
        for one in deliveries:
            if self.is_enabled and self.clients.queue_types.get(one.queue) == "quorum":
                has_priority = "priority" in one.method.content.properties
                if has_priority or one.method.body <= requeued.get(one.queue, b""):
                    return False
                requeued[one.queue] = one.method.body
        self.requeued = requeued
        return True

    def allows_cancel(self, consumer: Consumer) -> bool:
        """RabbitMQ's quorum queues stall if a consumer leaves while it waits to take over by priority."""
        queue = consumer.queue
        if (
            not self.is_enabled
            or queue not in self.single_active
            or self.clients.queue_types[queue] != "quorum"
        ):
            return True
        return all(one.priority >= consumer.priority for one in self.clients.unacked() if one.queue == queue)

    def allows_request(self, channel: int, name: str) -> bool:
        if not self.is_enabled or name not in ("basic.recover", "channel.close", "connection.close"):
            return True
        affected = [
            state
            for number, state in self.clients.channels.items()
            if number == channel
            or (name == "connection.close" and connection_of(number) == connection_of(channel))
        ]
        if not all(self.allows_cancel(one) for state in affected for one in state.consumers.values()):
            return False
        # RabbitMQ requeues these messages by their delivery tags, which it sorts as text.
        if any(state.last_quorum_get >= 10 for state in affected):
            return False
        held = [one for state in affected for one in state.unacked]
        holders = {(one.method.channel, one.consumer) for one in held}
        consumers = {tag for state in affected for tag in state.consumers} - {tag for _, tag in holders}
        # RabbitMQ may pass a message from one closing consumer to the next.
        return not held or (len(holders) + len(consumers) == 1 and self.allows_requeue(held))
