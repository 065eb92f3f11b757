"""Every method with each combination of permissions, permission patterns, and topic permissions."""

from itertools import product

from ..part import Steps
from .sequence import Fields, Sequence

KINDS = ("configure", "write", "read")
PATTERNS = (".*", ".*", "", "^$", "^q", "^.1", r"^amq\.default$", r"^(?!amq\.)", "(?i)^(X1|Q1)", "^new$")
REQUESTS: list[tuple[str, Fields]] = [
    ("queue.declare", {"queue": "q1", "durable": True}),
    ("queue.declare", {"queue": "q1", "durable": True, "no_wait": True}),
    ("queue.declare", {"queue": "q1", "passive": True}),
    ("queue.declare", {"queue": "new", "durable": True, "arguments": {"x-dead-letter-exchange": "x1"}}),
    ("queue.declare", {"queue": "new", "durable": True, "arguments": {"x-dead-letter-exchange": ""}}),
    ("probe", {"method": "queue.declare", "request": {"exclusive": True}}),
    *(("queue.delete", {"queue": queue}) for queue in ("new", "missing")),
    *(
        (name, {"queue": queue, "exchange": exchange})
        for name in ("queue.bind", "queue.unbind")
        for queue, exchange in (("q1", "x1"), ("missing", "missing"), ("q1", ""))
    ),
    ("exchange.declare", {"exchange": "new", "type": "direct", "arguments": {"alternate-exchange": "x1"}}),
    ("exchange.declare", {"exchange": "new", "type": "no-such-type"}),
    ("exchange.declare", {"exchange": "x1", "passive": True}),
    *(("exchange.declare", {"exchange": name, "type": "topic"}) for name in ("x1", "amq.topic", "")),
    *(("exchange.delete", {"exchange": name}) for name in ("new", "missing", "amq.direct")),
    *(
        (name, {"destination": destination, "source": "amq.fanout"})
        for name in ("exchange.bind", "exchange.unbind")
        for destination in ("x1", "missing")
    ),
    *((name, {"queue": queue}) for name in ("queue.purge", "basic.get") for queue in ("q1", "missing")),
    *(
        ("basic.consume", {"queue": queue, "consumer_tag": queue, "no_ack": True})
        for queue in ("q1", "missing", "amq.rabbitmq.reply-to")
    ),
    *(
        ("basic.publish", {"exchange": name, "routing_key": "none", "body": b"", "mandatory": True})
        for name in ("", "x1", "missing", "amq.rabbitmq.trace")
    ),
    *(
        ("basic.publish", {"exchange": "x1", "routing_key": "none", "body": b"", "properties": properties})
        for properties in ({"user_id": "guest"}, {"expiration": "soon"})
    ),
]


def login(s: Sequence, patterns: list[str]) -> None:
    s.queue("q1", "classic")
    s.add("exchange.declare", exchange="x1", type="topic")
    s.add("login", **dict(zip(KINDS, patterns, strict=True)))


def restricted_user(s: Sequence) -> None:
    login(s, s.random.choices(PATTERNS, k=3))
    for name, fields in s.random.sample(REQUESTS, 18):
        s.add(name, **fields)
    s.add("login", **dict.fromkeys(KINDS, ".*"))
    topics = s.some(1, {kind: [r"^a\.", "b$", "^.$", ".*", "^{username}"] for kind in ("write", "read")})
    s.add("http", path="/topic-permissions/{vhost}/{user}", body={"exchange": "x1", **topics})
    keys = ["a.a", "a.b", "b", "#", ""]
    for _ in range(4):
        s.add(s.pick("queue.bind", "queue.unbind"), queue="q1", exchange="x1", routing_key=s.pick(*keys))
        headers = s.some(0.2, {"CC": [[s.pick(*keys)]], "BCC": [[s.pick(*keys)]]})
        s.publish(s.pick(*keys), exchange="x1", properties={"headers": headers})


def cases() -> dict[str, Steps]:
    found = {}
    for patterns in product(("", ".*"), repeat=3):
        s = Sequence()
        login(s, list(patterns))
        for name, fields in REQUESTS:
            s.add(name, **fields)
        granted = [kind for kind, pattern in zip(KINDS, patterns, strict=True) if pattern]
        found["-".join(["permissions", *granted])] = s.steps
    return found
