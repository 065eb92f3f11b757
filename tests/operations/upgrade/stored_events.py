"""The event exchange, a binding to it and a queued event: stored in a node, and checked by a later build."""

from collections.abc import Iterator
from typing import Any

from kit.cluster import Node
from kit.events import EXCHANGE
from kit.http import http
from kit.wait import eventually

from .stored import Finding, connect, take

FIRST_START = {"WARREN_EVENT_EXCHANGE": "true"}
QUEUE, KEY, EXCHANGE_IN_EVENT = "events", "exchange.deleted", "temporary"


def fill(node: Node) -> None:
    with connect(node) as connection:
        channel = connection.channel()
        channel.queue_declare(QUEUE, durable=True)
        channel.queue_bind(QUEUE, EXCHANGE, KEY)
        channel.exchange_declare(EXCHANGE_IN_EVENT)
        channel.exchange_delete(EXCHANGE_IN_EVENT)
        eventually(lambda: channel.queue_declare(QUEUE, passive=True).method.message_count, "the event")


def inspect(node: Node) -> Iterator[Finding]:
    """Checks everything that `fill` stored. Events are disabled, so the node cannot declare the exchange."""
    status, exchange = http(node, "GET", f"/exchanges/%2F/{EXCHANGE}")
    yield "event exchange", status == 200 and exchange["internal"], exchange
    bindings = [one for one in http(node, "GET", "/bindings")[1] if one["source"] == EXCHANGE]
    seen: Any = [(one["destination"], one["routing_key"]) for one in bindings]
    yield "event exchange: binding", seen == [(QUEUE, KEY)], seen
    with connect(node) as connection:
        seen = [properties.headers["name"] for properties, _ in take(connection.channel(), QUEUE)]
    yield "event exchange: queued event", seen == [EXCHANGE_IN_EVENT], seen
