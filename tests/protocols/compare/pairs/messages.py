"""The fields that each protocol can publish, and their values. `SECTION:KEY` is an entry of a map."""

import random
import uuid
from typing import Any

from kit.amqp import Typed
from kit.amqp10_codec import Byte, Float, Int, Short, Symbol, Timestamp, UByte, UInt, ULong, UShort

Fields = dict[str, Any]
Choices = dict[str, list[Any]]

ID = uuid.UUID(int=0x550E8400E29B41D4A716446655440000)
BODIES = [b"", "grüß".encode(), b"\0\xff\n", b"large" * 2000]
TEXTS = ["", "a: b\\c", "grüß", "long" * 80]
SHORT_IDS = ["id-1", "42", "grüß", ID.urn]
CONTENT_TYPES = ["application/json", "text/plain; charset=utf-8"]
PAST_S = 1_600_000_000
DAY_S = 86_400

TABLE_VALUES: Choices = {
    "text": TEXTS,
    "bytes": [b"\xff\xfe"],
    "byte-array": [Typed(b"x", b"abc")],
    "flag": [True, False],
    "integer": [-70_000, 2**40],
    "narrow": [Typed(b"b", -5), Typed(b"B", 200), Typed(b"s", -300), Typed(b"u", 60_000), Typed(b"i", 2**31)],
    "fraction": [1.5, Typed(b"f", -0.25)],
    "time": [Typed(b"T", PAST_S)],
    "list": [[], [1, "a"]],
    "map": [{"a": 1, "b": {"c": "d"}}],
}
SIMPLE_VALUES: Choices = {
    "text": [*TEXTS, Symbol("name")],
    "bytes": [b"\xff\xfe"],
    "ascii-bytes": [b"abc"],
    "flag": [True, False],
    "integer": [Int(-70_000), 2**40, ULong(7)],
    "narrow": [Byte(-5), UByte(200), Short(-300), UShort(60_000), UInt(2**31)],
    "fraction": [1.5, Float(-0.25)],
    "time": [Timestamp(PAST_S * 1000 + 123)],
}


def prefixed(prefix: str, choices: Choices) -> Choices:
    return {prefix + name: values for name, values in choices.items()}


AMQP: Choices = {
    "body": BODIES,
    "content_type": CONTENT_TYPES,
    "content_encoding": ["gzip", "utf-8"],
    "delivery_mode": [1, 2],
    "priority": [0, 9],
    "correlation_id": SHORT_IDS,
    "message_id": SHORT_IDS,
    "reply_to": ["replies", "a b/c"],
    "expiration": [str(DAY_S * 1000)],
    "timestamp": [PAST_S],
    "type": ["order"],
    "user_id": ["guest"],
    "app_id": ["shop"],
    "headers:null": [None],
    "headers:x-correlation-id": ["trace"],
    "headers:x-message-id": ["trace"],
    "headers:CC": [["unbound"]],
    "headers:BCC": [["hidden"]],
    "headers:x-reply-to-topic": ["replies.a"],
    "headers:x-stream-filter-value": ["eu"],
    **prefixed("headers:", TABLE_VALUES),
    **prefixed("headers:x-", TABLE_VALUES),
}
IDS = ["id-1", "long" * 80, ULong(42), ID, b"abc", b"\xff\xfe"]
AMQP10: Choices = {
    "body": [*BODIES, [b"two", b"sections"]],
    "value": ["text", b"bytes"],
    "durable": [True, False],
    "priority": [0, 9],
    "ttl": [DAY_S * 1000],
    "message_id": IDS,
    "correlation_id": IDS,
    "user_id": [b"guest"],
    "subject": ["order"],
    "reply_to": ["/queues/replies", "/exchanges/amq.topic/replies.a", "replies"],
    "content_type": CONTENT_TYPES,
    "content_encoding": ["gzip", "utf-8"],
    "creation_time": [PAST_S * 1000 + 123],
    "absolute_expiry_time": [PAST_S * 3000],
    "group_id": ["shop"],
    "group_sequence": [3],
    "reply_to_group_id": ["other"],
    # RabbitMQ crashes on a null annotation, and so on a null header that starts with `x-`.
    "application:null": [None],
    "footer:x-checksum": [UInt(7)],
    "annotations:x-basic-type": ["order"],
    "annotations:x-list": [[1, "a"]],
    "annotations:x-map": [{"a": 1}],
    **prefixed("application:", SIMPLE_VALUES),
    **prefixed("annotations:x-", SIMPLE_VALUES),
}
MQTT3: Choices = {"body": BODIES, "qos": [0, 1]}
MQTT5: Choices = MQTT3 | {
    "payload_format": [0, 1],
    "message_expiry": [DAY_S],
    "content_type": CONTENT_TYPES,
    "response_topic": ["replies/a", "replies/a b"],
    "correlation_data": [b"id-1", b"\xff\xfe", b"a\0b", b"long" * 80, ID.urn.encode()],
    "user:text": TEXTS,
    "user:x-text": TEXTS,
    "user:repeated": [["first", "second"]],
}
STOMP: Choices = {
    "body": BODIES,
    "persistent": ["true", "True", "false"],
    "amqp_message_id": SHORT_IDS,
    "correlation_id": SHORT_IDS,
    "reply_to": ["/queue/replies", "replies"],
    "text": TEXTS,
    "x_text": TEXTS,
}
STOMP |= {
    name: AMQP[name]
    for name in (
        "content_type",
        "content_encoding",
        "priority",
        "expiration",
        "timestamp",
        "type",
        "user_id",
        "app_id",
    )
}
FIELDS = {"amqp": AMQP, "amqp10": AMQP10, "mqtt3": MQTT3, "mqtt5": MQTT5, "stomp": STOMP, "stream": AMQP10}


def random_message(publisher: str, rng: random.Random) -> Fields:
    density = rng.choice([0.1, 0.3, 0.6])
    return {name: rng.choice(values) for name, values in FIELDS[publisher].items() if rng.random() < density}


def nested(message: Fields) -> Fields:
    """The message as keyword arguments, with a dictionary for each map."""
    arguments: Fields = {}
    for name, value in message.items():
        section, _, key = name.partition(":")
        arguments[section] = arguments.get(section, {}) | {key: value} if key else value
    return arguments
