"""The AMQP 1.0 type system, performatives and messages, written independently of the broker's codec.

Python values map to the obvious AMQP types (`int` is a long, `float` a double). The classes below select
the other types. They compare equal to plain values, and decoding preserves them.
"""

import struct
import uuid
from dataclasses import dataclass, field
from typing import Any


def _subtype(name, base):
    return type(name, (base,), {"__repr__": lambda self: f"{name}({base.__repr__(self)})"})


UByte, UShort, UInt, ULong = (_subtype(name, int) for name in ("UByte", "UShort", "UInt", "ULong"))
Byte, Short, Int, Timestamp = (_subtype(name, int) for name in ("Byte", "Short", "Int", "Timestamp"))
Symbol, Char = _subtype("Symbol", str), _subtype("Char", str)
Float = _subtype("Float", float)
Array = _subtype("Array", list)  # all elements have the type of the first
Decimal = _subtype("Decimal", bytes)  # 4, 8 or 16 bytes
Raw = _subtype("Raw", bytes)  # already encoded; sent unchanged

_NUMBERS = {
    UByte: (0x50, "B"), UShort: (0x60, "H"), UInt: (0x70, "I"), ULong: (0x80, "Q"), Byte: (0x51, "b"),
    Short: (0x61, "h"), Int: (0x71, "i"), int: (0x81, "q"), Float: (0x72, "f"), float: (0x82, "d"),
    Timestamp: (0x83, "q"), bool: (0x56, "?"),
}  # fmt: skip
_NUMBER_CODES = {code: (kind, layout) for kind, (code, layout) in _NUMBERS.items()}
_NUMBER_CODES |= {0x52: (UInt, "B"), 0x53: (ULong, "B"), 0x54: (Int, "b"), 0x55: (int, "b")}
_CONSTANTS = {0x40: None, 0x41: True, 0x42: False, 0x43: UInt(0), 0x44: ULong(0)}
_DECIMAL_SIZES = {0x74: 4, 0x84: 8, 0x94: 16}
_VARIABLE = {bytes: 0xA0, str: 0xA1, Symbol: 0xA3}


@dataclass
class Described:
    """A described value. A `str` descriptor is sent as a symbol, an `int` as a ulong."""

    descriptor: Any
    value: Any


def symbols(values):
    return Array(map(Symbol, values))


def symbol_keys(mapping):
    return {Symbol(key) if type(key) is str else key: value for key, value in mapping.items()}


_FIELD_TYPES = {"B": UByte, "H": UShort, "I": UInt, "L": ULong, "s": Symbol, "t": Timestamp}
_FIELD_TYPES |= {"a": symbols, "m": symbol_keys}
_TERMINUS = "address durable:I expiry_policy:s timeout:I dynamic dynamic_node_properties:m"
_CAPABILITIES = "offered_capabilities:a desired_capabilities:a properties:m"
_SCHEMA = {
    "open": (0x10, "container_id hostname max_frame_size:I channel_max:H idle_time_out:I "
             f"outgoing_locales:a incoming_locales:a {_CAPABILITIES}"),
    "begin": (0x11, "remote_channel:H next_outgoing_id:I incoming_window:I outgoing_window:I "
              f"handle_max:I {_CAPABILITIES}"),
    "attach": (0x12, "name handle:I role snd_settle_mode:B rcv_settle_mode:B source target unsettled "
               f"incomplete_unsettled initial_delivery_count:I max_message_size:L {_CAPABILITIES}"),
    "flow": (0x13, "next_incoming_id:I incoming_window:I next_outgoing_id:I outgoing_window:I handle:I "
             "delivery_count:I link_credit:I available:I drain echo properties:m"),
    "transfer": (0x14, "handle:I delivery_id:I delivery_tag message_format:I settled more "
                 "rcv_settle_mode:B state resume aborted batchable"),
    "disposition": (0x15, "role first:I last:I settled state batchable"),
    "detach": (0x16, "handle:I closed error"),
    "end": (0x17, "error"),
    "close": (0x18, "error"),
    "error": (0x1D, "condition:s description info:m"),
    "received": (0x23, "section_number:I section_offset:L"),
    "accepted": (0x24, ""),
    "rejected": (0x25, "error"),
    "released": (0x26, ""),
    "modified": (0x27, "delivery_failed undeliverable_here message_annotations:m"),
    "source": (0x28, f"{_TERMINUS} distribution_mode:s filter:m default_outcome outcomes:a capabilities:a"),
    "target": (0x29, f"{_TERMINUS} capabilities:a"),
    "coordinator": (0x30, "capabilities:a"),
    "sasl-mechanisms": (0x40, "mechanisms:a"),
    "sasl-init": (0x41, "mechanism:s initial_response hostname"),
    "sasl-challenge": (0x42, "challenge"),
    "sasl-response": (0x43, "response"),
    "sasl-outcome": (0x44, "code:B additional_data"),
    "header": (0x70, "durable priority:B ttl:I first_acquirer delivery_count:I"),
    "properties": (0x73, "message_id user_id to subject reply_to correlation_id content_type:s "
                   "content_encoding:s absolute_expiry_time:t creation_time:t group_id group_sequence:I "
                   "reply_to_group_id"),
}  # fmt: skip
_FIELDS = {
    kind: {name: _FIELD_TYPES.get(letter) for name, _, letter in (f.partition(":") for f in fields.split())}
    for kind, (_, fields) in _SCHEMA.items()
}
_KINDS = {code: kind for kind, (code, _) in _SCHEMA.items()}


class Composite:
    """A performative, terminus, outcome or list section. Fields are attributes; absent ones are None."""

    def __init__(self, kind, /, **fields):
        assert fields.keys() <= _FIELDS[kind].keys(), f"{kind} has no {fields.keys() - _FIELDS[kind].keys()}"
        self.kind, self.fields = kind, {name: value for name, value in fields.items() if value is not None}

    def __getattr__(self, name):
        if name not in _FIELDS.get(self.__dict__.get("kind"), ()):
            raise AttributeError(name)
        return self.fields.get(name)

    def __repr__(self):
        return f"{self.kind}({', '.join(f'{name}={value!r}' for name, value in self.fields.items())})"

    def described(self):
        values = []
        for name, convert in _FIELDS[self.kind].items():
            value = self.fields.get(name)
            plain = type(value) in (int, str, list, dict)
            values.append(convert(value) if convert and plain else value)
        while values and values[-1] is None:
            values.pop()
        return Described(_SCHEMA[self.kind][0], values)


def encode(value):
    """The encoding of one value."""
    if isinstance(value, Raw):
        return bytes(value)
    if isinstance(value, Composite):
        value = value.described()
    if isinstance(value, Described):
        descriptor = value.descriptor
        descriptor = {str: Symbol, int: ULong}.get(type(descriptor), lambda same: same)(descriptor)
        return b"\0" + encode(descriptor) + encode(value.value)
    if value is None or isinstance(value, bool):
        return {None: b"\x40", True: b"\x41", False: b"\x42"}[value]
    if type(value) in (UInt, ULong) and value < 256:
        return bytes([0x52 if type(value) is UInt else 0x53, value])
    code, data = _encode_wide(value)
    if code in (0xB0, 0xB1, 0xB3) and len(data) - 4 < 256:
        return bytes([code - 0x10]) + data[3:]
    return bytes([code]) + data


def _encode_wide(value):
    """The constructor and data of the widest encoding, which all elements of an array can share."""
    kind = type(value)
    if kind in _NUMBERS:
        code, layout = _NUMBERS[kind]
        return code, struct.pack(">" + layout, value)
    if kind in _VARIABLE:
        data = value if kind is bytes else value.encode()
        return _VARIABLE[kind] + 0x10, struct.pack(">I", len(data)) + data
    if kind is Char:
        return 0x73, struct.pack(">I", ord(value))
    if kind is uuid.UUID:
        return 0x98, value.bytes
    if kind is Decimal:
        return {size: code for code, size in _DECIMAL_SIZES.items()}[len(value)], bytes(value)
    if kind is Array:
        parts = [_encode_wide(one) for one in value]
        code, count = 0xF0, len(parts)
        data = bytes([parts[0][0] if parts else 0xB3]) + b"".join(part for _, part in parts)
    else:
        items = [one for pair in value.items() for one in pair] if kind is dict else value
        code, count, data = 0xD1 if kind is dict else 0xD0, len(items), b"".join(map(encode, items))
    return code, struct.pack(">II", len(data) + 4, count) + data


class Reader:
    """Decodes consecutive values."""

    def __init__(self, data):
        self.data, self.at = data, 0

    def take(self, count):
        self.at += count
        assert self.at <= len(self.data), "truncated value"
        return bytes(self.data[self.at - count : self.at])

    def number(self, layout):
        return struct.unpack(">" + layout, self.take(struct.calcsize(">" + layout)))[0]

    def rest(self):
        return self.take(len(self.data) - self.at)

    def value(self):
        return self._constructor()()

    def _constructor(self):
        code = self.number("B")
        if code:
            return lambda: self._primitive(code)
        descriptor, inner = self.value(), self._constructor()
        return lambda: _described(descriptor, inner())

    def _primitive(self, code):
        if code in _CONSTANTS:
            return _CONSTANTS[code]
        if code in _NUMBER_CODES:
            kind, layout = _NUMBER_CODES[code]
            return kind(self.number(layout))
        if code in _DECIMAL_SIZES:
            return Decimal(self.take(_DECIMAL_SIZES[code]))
        if code == 0x45:
            return []
        if code == 0x73:
            return Char(chr(self.number("I")))
        if code == 0x98:
            return uuid.UUID(bytes=self.take(16))
        width = "I" if code & 0x10 else "B"
        data, code = self.take(self.number(width)), code & ~0x10
        if code in (0xA0, 0xA1, 0xA3):
            return data if code == 0xA0 else (str if code == 0xA1 else Symbol)(data.decode())
        assert code in (0xC0, 0xC1, 0xE0), f"unknown constructor {code:#x}"
        inner = Reader(data)
        count = inner.number(width)
        element = inner._constructor() if code == 0xE0 and inner.at < len(data) else inner.value
        items = [element() for _ in range(count)]
        assert inner.at == len(data), "the size of a compound value does not match its elements"
        if code != 0xC1:
            return Array(items) if code == 0xE0 else items
        mapping = dict(zip(items[::2], items[1::2], strict=True))
        assert len(mapping) * 2 == count, f"duplicate key in {items}"
        return mapping


def _described(descriptor, value):
    if (kind := _KINDS.get(descriptor)) and type(value) is list:
        return Composite(kind, **dict(zip(_FIELDS[kind], value, strict=False)))
    return Described(descriptor, value)


def decode(data):
    """The single value that `data` holds."""
    reader = Reader(data)
    value = reader.value()
    assert reader.at == len(data), "trailing bytes"
    return value


HEADER, DELIVERY_ANNOTATIONS, ANNOTATIONS, PROPERTIES, APPLICATION = range(0x70, 0x75)
DATA, SEQUENCE, VALUE, FOOTER = range(0x75, 0x79)
ABSENT = object()


def message(data=ABSENT, *, value=ABSENT, sequence=None, annotations=None, application=None,
            delivery_annotations=None, footer=None, **fields):  # fmt: skip
    """An encoded message. `data` is bytes or a list of them; `fields` go to the header and the properties."""
    header = {name: fields.pop(name) for name in _FIELDS["header"] if name in fields}
    sections = [Composite("header", **header)] if header else []
    for code, mapping in ((DELIVERY_ANNOTATIONS, delivery_annotations), (ANNOTATIONS, annotations)):
        sections += [Described(code, symbol_keys(mapping))] if mapping is not None else []
    sections += [Composite("properties", **fields)] if fields else []
    sections += [Described(APPLICATION, application)] if application is not None else []
    if value is not ABSENT:
        sections.append(Described(VALUE, value))
    elif sequence is not None:
        sections.append(Described(SEQUENCE, sequence))
    else:
        parts = data if isinstance(data, list) else [b"" if data is ABSENT else data]
        sections += [Described(DATA, part) for part in parts]
    sections += [Described(FOOTER, symbol_keys(footer))] if footer is not None else []
    return b"".join(map(encode, sections))


@dataclass
class Message:
    """A decoded message. `bare` holds the received bytes from the properties to the footer."""

    header: Composite = field(default_factory=lambda: Composite("header"))
    delivery_annotations: dict = field(default_factory=dict)
    annotations: dict = field(default_factory=dict)
    properties: Composite = field(default_factory=lambda: Composite("properties"))
    application: dict = field(default_factory=dict)
    data: list = field(default_factory=list)
    sequence: list = field(default_factory=list)
    value: Any = None
    footer: dict = field(default_factory=dict)
    bare: bytes = field(default=b"", repr=False)

    @property
    def body(self):
        """The data sections, joined."""
        return b"".join(self.data)

    @classmethod
    def decode(cls, payload):
        names = {DELIVERY_ANNOTATIONS: "delivery_annotations", ANNOTATIONS: "annotations"}
        names |= {APPLICATION: "application", VALUE: "value", FOOTER: "footer"}
        decoded, reader, previous = cls(), Reader(payload), 0
        while (start := reader.at) < len(payload):
            section = reader.value()
            composite = isinstance(section, Composite)
            code = _SCHEMA[section.kind][0] if composite else section.descriptor
            assert code > previous or code == previous in (DATA, SEQUENCE), "sections are out of order"
            if previous < PROPERTIES <= code:
                decoded.bare = payload[start:]
            previous = code
            if composite:
                setattr(decoded, section.kind, section)
            elif code in (DATA, SEQUENCE):
                (decoded.data if code == DATA else decoded.sequence).append(section.value)
            else:
                setattr(decoded, names[code], section.value)
        return decoded
