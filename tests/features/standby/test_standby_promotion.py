"""Two clusters of three nodes: planned promotions, node failures and added shards."""

import threading
import time

import pytest
from kit import amqp, standby
from kit.checker import check, invented, undelivered
from kit.ledger import History, read_body
from kit.load import LOST, Publisher
from kit.wait import eventually

from .standby_steps import (
    assert_equal,
    assert_refused,
    assert_refuses_clients,
    bodies_of,
    connected,
    fill,
    numbered,
    take_all,
)


@pytest.fixture(scope="module")
def clusters(binary, tmp_path_factory):
    directory = tmp_path_factory.mktemp("pair")
    with (
        standby.cluster(binary, directory / "east", shards=3) as east,
        standby.cluster(binary, directory / "west", shards=2) as west,
    ):
        standby.pair(east, west)
        yield east, west


@pytest.fixture
def pair(clusters):
    """The current primary and its standby."""

    def probe():
        states = {standby.status(cluster)["state"]: cluster for cluster in clusters}
        assert states.keys() == {"primary", "standby"}, states
        return states["primary"], states["standby"]

    return eventually(probe, "both clusters know their roles")


class CommittingConsumer(threading.Thread):
    """Acknowledges in transactions, so that it knows which acknowledgements the broker has received."""

    def __init__(self, addresses, queue, history):
        super().__init__(daemon=True)
        self.addresses, self.queue, self.is_stopping = addresses, queue, False
        self.history, self.committed, self.undone = history, set(), []

    def run(self):
        while not self.is_stopping:
            self.addresses.append(self.addresses.pop(0))
            try:
                self.consume(amqp.Client(*self.addresses[0], timeout_s=30).login())
            except LOST:
                time.sleep(0.05)

    def consume(self, client):
        client.channel(1)
        client.call(1, "tx.select")
        while not self.is_stopping:
            if got := client.get(1, self.queue):
                self.history.receive(read_body(got.body), self.queue, self.name, got.redelivered)
                if got.body in self.committed:
                    self.undone.append(got.body)
                client.send(1, "basic.ack", delivery_tag=got.delivery_tag)
                client.call(1, "tx.commit")
                self.committed.add(got.body)
        client.close()


def wait_for_traffic(publishers, consumer):
    def counts():
        return [len(consumer.committed), *(publisher.confirmed for publisher in publishers)]

    before = counts()
    eventually(
        lambda: all(now >= then + 20 for now, then in zip(counts(), before, strict=True)), "traffic flows"
    )


def test_swapping_twice_under_load_loses_nothing_and_copies_nothing(pair):
    primary, follower = pair
    queues = ["orders-0", "orders-1", "orders-2"]
    for queue in queues:
        fill(primary, queue, [])
    addresses = primary.addresses() + follower.addresses()
    history = History()
    publishers = [
        Publisher(number, addresses, queue, history, 10**9, window=10, pause_s=0.02)
        for number, queue in enumerate(queues)
    ]
    consumer = CommittingConsumer(list(addresses), queues[0], history)
    for client in (*publishers, consumer):
        client.start()
    try:
        for _ in range(2):
            wait_for_traffic(publishers, consumer)
            epoch = standby.status(primary)["epoch"]
            promoted = standby.promote(follower)
            primary, follower = follower, primary
            assert promoted["connected"]
            for node in primary.nodes:
                with connected(node):
                    pass
            assert (promoted["state"], promoted["epoch"]) == ("primary", epoch + 1)
            for node in follower.nodes:
                standby.wait_for_state(node, "standby")
            assert_refuses_clients(follower)
            assert_refused(primary, "promote", cause="already", watched=[follower])
            fill(primary, f"declared-in-{epoch + 1}", [b"new"])
            wait_for_traffic(publishers, consumer)
            following = standby.wait_for_cut(follower)
            assert (following["epoch"], following["snapshots"]) == (epoch + 1, 0)
        assert_equal(follower)
    finally:
        consumer.is_stopping = True
        for publisher in publishers:
            publisher.count = 0
    for client in (*publishers, consumer):
        client.join()

    assert [bodies_of(primary, f"declared-in-{number}") for number in (epoch, epoch + 1)] == [[b"new"]] * 2
    left = {body: queue for queue in queues for body in bodies_of(primary, queue)}
    assert (consumer.undone, left.keys() & consumer.committed) == ([], set())
    for body, queue in left.items():
        history.receive(read_body(body), queue, history.drain, redelivered=False)
    assert check(history, [undelivered, invented]) == []
    for publisher in publishers:
        assert (publisher.errors, publisher.reconnects >= 2) == ([], True)


def test_added_shards_are_replicated_and_promoted(pair):
    primary, follower = pair
    code, output = primary.nodes[0].ask("shards", "grow", "5")
    assert code == 0, output
    # New queues go to the shards with the fewest queues.
    queues = [f"spread-{number}" for number in range(10)]
    for queue in queues:
        fill(primary, queue, numbered(queue, 5))
    standby.wait_for_cut(follower)
    assert assert_equal(follower)["shards"] == 5
    standby.promote(follower)
    assert len(follower.shards()) == 5
    for queue in queues:
        assert bodies_of(follower, queue) == numbered(queue, 5)


def test_replication_resumes_after_the_loss_of_any_node(pair):
    primary, follower = pair
    fill(primary, "survivor", [])
    snapshots, sent = standby.wait_for_cut(follower)["snapshots"], []
    # Every node fails once, so the two that carry the link are among them.
    for number, nodes in enumerate(zip(primary.nodes, follower.nodes, strict=True)):
        for node in nodes:
            node.kill()
        sent += numbered(f"round-{number}", 50)
        primary.leader_of("survivor")
        fill(primary, "survivor", sent[-50:])
        assert standby.wait_for_cut(follower)["snapshots"] == snapshots
        for node in nodes:
            node.start()
        for node in nodes:
            node.wait_ready()
    assert_equal(follower)
    standby.promote(follower)
    assert [(got.body, got.redelivered) for got in take_all(follower, "survivor")] == [
        (body, False) for body in sent
    ]


def test_a_node_of_the_standby_can_be_drained(pair):
    _, follower = pair
    node = follower.nodes[2]
    for operation, duty in [("drain", "drained"), ("undrain", "full")]:
        code, output = node.ask("nodes", operation, node.name)
        assert code == 0, output
        assert node.http(f"/api/nodes/{node.name}")["duty"] == duty
        standby.wait_for_cut(follower)
