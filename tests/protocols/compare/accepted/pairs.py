"""Differences in how a message is converted between protocols."""

from ..difference import Difference
from . import Accepted, Match

SECTION = "Protocol conversions"
ABSENT = r"\(absent\)"
ANY = r"[\w-]+"
DEAD = r"(rejected|expired|maxlen)-\w+"
SECTIONS = "amqp10|stream"
"""The clients whose messages consist of AMQP 1.0 sections."""


def path(publisher: str, consumer: str, field: str, queue: str = ANY, route: str = ANY) -> str:
    return rf"\d+\.({publisher})\.({route})\.({queue})\.({consumer})\.({field})"


def added(where: str, value: str = ".*") -> Match:
    return Match(where, ABSENT, value)


def omitted(where: str, value: str = ".*") -> Match:
    return Match(where, value, ABSENT)


def retyped(where: str, rabbitmq: str, warren: str) -> Match:
    return Match(where, f"{rabbitmq}:.*", f"{warren}:.*", when=lambda found: len(set(values(found))) == 1)


def values(found: Difference) -> list[str]:
    return [shown.partition(":")[2] for shown in (found.rabbitmq, found.warren)]


ACCEPTED = [
    Accepted(
        "AMQP 1.0",
        "A browser (`distribution-mode` `copy`) is refused unless the queue is a stream.",
        "RabbitMQ attaches it as a consumer, which removes the messages.",
    ).notable(),
    Accepted(
        "Publishing",
        """A boolean in text may be in any letter case, and an integer may have a zero fraction. This applies
        to STOMP headers, stream properties and the HTTP API.""",
        "Client libraries format values as their language does.",
    ),
    Accepted(
        SECTION,
        "The client ID of an MQTT 5.0 publisher is the message's `app_id`, or `group-id` in AMQP 1.0.",
        "No Local subscriptions recognize their client's messages by it.",
        added(path("mqtt5", ANY, "app[-_]id|group_id"), "str:mqtt5-publisher"),
    ).notable(),
    Accepted(
        SECTION,
        "MQTT's Payload Format Indicator converts to and from the content encoding `utf-8`.",
        "RabbitMQ drops the information.",
        added(path("mqtt5", ANY, "content[-_]encoding"), r"\w+:utf-8"),
        added(path("amqp|amqp10|stomp", "mqtt5", "payload_format"), "int:1"),
    ),
    Accepted(
        SECTION,
        """An MQTT message with an expiry interval has a TTL and a timestamp in every other protocol, and the
        header `timestamp_in_ms` in all but the stream protocol.""",
        "The remaining interval for MQTT subscribers is computed from them.",
        added(path("mqtt5", "amqp|amqp10|stomp", "(headers:|application:)?timestamp_in_ms"), r"\w+:now-ms"),
        added(path("mqtt5", ANY, "creation_time"), r"\w+:now-ms"),
        added(path("mqtt5", SECTIONS, "ttl", route="direct"), "UInt:86400000"),
        added(path("mqtt5", "amqp|stomp", "expiration", "stream", "direct"), "str:86400000"),
        added(path("mqtt5", "amqp|stomp", "timestamp", "stream"), r"\w+:now"),
    ).notable(),
    Accepted(
        SECTION,
        "AMQP 0-9-1 consumers can see the headers `x-mqtt-properties` and `x-mqtt-user-properties`.",
        "They hold the MQTT properties that have no exact equivalent, such as a repeated user property.",
        added(path("mqtt5", "amqp", "headers:x-mqtt-(user-)?properties")),
    ).notable(),
    Accepted(
        SECTION,
        """AMQP 0-9-1 and STOMP consumers get the same message from a stream as from a queue. Array and table
        headers are kept, byte arrays keep their type, and `delivery_mode` is not added. MQTT's response topic
        and correlation data are converted as
        [for a queue](../applications/mqtt.md#topics-and-routing-keys).""",
        "RabbitMQ converts the messages of a stream to AMQP 1.0 and back, which alters them.",
        added(path("amqp", "amqp", "headers:(list|map)", "stream")),
        retyped(path("amqp", "amqp", "headers:(x-)?byte-array", "stream"), "S", "x"),
        omitted(path("amqp|stomp", "amqp", "delivery_mode", "stream"), "int:1"),
        added(path("mqtt5", "amqp|stomp", "correlation[-_]id", "stream"), "str:id-1"),
        omitted(path("mqtt5", "amqp", "headers:x-correlation-id", "stream"), "x:id-1"),
        retyped(path("mqtt5", "amqp", "headers:x-correlation-id", "stream"), "x", "S"),
        added(path("mqtt5", "stomp", "x-correlation-id", "stream")),
        added(path("mqtt5", "amqp|stomp", "(headers:)?x-reply-to-topic", "stream")),
        omitted(path("mqtt5", "amqp|stomp", "reply[-_]to", "stream"), "str:/exchanges/.*"),
    ).notable(),
    Accepted(
        SECTION,
        "An AMQP 1.0 message without `durable` has `delivery_mode` 1 instead of none.",
        "Both mean transient.",
        added(path(SECTIONS, "amqp", "delivery_mode"), "int:1"),
    ),
    Accepted(
        SECTION,
        "A transient message has no STOMP header `persistent`.",
        "RabbitMQ sends `persistent:1` for it, which a client can mistake for true.",
        omitted(path(ANY, "stomp", "persistent"), "str:1"),
    ).notable(),
    Accepted(
        SECTION,
        "STOMP's `content-length` does not become a message header.",
        "It is part of the frame's encoding, and equals the size of the body.",
        omitted(path("stomp", ANY, "(headers|application|user):content-length")),
    ),
    Accepted(
        SECTION,
        """The headers `x-reply-to-topic`, `x-correlation-id` and `x-message-id` also become AMQP 1.0's
        `reply-to`, `correlation-id` and `message-id`, unless the message has that property.""",
        "An MQTT or AMQP 1.0 request keeps these properties when it passes through an AMQP 0-9-1 shovel.",
        added(path("amqp|mqtt5", SECTIONS, "(correlation|message)_id"), r"\w+:trace"),
        added(path("amqp", SECTIONS, "reply_to"), r"str:/exchanges/amq\.topic/replies\.a"),
    ),
    Accepted(
        SECTION,
        "A `correlation_id` that is not UTF-8 is binary in AMQP 1.0, and STOMP consumers do not get it.",
        "RabbitMQ sends an invalid string, which clients fail to decode.",
        Match(
            rf"0\.amqp\.direct\.\w+\.({SECTIONS})",
            "failed: UnicodeDecodeError",
            '.*"correlation_id": "bytes:.*',
            "amqp-binary-id",
        ),
        Match(path("amqp", "stomp", "correlation-id"), warren=ABSENT, case="amqp-binary-id"),
    ),
    Accepted(
        SECTION,
        "STOMP and MQTT consumers get binary values that are valid UTF-8, and long message IDs, as text.",
        "RabbitMQ drops them.",
        added(path(ANY, "stomp", "(x-)?byte-array|x-(message|correlation)-id"), "str:abc"),
        added(path("amqp10", "mqtt5", "user:((x-)?ascii-bytes|x-message-id)"), "str:(abc|long.*)"),
    ),
    Accepted(
        SECTION,
        "STOMP consumers do not get a header that contains a NUL byte.",
        "NUL ends a STOMP frame, and cannot be escaped.",
        omitted(path("mqtt5", "stomp", "x-correlation-id"), "str:a\0b"),
    ).notable(),
    Accepted(
        SECTION,
        "A float in an MQTT user property is written as `1.5` instead of `1.50000000000000000000e+00`.",
        "Both parse to the same number.",
        Match(
            path("amqp|amqp10", "mqtt5", "user:(x-)?fraction"),
            "str:.*",
            "str:.*",
            when=lambda found: len(set(map(float, values(found)))) == 1,
        ),
    ),
    Accepted(
        SECTION,
        "MQTT consumers do not get the annotation `x-basic-type`.",
        "It stands for the property `type`, which neither broker converts to MQTT.",
        omitted(path("amqp10", "mqtt5", "user:x-basic-type")),
    ),
    Accepted(
        SECTION,
        "MQTT 5.0 consumers get a dead letter's `x-first-death-*` and `x-last-death-*` as user properties.",
        "They are converted like any other header.",
        added(path(ANY, "mqtt5", "user:x-(first|last)-death-(exchange|queue|reason)", route=DEAD)),
    ),
    Accepted(
        SECTION,
        "For AMQP 1.0 consumers of a stream, a dead letter's `first-acquirer` is false.",
        "It is false in a queue too. The specification allows false for any message.",
        Match(path(ANY, "amqp10", "first_acquirer", "stream", DEAD), "bool:True", "bool:False"),
    ),
    Accepted(
        SECTION,
        "For stream protocol clients, a dead letter's `delivery-count` is its number of rejections.",
        "A stream does not store the failed deliveries in earlier queues.",
    ),
    Accepted(
        SECTION,
        "A dead letter loses its `expiration` in streams and for AMQP 1.0 consumers too.",
        "RabbitMQ still shows it there, although it no longer applies. The dead-letter history has it.",
        omitted(path("amqp|stomp", SECTIONS, "ttl", route=DEAD)),
        omitted(path("amqp|stomp", "amqp|stomp", "expiration", "stream", DEAD)),
    ),
    Accepted(
        SECTION,
        "A dead-letter routing key removes the `CC` header, and with it the annotation `x-cc`.",
        "Its routing keys no longer apply. They remain in the dead-letter history.",
        omitted(path("amqp", ANY, "headers:CC|annotations:x-cc", route=DEAD)),
    ),
]
