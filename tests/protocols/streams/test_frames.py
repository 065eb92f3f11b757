"""Size limits and malformed frames."""

import struct

import pytest
from kit.stream import Closed
from kit.stream_codec import Batch, Code, Key, blob, entry, frame, listed, pairs, spec, string

from .checks import assert_usable

NUMBER, HUGE_COUNT = struct.pack(">I", 1), b"\x7f\xff\xff\xff"


def test_frames_are_limited_to_8192_bytes_until_open(raw, client):
    """Statement 5."""
    assert raw().greet(padding="x" * 8000).server_properties
    early = raw()
    early.ask(Key.PEER_PROPERTIES, pairs({"padding": "x" * 9000}))
    assert early.eof() == []
    assert len(client.metadata(*(f"{number:0200}" for number in range(45))).streams) == 45


@pytest.mark.parametrize(
    "data",
    [
        frame(99),
        frame(Key.OPEN, NUMBER, string("/")),
        frame(Key.METADATA, NUMBER, listed([])),
        b"AMQP\0\0\t\1",
    ],
    ids=["unknown key", "open", "metadata", "AMQP header"],
)
def test_a_misplaced_frame_before_login_closes_the_socket(raw, data):
    client = raw()
    client.raw(data)
    assert client.eof() == []


def test_a_request_before_open_has_no_effect(raw, client, name):
    early, stream = raw().greet(), name()
    early.authenticate()
    early.tune()
    with pytest.raises(Closed):
        early.create(stream)
    assert client.metadata(stream).streams[0][1] == Code.NO_STREAM


@pytest.mark.parametrize("offered, limit", [(20000, 20000), (0, 1 << 20), (1 << 30, 1 << 20)])
def test_a_frame_above_the_lower_frame_max_is_refused(connect, stream, offered, limit):
    """Statement 6."""
    client = connect(frame_max=offered)
    publisher = client.publisher(stream)
    publisher.store(bytes(limit - 100))
    publisher.send(bytes(limit + 100))
    assert client.closed() == Code.FRAME_TOO_LARGE


@pytest.mark.parametrize(
    "data",
    [
        frame(99),
        blob(b""),
        frame(Key.DELETE, NUMBER, string("s"), version=9),
        frame(Key.DELETE, NUMBER, b"\0\x10s"),
        frame(Key.CREDIT, b"\0"),
    ],
    ids=["unknown key", "empty", "unknown version", "short string", "short fields"],
)
def test_an_unreadable_frame_closes_the_connection(client, data):
    """Statement 6."""
    client.raw(data)
    assert client.closed() == Code.UNKNOWN_FRAME
    assert client.eof() == []


def test_the_count_of_a_final_list_is_ignored(client, stream):
    assert [one[0] for one in client.request(Key.METADATA, HUGE_COUNT, string(stream)).streams] == [stream]
    publisher = client.publisher(stream)
    client.send(Key.PUBLISH, b"\0", HUGE_COUNT, struct.pack(">Q", 7) + entry(b"a"))
    assert publisher.outcomes(1) == [(7, Code.OK)]


@pytest.mark.warren_only("RabbitMQ's response is unspecified")
@pytest.mark.parametrize(
    "data",
    [
        frame(Key.CREATE_SUPER_STREAM, NUMBER, string("s"), HUGE_COUNT),
        frame(Key.SUBSCRIBE, NUMBER, b"\0", string("s"), b"\0\x09", b"\0\1"),
    ],
    ids=["partitions", "offset type"],
)
def test_an_impossible_count_or_type_closes_only_that_connection(connect, nodes, data):
    client, bystander = connect(nodes[0]), connect(nodes[0])
    client.raw(data)
    assert client.closed() == Code.UNKNOWN_FRAME
    assert_usable(bystander)


@pytest.mark.parametrize(
    "version, rest",
    [(1, struct.pack(">I", 100) + b"short"), (2, string("a") + entry(Batch.of([b"x"])))],
    ids=["truncated entry", "batch in version 2"],
)
def test_a_malformed_publish_ends_the_connection_and_stores_nothing(client, other, stream, version, rest):
    client.publisher(stream)
    client.send(Key.PUBLISH, b"\0", listed([struct.pack(">Q", 1) + rest]), version=version)
    # RabbitMQ sends no Close.
    with pytest.raises(Closed):
        client.expect(Key.PUBLISH_CONFIRM)
    other.publisher(stream).store(b"valid")
    assert other.subscribe(stream).records(1) == [(0, b"valid")]


def test_frames_may_be_split_anywhere(client, stream):
    publisher = client.publisher(stream)
    for byte in frame(Key.PUBLISH, b"\0", listed([struct.pack(">Q", 7) + entry(b"split")])):
        client.raw(bytes([byte]))
    assert publisher.outcomes(1) == [(7, Code.OK)]


def test_subscribe_may_omit_its_properties(client, stream):
    client.request(Key.SUBSCRIBE, b"\0", string(stream), spec("first"), b"\0\1")
    client.publisher(stream).store(b"a")
    assert client.expect(Key.DELIVER).chunk.messages() == [b"a"]
