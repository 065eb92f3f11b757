"""Assertions that several test modules share."""

import contextlib
import urllib.request

import pytest
from kit.stream import Refused
from kit.stream_codec import Code, Key
from kit.wait import eventually


@contextlib.contextmanager
def refused(code):
    """The block must end with a request that fails with this code."""
    with pytest.raises(Refused) as raised:
        yield raised
    assert raised.value.code == code


def assert_usable(connection):
    """Proves that the connection is alive. The server has read all earlier frames when this returns."""
    assert connection.metadata().streams == []


def assert_unavailable(connection, stream):
    update = connection.expect(Key.METADATA_UPDATE)
    assert (update.code, update.stream) == (Code.NOT_AVAILABLE, stream)


def stored_offset(connection, reference, stream):
    """The stored offset, or None."""
    try:
        return connection.query_offset(reference, stream)
    except Refused as error:
        assert error.code == Code.NO_OFFSET
        return None


def wait_for_offset(connection, reference, stream, offset):
    """StoreOffset has no response, so another connection can only poll for its effect."""
    eventually(lambda: stored_offset(connection, reference, stream) == offset, f"offset {offset} is stored")


def numbered(count, start=0, size=0):
    """Distinct messages of at least `size` bytes."""
    return [(b"%d" % number).ljust(size, b".") for number in range(start, start + count)]


def fill(publisher, megabytes, size=10_000):
    """Stores messages that start with their offset, in frames of half a megabyte; returns their number."""
    per_frame = 500_000 // size
    for _ in range(megabytes * 2):
        publisher.store(*numbered(per_frame, publisher.next_id - 1, size))
    return publisher.next_id - 1


def assert_filled(connection, stream, start, end, size=10_000):
    """The stream holds exactly the messages of `fill` from `start` to `end`."""
    assert connection.stats(stream)["committed_offset"] == end - 1
    subscription = connection.subscribe(stream)
    for offset, expected in enumerate(numbered(end - start, start, size), start):
        [(found, data)] = subscription.records(1)
        assert (found, data[:12], data == expected) == (offset, expected[:12], True)
    subscription.unsubscribe()


def segment_bytes(node):
    """The size of the node's stream files."""
    total = 0
    for path in node.data_path.glob("**/streams/*/*"):
        with contextlib.suppress(FileNotFoundError):
            total += path.stat().st_size
    return total


def metrics(node, page=""):
    """The value of each series on a metrics page."""
    with urllib.request.urlopen(f"http://127.0.0.1:{node.metrics_port}/metrics{page}") as response:
        lines = [line.rsplit(" ", 1) for line in response.read().decode().splitlines() if line[0] != "#"]
    return {series: float(value) for series, value in lines}
