"""A STOMP client that does exactly what it is told, on a socket or a WebSocket.

Header names are given as arguments with underscores: `ack="client", prefetch_count=1`.
"""

import contextlib
import socket
from dataclasses import dataclass, field

TIMEOUT_S = 20.0  # far above anything a healthy broker needs: a test never asserts a time


@dataclass
class Frame:
    """What the broker sent. Of repeated headers the first counts."""

    command: str
    headers: dict = field(default_factory=dict)
    body: bytes = b""

    def __getitem__(self, key):
        return self.headers[key]


def _escape(text):
    for plain, escaped in ("\\", "\\\\"), ("\n", "\\n"), ("\r", "\\r"), (":", "\\c"):
        text = text.replace(plain, escaped)
    return text


def _unescape(text):
    parts = text.split("\\\\")
    for escaped, plain in ("\\n", "\n"), ("\\r", "\r"), ("\\c", ":"):
        parts = [part.replace(escaped, plain) for part in parts]
    return "\\".join(parts)


def encode(command, body=b"", **headers):
    """The octets of a frame."""
    lines = [command]
    for key, value in headers.items():
        if value is not None:
            lines.append(f"{key.replace('_', '-')}:{_escape(str(value))}")
    return "\n".join([*lines, "", ""]).encode() + body + b"\0"


class Client:
    """One connection. Whatever is not well-formed goes through `raw`."""

    def __init__(self, stream):
        self.stream, self.input, self.receipts, self.beats = stream, b"", 0, 0
        self.kept = []  # frames that came before a receipt

    @classmethod
    def tcp(cls, port):
        return cls(socket.create_connection(("127.0.0.1", port), TIMEOUT_S))

    def raw(self, octets):
        self.stream.sendall(octets)

    def send(self, command, body=b"", **headers):
        self.raw(encode(command, body, **headers))

    def recv(self):
        """The next frame; `None` when the broker has closed. Line feeds between frames are heart-beats."""
        if self.kept:
            return self.kept.pop(0)
        while True:
            stripped = self.input.lstrip(b"\n")
            self.beats += len(self.input) - len(stripped)
            self.input = stripped
            if (frame := self._parse()) is not None:
                return frame
            if not self._more():
                return None

    def _more(self):
        try:
            octets = self.stream.recv(65536)
        except ConnectionResetError:
            octets = b""
        self.input += octets
        return bool(octets)

    def _parse(self):
        head, blank, rest = self.input.partition(b"\n\n")
        if not blank:
            return None
        command, *lines = head.decode(errors="backslashreplace").split("\n")
        headers = {}
        for line in lines:
            key, _, value = line.partition(":")
            headers.setdefault(_unescape(key), _unescape(value))
        length = int(headers["content-length"]) if "content-length" in headers else rest.find(b"\0")
        if length < 0 or len(rest) <= length:
            return None
        assert rest[length] == 0, f"no NUL ends {head}"
        self.input = rest[length + 1 :]
        return Frame(command, headers, rest[:length])

    def expect(self, command):
        """The next frame, which must be this one."""
        frame = self.recv()
        assert frame is not None and frame.command == command, f"expected {command}, got {frame}"
        return frame

    def expect_error(self, title):
        frame = self.expect("ERROR")
        assert frame["message"] == title, frame
        return frame.body.decode()

    def expect_closed(self):
        frame = self.recv()
        assert frame is None, f"expected the end, got {frame}"

    def login(self, version="1.2", login="guest", passcode="guest", **headers):
        """Logs in; returns the client itself."""
        self.send("CONNECT", accept_version=version, login=login, passcode=passcode, **headers)
        self.expect("CONNECTED")
        return self

    def call(self, command, body=b"", **headers):
        """Sends a frame and waits for its receipt. Messages that come before it are kept for later."""
        self.receipts += 1
        receipt, before = f"r{self.receipts}", []
        self.send(command, body, receipt=receipt, **headers)
        while True:
            frame = self.recv()
            assert frame is not None and frame.command != "ERROR", frame
            if frame.command == "RECEIPT" and frame["receipt-id"] == receipt:
                self.kept = before + self.kept
                return
            before.append(frame)

    def subscribe(self, id, destination, **headers):
        self.call("SUBSCRIBE", id=id, destination=destination, **headers)

    def publish(self, destination, body=b"", **headers):
        self.call("SEND", body, destination=destination, **headers)

    def messages(self, count):
        """The bodies of the next messages."""
        return [self.expect("MESSAGE").body for _ in range(count)]

    def expect_quiet(self):
        """Asserts that no frame precedes a receipt.

        The client's own node responds, so to rule out a delivery, first read the queue's count."""
        transaction = f"quiet-{self.receipts}"
        self.call("BEGIN", transaction=transaction)
        self.call("ABORT", transaction=transaction)
        assert not self.kept, self.kept

    def abort(self):
        with contextlib.suppress(OSError):
            self.stream.close()
