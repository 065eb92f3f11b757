"""Single active consumers. The members of a group connect to different nodes."""

import contextlib

import pytest
from kit.stream_codec import FIRST, NEXT, Code, Key
from kit.wait import eventually

from .checks import numbered, refused


@pytest.fixture
def join(connect):
    """Subscribes to a group on a new connection."""

    def subscribe(stream, group="g", offset=FIRST, super_stream=None, connection=None):
        properties = {"single-active-consumer": "true", "name": group}
        properties |= {"super-stream": super_stream} if super_stream else {}
        return (connection or connect()).subscribe(stream, offset, properties=properties)

    return subscribe


def deactivate(subscription):
    update = subscription.update()
    assert not update.active
    subscription.respond(update)


@pytest.mark.parametrize("ending", ["unsubscribe", "close", "abort"])
def test_the_oldest_waiting_consumer_takes_over_at_its_offset(client, stream, join, ending):
    """Statement 32."""
    publisher = client.publisher(stream)
    first, second, third = join(stream).activate(), join(stream), join(stream)
    assert publisher.store(*numbered(5)) == first.take(5)
    assert publisher.store(*numbered(5, start=5)) == first.take(5)
    second.expect_no_delivery()
    getattr(first if ending == "unsubscribe" else first.connection, ending)()
    assert second.activate(5).records(1) == [(5, b"5")]
    third.expect_no_delivery()
    if ending == "unsubscribe":
        first.expect_no_delivery()


def test_nothing_is_delivered_before_the_response_to_the_update(client, stream, join):
    client.publisher(stream).store(b"a")
    subscription = join(stream)
    assert subscription.connection.inbox == []
    update = subscription.update()
    assert update.active
    subscription.expect_no_delivery()
    subscription.respond(update)
    assert subscription.take(1) == [b"a"]


def test_the_offset_in_the_response_overrides_that_of_subscribe(client, stream, join):
    client.publisher(stream).store(b"old")
    assert join(stream, offset=NEXT).activate(FIRST).take(1) == [b"old"]


def test_a_standby_resolves_next_when_it_is_activated(client, stream, join):
    publisher = client.publisher(stream)
    first, standby = join(stream).activate(), join(stream, offset=NEXT)
    assert publisher.store(*numbered(3)) == first.take(3)
    first.unsubscribe()
    standby.activate()

    def first_chunk():
        """The response has no reply, so a message may be stored before the offset is resolved."""
        publisher.store(b"new")
        with contextlib.suppress(TimeoutError):
            return standby.chunk(timeout_s=0.2)

    assert eventually(first_chunk, "the standby receives a chunk").messages() == [b"new"]


def test_a_consumer_that_leaves_without_responding_is_replaced(stream, join):
    first = join(stream)
    assert first.update().active
    second = join(stream)
    first.connection.abort()
    second.activate()


def test_groups_and_plain_consumers_are_independent(client, stream, name, join):
    subscriptions = [join(stream, "a").activate(), join(stream, "b").activate(), client.subscribe(stream)]
    join(client.create(name()), "a").activate()
    client.publisher(stream).store(b"x")
    assert [one.take(1) for one in subscriptions] == [[b"x"]] * 3


def test_credit_for_an_inactive_consumer_is_refused(stream, join):
    join(stream).activate()
    waiting = join(stream)
    waiting.credit()
    assert waiting.expect(Key.CREDIT).code == Code.PRECONDITION_FAILED


@pytest.mark.parametrize("named", [{}, {"name": "x" * 256}], ids=["no name", "long name"])
def test_a_group_needs_a_valid_name(client, stream, named):
    with refused(Code.PRECONDITION_FAILED):
        client.subscribe(stream, properties={"single-active-consumer": "true", **named})


def test_a_group_cannot_mix_plain_and_super_stream_consumers(super_stream, join):
    join(super_stream.partitions[1], super_stream=super_stream.name).activate()
    with refused(Code.PRECONDITION_FAILED):
        join(super_stream.partitions[1])


def test_partitions_are_spread_over_the_consumers(client, connect, super_stream, join):
    """Statement 33."""

    def join_all():
        options = {"super_stream": super_stream.name, "connection": connect()}
        return [join(partition, **options) for partition in super_stream.partitions]

    publishers = [client.publisher(partition) for partition in super_stream.partitions]
    first = [subscription.activate() for subscription in join_all()]
    second = join_all()
    update = first[1].update()
    assert not update.active
    for publisher in publishers:
        publisher.store(b"a")
    # The new consumer waits until the old one has responded, and so has had time to store its offset.
    second[1].expect_no_delivery()
    first[1].respond(update)
    assert [one.take(1) for one in (first[0], second[1].activate(), first[2])] == [[b"a"]] * 3
    for inactive in second[0], first[1], second[2]:
        inactive.expect_no_delivery()

    third = join_all()
    deactivate(first[2])
    third[2].activate()
    third[2].connection.abort()
    assert first[2].activate(FIRST).take(1) == [b"a"]
