"""An MQTT 3.1.1 load with QoS 1."""

import socket
import struct
import time

from .window import Load, Window

KEEP_ALIVE_S = 600


def text(value: bytes) -> bytes:
    return struct.pack(">H", len(value)) + value


def connect(port: int, name: bytes, is_persistent: bool = False) -> socket.socket:
    client = socket.create_connection(("127.0.0.1", port))
    client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    flags = b"\x04\xc0" if is_persistent else b"\x04\xc2"
    body = text(b"MQTT") + flags + struct.pack(">H", KEEP_ALIVE_S) + text(name) + text(b"guest") * 2
    client.sendall(bytes([0x10, len(body)]) + body)
    answer = client.recv(4, socket.MSG_WAITALL)
    assert answer[:2] + answer[3:] == b"\x20\x02\0", f"refused: {answer!r}"
    return client


class Publisher:
    """Publishes with QoS 1, and counts the acknowledgements."""

    def __init__(self, client: socket.socket, topic: bytes, size: int) -> None:
        self.client, self.acked, self.rest = client, 0, 0
        body = text(topic) + b"%s" + b"x" * size
        length = len(body)  # the identifier takes the place of `%s`, which has as many bytes
        head = bytes([0x32, length & 0x7F | 0x80, length >> 7]) if length > 127 else bytes([0x32, length])
        self.packet, self.next = head + body, 1
        client.setblocking(False)

    def send(self, count: int) -> None:
        at = self.packet.index(b"%s")
        head, tail = self.packet[:at], self.packet[at + 2 :]
        out = bytearray()
        for _ in range(count):
            out += head + struct.pack(">H", self.next) + tail
            self.next = self.next % 65535 + 1
        self.client.setblocking(True)
        self.client.sendall(out)
        self.client.setblocking(False)

    def read_acks(self) -> None:
        got = len(self.client.recv(65536)) + self.rest
        assert got, "closed"
        done, self.rest = divmod(got, 4)
        self.acked += done


class Subscriber:
    """Acknowledges each message."""

    def __init__(self, client: socket.socket, topic: bytes) -> None:
        self.client, self.rest, self.delivered = client, b"", 0
        client.sendall(bytes([0x82, len(topic) + 5]) + b"\0\x01" + text(topic) + b"\x01")
        assert client.recv(5, socket.MSG_WAITALL)[-1] == 1, "not subscribed"
        self.topic = topic
        client.setblocking(False)

    def on_read(self) -> None:
        data = self.rest + self.client.recv(1 << 18)
        at, acks = 0, bytearray()
        while len(data) - at > 5:
            length, start = data[at + 1] & 0x7F, at + 2
            if data[at + 1] & 0x80:
                length, start = length | data[at + 2] << 7, at + 3
            if len(data) < start + length:
                break
            acks += b"\x40\x02" + data[start + 2 + len(self.topic) : start + 4 + len(self.topic)]
            at = start + length
            self.delivered += 1
        self.rest = data[at:]
        self.client.setblocking(True)
        self.client.sendall(acks)
        self.client.setblocking(False)


class Pair:
    """A publisher with its own topic, and a subscriber."""

    def __init__(self, port: int, window: int, size: int, is_persistent: bool) -> None:
        # Persistent sessions of an earlier run still hold messages.
        name = b"%d" % time.time_ns()
        self.subscriber = Subscriber(connect(port, b"s" + name, is_persistent), b"bench/" + name)
        self.publisher = Publisher(connect(port, b"p" + name), b"bench/" + name, size)
        self.window = Window(window, self.publisher.send)

    def on_acks(self) -> None:
        self.publisher.read_acks()
        self.window.refill(self.publisher.acked, self.subscriber.delivered)

    def on_messages(self) -> None:
        self.subscriber.on_read()
        self.window.refill(self.publisher.acked, self.subscriber.delivered)


def load(port: int, clients: int, window: int, size: int, is_persistent: bool) -> Load:
    pairs = [Pair(port, window, size, is_persistent) for _ in range(clients)]
    callbacks = {pair.publisher.client: pair.on_acks for pair in pairs}
    callbacks |= {pair.subscriber.client: pair.on_messages for pair in pairs}
    return callbacks, lambda: sum(pair.subscriber.delivered for pair in pairs)
