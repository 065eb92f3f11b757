"""Node failures. Clients on the surviving nodes must not notice them."""

import pytest
from kit.stream import Closed
from kit.stream_codec import FIRST, Code, Key, string
from kit.wait import eventually

from .checks import numbered, wait_for_offset

pytestmark = pytest.mark.warren_only("needs a cluster")
GROUP = {"single-active-consumer": "true", "name": "g"}
FRAME, WINDOW = 10, 20


@pytest.fixture
def nodes(disturbed):
    return disturbed.nodes


@pytest.fixture
def stream(disturbed, client, name):
    """A new stream whose leader stays in place.

    A node that an earlier test stopped takes its shards back about ten seconds after it has returned."""
    candidates = [client.create(name()) for _ in disturbed.shards()]

    def find():
        shards = [one for node in disturbed.nodes for one in node.http("/api/warren/shards") if one["shard"]]
        unsettled = {one["shard"] for one in shards if one["leader"] != one["preferred"]}
        deputies = {one["leader"] for one in shards if one["shard"] in unsettled}
        return next((one for one in candidates if disturbed.leader_of(one).name not in deputies), None)

    return eventually(find, "a stream is led by its preferred leader", 60, every_s=0.2)


@pytest.fixture
def roles(disturbed, stream):
    """The stream's leader, then the two other nodes."""
    leader = disturbed.leader_of(stream)
    return leader, *(node for node in disturbed.nodes if node is not leader)


class Load:
    """Keeps frames in flight. A message's body and its publishing ID are both its number, from 1."""

    def __init__(self, publisher, confirmed=0):
        self.publisher, self.sent, self.confirmed = publisher, confirmed, confirmed

    def send(self):
        while self.sent - self.confirmed < WINDOW * FRAME:
            first, self.sent = self.sent + 1, self.sent + FRAME
            self.publisher.send(*numbered(FRAME, first), ids=range(first, first + FRAME))

    def confirm(self, count):
        expected = [(self.confirmed + 1 + index, Code.OK) for index in range(count)]
        assert self.publisher.outcomes(count) == expected
        self.confirmed += count

    def run(self, frames):
        """Ends with a full window."""
        for _ in range(frames):
            self.send()
            self.confirm(FRAME)
        self.send()

    def finish(self):
        """Returns the records that the stream must hold."""
        self.confirm(self.sent - self.confirmed)
        return list(enumerate(numbered(self.sent, 1)))


@pytest.mark.parametrize("reference, failure", [("", "kill"), ("p", "kill"), ("", "pause"), ("", "stop")])
def test_a_leader_failure_under_load_loses_and_repeats_nothing(
    disturbed, connect, stream, roles, reference, failure
):
    """Statement 36, without the MetadataUpdate: the next leader confirms, and subscriptions continue."""
    leader, first, second = roles
    publishing, consuming = connect(first), connect(second)
    subscription, load = consuming.subscribe(stream, credit=50), Load(publishing.publisher(stream, reference))
    load.run(30)
    received = subscription.records(100)
    assert disturbed.leader_of(stream) is leader
    getattr(leader, failure)()
    load.run(60)
    expected = load.finish()
    assert received + subscription.records(len(expected) - 100) == expected
    subscription.expect_no_delivery()
    assert publishing.inbox == consuming.inbox == []
    assert disturbed.leader_of(stream) is not leader

    leader.resume() if failure == "pause" else leader.start()
    leader.wait_ready()
    returned = connect(leader)
    assert returned.subscribe(stream).records(len(expected)) == expected
    assert returned.stats(stream)["committed_offset"] == len(expected) - 1


def test_a_named_publisher_resends_after_losing_its_node(connect, stream, roles):
    """Statement 14. The sequence and the stored offset are part of the stream, not of the lost node."""
    leader, first, second = roles
    lost = connect(leader)
    load = Load(lost.publisher(stream, "p"))
    load.run(30)
    lost.store_offset("c", stream, 123)
    assert lost.query_offset("c", stream) == 123
    load.run(5)
    leader.kill()
    with pytest.raises(Closed):
        lost.expect(Key.CLOSE)

    moved = connect(first)
    assert load.confirmed <= moved.sequence("p", stream) <= load.sent
    assert moved.query_offset("c", stream) == 123
    again = Load(moved.publisher(stream, "p"), confirmed=load.confirmed - 5 * FRAME)
    again.run(30)
    expected = again.finish()
    assert moved.sequence("p", stream) == len(expected)
    subscription = connect(second).subscribe(stream)
    assert subscription.records(len(expected)) == expected
    assert moved.publisher(stream).store(b"marker") == subscription.take(1)


def assert_no_frame_without_majority(node, connection):
    """No marker can pass a leader that cannot commit. This waits until the node has detected that."""
    eventually(lambda: not node.is_ready(), "the node reports that it has lost the majority")
    with pytest.raises(TimeoutError):
        connection.wait(lambda _: True, timeout_s=0.02)


def test_nothing_is_confirmed_or_delivered_without_a_majority(connect, stream, roles):
    leader, *followers = roles
    client = connect(leader)
    publisher, subscription = client.publisher(stream), client.subscribe(stream)
    assert publisher.store(b"before") == subscription.take(1)
    for node in followers:
        node.pause()
    publisher.send(b"waits")
    assert_no_frame_without_majority(leader, client)
    for node in followers:
        node.resume()
    assert publisher.outcomes(1) == [(2, Code.OK)]
    assert subscription.records(1) == [(1, b"waits")]


@pytest.mark.parametrize("lost", ["leader", "follower"])
def test_the_active_consumer_of_a_lost_node_is_replaced(connect, stream, roles, lost):
    victim, *others = roles if lost == "leader" else reversed(roles)
    active = connect(victim).subscribe(stream, properties=GROUP).activate()
    waiting = [connect(node).subscribe(stream, properties=GROUP) for node in others]
    publisher = connect(others[0]).publisher(stream)
    assert publisher.store(b"a") == active.take(1)
    active.connection.store_offset("g", stream, 0)
    wait_for_offset(waiting[0].connection, "g", stream, 0)
    victim.kill()
    publisher.store(b"b")

    def find_activated():
        for subscription in waiting:
            try:
                return subscription, subscription.update(timeout_s=0.1)
            except TimeoutError:
                continue

    successor, update = eventually(find_activated, "a waiting consumer is activated")
    assert update.active
    successor.respond(update, successor.connection.query_offset("g", stream) + 1)
    assert successor.records(1) == [(1, b"b")]
    for subscription in waiting:
        subscription.expect_no_delivery()


def test_the_active_consumer_stays_active_when_the_leader_fails(connect, stream, roles):
    leader, first, second = roles
    active = connect(second).subscribe(stream, properties=GROUP).activate()
    waiting = connect(first).subscribe(stream, properties=GROUP)
    publisher = connect(first).publisher(stream)
    assert publisher.store(b"before") == active.take(1)
    leader.kill()
    assert publisher.store(b"after") == active.take(1)
    waiting.expect_no_delivery()
    active.expect_no_delivery()
    active.unsubscribe()
    assert waiting.activate(FIRST).take(2) == [b"before", b"after"]


def test_a_leader_that_cannot_commit_reports_no_sequence(connect, stream, roles):
    """A successor may have confirmed higher ids. The client would reuse them, and lose its messages."""
    leader, *followers = roles
    client = connect(leader)
    client.publisher(stream, "p").store(*numbered(3, 1), ids=[1, 2, 3])
    reader = connect(leader)
    # The first query writes to the stream, so it would wait anyway.
    assert reader.sequence("p", stream) == 3
    for follower in followers:
        follower.pause()
    query = reader.ask(Key.QUERY_PUBLISHER_SEQUENCE, string("p"), string(stream))
    assert_no_frame_without_majority(leader, reader)
    for follower in followers:
        follower.resume()
    assert reader.response(query).number == 3


def test_a_leader_that_cannot_commit_reports_no_stored_offset(connect, stream, roles):
    """A successor may have stored a later one."""
    leader, *followers = roles
    client = connect(leader)
    client.store_offset("c", stream, 7)
    assert client.query_offset("c", stream) == 7
    for follower in followers:
        follower.pause()
    query = client.ask(Key.QUERY_OFFSET, string("c"), string(stream))
    assert_no_frame_without_majority(leader, client)
    for follower in followers:
        follower.resume()
    assert client.response(query).number == 7
