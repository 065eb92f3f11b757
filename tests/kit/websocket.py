"""A WebSocket as a socket: each `sendall` is a message, `recv` gives the next message's payload."""

import base64
import os
import socket
import struct

TEXT, BINARY, CLOSE, PING, PONG = 1, 2, 8, 9, 10
TIMEOUT_S = 20.0


class Refused(Exception):
    """The answer was not 101. `args[0]` is its status, `args[1]` its headers."""


class WebSocket:
    """Opened by its constructor. `protocol` is what the server has chosen."""

    def __init__(
        self, port, path="/ws", protocols=(), origin=None, kind=TEXT, wrap=lambda plain: plain, headers=()
    ):
        self.kind, self.input, self.close_code, self.kinds = kind, b"", None, []
        self.plain = wrap(socket.create_connection(("127.0.0.1", port), TIMEOUT_S))
        lines = [
            f"GET {path} HTTP/1.1",
            f"Host: 127.0.0.1:{port}",
            "Connection: Upgrade",
            "Upgrade: websocket",
            "Sec-WebSocket-Version: 13",
            f"Sec-WebSocket-Key: {base64.b64encode(os.urandom(16)).decode()}",
            *headers,
        ]
        if protocols:
            lines.append("Sec-WebSocket-Protocol: " + ", ".join(protocols))
        if origin:
            lines.append(f"Origin: {origin}")
        self.plain.sendall("\r\n".join([*lines, "", ""]).encode())
        while b"\r\n\r\n" not in self.input:
            self._fill()
        head, self.input = self.input.split(b"\r\n\r\n", 1)
        status, *fields = head.decode().split("\r\n")
        headers = {key.lower(): value for key, value in (field.split(": ", 1) for field in fields)}
        if status.split()[1] != "101":
            self.plain.close()
            raise Refused(int(status.split()[1]), headers)
        self.protocol = headers.get("sec-websocket-protocol")

    def _fill(self):
        octets = self.plain.recv(65536)
        if not octets:
            raise ConnectionResetError("closed without a close frame")
        self.input += octets

    def _take(self, count):
        while len(self.input) < count:
            self._fill()
        taken, self.input = self.input[:count], self.input[count:]
        return taken

    def frame(self, opcode, payload, last=True):
        """Sends one frame."""
        length = len(payload)
        if length < 126:
            head = struct.pack("!BB", opcode | last << 7, length | 0x80)
        elif length < 65536:
            head = struct.pack("!BBH", opcode | last << 7, 126 | 0x80, length)
        else:
            head = struct.pack("!BBQ", opcode | last << 7, 127 | 0x80, length)
        mask = os.urandom(4)
        masked = bytes(octet ^ mask[at % 4] for at, octet in enumerate(payload))
        self.plain.sendall(head + mask + masked)

    def sendall(self, octets):
        self.frame(self.kind, octets)

    def recv(self, _most=None):
        """The payload of the next message; nothing after the server's close frame, whose code is kept."""
        while self.close_code is None:
            first, length = self._take(2)
            if length > 125:
                length = int.from_bytes(self._take(2 if length == 126 else 8), "big")
            opcode, payload = first & 15, self._take(length)
            if opcode == CLOSE:
                self.close_code = int.from_bytes(payload[:2], "big")
            elif opcode == PING:
                self.frame(PONG, payload)
            elif opcode in (TEXT, BINARY):
                self.kinds.append(opcode)
                return payload
        return b""

    def settimeout(self, seconds):
        self.plain.settimeout(seconds)

    def close(self):
        self.plain.close()
