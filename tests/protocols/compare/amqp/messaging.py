"""Profiles that publish, consume and settle."""

from kit.amqp import Typed

from .sequence import CONTAINERS, DECIMAL, LONG_MS, NOT_UTF8, SCALARS, TIMESTAMP, Fields, Sequence, Weighted

TEXT_PROPERTIES = (
    "content_type", "content_encoding", "correlation_id", "reply_to", "message_id", "type", "app_id",
    "cluster_id",
)  # fmt: skip
BROKER_HEADERS = {
    "x-delivery-count": [3], "x-acquired-count": [3], "x-first-death-queue": ["earlier"], "x-delay": [50],
    "CC": [["other"], "other", None], "BCC": [["other"], "other"],
}  # fmt: skip


def dead_letter_queue(s: Sequence) -> None:
    s.queue("dead", s.pick("classic", "classic", "quorum"))
    s.add("queue.bind", queue="dead", exchange="amq.fanout")
    if s.chance(0.3):
        s.drain("dead")


def properties(s: Sequence) -> None:
    """Every property and header type, through each queue type and through dead-lettering."""
    kind = s.pick("classic", "quorum", "stream")
    dead_letter_queue(s)
    s.queue("q1", kind, {} if kind == "stream" else {"x-dead-letter-exchange": "amq.fanout"})
    s.add("basic.qos", 3, prefetch_count=50)
    s.consume("q1", 3, arguments={})
    texts: list[object] = ["", "a", "application/json", "w" * 255, "123e4567-e89b-12d3-a456-426614174000"]
    values = [*SCALARS, *CONTAINERS, TIMESTAMP]
    # RabbitMQ fails to convert some of these for a stream.
    if kind != "stream":
        texts += ["naïve", NOT_UTF8]
        values += [DECIMAL, NOT_UTF8]
    choices: Fields = dict.fromkeys(TEXT_PROPERTIES, texts) | {
        "delivery_mode": [0, 1, 2, 2, 3],
        "priority": [0, 1, 9, 255],
        "timestamp": [0, 1_600_000_000, 1_600_000_000_000],
        "expiration": [str(LONG_MS)] * 9 + ["", "1e6", "-1", f"+{LONG_MS}", f" {LONG_MS}", "9" * 15],
        "user_id": ["guest"] * 6 + ["other", ""],
    }
    for _ in range(10):
        headers = s.some(0.5, dict.fromkeys(["z", "a", "x-b"], values)) | s.some(0.04, BROKER_HEADERS)
        chosen = s.some(0.25, choices) | s.some(0.8, {"headers": [headers]})
        if kind == "stream":
            # An error may have closed the channel, and only a confirm is a barrier for a stream.
            s.add("confirm.select")
        key = "q1" if s.chance(0.9) else "missing"
        s.publish(key, mandatory=True, properties=chosen, **s.some(0.1, {"repeat": [0, 35_000]}))
        s.settle()
    s.drain("dead")


def work(s: Sequence, kind: str, arguments: Fields, actions: Weighted, has_consumers: bool = True) -> None:
    """Competing consumers on one queue."""
    is_classic, is_single = kind == "classic", has_consumers and s.chance(0.25)
    dead_letter_queue(s)
    arguments |= s.some(0.4, {"x-max-priority": [2, 10]} if is_classic else {"x-delivery-limit": [0, 1, 2]})
    if is_single:
        arguments["x-single-active-consumer"] = True
    if s.chance(0.7):
        arguments |= {"x-dead-letter-exchange": "amq.fanout"} | s.some(
            0.3, {"x-dead-letter-routing-key": "k"}
        )
    s.queue("q1", kind, arguments, durable=not is_classic or s.chance(0.75))
    priorities = {"priority": [0, 1, 4, 5, 9, 40]} if s.chance(0.6 if is_classic else 0.25) else {}

    def publish() -> None:
        others = s.some(0.3, {"delivery_mode": [1, 2], "expiration": [str(LONG_MS)]})
        s.publish("q1", properties=s.some(0.8 if is_classic else 1, priorities) | others)

    def channel() -> int:
        return int(s.pick(2, 3))

    def get() -> None:
        # A quorum queue with a single active consumer closes the channel, so use one without deliveries.
        s.add("basic.get", 4 if is_single else channel(), queue="q1", **s.flags(0.2, "no_ack"))

    def consume() -> None:
        equal: Fields = {"arguments": {}} if is_single and s.chance(0.5) else {}
        s.consume("q1", channel(), **equal, **s.flags(0.05, "no_ack"))

    if s.chance(0.7):
        s.add("confirm.select")
    for number in (2, 3):
        s.add("basic.qos", number, prefetch_count=s.pick(0, 1, 1, 2, 3))
    publish()
    publish()
    (consume if has_consumers else get)()
    optional: Weighted = [
        (1, lambda: s.add("basic.recover", channel(), requeue=True)),
        (1, lambda: s.add(s.pick("channel.close", "connection.close"), 3)),
        (0.4, lambda: s.add("queue.purge", queue="q1")),
    ]
    if has_consumers:
        optional += [
            (2, consume),
            (1, consume),
            (1.2, lambda: s.add("basic.cancel", nth=s.pick(0, 1))),
            (1, lambda: s.add("basic.qos", channel(), prefetch_count=s.pick(0, 1, 2, 5))),
        ]
    s.interleave(30, [(8, publish), (6, s.settle), (2 if has_consumers else 6, get), *actions], optional)
    s.drain("q1", "dead")


def classic(s: Sequence) -> None:
    work(s, "classic", s.some(0.1, {"x-message-ttl": [0]}), [])


def quorum(s: Sequence) -> None:
    work(s, "quorum", {}, [])


def limits(s: Sequence) -> None:
    """Quorum queues count bytes and reject publishes differently, which `known.py` compares."""
    kind, arguments = s.pick("classic", "classic", "quorum"), {"x-max-length": s.pick(0, 1, 2, 3, 4)}
    if kind == "classic":
        arguments = s.pick(arguments, arguments, {"x-max-length-bytes": s.pick(10, 16)})
        arguments |= s.some(0.5, {"x-overflow": ["reject-publish", "reject-publish-dlx"]})
    work(s, kind, arguments, [], has_consumers=kind == "quorum" or "x-overflow" in arguments)


def transactions(s: Sequence) -> None:
    """Publishes, acks and requeues that are committed, rolled back, or abandoned with their channel."""
    kind = s.pick("classic", "quorum")
    dead_letter_queue(s)
    s.queue("q1", kind, {"x-dead-letter-exchange": "amq.fanout"})
    s.add("tx.select", 2)
    required: Weighted = [
        (3, lambda: s.publish("q1")),
        (3, lambda: s.publish(s.pick("q1", "q1", "missing"), 2, mandatory=True)),
        (5, lambda: s.add("basic.get", 2, queue="q1")),
        (2, lambda: s.add(s.pick("basic.ack", "basic.nack", "basic.reject"), nth=0)),
        (1, lambda: s.add("basic.ack", nth=s.pick(1, -1), **s.flags(0.3, "multiple"))),
        (3, lambda: s.add("tx.commit", 2)),
    ]
    optional: Weighted = [(1.5, lambda: s.add("tx.rollback", 2))]
    if kind == "classic":
        optional += [(3, s.settle), (0.5, lambda: s.add("basic.recover", 2, requeue=True))]
    s.interleave(32, required, optional)
    s.drain("q1")
    s.add("basic.cancel", nth=0)
    s.add("channel.close", 2)
    s.drain("q1", "dead")


def policies(s: Sequence) -> None:
    """Policies and operator policies that change while the queue is in use."""
    kind = s.pick("classic", "quorum")

    arguments = s.some(0.2, {"x-max-length": [3]})
    if kind == "classic":
        # RabbitMQ drops messages if a policy starts rejecting publishes, so an argument does that.
        arguments |= s.some(0.4, {"x-overflow": ["reject-publish", "reject-publish-dlx"]})

    def change() -> None:
        route, priority = s.pick("policies", "policies", "operator-policies"), s.pick(1, 2)
        path = f"/{route}/{{vhost}}/p{priority}"
        if s.chance(0.2):
            return s.add("http", path=path)
        keys: Fields = {"max-length": [1, 2, 4], "message-ttl": [LONG_MS], "expires": [LONG_MS]}
        selective: Fields = {"delivery-limit": [10, -1], "queue-version": [2], "max-in-memory-length": [5]}
        if kind == "classic":
            keys["max-length-bytes"] = [10, 100]
        if route == "policies":
            keys |= {"dead-letter-exchange": ["amq.fanout", ""], "dead-letter-routing-key": ["dead"]}
            keys["overflow"] = ["drop-head"] + ["reject-publish"] * ("x-overflow" in arguments)
            selective |= {
                "queue-mode": ["lazy"], "queue-master-locator": ["min-masters"], "max-age": ["1h"],
                "queue-leader-locator": ["balanced"], "consumer-timeout": [LONG_MS],
                "delayed-retry-type": ["disabled"], "stream-filter-size-bytes": [32],
            }  # fmt: skip
        body = {
            "pattern": s.pick("^q", "1$", "^(?!dead)"),
            "priority": priority,
            "apply-to": s.pick("all", "queues", "queues", "classic_queues", "quorum_queues"),
            "definition": (s.some(0.3, keys) or {"max-length": 3}) | s.some(0.06, selective),
        }
        s.add("http", path=path, body=body)

    work(s, kind, arguments, [(4, change)], has_consumers=False)


def retries(s: Sequence) -> None:
    """Chains and cycles of dead-lettering. q2 is the queue in which a retry waits."""
    for name, target in (("q1", "q2"), ("q2", s.pick("q1", "q3")), ("q3", "q1")):
        kind = s.pick("classic", "quorum")
        arguments = {"x-dead-letter-exchange": s.pick("", "amq.direct")}
        arguments |= s.some(0.85, {"x-dead-letter-routing-key": [target]})
        if name == "q2":
            arguments |= s.pick({"x-message-ttl": 1}, {"x-message-ttl": 1}, {"x-max-length": 1})
        elif kind == "quorum" and s.chance(0.3):
            arguments |= {"x-dead-letter-strategy": "at-least-once", "x-overflow": "reject-publish"}
        s.queue(name, kind, arguments)
        s.add("queue.bind", queue=name, exchange="amq.direct", routing_key=name)
    choices = {"expiration": [str(LONG_MS)], "headers": [{"h": 1}, {"CC": ["other"]}, {"BCC": ["other"]}]}

    def publish() -> None:
        s.publish(
            s.pick("q1", "q1", "q2"), exchange=s.pick("", "amq.direct"), properties=s.some(0.3, choices)
        )

    def fail() -> None:
        s.add("basic.get", queue=s.pick("q1", "q1", "q1", "q3"))
        s.add(s.pick("basic.reject", "basic.reject", "basic.nack"), nth=0, **s.flags(0.25, "requeue"))

    publish()
    s.interleave(16, [(2, publish), (5, fail)], [])
    s.drain("q1", "q2", "q3")


def streams(s: Sequence) -> None:
    """Readers from every kind of offset."""
    offsets = ["first", "last", "next", 0, 2, 6, Typed(b"l", 3), 500, -1, "2", "1h", Typed(b"T", 1)]

    def consume() -> None:
        channel = s.pick(2, 3)
        s.add("basic.qos", channel, prefetch_count=s.pick(0, 1, 1, 2, 2, 5, 50))
        arguments = s.some(0.85, {"x-stream-offset": offsets})
        s.consume("q1", channel, arguments=arguments, **s.flags(0.04, "exclusive"))

    s.queue("q1", "stream")
    s.add("confirm.select")
    optional: Weighted = [
        (1, lambda: s.add("basic.cancel", nth=0)),
        (0.4, lambda: s.add("basic.recover", 2, requeue=True)),
        (0.4, lambda: s.add(s.pick("basic.get", "queue.purge"), 4, queue="q1")),
        (0.2, lambda: s.consume("q1", 4, arguments={}, no_ack=True)),
    ]
    s.interleave(26, [(6, lambda: s.publish("q1")), (2.5, consume), (3, s.settle)], optional)
