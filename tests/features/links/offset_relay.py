"""Makes Warren's queues ignore a stream offset over AMQP 1.0, as RabbitMQ's do."""

import contextlib
import socket
import struct

from kit.amqp10_codec import Reader, encode
from kit.relay import Relay


class OffsetIgnoringRelay(Relay):
    """Removes a source's filters from each attach, and echoes them in the response."""

    def __init__(self, target):
        # Both are keyed by the client's socket.
        self.filters, self.transfers = {}, {}
        super().__init__(target)

    def tail_readers(self):
        """The number of transfers to each consumer that has asked for the offset `last`."""
        return [
            self.transfers.get(client, 0)
            for client, filters in list(self.filters.items())
            if "last" in [one.value for one in filters.values()]
        ]

    def copy(self, source, destination):
        with contextlib.suppress(OSError), source.makefile("rb") as frames:
            while len(header := frames.read(8)) == 8:
                if header.startswith(b"AMQP"):
                    destination.sendall(header)
                    continue
                body = frames.read(struct.unpack(">I", header[:4])[0] - 8)
                body = body and self.rewrite(body, source, destination)
                destination.sendall(struct.pack(">I", len(body) + 8) + header[4:] + body)
        with contextlib.suppress(OSError):
            destination.shutdown(socket.SHUT_WR)

    def rewrite(self, body, source, destination):
        frame = Reader(body).value()
        if frame.kind == "transfer":
            self.transfers[destination] = self.transfers.get(destination, 0) + 1
        if frame.kind != "attach" or not frame.source:
            return body
        if destination in self.filters:
            frame.source.fields["filter"] = self.filters[destination]
        elif frame.source.filter:
            self.filters[source] = frame.source.fields.pop("filter")
        return encode(frame)
