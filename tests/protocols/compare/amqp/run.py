"""Performs the steps of one sequence in a fresh virtual host, and waits for their effects."""

import copy
import secrets
import time
from collections.abc import Callable

from kit.amqp import METHODS, Client, Method
from kit.http import http

from ..brokers import Broker
from .clients import OBSERVER, Clients
from .ordering import Ordering
from .render import render
from .sequence import LONG_MS, Fields

# Only a step that differs waits this long.
TIMEOUT_S = 20
JSON = {"Content-Type": "application/json"}
BARRIER_QUEUE = "compare-barrier"
# No queue counts a dead letter in transit, and a short TTL may send it through several queues.
EQUAL_POLLS_WITH_TTL = 8


class Run:
    def __init__(self, broker: Broker) -> None:
        self.broker, self.vhost = broker, f"cmp-{secrets.token_hex(4)}"
        status, body = http(broker, "PUT", f"/vhosts/{self.vhost}", {})
        assert status == 201, f"failed to create a virtual host on {broker.name}: {status} {body}"
        self.clients = Clients(broker.address, self.vhost)
        self.ordering = Ordering(self.clients)
        self.expiring: set[str] = set()
        self.barrier: Client | None = None

    def close(self) -> None:
        self.clients.close()
        if self.barrier:
            self.barrier.abort()
        http(self.broker, "DELETE", f"/vhosts/{self.vhost}")
        if self.clients.user != "guest":
            http(self.broker, "DELETE", f"/users/{self.clients.user}")

    def perform(self, channel: int, name: str, given: Fields) -> None:
        clients, fields = self.clients, {key: value for key, value in given.items() if key != "label"}
        # A labelled step demonstrates a difference, which `ordering` would avoid.
        self.ordering.is_enabled = "label" not in given
        match name:
            case "http":
                path = fields["path"].replace("{vhost}", self.vhost).replace("{user}", self.vhost)
                method = "PUT" if "body" in fields else "DELETE"
                status, _ = http(self.broker, method, path, fields.get("body"), headers=JSON)
                clients.note("reply", f"HTTP {status}")
            case "login":
                self.login(fields)
            case "probe":
                self.probe(channel, **fields)
            case "bytes":
                clients.open(channel).send_bytes(fields["data"])
                clients.sync()
                clients.close()
            case "basic.publish":
                self.publish(channel, **fields)
            case "basic.cancel" if "nth" in fields:
                self.cancel(fields["nth"])
            case _ if "nth" in fields:
                channel = self.settle(name, fields.pop("nth"), fields)
            case _ if fields.get("no_wait") or f"{name}-ok" not in METHODS:
                clients.open(channel).send(channel, name, **fields)
            case _ if self.ordering.allows_request(channel, name):
                self.request(channel, name, fields)
            case _:
                clients.note("skipped", name)
        if "reply" not in clients.events and channel in clients.channels:
            clients.sync(channel)

    def login(self, permissions: Fields) -> None:
        """Reconnects as a user who has these permissions."""
        for channel in [one for one in self.clients.channels if one < OBSERVER]:
            if channel in self.clients.channels:
                self.clients.call([(channel, "connection.close", {})])
        self.clients.user = user = self.vhost
        http(self.broker, "PUT", f"/users/{user}", {"password": "guest", "tags": ""})
        http(self.broker, "PUT", f"/permissions/{self.vhost}/{user}", permissions)

    def probe(self, channel: int, method: str, request: Fields, undo: str | None = None) -> None:
        """Records only whether a request succeeds, and undoes it, so a difference affects no later step."""
        if method == "basic.consume":
            self.clients.call([(channel, "basic.qos", {"prefetch_count": 1})])
        queue_types = dict(self.clients.queue_types)
        if reply := self.clients.call([(channel, method, request)]).get(channel):
            self.clients.note("reply", reply.name)
            if undo:
                fields = {key: request[key] for key, _ in METHODS[undo].arguments if key in request}
                self.clients.call([(channel, undo, fields)])
        self.clients.queue_types = queue_types

    def request(self, channel: int, name: str, fields: Fields) -> None:
        if name == "basic.recover" and channel in self.clients.channels:
            self.clients.channels[channel].unacked = []
        reply = self.clients.call([(channel, name, fields)]).get(channel)
        if reply and reply.name == "queue.declare-ok":
            # `poll` compares the counts, once they are stable.
            self.clients.note("reply", render(Method(channel, reply.name, {"queue": reply.queue})))
            if fields.get("arguments", {}).get("x-message-ttl", LONG_MS) < LONG_MS:
                self.expiring.add(reply.queue)
            if fields.get("arguments", {}).get("x-single-active-consumer"):
                self.ordering.single_active.add(reply.queue)
        elif reply:
            self.clients.note("reply", render(reply))

    def publish(
        self,
        channel: int,
        routing_key: str,
        body: bytes,
        exchange: str = "",
        repeat: int = 1,
        properties: Fields | None = None,
        **options: object,
    ) -> None:
        client = self.clients.open(channel)
        client.publish(channel, exchange, routing_key, body * repeat, **options, **properties or {})
        state = self.clients.channels.get(channel)
        if state and state.published is not None:
            state.published += 1
            state.unconfirmed.add(state.published)

    def cancel(self, nth: int) -> None:
        consumers = sorted((tag, at) for at, one in self.clients.channels.items() for tag in one.consumers)
        if not consumers:
            return self.clients.note("skipped", "basic.cancel")
        tag, channel = consumers[nth % len(consumers)]
        if not self.ordering.allows_cancel(self.clients.channels[channel].consumers[tag]):
            return self.clients.note("skipped", "basic.cancel")
        self.request(channel, "basic.cancel", {"consumer_tag": tag})

    def settle(self, name: str, nth: int, fields: Fields) -> int:
        """Settles the nth unacknowledged delivery, and returns its channel. `republish` also sends a copy."""
        if not (unacked := self.clients.unacked()):
            self.clients.note("skipped", name)
            return 0
        last = unacked[nth % len(unacked)]
        method, channel = last.method, last.method.channel
        if name == "republish":
            self.publish(channel, body=method.body, raw_properties=method.content.raw_properties, **fields)
            name, fields = "basic.ack", {}
        dead_letters = name == "basic.nack" and not fields.get("requeue")
        if fields.get("multiple") and not self.ordering.allows_multiple(channel, dead_letters):
            del fields["multiple"]
        held = self.clients.channels[channel].unacked
        end = held.index(last) + 1
        covered = slice(0 if fields.get("multiple") else end - 1, end)
        if fields.get("requeue") and not self.ordering.allows_requeue(held[covered]):
            del fields["requeue"]
        del held[covered]
        self.clients.open(channel).send(channel, name, delivery_tag=method.delivery_tag, **fields)
        return channel

    def wait_until(self, is_expected: Callable[[Fields], bool]) -> bool:
        deadline, pause_s = time.monotonic() + TIMEOUT_S, 0.001
        if self.broker.name == "rabbitmq":
            self.wait_until_idle()
            # This is a rerun, which only has to outlast short timers.
            deadline = time.monotonic() + 1
        while not is_expected(self.poll()):
            if time.monotonic() > deadline or not self.clients.queue_types:
                return False
            time.sleep(pause_s)
            pause_s = min(pause_s * 2, 0.5)
        return True

    def wait_until_idle(self) -> None:
        """Polls until all confirms have arrived, short TTLs have elapsed, and the polls agree."""
        deadline, before, equal_polls = time.monotonic() + TIMEOUT_S, None, 0
        required = EQUAL_POLLS_WITH_TTL if self.expiring else 2
        while before is None or time.monotonic() < deadline:
            self.wait_for_log()
            seen = self.poll()
            is_busy = any(channel.unconfirmed for channel in self.clients.channels.values()) or any(
                seen.get(f"ready in {queue}") for queue in self.expiring
            )
            equal_polls = equal_polls + 1 if seen == before else 1
            if not is_busy and (equal_polls >= required or "skipped" in seen):
                return
            before = copy.deepcopy(seen)

    def wait_for_log(self) -> None:
        """RabbitMQ's quorum queues share a write-ahead log, so a confirm from one is a barrier for all."""
        if "quorum" not in self.clients.queue_types.values():
            return
        if not self.barrier:
            self.barrier = Client(*self.clients.address, timeout_s=60).login()
            self.barrier.confirm_channel(1)
            arguments = {"x-queue-type": "quorum", "x-max-length": 0}
            self.barrier.declare(1, BARRIER_QUEUE, durable=True, arguments=arguments)
        self.barrier.publish_confirmed(1, "", BARRIER_QUEUE, b"")

    def poll(self) -> Fields:
        """Makes a round trip through each queue, and then through each channel."""
        clients = self.clients
        # RabbitMQ updates the counts of a stream only every few seconds.
        queues = dict(enumerate((one for one in clients.queue_types.items() if one[1] != "stream"), OBSERVER))
        replies = clients.call(
            [(at, "queue.declare", {"queue": queue, "passive": True}) for at, (queue, _) in queues.items()]
        )
        clients.sync()
        consumed = [one.queue for channel in clients.channels.values() for one in channel.consumers.values()]
        for at, (queue, kind) in queues.items():
            reply = replies.get(at)
            clients.events[f"ready in {queue}"] = reply and reply.message_count
            clients.events[f"surplus consumers of {kind} {queue}"] = reply and (
                reply.consumer_count - consumed.count(queue)
            )
        return clients.events

    def take_events(self) -> Fields:
        events, self.clients.events = self.clients.events, {}
        self.ordering.update(events)
        return events
