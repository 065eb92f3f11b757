"""Arguments of queues, consumers and exchanges, with valid and invalid values."""

from itertools import combinations

from kit.amqp import Typed

from ..part import Steps
from .sequence import DECIMAL, LONG_MS, TIMESTAMP, Fields, Sequence

TYPES = ("classic", "quorum", "stream")
DURATIONS, COUNTS = [LONG_MS, 2 * LONG_MS], [3, 5]
VALID: Fields = {
    "x-message-ttl": DURATIONS, "x-expires": DURATIONS, "x-max-length": COUNTS, "x-max-length-bytes": COUNTS,
    "x-overflow": ["drop-head", "reject-publish", "reject-publish-dlx"], "x-dead-letter-exchange": ["a", "b"],
    "x-dead-letter-routing-key": ["a", "b"], "x-dead-letter-strategy": ["at-most-once", "at-least-once"],
    "x-max-priority": COUNTS, "x-single-active-consumer": [True, False], "x-delivery-limit": COUNTS,
    "x-quorum-initial-group-size": COUNTS, "x-quorum-target-group-size": COUNTS,
    "x-initial-cluster-size": COUNTS, "x-queue-leader-locator": ["balanced", "client-local"],
    "x-queue-master-locator": ["min-masters", "client-local"], "x-queue-version": [2],
    "x-queue-mode": ["default", "lazy"], "x-max-in-memory-length": COUNTS, "x-max-in-memory-bytes": COUNTS,
    "x-consumer-timeout": DURATIONS, "x-consumer-disconnected-timeout": DURATIONS, "x-max-age": ["1D", "24h"],
    "x-stream-max-segment-size-bytes": [500_000, 900_000], "x-stream-filter-size-bytes": [16, 32],
    "x-delayed-retry-type": ["disabled", "all"], "x-delayed-retry-min": DURATIONS,
    "x-delayed-retry-max": DURATIONS, "x-ha-policy": ["all"], "x-custom": ["a", "b"],
}  # fmt: skip
BOUNDARIES = [-1, "text"]
UNUSUAL = [
    *BOUNDARIES, 0, 256, 2**50, Typed(b"B", 200), Typed(b"l", LONG_MS), 5.5, "", "5", True, None, {"a": 1},
    [5], TIMESTAMP, DECIMAL, Typed(b"x", b"a"),
]  # fmt: skip
CONSUMER_KEYS = (
    "x-priority", "x-stream-offset", "x-stream-filter", "x-stream-match-unfiltered", "x-consumer-timeout",
    "x-cancel-on-ha-failover", "x-credit", "x-custom",
)  # fmt: skip
EXCHANGE_ARGUMENTS: list[tuple[str, Fields]] = [
    ("", {}), ("Direct", {}), ("no-such-type", {}), ("x-jms-topic", {}),
    ("direct", {"alternate-exchange": 5}),
    ("x-consistent-hash", {"hash-header": "h"}), ("x-consistent-hash", {"hash-property": "message_id"}),
    ("x-consistent-hash", {"hash-property": "unknown"}),
    ("x-consistent-hash", {"hash-header": "h", "hash-property": "message_id"}),
    *(("x-recent-history", {"x-recent-history-length": length}) for length in (5, 0, -1, "text")),
]  # fmt: skip


def describe(fields: Fields) -> str:
    return " ".join(f"{key}={value!r}" for key, value in fields.items())


def declare(s: Sequence, kind: object, arguments: Fields, **flags: bool) -> None:
    request = {"queue": "new", "durable": True, "arguments": {"x-queue-type": kind} | arguments, **flags}
    label = f"declare {kind} {describe(arguments | flags)}"
    s.add("probe", label=label, method="queue.declare", request=request, undo="queue.delete")


def consume(s: Sequence, kind: str, arguments: Fields) -> None:
    request = {"queue": "q1", "consumer_tag": "c", "arguments": arguments}
    label = f"consume {kind} {describe(arguments)}"
    s.add("probe", label=label, method="basic.consume", request=request, undo="basic.cancel")


def redeclare(s: Sequence, kind: str, original: Fields, changed: Fields) -> None:
    request = {"queue": "q1", "durable": True, "arguments": {"x-queue-type": kind} | original | changed}
    s.add("probe", label=f"redeclare {kind} {describe(changed)}", method="queue.declare", request=request)


def declarations(s: Sequence) -> None:
    """Samples the combinations of type, argument and value, in new and in repeated declarations."""
    kind = s.pick("classic", "classic", "quorum", "quorum", "stream")
    keys = ["x-max-age"] if kind == "stream" else ["x-message-ttl", "x-max-length", "x-dead-letter-exchange"]
    original = s.some(0.4, {key: VALID[key] for key in [*keys, "x-max-length-bytes", "x-custom"]})

    def argument(*keys: str) -> Fields:
        key = s.pick(*keys)
        return {key: s.pick(*(VALID[key] if s.chance(0.4) else UNUSUAL))}

    for _ in range(10):
        declare(s, kind, argument(*VALID))
    s.queue("q1", kind, original)
    redeclare(s, kind, {}, {})
    for _ in range(10):
        redeclare(s, kind, original, argument(*VALID, *list(original) * 5))
        consume(s, kind, {s.pick(*CONSUMER_KEYS): s.pick(*UNUSUAL)})


def cases() -> dict[str, Steps]:
    """Each argument with each queue type, and the flags and types themselves."""
    sequences = {name: Sequence() for name in (*TYPES, "types")}
    for kind in TYPES:
        s = sequences[kind]
        for key, values in VALID.items():
            for value in (values[0], *BOUNDARIES):
                declare(s, kind, {key: value})
        for count in (1, 2, 3):
            for flags in combinations(
                {"durable": False, "exclusive": True, "auto_delete": True}.items(), count
            ):
                declare(s, kind, {}, **dict(flags))
        s.queue("q1", kind)
        for key, values in VALID.items():
            redeclare(s, kind, {}, {key: values[0]})
        for other in (*TYPES, "", None):
            redeclare(s, kind, {}, {"x-queue-type": other})
        for key in CONSUMER_KEYS:
            for value in BOUNDARIES:
                consume(s, kind, {key: value})
    s = sequences["types"]
    for unknown in ("", "undefined", "Quorum", None, 5):
        declare(s, unknown, {})
    for kind, arguments in EXCHANGE_ARGUMENTS:
        request = {"exchange": "new", "type": kind, "arguments": arguments}
        label = f"exchange {kind} {describe(arguments)}"
        s.add("probe", label=label, method="exchange.declare", request=request, undo="exchange.delete")
    return {f"arguments-{name}": sequence.steps for name, sequence in sequences.items()}
