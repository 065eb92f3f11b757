"""What a consumer sees of a message, as JSON that keeps the type of each value."""

import hashlib
import time
from typing import Any

from kit import amqp, mqtt, stomp
from kit.amqp10_codec import Message

from .messages import DAY_S, Fields

SLACK_S = 600
OFFSET = "x-stream-offset"


def show(value: Any) -> Any:
    """Scalars become `TYPE:VALUE`. The current time becomes `now`, and a long value its digest."""
    kind = type(value).__name__
    if isinstance(value, amqp.Typed):
        kind, value = value.tag.decode(), value.value
    if isinstance(value, dict):
        return {str(key): show(inner) for key, inner in value.items()}
    if isinstance(value, list):
        return [kind, *map(show, value)]
    if isinstance(value, bytes):
        text = value.decode(errors="backslashreplace")
    elif isinstance(value, int | float) and not isinstance(value, bool):
        text = str(value + 0)
    else:
        text = "".join(str(value))
    for unit, name in (1, "now"), (1000, "now-ms"):
        if text.isdecimal() and abs(int(text) / unit - time.time()) < SLACK_S:
            text = name
    if len(text) > 100:
        text = f"{text[:8]}...{hashlib.sha256(ascii(text).encode()).hexdigest()[:8]}"
    return f"{kind}:{text}"


def shown(fields: Fields, offset: int) -> Fields:
    """`offset` is the message's position in the stream, which depends on the earlier cases."""
    view = {name: show(value) for name, value in fields.items()}
    for name, value in view.items():
        if name.endswith(OFFSET) and value.endswith(f":{offset}"):
            view[name] = value.partition(":")[0] + ":position"
    return view


def entries(section: str, mapping: Fields) -> Fields:
    return {f"{section}:{key}": value for key, value in mapping.items()}


def of_amqp(delivery: amqp.Method) -> Fields:
    fields: Fields = amqp.decode_properties(delivery.content.raw_properties, typed=True)
    fields |= entries("headers", fields.pop("headers", {}))
    return fields | {
        name: getattr(delivery, name) for name in ("exchange", "routing_key", "redelivered", "body")
    }


def of_amqp10(message: Message) -> Fields:
    # A client cannot tell an absent header field from its default.
    fields: Fields = {"durable": False, "first_acquirer": False} | message.header.fields
    fields["delivery_count"] = int(fields.get("delivery_count", 0))
    for section in "delivery_annotations", "annotations", "application", "footer":
        fields |= entries(section, getattr(message, section))
    fields |= message.properties.fields
    return fields | {"body": message.data, "value": message.value}


def of_mqtt(packet: mqtt.Packet) -> Fields:
    received = vars(packet)
    fields: Fields = dict(received["properties"])
    for key, value in fields.pop("user", []):
        name = f"user:{key}"
        fields[name] = f"{fields[name]},{value}" if name in fields else value
    if DAY_S - SLACK_S < fields.get("message_expiry", 0) < DAY_S:
        fields["message_expiry"] = DAY_S
    return fields | {name: received[name] for name in ("topic", "qos", "retain", "dup", "payload")}


def of_stomp(frame: stomp.Frame) -> Fields:
    generated = {name: frame[name].partition("@@")[0] for name in ("message-id", "ack")}
    return {**frame.headers, **generated, "body": frame.body}
