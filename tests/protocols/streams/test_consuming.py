"""Subscriptions: offsets, credit, chunks, filters, and stored offsets."""

import time

import pytest
from kit.stream import Subscription
from kit.stream_codec import FIRST, LAST, NEXT, Code, Key, Since

from .checks import assert_usable, numbered, refused, stored_offset, wait_for_offset


@pytest.fixture
def publisher(client, stream):
    return client.publisher(stream)


@pytest.fixture
def chunks(client, stream, publisher):
    """Stores three chunks of five messages, with distinct timestamps."""
    for start in 0, 5, 10:
        publisher.store(*numbered(5, start))
        time.sleep(0.01)
    subscription = client.subscribe(stream)
    stored = [subscription.chunk() for _ in range(3)]
    subscription.unsubscribe()
    return stored


def test_chunks_have_consecutive_offsets_and_rising_timestamps(chunks):
    """Statement 16. The client verifies the checksums."""
    assert [chunk.offset for chunk in chunks] == [0, 5, 10]
    assert [record for chunk in chunks for record in chunk.records()] == list(enumerate(numbered(15)))
    assert time.time() - 600 < chunks[0].timestamp / 1000 < time.time()
    assert chunks[0].timestamp < chunks[1].timestamp < chunks[2].timestamp


def test_each_offset_type_selects_a_chunk(other, stream, publisher, chunks):
    """Statements 17 to 20."""
    times = [chunk.timestamp for chunk in chunks]
    cases = [
        (FIRST, 0),
        (LAST, 10),
        (NEXT, 15),
        (0, 0),
        (4, 0),
        (5, 5),
        (7, 5),
        (14, 10),
        (15, 15),
        (1000, 15),
    ]
    cases += [(Since(0), 0), (Since(times[0] + 1), 5), (Since(times[1]), 5), (Since(times[2] + 10**7), 15)]
    assert [(offset, other.resolve(stream, offset)) for offset, _ in cases] == cases
    subscriptions = [(offset, other.subscribe(stream, offset)) for offset, _ in cases]
    publisher.store(b"new")
    assert [(offset, subscription.chunk().offset) for offset, subscription in subscriptions] == cases


def test_any_offset_of_an_empty_stream_is_its_first_message(other, stream, publisher):
    offsets = FIRST, LAST, NEXT, 0, 1000, Since(0)
    assert [other.resolve(stream, offset) for offset in offsets] == [0] * 6
    subscriptions = [other.subscribe(stream, offset) for offset in offsets]
    publisher.store(b"new")
    assert [subscription.records(1) for subscription in subscriptions] == [[(0, b"new")]] * 6


def test_a_confirmed_message_precedes_next_on_every_node(connect, nodes, stream, publisher):
    readers = [connect(node) for node in nodes]
    for number in range(0, 20, 2):
        publisher.store(b"old")
        subscriptions = [reader.subscribe(stream, NEXT) for reader in readers]
        publisher.store(b"new")
        assert [one.records(1) for one in subscriptions] == [[(number + 1, b"new")]] * len(nodes)


def test_the_response_to_subscribe_precedes_deliveries(other, stream, chunks):
    subscription = other.subscribe(stream)
    assert other.inbox == []
    assert subscription.chunk().offset == 0


@pytest.mark.parametrize("credit", [0, 1])
def test_one_credit_allows_one_chunk(other, stream, chunks, credit):
    """Statement 21."""
    subscription = other.subscribe(stream, credit=credit)
    assert [subscription.chunk().offset for _ in range(credit)] == [0][:credit]
    subscription.expect_no_delivery()
    subscription.credit(1)
    assert subscription.chunk().offset == 5 * credit
    subscription.expect_no_delivery()


@pytest.mark.warren_only("RabbitMQ resumes only above half of the initial credit")
def test_credit_is_used_down_to_zero(other, stream, publisher):
    subscription = other.subscribe(stream, credit=10)
    for message in numbered(10):
        assert publisher.store(message) == subscription.chunk().messages()
    publisher.store(b"beyond the credit")
    subscription.expect_no_delivery()


@pytest.mark.warren_only("RabbitMQ splits large frames")
def test_a_publish_frame_is_one_chunk_without_a_trailer(client, other, stream):
    sent = client.publisher(stream, "named").store(*numbered(200), filters=["a"] * 200)
    chunk = other.subscribe(stream).chunk()
    assert (chunk.entries, chunk.trailer_size, chunk.bloom_size) == (sent, 0, 0)


@pytest.mark.warren_only("RabbitMQ splits large frames at other points")
def test_a_publish_frame_is_split_at_4096_entries(other, stream, publisher):
    sent = publisher.store(*numbered(4097))
    subscription = other.subscribe(stream)
    assert [subscription.chunk().entries for _ in range(2)] == [sent[:4096], sent[4096:]]


def test_a_subscription_without_credit_does_not_block_others(client, stream, publisher):
    stalled, flowing = client.subscribe(stream, credit=1), client.subscribe(stream, credit=1)
    for message in numbered(20, size=100_000):
        assert publisher.store(message) == flowing.take(1)
    assert stalled.take(20) == numbered(20, size=100_000)


def test_credit_for_an_unknown_subscription_is_refused(client):
    """Statement 22."""
    Subscription(client, 42).credit()
    response = client.expect(Key.CREDIT)
    assert (response.is_response, response.code, response.id) == (True, Code.NO_SUBSCRIPTION, 42)
    assert_usable(client)


def test_a_subscription_id_is_in_use_until_unsubscribe(client, stream, publisher):
    """Statement 23."""
    subscription = client.subscribe(stream, id=7, properties={"identifier": "a", "unknown": "b"})
    with refused(Code.SUBSCRIPTION_EXISTS):
        client.subscribe(stream, id=7)
    subscription.unsubscribe()
    with refused(Code.NO_SUBSCRIPTION):
        subscription.unsubscribe()
    publisher.store(b"a")
    subscription.expect_no_delivery()
    assert client.subscribe(stream, id=7).take(1) == [b"a"]


def test_a_reused_id_gets_nothing_from_the_earlier_subscription(client, other, stream, publisher, name):
    for _ in range(20):
        publisher.store(*numbered(5, size=20_000))
    second = client.create(name())
    client.publisher(second).store(b"second")
    for _ in range(5):
        other.subscribe(stream, credit=100, id=0).unsubscribe()
        other.inbox.clear()
        subscription = other.subscribe(second, id=0)
        assert subscription.chunk().messages() == [b"second"]
        subscription.unsubscribe()


def test_a_connection_can_have_256_subscriptions(client, stream, publisher):
    subscriptions = [client.subscribe(stream) for _ in range(256)]
    publisher.store(b"a")
    assert [one.chunk().messages() for one in subscriptions] == [[b"a"]] * 256


@pytest.mark.parametrize("versions, committed", [(None, None), ((8, 1, 1), None), ((8, 1, 2), 10)])
def test_deliver_has_version_2_only_on_request(other, stream, chunks, versions, committed):
    """Statement 26."""
    if versions:
        other.exchange_versions(versions)
    subscription = other.subscribe(stream)
    assert [subscription.chunk() for _ in chunks][-1].committed == committed


class TestFilters:
    @pytest.fixture
    def matching(self, other, stream, publisher):
        """Returns a function that lists the messages that a filter passes, up to a marker."""

        def read(*values, **properties):
            properties |= {f"filter.{index}": value for index, value in enumerate([*values, "end"])}
            subscription, received = other.subscribe(stream, properties=properties), []
            publisher.store(b"end", filters=["end"])
            while (message := subscription.take(1)[0]) != b"end":
                received.append(message)
            return received

        return read

    @pytest.fixture
    def thousands(self, publisher):
        for value in "A", None, "B":
            for _ in range(10):
                publisher.store(*[(value or "-").encode()] * 100, filters=[value] * 100)

    def test_a_filter_selects_chunks(self, matching, thousands):
        """Statement 30."""
        assert matching("A", "B") == [b"A"] * 1000 + [b"B"] * 1000
        assert matching("B") == [b"B"] * 1000
        assert matching("other") == []

    def test_match_unfiltered_adds_messages_without_a_value(self, matching, thousands):
        """Statement 31."""
        assert len(matching("A", "B", **{"match-unfiltered": "true"})) == 3000
        assert matching("B", **{"match-unfiltered": "true"}) == [b"-"] * 1000 + [b"B"] * 1000

    def test_empty_values_and_version_1_are_unfiltered(self, matching, publisher):
        sent = publisher.store(b"empty", filters=[""]) + publisher.store(b"version 1")
        publisher.store(b"x", filters=["x"])
        assert matching(**{"match-unfiltered": "true"}) == sent

    def test_a_chunk_with_one_match_is_delivered_whole(self, matching, publisher):
        sent = publisher.store(b"a", b"b", b"none", filters=["a", "b", None])
        assert matching("b") == sent

    def test_skipped_chunks_use_no_credit_and_keep_their_offsets(self, other, stream, thousands):
        chunk = other.subscribe(stream, credit=1, properties={"filter.0": "B"}).chunk()
        assert chunk.records()[0] == (2000, b"B")


class TestStoredOffsets:
    def test_a_stored_offset_is_visible_at_once(self, client, other, stream, chunks):
        """Statement 24. Any value is kept, also a lower one or one beyond the end."""
        for offset in 7, 3, 0, 1000:
            client.store_offset("c", stream, offset)
            assert client.query_offset("c", stream) == offset
        wait_for_offset(other, "c", stream, 1000)

    def test_an_offset_belongs_to_a_reference_and_a_stream(self, client, stream, name, chunks):
        """Statement 25."""
        client.store_offset("c", stream, 7)
        assert client.query_offset("c", stream) == 7
        with refused(Code.NO_OFFSET):
            client.query_offset("unknown", stream)
        assert stored_offset(client, "c", client.create(name())) is None
        assert client.sequence("c", stream) == 0

    @pytest.mark.warren_only("Warren refuses a name that it cannot store")
    def test_querying_a_name_that_is_too_long_is_refused(self, client, stream):
        for reference in "c" * 255, "c" * 256:
            client.store_offset(reference, stream, 7)
        assert client.query_offset("c" * 255, stream) == 7
        with refused(Code.PRECONDITION_FAILED):
            client.query_offset("c" * 256, stream)

    def test_storing_for_a_missing_stream_is_ignored(self, client, name):
        client.store_offset("c", name(), 1)
        assert_usable(client)
        assert client.inbox == []

    @pytest.mark.warren_only("RabbitMQ gives a stored offset an offset of its own")
    def test_storing_an_offset_leaves_no_gap(self, client, stream, publisher, chunks):
        client.store_offset("c", stream, 7)
        assert client.query_offset("c", stream) == 7
        publisher.store(b"next")
        assert client.subscribe(stream, LAST).records(1) == [(15, b"next")]
