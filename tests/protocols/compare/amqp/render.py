"""Converts received methods to JSON. Header values keep their type tags."""

import re
import zlib
from typing import Any

from kit.amqp import Method, _Reader

from .sequence import Fields

GENERATED = re.compile(r"(?<=amq\.gen-)[\w-]{22}|(?<=amq\.ctag-)[\w-]{22}|(?<=cmp-)[0-9a-f]{1,8}")


def render(method: Method) -> Fields | str:
    if method.name.endswith(".close"):
        code, text, *failed = method.arguments.values()
        return f"{method.name} {code} {without_generated_names(text)} {failed}"
    # Delivery tags depend on the order between the consumers of a channel, which is unspecified.
    fields = {key: scalar(value) for key, value in method.arguments.items() if key != "delivery_tag"}
    if method.content:
        fields["body"] = scalar(method.body)
        properties = method.content.properties
        fields |= {key: scalar(value) for key, value in properties.items()}
        fields["headers"] = table(headers(method.content.raw_properties)) if "headers" in properties else {}
        if "CC" in fields["headers"] and is_rerouted(method):
            # The list of accepted differences must not excuse a missing CC header on other messages.
            fields["headers"]["CC of a rerouted dead letter"] = fields["headers"].pop("CC")
    return {"method": method.name, **fields} if fields else method.name


def is_rerouted(method: Method) -> bool:
    deaths = method.content.properties["headers"].get("x-death", [])
    return any(death["routing-keys"][0] != method.routing_key for death in deaths)


def headers(properties: bytes) -> bytes:
    reader = _Reader(properties)
    # Only the content type and the content encoding precede the headers.
    for _ in range((reader.unpack(">H") >> 14).bit_count()):
        reader.shortstr()
    return bytes(reader.longstr())


def table(encoded: bytes) -> Fields:
    reader, fields = _Reader(encoded), {}
    while reader.at < len(encoded):
        key = reader.shortstr()
        fields[key] = value(reader)
    if str(fields.get("time")).startswith("T:"):
        fields["time"] = "T:now"
    return fields


def value(reader: _Reader) -> Any:
    tag = chr(reader.data[reader.at])
    if tag not in "FA":
        return f"{tag}:{scalar(reader.value())}"
    reader.take(1)
    if tag == "F":
        return table(reader.longstr())
    inner, items = _Reader(reader.longstr()), []
    while inner.at < len(inner.data):
        items.append(value(inner))
    return items


def scalar(field: Any) -> Any:
    if isinstance(field, str):
        field = without_generated_names(field).encode(errors="surrogateescape")
    if not isinstance(field, bytes):
        return field
    text = field[:60].decode(errors="backslashreplace")
    return text if len(field) <= 60 else f"{text[:8]}... {len(field)} bytes, CRC {zlib.crc32(field):08x}"


def without_generated_names(text: str) -> str:
    return GENERATED.sub("*", text)
