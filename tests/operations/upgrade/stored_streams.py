"""Streams in segment files and in the log: stored in a node, and checked by a later build over the stream
protocol and AMQP 0-9-1."""

import contextlib
import itertools
from collections.abc import Iterator
from typing import Any

from kit import stream
from kit.amqp10_codec import Message, message
from kit.cluster import Node
from kit.stream_codec import FIRST, GZIP, Batch
from kit.wait import eventually

from . import stored
from .stored import Finding, connect, durable

MIXED, TRIMMED = "stream-mixed", "stream-trimmed"
PRODUCER = "importer"
# Each half of MIXED has two messages of every kind. The first half is in a segment, the second in the log.
HALVES = ("segment", "log")
KINDS = ("plain", "batch", "gzip", "red", "blue", "amqp")
BODIES = [f"{half}-{kind}-{number}".encode() for half in HALVES for kind in KINDS for number in range(2)]
# The offsets that each half stores. The second half overwrites one of the first.
STORED_OFFSETS = {"segment": {"early": 3, "moved": 4}, "log": {"moved": 15, "late": 20}}
LAST_PUBLISHING_IDS = {"segment": 108, "log": 208}
# TRIMMED gets chunks of one message, and its size limit keeps the last ten. The chunks in the log move its
# head to the middle of the segment.
TRIMMED_BODIES = [f"{number:02}".encode() * 500 for number in range(35)]
TRIMMED_MAX_BYTES, RETAINED = 10_900, 10
TRIMMED_OFFSETS = {"segment": range(30), "log": range(30, 35)}


def client_of(node: Node) -> stream.Connection:
    return stream.Connection(("127.0.0.1", node.stream_port)).login()


def publisher_of(client: stream.Connection, name: str, reference: str = "") -> stream.Publisher:
    """Retries, because a node refuses publishers until the cluster has recorded its release."""

    def declare() -> stream.Publisher | None:
        with contextlib.suppress(stream.Refused):
            return client.publisher(name, reference)
        return None

    return eventually(declare, f"a publisher is declared on '{name}'")


def fill(node: Node) -> None:
    """Stores the part that the next checkpoint moves to segment files."""
    with client_of(node) as client:
        client.create(MIXED)
        client.create(TRIMMED, max_length_bytes=TRIMMED_MAX_BYTES)
    fill_half(node, "segment")


def fill_log(node: Node) -> None:
    """Stores the part that stays in the log. The node must have been restarted since `fill`."""
    fill_half(node, "log")


def halves_in_segments(node: Node) -> list[str]:
    data = b"".join(path.read_bytes() for path in node.data_path.glob("**/streams/*/*"))
    return [half for half in HALVES if f"{half}-plain-0".encode() in data]


def fill_half(node: Node, half: str) -> None:
    bodies = {kind: [f"{half}-{kind}-{number}".encode() for number in range(2)] for kind in KINDS}
    encoded = {kind: [message(body) for body in pair] for kind, pair in bodies.items()}
    with client_of(node) as client:
        publisher = publisher_of(client, TRIMMED)
        for offset in TRIMMED_OFFSETS[half]:
            publisher.store(message(TRIMMED_BODIES[offset]))
        head = TRIMMED_OFFSETS[half].stop - RETAINED
        eventually(lambda: client.stats(TRIMMED)["first_chunk_id"] == head, "the stream is trimmed")

        publisher = publisher_of(client, MIXED, PRODUCER)
        publisher.next_id = LAST_PUBLISHING_IDS[half] - 7
        publisher.store(*encoded["plain"])
        publisher.store(Batch.of(encoded["batch"]), Batch.of(encoded["gzip"], GZIP))
        for colour in ("red", "blue"):
            publisher.store(*encoded[colour], filters=[colour] * 2)
        for name, offset in STORED_OFFSETS[half].items():
            client.store_offset(name, MIXED, offset)
            assert client.query_offset(name, MIXED) == offset
    # The confirms also prove that the stored offsets, which precede them in the log, are on disk.
    publish_over_amqp(node, MIXED, bodies["amqp"])


def publish_over_amqp(node: Node, name: str, bodies: list[bytes]) -> None:
    with connect(node) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        for number, body in enumerate(bodies):
            channel.basic_publish("", name, body, durable(number), mandatory=True)


def inspect(node: Node) -> Iterator[Finding]:
    """Checks everything that `fill` and `fill_log` stored, and appends one message."""
    expected = list(enumerate(BODIES))
    with client_of(node) as client:
        publisher = publisher_of(client, MIXED, PRODUCER)
        seen: Any = read(node, MIXED, len(BODIES))
        yield f"{MIXED}: messages and offsets", seen == expected, seen
        seen = read_over_amqp(node, MIXED, len(BODIES))
        yield f"{MIXED}: messages and offsets in AMQP 0-9-1", seen == expected, seen
        blue = [(offset, body) for offset, body in expected if b"blue" in body]
        seen = read(node, MIXED, len(blue), properties={"filter.0": "blue"})
        yield f"{MIXED}: filter values", seen == blue, seen
        chunk = client.subscribe(MIXED, BODIES.index(b"segment-gzip-0"), credit=1).chunk()
        seen = [(entry.compression, entry.count) for entry in chunk.entries]
        yield f"{MIXED}: batches are still packed", seen == [(0, 2), (GZIP, 2)], seen

        offsets = STORED_OFFSETS["segment"] | STORED_OFFSETS["log"]
        seen = {name: client.query_offset(name, MIXED) for name in offsets}
        yield f"{MIXED}: stored offsets", seen == offsets, seen
        last_id = LAST_PUBLISHING_IDS["log"]
        seen = client.sequence(PRODUCER, MIXED)
        yield f"{MIXED}: the producer's sequence", seen == last_id, seen
        publisher.store(message(b"duplicate"), message(b"next"), ids=[last_id, last_id + 1])
        seen = read(node, MIXED, len(BODIES) + 1)[len(BODIES) :]
        yield f"{MIXED}: deduplication and the next offset", seen == [(len(BODIES), b"next")], seen

    retained = list(enumerate(TRIMMED_BODIES))[-RETAINED:]
    seen = read(node, TRIMMED, RETAINED)
    yield f"{TRIMMED}: starts at its trimmed head", seen == retained, [offset for offset, _ in seen]


def read(node: Node, name: str, count: int, **options: Any) -> list[tuple[int, bytes]]:
    """The offsets and bodies of a stream's first messages. Returns fewer if some are missing."""
    records = []
    with client_of(node) as client, contextlib.suppress(stream.Refused, TimeoutError):
        subscription = client.subscribe(name, FIRST, **options)
        while len(records) < count:
            records += subscription.records(1)
    return [(offset, Message.decode(payload).body) for offset, payload in records]


def read_over_amqp(node: Node, name: str, count: int) -> list[tuple[int, bytes]]:
    with connect(node) as connection:
        channel = connection.channel()
        channel.basic_qos(prefetch_count=count)
        deliveries = channel.consume(
            name, arguments={"x-stream-offset": "first"}, inactivity_timeout=stored.PATIENCE_S
        )
        received = itertools.takewhile(lambda delivery: delivery[0], itertools.islice(deliveries, count))
        return [(properties.headers["x-stream-offset"], body) for _, properties, body in received]
