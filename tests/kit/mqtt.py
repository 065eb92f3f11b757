"""An MQTT client of 3.1, 3.1.1 or 5.0 that does exactly what it is told, and shows every packet."""

import itertools
import socket
import struct
import time
import uuid

from .cluster import free_port

CONNECT, CONNACK, PUBLISH, PUBACK, PUBREC, PUBREL, PUBCOMP, SUBSCRIBE = range(1, 9)
SUBACK, UNSUBSCRIBE, UNSUBACK, PINGREQ, PINGRESP, DISCONNECT, AUTH = range(9, 16)

_PROPERTIES = {  # identifier: name, type
    0x01: ("payload_format", "B"), 0x02: ("message_expiry", "I"), 0x03: ("content_type", "s"),
    0x08: ("response_topic", "s"), 0x09: ("correlation_data", "b"), 0x0B: ("subscription_id", "v"),
    0x11: ("session_expiry", "I"), 0x12: ("assigned_client_id", "s"), 0x13: ("server_keep_alive", "H"),
    0x15: ("authentication_method", "s"), 0x17: ("request_problem", "B"), 0x18: ("will_delay", "I"),
    0x1F: ("reason", "s"), 0x21: ("receive_maximum", "H"), 0x22: ("topic_alias_maximum", "H"),
    0x23: ("topic_alias", "H"), 0x24: ("maximum_qos", "B"), 0x25: ("retain_available", "B"),
    0x26: ("user", "p"), 0x27: ("maximum_packet_size", "I"), 0x2A: ("shared_available", "B"),
}  # fmt: skip
_IDENTIFIERS = {name: (identifier, kind) for identifier, (name, kind) in _PROPERTIES.items()}


def speak_mqtt(cluster, *options):
    """Gives each node of a cluster a port for MQTT; before the nodes start."""
    for node in cluster.nodes:
        node.mqtt_port = free_port()
        node.options += ["--mqtt-listen", f"127.0.0.1:{node.mqtt_port}", *options]
    return cluster


class Closed(Exception):
    """The server has closed the connection."""


def varint(number):
    out = b""
    while True:
        number, octet = number >> 7, number & 0x7F
        out += bytes([octet | (0x80 if number else 0)])
        if not number:
            return out


def text(value):
    data = value if isinstance(value, bytes) else value.encode()
    return struct.pack(">H", len(data)) + data


def encode_properties(properties):
    out = b""
    for name, value in properties.items():
        identifier, kind = _IDENTIFIERS[name]
        many = name == "user"
        for one in value if many else [value]:
            out += bytes([identifier])
            if kind in "sb":
                out += text(one)
            elif kind == "p":
                out += text(one[0]) + text(one[1])
            elif kind == "v":
                out += varint(one)
            else:
                out += struct.pack(">" + kind, one)
    return varint(len(out)) + out


class _Reader:
    def __init__(self, data):
        self.data, self.at = data, 0

    def take(self, count):
        self.at += count
        assert self.at <= len(self.data), "the server's packet is cut short"
        return self.data[self.at - count : self.at]

    def number(self, kind):
        return struct.unpack(">" + kind, self.take(struct.calcsize(kind)))[0]

    def varint(self):
        value = shift = 0
        while True:
            octet = self.number("B")
            value |= (octet & 0x7F) << shift
            shift += 7
            if not octet & 0x80:
                return value

    def text(self):
        return self.take(self.number("H"))

    def rest(self):
        return self.take(len(self.data) - self.at)

    def properties(self):
        inner = _Reader(self.take(self.varint()))
        found = {}
        while inner.at < len(inner.data):
            name, kind = _PROPERTIES[inner.number("B")]
            if kind == "s":
                value = inner.text().decode()
            elif kind == "b":
                value = inner.text()
            elif kind == "p":
                value = (inner.text().decode(), inner.text().decode())
            else:
                value = inner.varint() if kind == "v" else inner.number(kind)
            if name in ("user", "subscription_id"):
                found.setdefault(name, []).append(value)
            else:
                assert name not in found, f"{name} comes twice"
                found[name] = value
        return found


class Packet:
    """A packet of the server: `kind`, and what it has of `topic`, `payload`, `qos`, `reason` and so on."""

    def __init__(self, **fields):
        self.__dict__.update(fields)

    def __repr__(self):
        return f"Packet({self.__dict__})"


class Client:
    """One connection. Nothing is acknowledged unless the test says so."""

    def __init__(self, address, version=5, client_id="", timeout_s=20.0, transport=None):
        """`transport` is what to use instead of a socket to the address."""
        self.version, self.client_id, self.timeout_s = version, client_id, timeout_s
        self.socket = transport or socket.create_connection(address, timeout=timeout_s)
        if transport is None:
            self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.input, self.ids, self.held = b"", itertools.count(1), []

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.abort()

    # -- bytes

    def raw(self, data):
        self.socket.sendall(data)

    def send(self, kind, flags, body):
        self.raw(bytes([kind << 4 | flags]) + varint(len(body)) + body)

    def _properties(self, properties):
        return encode_properties(properties or {}) if self.version == 5 else b""

    def recv(self, timeout_s=None):
        """The next packet, whatever it is."""
        if self.held:
            return self.held.pop(0)
        deadline = time.monotonic() + (timeout_s or self.timeout_s)
        while (packet := self._parse()) is None:
            self.socket.settimeout(max(deadline - time.monotonic(), 0.001))
            try:
                data = self.socket.recv(65536)
            except (ConnectionResetError, BrokenPipeError) as error:
                raise Closed from error
            if not data:
                raise Closed
            self.input += data
        return packet

    def _parse(self):
        if len(self.input) < 2:
            return None
        length = shift = 0
        for place, octet in enumerate(self.input[1:5]):
            length |= (octet & 0x7F) << shift
            shift += 7
            if not octet & 0x80:
                start = place + 2
                break
        else:
            return None
        if len(self.input) < start + length:
            return None
        first, body = self.input[0], _Reader(self.input[start : start + length])
        self.input = self.input[start + length :]
        return self._decode(first >> 4, first & 15, body)

    def _decode(self, kind, flags, body):
        five = self.version == 5
        if kind == CONNACK:
            present, reason = body.number("B"), body.number("B")
            return Packet(
                kind=kind, present=present, reason=reason, properties=body.properties() if five else {}
            )
        if kind == PUBLISH:
            topic, qos = body.text().decode(), flags >> 1 & 3
            number = body.number("H") if qos else 0
            properties = body.properties() if five else {}
            return Packet(
                kind=kind, topic=topic, qos=qos, retain=flags & 1, dup=flags >> 3, id=number,
                properties=properties, payload=body.rest(),
            )  # fmt: skip
        if kind in (PUBACK, PUBREC, PUBREL, PUBCOMP):
            number = body.number("H")
            reason = body.number("B") if five and body.at < len(body.data) else 0
            return Packet(kind=kind, id=number, reason=reason)
        if kind in (SUBACK, UNSUBACK):
            number = body.number("H")
            properties = body.properties() if five else {}
            return Packet(kind=kind, id=number, reasons=list(body.rest()), properties=properties)
        if kind == DISCONNECT:
            return Packet(kind=kind, reason=body.number("B"), properties=body.properties())
        return Packet(kind=kind)

    # -- conversations

    def expect(self, kind, timeout_s=None):
        """The next packet, which must be of that kind."""
        packet = self.recv(timeout_s)
        assert packet.kind == kind, f"{packet} instead of {kind}"
        return packet

    def answer(self, kind):
        """The next packet of that kind; others are kept for later."""
        others = []
        while (packet := self.recv()).kind != kind:
            others.append(packet)
        self.held = others + self.held
        return packet

    def connect(self, clean=True, keep_alive=60, user="guest", password="guest", will=None, **properties):
        """Sends CONNECT and returns the answer. `will`: topic, payload, QoS, retain flag and properties."""
        flags, payload = 0x02 if clean else 0, text(self.client_id)
        if will:
            topic, message, qos, retain, delayed = (*will, *(0, 0, {})[len(will) - 2 :])
            flags |= 0x04 | qos << 3 | retain << 5
            payload += self._properties(delayed) + text(topic) + text(message)
        if user is not None:
            flags, payload = flags | 0x80, payload + text(user)
        if password is not None:
            flags, payload = flags | 0x40, payload + text(password)
        name = b"MQIsdp" if self.version == 3 else b"MQTT"
        head = text(name) + bytes([self.version, flags]) + struct.pack(">H", keep_alive)
        self.send(CONNECT, 0, head + self._properties(properties) + payload)
        return self.expect(CONNACK)

    def open(self, **options):
        """Connects and must be let in."""
        connack = self.connect(**options)
        assert connack.reason == 0, connack
        return self

    def subscribe(self, *filters, qos=0, options=0, **properties):
        """Subscribes to filters, or pairs of filter and options; returns the reasons."""
        number = next(self.ids)
        pairs = [one if isinstance(one, tuple) else (one, qos | options) for one in filters]
        body = b"".join(text(one) + bytes([wanted]) for one, wanted in pairs)
        self.send(SUBSCRIBE, 2, struct.pack(">H", number) + self._properties(properties) + body)
        suback = self.answer(SUBACK)
        assert suback.id == number
        return suback.reasons

    def unsubscribe(self, *filters):
        number = next(self.ids)
        body = struct.pack(">H", number) + self._properties({}) + b"".join(map(text, filters))
        self.send(UNSUBSCRIBE, 2, body)
        return self.answer(UNSUBACK).reasons

    def publish(self, topic, payload=b"", qos=0, retain=0, number=None, dup=0, **properties):
        """Sends a message; returns its packet identifier."""
        number = (number or next(self.ids)) if qos else 0
        head = text(topic) + (struct.pack(">H", number) if qos else b"") + self._properties(properties)
        data = payload if isinstance(payload, bytes) else payload.encode()
        self.send(PUBLISH, dup << 3 | qos << 1 | retain, head + data)
        return number

    def store(self, topic, payload=b"", qos=1, **options):
        """Publishes and waits until the handshake is over; returns the reason."""
        number = self.publish(topic, payload, qos, **options)
        answer = self.answer(PUBACK if qos == 1 else PUBREC)
        assert answer.id == number
        if qos == 2 and answer.reason < 0x80:
            self.ack(PUBREL, number)
            assert self.answer(PUBCOMP).id == number
        return answer.reason

    def ack(self, kind, number, reason=0):
        tail = bytes([reason]) if self.version == 5 and reason else b""
        self.send(kind, 2 if kind == PUBREL else 0, struct.pack(">H", number) + tail)

    def message(self, timeout_s=None):
        """The next message, which is acknowledged."""
        while (packet := self.recv(timeout_s)).kind == PUBREL:  # of an earlier connection
            self.ack(PUBCOMP, packet.id)
        assert packet.kind == PUBLISH, packet
        if packet.qos == 1:
            self.ack(PUBACK, packet.id)
        elif packet.qos == 2:
            self.ack(PUBREC, packet.id)
            released = None
            while released != packet.id:
                released = self.answer(PUBREL).id
                self.ack(PUBCOMP, released)
        return packet

    def messages(self, count):
        return [self.message() for _ in range(count)]

    def ping(self):
        """Everything that the server sent before is here when this returns."""
        self.send(PINGREQ, 0, b"")
        self.answer(PINGRESP)

    def expect_no_message(self, *topics):
        """Asserts that no message precedes a marker, which the client publishes to each of these topics.

        A session has one queue for its QoS 0 subscriptions, and one for the others. Each topic must match a
        subscription of a queue that is to be checked."""
        marker = b"marker " + uuid.uuid4().hex.encode()
        for topic in topics:
            assert self.store(topic, marker) == 0
        for packet in self.messages(len(topics)):
            assert packet.payload == marker, f"unexpected: {packet}"

    def disconnect(self, reason=0, **properties):
        tail = bytes([reason]) + self._properties(properties) if self.version == 5 else b""
        self.send(DISCONNECT, 0, tail)
        self.gone()

    def gone(self, timeout_s=None):
        """Waits for the end of the connection; returns the reason if the server sent a DISCONNECT."""
        reason = None
        try:
            while True:
                packet = self.recv(timeout_s)
                reason = packet.reason if packet.kind == DISCONNECT else reason
        except Closed:
            self.socket.close()
            return reason

    def abort(self):
        self.socket.close()
