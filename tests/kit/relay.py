"""A TCP relay on loopback, for breaking the connections that run through it."""

import contextlib
import socket
import threading


class Relay:
    """Forwards connections from `port` to a target."""

    def __init__(self, target: tuple[str, int]) -> None:
        self.target = target
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.port: int = self.listener.getsockname()[1]
        self.sockets: list[socket.socket] = []
        self.stall_at: bytes | None = None  # the first read with these bytes is discarded
        self.stalled: socket.socket | None = None  # the socket that it was meant for
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self) -> None:
        with contextlib.suppress(OSError):
            while True:
                near, _ = self.listener.accept()
                far = socket.create_connection(self.target)
                self.sockets += [near, far]
                for ends in ((near, far), (far, near)):
                    threading.Thread(target=self.copy, args=ends, daemon=True).start()

    def copy(self, source: socket.socket, destination: socket.socket) -> None:
        with contextlib.suppress(OSError):
            destination.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while data := source.recv(65536):
                if self.stall_at and not self.stalled and self.stall_at in data:
                    self.stalled = destination
                    return
                destination.sendall(data)
        with contextlib.suppress(OSError):
            destination.shutdown(socket.SHUT_RDWR)

    def cut(self, spare: socket.socket | None = None) -> int:
        """Breaks all connections but `spare`, and returns the number of sockets that were still open."""
        sockets, self.sockets, broken = self.sockets, [spare] if spare else [], 0
        for one in (one for one in sockets if one is not spare):
            with contextlib.suppress(OSError), one:
                one.shutdown(socket.SHUT_RDWR)
                broken += 1
        return broken

    def close(self) -> None:
        self.listener.shutdown(socket.SHUT_RDWR)
        self.listener.close()
        self.cut()
