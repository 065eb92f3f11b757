"""Publishers, deduplication, and sub-entry batches."""

import time

import pytest
from kit.stream import Publisher
from kit.stream_codec import GZIP, LZ4, SNAPPY, UNCOMPRESSED, ZSTD, Batch, Code

from .checks import assert_usable, numbered, refused


def assert_contents(client, stream, expected):
    """A marker at the end proves that the stream holds nothing else."""
    client.publisher(stream).store(b"end")
    assert client.subscribe(stream).take(len(expected) + 1) == [*expected, b"end"]


def test_each_message_is_confirmed_and_stored_as_it_is(client, other, stream):
    """Statement 10."""
    sent = client.publisher(stream).store(b"", bytes(range(256)), bytes(500_000))
    assert_contents(other, stream, sent)


def test_the_ids_of_an_unnamed_publisher_are_only_echoed(client, stream):
    publisher = client.publisher(stream)
    sent = publisher.store(*numbered(4), ids=[2**64 - 1, 5, 5, 0]) + publisher.store(b"again", ids=[5])
    assert_contents(client, stream, sent)


def test_pipelined_frames_keep_their_order(client, other, stream):
    publishers, sent = [client.publisher(stream), client.publisher(stream, "named")], numbered(1000)
    for number, message in enumerate(sent):
        publishers[number // 7 % 2].send(message)
    for publisher in publishers:
        count = publisher.next_id - 1
        assert publisher.outcomes(count) == [(number + 1, Code.OK) for number in range(count)]
    received = other.subscribe(stream).take(len(sent))
    for turn in 0, 1:
        own = [message for message in sent if int(message) // 7 % 2 == turn]
        assert [message for message in received if int(message) // 7 % 2 == turn] == own


def test_a_frame_may_hold_more_entries_than_a_chunk(client, stream):
    sent = client.publisher(stream).store(*[b"x"] * 66_000)
    assert_contents(client, stream, sent)


def test_an_unknown_publisher_gets_errors(client, stream):
    """Statement 11."""
    deleted = client.publisher(stream)
    deleted.delete()
    for publisher in deleted, Publisher(client, 77):
        publisher.send(b"a", b"b")
        assert sorted(publisher.outcomes(2)) == [(1, Code.NO_PUBLISHER), (2, Code.NO_PUBLISHER)]
        with refused(Code.NO_PUBLISHER):
            publisher.delete()
    assert_contents(client, stream, [])


def test_ids_and_references_are_unique_on_a_connection(client, other, stream, name):
    """Statement 12."""
    first = client.publisher(stream, "p", id=9)
    for reference, number in ("other", 9), ("p", 10), ("x" * 256, 10):
        with refused(Code.PRECONDITION_FAILED):
            client.publisher(stream, reference, id=number)
    client.publisher(stream, "x" * 255).store(b"a")
    client.publisher(client.create(name()), "p")
    other.publisher(stream, "p")
    first.delete()
    client.publisher(stream, "p", id=9).store(b"b")


def test_a_connection_has_at_most_256_publishers(client, stream):
    """Statement 37."""
    publishers = [client.publisher(stream) for _ in range(256)]
    with refused(Code.PRECONDITION_FAILED):
        client.publisher(stream, id=0)
    publishers[-1].store(b"a")


class TestDeduplication:
    @pytest.mark.parametrize("frames", ["one frame", "five frames"])
    def test_a_lower_id_is_confirmed_and_dropped(self, client, other, stream, frames):
        """Statement 13."""
        publisher, ids = client.publisher(stream, "p"), [1, 2, 3, 10, 4]
        for group in [ids] if frames == "one frame" else [[number] for number in ids]:
            publisher.send(*(b"%d" % number for number in group), ids=group)
        assert sorted(publisher.outcomes(5)) == [(number, Code.OK) for number in sorted(ids)]
        assert other.sequence("p", stream) == 10
        assert_contents(other, stream, [b"1", b"2", b"3", b"10"])

    def test_a_new_reference_has_sequence_0_and_may_use_that_id(self, client, stream):
        """Statement 15."""
        assert client.sequence("p", stream) == 0
        publisher = client.publisher(stream, "p")
        publisher.store(b"first", ids=[0])
        publisher.store(b"duplicate", ids=[0])
        assert_contents(client, stream, [b"first"])

    def test_a_partly_repeated_frame_adds_only_its_new_messages(self, client, other, stream):
        client.publisher(stream, "p").store(*numbered(5, start=1))
        other.publisher(stream, "p").store(*numbered(5, start=3), ids=range(3, 8))
        assert client.sequence("p", stream) == 7
        assert client.subscribe(stream).records(7) == list(enumerate(numbered(7, start=1)))

    def test_a_producer_keeps_its_order_through_two_nodes(self, client, other, stream):
        """After a reconnect, the old node may still forward frames. An ID that is overtaken is dropped."""
        publishers, count = [client.publisher(stream, "p"), other.publisher(stream, "p")], 1000
        for number in range(1, count + 1):
            publishers[number % 2].send(b"%d" % number, ids=[number])
            # Without a pause, each node would merge its frames into a few chunks.
            time.sleep(0.0003)
        for publisher in publishers:
            assert {code for _, code in publisher.outcomes(count // 2)} == {Code.OK}
        assert client.sequence("p", stream) == count
        client.publisher(stream).store(b"end")
        subscription = client.subscribe(stream, credit=100)
        stored = [int(data) for [data] in iter(lambda: subscription.take(1), [b"end"])]
        assert stored == sorted(set(stored)) and stored[-1] == count

    def test_sequences_belong_to_a_reference_and_a_stream(self, client, stream, name):
        second = client.create(name())
        client.publisher(stream, "p").store(b"a", ids=[100])
        client.publisher(stream, "q").store(b"b")
        client.publisher(second, "p").store(b"c")
        assert_contents(client, stream, [b"a", b"b"])
        assert_contents(client, second, [b"c"])

    def test_a_batch_is_deduplicated_as_a_whole(self, client, stream):
        publisher, batch = client.publisher(stream, "p"), Batch.of(numbered(3), GZIP)
        publisher.store(batch, ids=[1])
        publisher.store(batch, b"new", ids=[1, 2])
        assert_contents(client, stream, [*numbered(3), b"new"])

    @pytest.mark.warren_only("RabbitMQ keeps 255 references")
    def test_a_stream_remembers_many_references(self, client, other, stream):
        publishers = []
        for number in range(300):
            connection = (client, other)[number % 2]
            publishers.append(connection.publisher(stream, f"p{number}"))
            publishers[-1].send(b"a", ids=[number + 1])
        assert {publisher.outcomes(1)[0][1] for publisher in publishers} == {Code.OK}
        assert [client.sequence(f"p{number}", stream) for number in (0, 1, 299)] == [1, 2, 300]


class TestBatches:
    @pytest.mark.parametrize("compression", [UNCOMPRESSED, GZIP])
    def test_a_batch_has_one_confirm_and_an_offset_for_each_message(self, client, other, stream, compression):
        """Statement 27."""
        publisher = client.publisher(stream)
        publisher.store(Batch.of(numbered(100), compression))
        publisher.store(b"100")
        assert other.subscribe(stream).records(101) == list(enumerate(numbered(101)))
        assert publisher.results == client.inbox == []

    @pytest.mark.parametrize("compression", [GZIP, SNAPPY, LZ4, ZSTD])
    def test_compressed_data_is_passed_through_unread(self, client, other, stream, compression):
        batch = Batch(compression, 3, 100, b"does not unpack")
        client.publisher(stream).store(batch)
        assert other.subscribe(stream).chunk().entries == [batch]

    @pytest.mark.parametrize(
        "batch",
        [
            Batch(GZIP, 1, 65 << 20, b"x"),
            Batch(GZIP, 0, 8, b"x"),
            Batch(GZIP, 3, 11, b"x"),
            Batch(5, 1, 8, b"x"),
        ],
        ids=["65 MiB", "no records", "too many records", "unknown compression"],
    )
    def test_an_invalid_batch_fails_the_rest_of_its_frame(self, client, stream, batch):
        """Statement 28."""
        publisher = client.publisher(stream)
        publisher.send(b"before", batch, b"after")
        failed = Code.PRECONDITION_FAILED
        assert sorted(publisher.outcomes(3)) == [(1, Code.OK), (2, failed), (3, failed)]
        assert_usable(client)
        assert_contents(client, stream, [b"before"])
