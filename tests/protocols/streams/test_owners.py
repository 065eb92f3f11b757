"""The epochs of named producers, and the positions of consumer groups."""

import socket
import time

import pytest
from kit.faketime import Clock
from kit.stream import Refused
from kit.stream_codec import NEXT, Code, Key, string
from kit.wait import eventually

from .checks import numbered

pytestmark = pytest.mark.warren_only("RabbitMQ records neither")
GROUP = {"single-active-consumer": "true", "name": "g"}


def store_chunks(publisher, count):
    return [publisher.store(body)[0] for body in numbered(count)]


def assert_fenced(publisher):
    publisher.send(b"late", ids=[100])
    assert publisher.outcomes(1) == [(100, Code.NOT_AVAILABLE)]
    publisher.connection.eof()


@pytest.mark.parametrize("query", ["after the declaration", "before it, on another node"])
def test_a_producer_that_reads_its_sequence_fences_its_predecessor(client, connect, stream, query):
    reference = "p" * 255
    old, bystander = connect().publisher(stream, reference), client.publisher(stream, "p" * 254 + "q")
    old.store(b"old")
    if query != "after the declaration":
        assert connect().sequence(reference, stream) == 1
    new = connect().publisher(stream, reference)
    if query == "after the declaration":
        assert new.connection.sequence(reference, stream) == 1
    assert_fenced(old)
    new.store(b"new", ids=[2])
    bystander.store(b"other")
    assert client.subscribe(stream).take(3) == [b"old", b"new", b"other"]


def test_of_two_producers_that_start_at_once_only_one_may_publish(connect, stream):
    """Both continue from the same sequence, so the second message would be confirmed and dropped."""
    for attempt in range(10):
        fields = string(f"p{attempt}"), string(stream)
        publishers = [connect().publisher(stream, f"p{attempt}") for _ in range(2)]
        queries = [one.connection.ask(Key.QUERY_PUBLISHER_SEQUENCE, *fields) for one in publishers]
        for publisher, query in zip(publishers, queries, strict=True):
            assert publisher.connection.response(query).number == 0
        codes = set()
        for publisher in publishers:
            publisher.send(b"first")
            codes.add(publisher.outcomes(1)[0][1])
        assert codes == {Code.OK, Code.NOT_AVAILABLE}


def test_a_read_counts_although_another_producer_declares_first(connect, stream):
    """Three Go clients start at once. Each reads the sequence before it declares its publisher."""
    first, second, third = connect(), connect(), connect()
    assert [one.sequence("p", stream) for one in (first, second, third)] == [0, 0, 0]
    old, new = first.publisher(stream, "p"), second.publisher(stream, "p")
    assert_fenced(old)
    new.store(b"new")
    with pytest.raises(Refused):
        third.publisher(stream, "p")
    new.store(b"not fenced")


@pytest.mark.parametrize("is_monitored", [False, True])
@pytest.mark.parametrize("reads_again", [False, True])
def test_a_retry_cannot_reuse_the_ids_of_a_producer_that_declared_first(
    client, connect, stream, reads_again, is_monitored
):
    first, second = connect(), connect()
    assert [one.sequence("p", stream) for one in (first, second)] == [0, 0]
    first.publisher(stream, "p").store(b"first")
    if is_monitored:
        assert client.sequence("p", stream) == 1
    with pytest.raises(Refused):
        second.publisher(stream, "p")
    if reads_again:
        assert second.sequence("p", stream) == 1
    retry = second.publisher(stream, "p")
    retry.send(b"second", ids=[1])
    assert retry.outcomes(1) == [(1, Code.PRECONDITION_FAILED)]
    retry.store(b"second", ids=[2])
    assert client.subscribe(stream).take(2) == [b"first", b"second"]


def outcome(publisher, body, number):
    publisher.send(body, ids=[number])
    return publisher.outcomes(1)[0][1]


@pytest.mark.parametrize("rival_reads", ["before its declaration", "after it"])
def test_a_read_outlasts_the_first_message_of_another_producer(client, connect, stream, rival_reads):
    assert client.sequence("p", stream) == 0
    connection = connect()
    if rival_reads == "before its declaration":
        assert connection.sequence("p", stream) == 0
    rival = connection.publisher(stream, "p")
    if rival_reads == "after it":
        assert connection.sequence("p", stream) == 0
    rival.store(b"rival")
    new = connect().publisher(stream, "p")
    assert outcome(new, b"new", 1) == Code.PRECONDITION_FAILED
    assert_fenced(rival)
    new.store(b"new", ids=[2])
    assert client.subscribe(stream).take(2) == [b"rival", b"new"]


def test_simultaneous_reads_do_not_count_as_one(connect, stream):
    readers = connect(), connect()
    for name in (f"p{attempt}" for attempt in range(10)):
        queries = [one.ask(Key.QUERY_PUBLISHER_SEQUENCE, string(name), string(stream)) for one in readers]
        assert [one.response(query).number for one, query in zip(readers, queries, strict=True)] == [0, 0]
        connect().publisher(stream, name).store(b"rival")
        assert outcome(connect().publisher(stream, name), b"new", 1) == Code.PRECONDITION_FAILED


def test_ids_that_were_used_between_a_declaration_and_its_query_are_refused(client, connect, stream):
    """The .NET client reads the sequence after it declares, but its application has its ids already."""
    assert client.sequence("p", stream) == 0
    first, rival = connect().publisher(stream, "p"), connect().publisher(stream, "p")
    assert rival.connection.sequence("p", stream) == 0
    rival.store(b"rival")
    assert first.connection.sequence("p", stream) == 1
    assert outcome(first, b"new", 1) == Code.PRECONDITION_FAILED


def test_reads_expire_but_a_refused_message_stays_refused(own_cluster, raw):
    """A producer that replays its input with new timestamps must recover."""
    [node] = own_cluster(1).nodes
    clock = Clock(node)
    node.cluster.start()

    def connect():
        return raw(node).login()

    client = connect()
    stream = client.create("s")
    # The JavaScript client reads the sequence on another connection, after it declares.
    publisher = connect().publisher(stream, "js")
    assert client.sequence("js", stream) == 0
    publisher.store(b"line 1 at noon")
    publishers = {name: connect().publisher(stream, name) for name in ("retrying", "replaying")}
    for publisher in publishers.values():
        publisher.store(b"line 1 at noon")
    time.sleep(2)  # so that no timer covers the following reads, as after a restart

    def restart(name, body):
        return outcome(connect().publisher(stream, name), body, 2)

    for name, publisher in publishers.items():
        assert client.sequence(name, stream) == 1
        publisher.store(b"line 2 at noon")
        assert restart(name, b"new") == Code.PRECONDITION_FAILED

    def is_confirmed_later():
        clock.advance(31)  # reads expire 30 s after a background task has loaded them
        return restart("replaying", b"line 2 at %f" % time.time()) == Code.OK

    eventually(is_confirmed_later, "the message is confirmed as a duplicate", every_s=0.5)
    assert restart("retrying", b"new") == Code.PRECONDITION_FAILED
    connect().publisher(stream, "js").store(b"line 1 at night")
    assert connect().stats(stream)["committed_offset"] == 4


def test_a_fenced_publisher_does_not_use_up_a_read(client, connect, stream):
    old = connect().publisher(stream, "p")
    assert client.sequence("p", stream) == 0
    old.store(b"late")
    fenced, _ = connect().publisher(stream, "p"), connect().publisher(stream, "p")
    assert_fenced(fenced)
    assert outcome(connect().publisher(stream, "p"), b"new", 1) == Code.PRECONDITION_FAILED


def test_a_batch_that_only_starts_like_an_earlier_one_is_not_a_resend(client, connect, stream):
    old = connect().publisher(stream, "p")
    old.store(b"started")
    assert client.sequence("p", stream) == 1
    old.store(b"late 2", b"late 3")
    new = connect().publisher(stream, "p")
    new.send(b"started", b"order", ids=[2, 3])
    assert new.outcomes(2) == [(2, Code.PRECONDITION_FAILED), (3, Code.PRECONDITION_FAILED)]


def test_a_producer_can_resend_its_first_message_after_retention(client, connect, name):
    stream = client.create(name(), max_length_bytes="10000")
    assert [connect().sequence("p", stream) for _ in range(2)] == [0, 0]
    connect().publisher(stream, "p").store(b"first")
    other = client.publisher(stream)
    eventually(
        lambda: other.store(b"x" * 5000) and client.stats(stream)["first_chunk_id"] > 0,
        "retention removes the message",
    )
    connect().publisher(stream, "p").store(b"first", b"second")


def test_the_reads_of_one_connection_do_not_delay_a_replay(client, connect, stream):
    assert client.sequence("p", stream) == 0
    publisher = client.publisher(stream, "p")
    assert client.sequence("p", stream) == 0
    store_chunks(publisher, 3)
    connect().publisher(stream, "p").store(b"line 1 at night")


def test_a_producer_can_resend_its_first_message_to_a_busy_stream(client, connect, stream):
    assert [connect().sequence("p", stream) for _ in range(2)] == [0, 0]
    connect().publisher(stream, "p").store(b"first")
    connect().publisher(stream, "p").store(b"second", ids=[2])
    other = client.publisher(stream)
    for _ in range(50):
        other.store(*numbered(100))
    connect().publisher(stream, "p").store(b"first", b"second")


def test_a_monitored_producer_can_resend_after_large_messages(client, connect, stream):
    old = connect().publisher(stream, "p")
    for _ in range(45):
        old.store(*[b"x" * 5000] * 100)
    assert client.sequence("p", stream) == 4500
    old.store(b"last")
    connect().publisher(stream, "p").store(b"last", ids=[4501])


def test_a_delayed_declaration_does_not_fence_its_monitored_retry(client, connect, stream):
    delayed, connection = connect(), connect()
    assert delayed.sequence("p", stream) == connection.sequence("p", stream) == 0
    retry = connection.publisher(stream, "p")
    retry.store(b"1")
    assert client.sequence("p", stream) == 1
    with pytest.raises(Refused):
        delayed.publisher(stream, "p")
    retry.store(b"2")


@pytest.mark.parametrize("key", [Key.DECLARE_PUBLISHER, Key.QUERY_PUBLISHER_SEQUENCE])
def test_the_request_of_a_disconnected_client_does_not_fence_its_retry(disturbed, connect, name, key):
    stream = connect(disturbed.nodes[0]).create(name())
    leader = disturbed.stable_leader_of(stream)
    follower = next(node for node in disturbed.nodes if node is not leader)
    abandoned, fields = connect(follower), [string("p"), string(stream)]
    if key == Key.DECLARE_PUBLISHER:
        assert abandoned.sequence("p", stream) == 0
        fields.insert(0, b"\0")
    else:
        abandoned.publisher(stream, "p")
    follower.pause()
    abandoned.ask(key, *fields)
    abandoned.ask(Key.UNSUBSCRIBE, b"\0")
    abandoned.ask(Key.CLOSE, b"\0\1", string("timeout"))
    abandoned.socket.shutdown(socket.SHUT_WR)
    retry = connect(leader).publisher(stream, "p")
    follower.resume()
    abandoned.eof()
    time.sleep(1)  # a request that outlived its connection would take effect now
    retry.store(b"not fenced")


def test_a_declaration_fails_if_the_sequence_has_changed_since_it_was_read(client, other, stream):
    old = other.publisher(stream, "p")
    assert client.sequence("p", stream) == 0
    old.store(b"late")
    with pytest.raises(Refused):
        client.publisher(stream, "p")
    assert client.sequence("p", stream) == 1
    client.publisher(stream, "p").store(b"new", ids=[2])
    assert client.subscribe(stream).take(2) == [b"late", b"new"]


def test_a_read_on_another_connection_fences_all_but_the_newest_publisher(client, connect, stream):
    """The order of an application with the .NET client's raw producer."""
    old, new = connect().publisher(stream, "p"), connect().publisher(stream, "p")
    old.store(b"old")
    assert client.sequence("p", stream) == 1
    assert_fenced(old)
    new.store(b"new", ids=[2])
    assert client.subscribe(stream).take(2) == [b"old", b"new"]


@pytest.mark.parametrize("own_query", ["none", "before the declaration", "after it"])
def test_ids_that_were_used_after_a_read_on_another_connection_are_refused(
    client, connect, stream, own_query
):
    """The Go and .NET clients read the sequence again, but their application has its ids already."""
    old, connection = connect().publisher(stream, "p"), connect()
    old.store(b"old")
    assert client.sequence("p", stream) == 1
    late = old.store(b"late 2", b"late 3")
    if own_query == "before the declaration":
        assert connection.sequence("p", stream) == 3
    new = connection.publisher(stream, "p")
    if own_query == "after it":
        assert connection.sequence("p", stream) == 3
    for number in 2, 3:
        new.send(b"new", ids=[number])
        assert new.outcomes(1) == [(number, Code.PRECONDITION_FAILED)]
    new.store(b"new", ids=[4])
    assert client.subscribe(stream).take(4) == [b"old", *late, b"new"]


def test_a_read_outlasts_declarations_whose_publishers_do_not_publish(client, connect, stream):
    """The Go client reads the sequence before each attempt, and its application keeps its ids."""
    old, connection = connect().publisher(stream, "p"), connect()
    old.store(b"old")
    assert client.sequence("p", stream) == 1
    old.store(b"late 2")
    assert connection.sequence("p", stream) == 2
    old.store(b"late 3")
    with pytest.raises(Refused):
        connection.publisher(stream, "p")
    for _ in range(2):
        assert connection.sequence("p", stream) == 3
        new = connect().publisher(stream, "p")
    new.send(b"new", ids=[2])
    assert new.outcomes(1) == [(2, Code.PRECONDITION_FAILED)]


def test_publishers_run_side_by_side_again_once_a_reader_has_published(client, connect, stream):
    old = connect().publisher(stream, "p")
    assert client.sequence("p", stream) == 0
    old.store(b"1")
    new = connect().publisher(stream, "p")
    # The first confirm starts a task that erases the read. The later messages follow that erasure to the log.
    for number in range(2, 20):
        new.store(b"new", ids=[number])
    connect().publisher(stream, "p")
    new.store(b"not fenced", ids=[20])


def test_a_user_who_may_only_read_fences_no_publisher(connect, user, stream):
    old, _ = connect().publisher(stream, "p"), connect().publisher(stream, "p")
    old.store(b"1")
    assert connect(**user(write="^$")).sequence("p", stream) == 1
    old.store(b"2")


def test_a_monitored_producer_can_resend_its_messages(client, connect, stream):
    old = connect().publisher(stream, "p")
    old.store(b"1")
    assert client.sequence("p", stream) == 1
    old.store(b"2", b"3")
    connect().publisher(stream, "p").store(b"2", b"3", b"4", ids=[2, 3, 4])
    assert client.subscribe(stream).take(4) == [b"1", b"2", b"3", b"4"]


def test_monitoring_a_sequence_does_not_fence_its_producer(client, other, stream):
    publisher = client.publisher(stream, "p")
    for count in range(3):
        assert other.sequence("p", stream) == client.sequence("p", stream) == count
        publisher.store(b"m")


def test_epochs_and_positions_survive_the_leader(disturbed, connect, name):
    stream = connect(disturbed.nodes[0]).create(name())
    leader = disturbed.stable_leader_of(stream)
    first, second = (node for node in disturbed.nodes if node is not leader)
    old, new = connect(first).publisher(stream, "p"), connect(second).publisher(stream, "p")
    assert new.connection.sequence("p", stream) == 0
    active = connect(leader).subscribe(stream, NEXT, credit=1, properties=GROUP).activate(NEXT)
    sent = store_chunks(new, 3)
    assert active.chunk().messages() == sent[:1]
    standby = connect(first).subscribe(stream, NEXT, properties=GROUP)
    leader.kill()
    assert_fenced(old)
    new.store(b"end")
    standby.activate(NEXT)
    # The last position of a crashed member may not have been recorded.
    assert [body for [body] in iter(lambda: standby.take(1), [b"end"])] in (sent, sent[1:])


def test_next_continues_where_the_previous_member_stopped(client, connect, stream):
    publisher = client.publisher(stream)
    publisher.store(b"before the group")
    active = connect().subscribe(stream, NEXT, credit=1, properties=GROUP).activate(NEXT)
    sent = store_chunks(publisher, 4)
    assert active.chunk().messages() == sent[:1]
    standby = connect().subscribe(stream, NEXT, properties=GROUP)
    active.unsubscribe()
    assert standby.activate(NEXT).take(3) == sent[1:]


def test_consumers_without_credit_continue_after_their_node_has_paused(own_cluster, connect):
    [node] = own_cluster(1).nodes
    node.start()
    node.wait_ready()
    client = connect(node)
    publisher = client.publisher(client.create("s"))
    member = connect(node).subscribe("s", NEXT, credit=1, properties=GROUP).activate(NEXT)
    plain = connect(node).subscribe("s", credit=1)
    sent = store_chunks(publisher, 5)
    assert member.chunk().messages() == plain.chunk().messages() == sent[:1]
    node.pause()
    time.sleep(5.5)  # outlasts the member's lease, and the chunks that were read ahead
    node.resume()
    update = member.update()
    assert not update.active
    member.respond(update)
    for subscription in member.activate(NEXT), plain:
        subscription.credit()
        assert subscription.take(4) == sent[1:]


def test_a_query_for_an_evicted_offset_logs_a_warning(own_cluster, connect):
    with own_cluster(1) as cluster:
        (node,) = cluster.nodes
        client = connect(node)
        stream = client.create("s")
        with pytest.raises(Refused):
            client.query_offset("unused", stream)
        for number in range(65_537):
            client.store_offset(f"consumer-{number}", stream, 7)
        assert client.query_offset("consumer-1", stream) == 7
        with pytest.raises(Refused):
            client.query_offset("consumer-0", stream)
        (warning,) = eventually(
            lambda: [line for line in node.log_tail().splitlines() if "been evicted" in line],
            "the node warns",
        )
        assert "consumer-0" in warning and "65536 stored offsets" in warning
