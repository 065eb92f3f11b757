"""Runs MQTT, STOMP and stream loads against three Warren nodes, and then against three RabbitMQ nodes."""

import selectors
import socket
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "tests"))

import mqtt
import streams
from kit import stomp  # type: ignore[import-not-found]
from kit.cluster import find_binary  # type: ignore[import-not-found]
from streams_brokers import rabbitmq, warren

MQTT_PORT, STOMP_PORT = 11883, 11613
BODY_BYTES, WARMUP_S = 1024, 1
MQTT_CLIENTS, MQTT_WINDOW = 10, 100
STOMP_WINDOW, STOMP_PREFETCH = 1000, 500
STREAM_FIGURES = ("messages/s", "broker CPU per message", ": p99", "synced write rate")

# Each socket's callback, and a function that returns the number of messages delivered so far.
Load = tuple[dict[socket.socket, Callable[[], None]], Callable[[], int]]


class Window:
    """Limits the messages that are unconfirmed or undelivered, so that no backlog distorts the figures."""

    def __init__(self, size: int, send: Callable[[int], None]) -> None:
        self.size, self.send, self.sent = size, send, 0
        self.refill(0, 0)

    def refill(self, confirmed: int, delivered: int) -> None:
        count = min(confirmed, delivered) + self.size - self.sent
        self.sent += count
        self.send(count)


class MqttPair:
    """A QoS 1 publisher with its own topic, and a subscriber with a persistent session."""

    def __init__(self, number: int) -> None:
        address, login, topic = ("127.0.0.1", MQTT_PORT), (b"guest", b"guest"), b"bench/%d" % number
        self.subscriber = mqtt.Subscriber(mqtt.connect(address, b"s%d" % number, *login, lasts=True), topic)
        client = mqtt.connect(address, b"p%d" % number, *login)
        self.publisher = mqtt.Publisher(client, topic, MQTT_WINDOW, BODY_BYTES)
        self.window = Window(MQTT_WINDOW, self.publisher.send)

    def on_acks(self) -> None:
        self.publisher.read_acks()
        self.window.refill(self.publisher.acked, self.subscriber.delivered)

    def on_messages(self) -> None:
        self.subscriber.on_read()
        self.window.refill(self.publisher.acked, self.subscriber.delivered)


def mqtt_load() -> Load:
    pairs = [MqttPair(number) for number in range(MQTT_CLIENTS)]
    callbacks = {pair.publisher.client: pair.on_acks for pair in pairs}
    callbacks |= {pair.subscriber.client: pair.on_messages for pair in pairs}
    return callbacks, lambda: sum(pair.subscriber.delivered for pair in pairs)


def stomp_load() -> Load:
    """One publisher with a receipt for each message, and one consumer that acks each, on a quorum queue."""
    queue = {"destination": "/queue/bench-stomp", "x_queue_type": "quorum"}
    publisher, consumer = (stomp.Client.tcp(STOMP_PORT).login(host="/") for _ in range(2))
    consumer.subscribe("1", **queue, ack="client-individual", prefetch_count=STOMP_PREFETCH)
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
    window = Window(STOMP_WINDOW, lambda count: publisher.raw(send * count))
    return {publisher.stream: on_receipts, consumer.stream: on_messages}, lambda: delivered


def drive(title: str, load: Load, pids: list[int], seconds: float) -> dict[str, streams.Figure]:
    callbacks, delivered = load

    def sample_after(duration_s: float) -> tuple[float, float, float, int]:
        deadline = time.monotonic() + duration_s
        while time.monotonic() < deadline:
            for key, _ in selector.select(0.1):
                key.data()
        broker_cpu_s = sum(time.clock_gettime(~pid << 3 | 2) for pid in pids)
        return time.monotonic(), broker_cpu_s, time.process_time(), delivered()

    with ExitStack() as stack:
        selector = stack.enter_context(selectors.DefaultSelector())
        for connection, callback in callbacks.items():
            selector.register(stack.enter_context(connection), selectors.EVENT_READ, callback)
        before, after = sample_after(WARMUP_S), sample_after(seconds)
    elapsed_s, broker_s, client_s, count = (end - start for start, end in zip(before, after, strict=True))
    if not count:
        raise ConnectionError(f"{title}: no message was delivered")
    return {
        f"{title}: messages/s": streams.Figure(count / elapsed_s, "{:,.0f}"),
        f"{title}: broker CPU per message": streams.Figure(broker_s * 1e6 / count, "{:,.0f} µs"),
        f"{title}: client CPU per message": streams.Figure(client_s * 1e6 / count, "{:,.0f} µs"),
    }


def stream_publishing(name: str, seconds: float, disk_gb: float) -> dict[str, float]:
    """Starts the broker, and returns the throughput and the duration of publishing 1 KiB to a stream."""
    binary = find_binary()
    # The first tenth of the run is its warm-up.
    arguments = f"--loads publish --sizes 1024 --seconds {seconds / 0.9} --disk-gb {disk_gb}"
    with tempfile.TemporaryDirectory() as scratch:
        with warren(binary, Path(scratch)) if name == "warren" else rabbitmq(Path(scratch)) as broker:
            figures = streams.Comparison(binary, streams.parse_options(arguments.split()), broker).run()
    rows = {"rate": "messages/s", "seconds": "duration after the warm-up"}
    return {key: figures[f"Publish, 1 KiB: {row}"].value for key, row in rows.items()}


def measure(name: str, seconds: float) -> Iterator[dict[str, streams.Figure]]:
    """Starts the broker, `warren` or `rabbitmq`, and yields the figures of each protocol."""
    binary = find_binary()
    with tempfile.TemporaryDirectory() as scratch:
        directory = Path(scratch)
        if name == "warren":
            listeners = f"--mqtt-listen 127.0.0.1:{MQTT_PORT} --stomp-listen 127.0.0.1:{STOMP_PORT}"
            cluster = warren(binary, directory, *listeners.split())
        else:
            ports = {"RABBITMQ_FIRST_MQTT_PORT": str(MQTT_PORT), "RABBITMQ_FIRST_STOMP_PORT": str(STOMP_PORT)}
            cluster = rabbitmq(directory, **ports)
        with cluster as broker:
            yield drive("STOMP, 1 KiB", stomp_load(), broker.pids, seconds)
            yield drive("MQTT QoS 1, 1 KiB", mqtt_load(), broker.pids, seconds)
            # The streams come last, because the disk is slower for some time after their writes.
            options = streams.parse_options(["--seconds", str(seconds), "--disk-gb", "10"])
            figures = streams.Comparison(binary, options, broker).run()
            yield {
                f"Stream {row[0].lower()}{row[1:]}": figures[row]
                for row in figures
                if row.endswith(STREAM_FIGURES)
            }
