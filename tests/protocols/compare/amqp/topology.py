"""Profiles that declare, bind and delete."""

from kit.amqp import Typed

from .sequence import CONTAINERS, DECIMAL, NOT_UTF8, SCALARS, Fields, Sequence

QUEUES, EXCHANGES = ("q1", "q2", "q3"), ("x1", "x2", "x3")
COMMON_TYPES = ("direct", "fanout", "topic", "topic", "headers", "headers")
PLUGIN_TYPES = ("x-consistent-hash", "x-modulus-hash", "x-random", "x-local-random", "x-recent-history")


def lifecycle(s: Sequence) -> None:
    """Exclusive and auto-delete objects, reserved names, conditional deletes and channel errors."""

    def channel() -> int:
        return int(s.pick(1, 1, 2, 3))

    def queue() -> str:
        return str(s.pick("q1", "q2") if s.chance(0.8) else s.pick("", "amq.mine", "q1\n", "missing"))

    def exchange() -> str:
        return str(s.pick("x1", "x2") if s.chance(0.8) else s.pick("", "amq.fanout", "amq.mine", "x1\n"))

    def declare_queue(name: str) -> None:
        flags = s.flags(0.4, "durable", "auto_delete") | s.flags(0.15, "exclusive", "passive")
        quorum = {"durable": True, "arguments": {"x-queue-type": "quorum"}}
        s.add("queue.declare", channel(), queue=name or "q3", **s.pick(flags, flags, quorum))

    def declare_exchange(name: str) -> None:
        flags = s.flags(0.5, "auto_delete") | s.flags(0.12, "durable", "internal", "passive", "no_wait")
        arguments = s.some(0.1, {"alternate-exchange": ["x2", "", 5], "custom": [1, 2]})
        kind = s.pick("direct", "fanout", "fanout")
        s.add("exchange.declare", channel(), exchange=name, type=kind, arguments=arguments, **flags)

    def bind() -> None:
        name = s.pick("queue.bind", "queue.bind", "queue.unbind")
        s.add(name, channel(), queue=queue(), exchange=exchange(), routing_key=s.pick("", "q1"))

    def bind_exchange() -> None:
        s.add(
            s.pick("exchange.bind", "exchange.unbind"), channel(), source=exchange(), destination=exchange()
        )

    def consume() -> None:
        # Errors close channels at any time, and the order of their requeued messages would be unspecified.
        s.consume(queue(), channel(), no_ack=True, **s.flags(0.25, "exclusive", "no_local"))

    for number in "12":
        declare_queue(f"q{number}")
        declare_exchange(f"x{number}")
    required = [
        (2, lambda: declare_queue(queue())),
        (2, lambda: declare_exchange(exchange())),
        (3.5, bind),
        (3, lambda: s.publish("q1", channel(), exchange=s.pick("", exchange()), mandatory=True)),
    ]
    optional = [
        (2, bind_exchange),
        (3, consume),
        (2, lambda: s.add("queue.delete", channel(), queue=queue(), **s.flags(0.3, "if_unused", "if_empty"))),
        (1, lambda: s.add("exchange.delete", channel(), exchange=exchange(), **s.flags(0.5, "if_unused"))),
        (1.5, lambda: s.add("basic.cancel", nth=0)),
        (1, lambda: s.add("queue.purge", channel(), queue=queue())),
        (1, lambda: s.add("basic.get", channel(), queue=queue(), no_ack=True)),
        (1, lambda: s.add(s.pick("channel.close", "connection.close"), channel())),
        (1, lambda: s.add(s.pick("tx.select", "tx.commit", "tx.rollback", "confirm.select"), channel())),
        (0.5, lambda: s.add("basic.ack", channel(), delivery_tag=s.pick(0, 500), **s.flags(0.5, "multiple"))),
    ]
    s.interleave(32, required, optional)


def routing(s: Sequence) -> None:
    """Every exchange type, with exchange bindings, alternate exchanges, `CC` and `BCC`."""
    types = {name: s.pick(*COMMON_TYPES * 3, *PLUGIN_TYPES) for name in EXCHANGES}
    similar = s.pick([1, Typed(b"l", 1), 1.0, "1"], ["text", Typed(b"x", b"text"), None], ["one", "two"])
    values = similar + s.random.sample([*SCALARS, *CONTAINERS, DECIMAL, NOT_UTF8], 2)
    bindings: list[tuple[str, Fields]] = []

    def key(*wildcards: str) -> str:
        words = [*"aaaabbb", "", "A", "é", "a*", *wildcards]
        return ".".join(s.random.choices(words, k=s.pick(1, 1, 1, 2, 2, 3)))

    def headers() -> Fields:
        return s.some(0.45, {"g": values, "h": values, "x-h": values})

    def bind() -> None:
        source, queue = s.pick(*EXCHANGES), s.pick(*QUEUES)
        kind = types[source]
        fields: Fields = {"routing_key": key(*"****####") if kind == "topic" else key()}
        if kind == "headers":
            modes = ["all", "any", "all-with-x", "any-with-x"] * 4 + ["ANY"]
            fields["arguments"] = headers() | s.some(0.8, {"x-match": modes})
        elif kind.endswith("random"):
            queue = "q1"
        elif kind.endswith("hash"):
            fields["routing_key"] = queue[1] if s.chance(0.9) else "heavy"
        if kind in COMMON_TYPES and s.chance(0.25):
            bindings.append(("exchange", {"source": source, "destination": s.pick(*EXCHANGES), **fields}))
        else:
            bindings.append(("queue", {"exchange": source, "queue": queue, **fields}))
        s.add(f"{bindings[-1][0]}.bind", **bindings[-1][1])

    def unbind() -> None:
        kind, fields = s.pick(*bindings)
        same = fields.get("arguments", {})
        s.add(f"{kind}.unbind", **fields | {"arguments": s.pick(same, dict(reversed(same.items())), {})})

    def publish() -> None:
        copies = s.some(0.1, {"CC": [[], [key()], [key(), "q2"]], "BCC": [[key()], ["q3", key()]]})
        exchange, properties = s.pick(*EXCHANGES * 2, ""), {"headers": headers() | copies}
        s.publish(key("*"), exchange=exchange, properties=properties, **s.flags(0.5, "mandatory"))

    def set_policy() -> None:
        definition = {"alternate-exchange": s.pick(*EXCHANGES)}
        body = {"pattern": s.pick("^x", "x1"), "apply-to": "exchanges", "definition": definition}
        s.add("http", path="/policies/{vhost}/alternate", body=body)

    for name, kind in types.items():
        arguments = s.some(0.3, {"alternate-exchange": [*EXCHANGES, "missing"]})
        s.add("exchange.declare", exchange=name, type=kind, arguments=arguments)
    for name in QUEUES:
        s.queue(name, "classic")
    for _ in range(6):
        bind()
    optional = [(1.5, unbind), (0.5, set_policy), (0.5, lambda: s.add("confirm.select"))]
    s.interleave(28, [(2, bind), (8, publish)], optional)
    s.drain(*QUEUES)
