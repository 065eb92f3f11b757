"""AMQP 1.0 messages in a queue, a stream and a dead-letter queue: stored in a node, and checked by a later
build over both AMQP versions."""

import contextlib
import itertools
import uuid
from collections.abc import Iterator
from typing import Any

from kit import amqp10
from kit.amqp10_codec import Described, Message, Raw, Symbol, Timestamp, ULong, encode, message
from kit.cluster import Node
from kit.wait import eventually

from . import stored
from .stored import Finding, connect, take_soon

ID = uuid.UUID("6ba7b810-9dad-11d1-80b4-00c04fd430c8")
# A string in its long encoding. A broker that re-encodes the message would shorten it.
WIDE_STRING = Raw(b"\xb1\0\0\0\4wide")
LARGE = bytes(range(256)) * 600
COMMON: dict[str, Any] = {"durable": True, "annotations": {"x-kept": "annotation"}}
# Each message, with the body, `message_id` and `type` that an AMQP 0-9-1 consumer receives.
MESSAGES: list[tuple[bytes, tuple[bytes, str | None, str | None]]] = [
    (
        message(
            b"data", message_id=ID, subject="größe", content_type="text/plain", priority=4,
            creation_time=Timestamp(1_700_000_000_123), application={"text": WIDE_STRING, "n": 7},
            footer={"x-checksum": b"\1\2"}, **COMMON,
        ),
        (b"data", f"urn:uuid:{ID}", None),
    ),
    (message([b"two ", b"sections"], message_id=ULong(2), **COMMON), (b"two sections", "2", None)),
    (message(value={"k": [1]}, **COMMON), (encode(Described(0x77, {"k": [1]})), None, "amqp-1.0")),
    (message(sequence=[1, "b"], **COMMON), (encode(Described(0x76, [1, "b"])), None, "amqp-1.0")),
    (message(LARGE, message_id="large", **COMMON), (LARGE, "large", None)),
]  # fmt: skip
QUEUES: dict[str, dict[str, Any]] = {
    "amqp10-queue": {},
    "amqp10-stream": {"x-queue-type": "stream"},
    "amqp10-dead": {},
    "amqp10-rejecting": {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "amqp10-dead"},
}
FROM_THE_START = {
    "filter": {"rabbitmq:stream-offset-spec": Described("rabbitmq:stream-offset-spec", Symbol("first"))}
}


def fill(node: Node) -> None:
    with connect(node) as connection, amqp10.Connection(node.address) as client:
        channel, session = connection.channel(), client.login().session()
        for queue, arguments in QUEUES.items():
            channel.queue_declare(queue, durable=True, arguments=arguments)
        for queue in ("amqp10-queue", "amqp10-stream", "amqp10-rejecting"):
            session.sender(amqp10.queue_address(queue)).store(*(payload for payload, _ in MESSAGES))
        receiver = session.receiver(amqp10.queue_address("amqp10-rejecting"), credit=len(MESSAGES))
        for _ in MESSAGES:
            receiver.receive().settle("rejected")
        eventually(
            lambda: channel.queue_declare("amqp10-dead", passive=True).method.message_count == len(MESSAGES),
            "the rejected messages are dead-lettered",
        )
        client.close()


def inspect(node: Node) -> Iterator[Finding]:
    """Reads each message over AMQP 1.0, releases it, and then consumes it over AMQP 0-9-1."""
    channel = connect(node).channel()
    for queue in ("amqp10-queue", "amqp10-dead", "amqp10-stream"):
        native = peek(node, queue)
        bare = [Message.decode(payload).bare for payload, _ in MESSAGES]
        yield f"{queue}: the bare messages are unchanged", [one.bare for one in native] == bare, native[:4]
        kept = [(one.header.durable, one.annotations.get("x-kept")) for one in native]
        yield f"{queue}: headers and annotations", kept == [(True, "annotation")] * len(MESSAGES), kept
        if queue == "amqp10-stream":
            offsets = [one.annotations.get("x-stream-offset") for one in native]
            yield f"{queue}: offsets", offsets == list(range(len(MESSAGES))), offsets
            converted = read_stream(connect(node).channel(), queue)
        else:
            converted = take_soon(channel, queue, len(native))
        if queue == "amqp10-dead":
            deaths = [death for one in native for death in one.annotations.get("x-opt-deaths", [])]
            seen = [(death["queue"], death["reason"], death["count"]) for death in deaths]
            yield (
                f"{queue}: x-opt-deaths",
                seen == [("amqp10-rejecting", "rejected", 1)] * len(MESSAGES),
                seen,
            )
        seen = [(body, properties.message_id, properties.type) for properties, body in converted]
        yield f"{queue}: bodies in AMQP 0-9-1", seen == [expected for _, expected in MESSAGES], seen[:4]
        seen = [summary(properties) for properties, _ in converted[:1]]
        expected = (2, 4, "text/plain", 1_700_000_000, "wide", 7, "annotation")
        yield f"{queue}: properties in AMQP 0-9-1", seen == [expected], seen


def peek(node: Node, queue: str) -> list[Message]:
    """Closing the connection returns the messages to their queue."""
    terminus = FROM_THE_START if queue == "amqp10-stream" else None
    messages = []
    with amqp10.Connection(node.address) as client:
        receiver = client.login().session().receiver(amqp10.queue_address(queue), 100, terminus=terminus)
        with contextlib.suppress(TimeoutError):
            for _ in MESSAGES:
                messages.append(receiver.receive(stored.PATIENCE_S).message)
        client.close()
    return messages


def read_stream(channel: Any, queue: str) -> list[stored.Message]:
    channel.basic_qos(prefetch_count=len(MESSAGES))
    deliveries = channel.consume(
        queue, arguments={"x-stream-offset": "first"}, inactivity_timeout=stored.PATIENCE_S
    )
    return [
        (properties, body)
        for method, properties, body in itertools.islice(deliveries, len(MESSAGES))
        if method
    ]


def summary(properties: Any) -> tuple[Any, ...]:
    headers = (properties.headers.get(key) for key in ("text", "n", "x-kept"))
    return (
        properties.delivery_mode,
        properties.priority,
        properties.content_type,
        properties.timestamp,
        *headers,
    )
