"""A STOMP load."""

import socket

from kit import stomp

from .window import Load, Window

BODY_BYTES, WINDOW, PREFETCH = 1024, 1000, 500


def load(port: int) -> Load:
    """One publisher with a receipt for each message, and one consumer that acks each, on a quorum queue."""
    queue = {"destination": "/queue/bench-stomp", "x_queue_type": "quorum"}
    publisher, consumer = (stomp.Client.tcp(port).login(host="/") for _ in range(2))
    consumer.subscribe("1", **queue, ack="client-individual", prefetch_count=PREFETCH)
    send = stomp.encode("SEND", b"x" * BODY_BYTES, **queue, persistent="true", receipt="r")
    confirmed = delivered = 0

    def frames(client: stomp.Client, command: bytes) -> list[bytes]:
        # The test client's parser is too slow for a benchmark.
        if not (received := client.stream.recv(1 << 18)):
            raise ConnectionError("the broker closed a STOMP connection")
        complete: list[bytes]
        *complete, client.input = (client.input + received).split(b"\0")
        for frame in complete:
            if not frame.lstrip().startswith(command):
                raise ConnectionError(f"unexpected STOMP frame: {frame[:200]!r}")
        return complete

    def on_receipts() -> None:
        nonlocal confirmed
        confirmed += len(frames(publisher, b"RECEIPT"))
        window.refill(confirmed, delivered)

    def on_messages() -> None:
        nonlocal delivered
        ids = [frame.split(b"\nack:", 1)[1].split(b"\n", 1)[0] for frame in frames(consumer, b"MESSAGE")]
        consumer.raw(b"".join(b"ACK\nid:%s\n\n\0" % one for one in ids))
        delivered += len(ids)
        window.refill(confirmed, delivered)

    for client in (publisher, consumer):
        client.stream.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    window = Window(WINDOW, lambda count: publisher.raw(send * count))
    return {publisher.stream: on_receipts, consumer.stream: on_messages}, lambda: delivered
