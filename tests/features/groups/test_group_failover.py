"""Groups, rates, keys and retries when a queue's leader fails."""

import time

import pytest
from kit.wait import eventually

from .job_queue import HOUR_MS, headers, now_ms, sequence


@pytest.fixture
def cluster(broker, name):
    """The shared cluster. It is restored before the fixture `name` deletes the test's queues."""
    yield broker.cluster
    for node in broker.cluster.nodes:
        node.resume()
        if not node.running:
            node.start()
    broker.cluster.wait_ready()


def use_follower(cluster, queue):
    """Moves the queue's publisher to a node that does not lead it. Returns a function to kill the leader."""
    leader = cluster.stable_leader_of(queue.name)
    queue.use(next(node for node in cluster.nodes if node is not leader))

    def kill_leader():
        assert cluster.leader_of(queue.name) is leader
        leader.kill()
        cluster.leader_of(queue.name)

    return kill_leader


def test_the_next_message_waits_until_the_ack_is_committed(cluster, grouped):
    queue = grouped()
    queue.publish("a1", "a2")
    leader = cluster.leader_of(queue.name)
    queue.use(leader)
    consumer = queue.consumer(leader)
    a1 = consumer.expect("a1")
    followers = [node for node in cluster.nodes if node is not leader]
    for node in followers:
        node.pause()
    consumer.ack(a1)
    # A publish without a confirm shows that the leader cannot commit.
    queue.client.send_bytes(queue.frames("a3"))
    # No marker can pass a leader that cannot commit, so this waits until its node has detected that.
    eventually(lambda: not leader.is_ready(), "the node reports that it has lost the majority")
    # The publish may be waiting for the node's lease on the catalogue, and would hold up a marker.
    with pytest.raises(TimeoutError):
        queue.client.recv(timeout_s=0.05)
    consumer.client.expect_nothing_until(1, "no delivery")
    for node in followers:
        node.resume()
    assert consumer.process(2) == ["a2", "a3"]


def test_order_sequences_holds_and_pauses_survive_a_failover(cluster, grouped):
    queue = grouped(group_on_failure="hold")
    kill_leader = use_follower(cluster, queue)
    queue.api("PUT", "/groups/pause", {"key": "p"})
    queue.flood("p", 20_000)
    queue.publish("a1", "a2", "a3", "e1", "h1", "h2")
    consumer = queue.consumer(queue.node)
    a1, e1, h1 = consumer.expect_only("a1", "e1", "h1")
    consumer.ack(e1)
    consumer.reject(h1)
    consumer.ack(a1)
    a2 = consumer.expect("a2")
    queue.wait_for_group("h", state="held")
    # The confirm shows that the settlements before it are committed.
    queue.publish("p")

    kill_leader()
    queue.publish("e2")
    [e2] = consumer.expect_only("e2")
    consumer.ack(a2)
    assert sequence(a1) < sequence(a2) < sequence(consumer.expect("a3"))
    assert sequence(e1) < sequence(e2)
    queue.wait_for_group("p", state="paused", messages_ready=20_001)
    queue.api("PUT", "/groups/resume", {"key": "h"})
    consumer.expect("h2")


def test_retries_scheduled_messages_keys_and_the_pause_survive_a_failover(cluster, declare):
    queue = declare(message_keys=True, delayed_retry_min=HOUR_MS, delayed_retry_multiplier=2)
    kill_leader = use_follower(cluster, queue)
    consumer = queue.consumer(queue.node)
    queue.publish("retry")
    consumer.reject(consumer.expect("retry"), requeue=True)
    [retry] = queue.wait_for_delayed(1)
    queue.api("PUT", "/pause")
    queue.publish("scheduled", message_key="s", opt_delivery_time=now_ms() + HOUR_MS)
    queue.publish("old", message_key="r")
    due_times = {message["payload"]: message["due_at"] for message in queue.wait_for_delayed(2)}

    kill_leader()
    assert {message["payload"]: message["due_at"] for message in queue.wait_for_delayed(2)} == due_times
    queue.publish("cancel", message_key="s", on_duplicate="cancel")
    queue.publish("new", message_key="r", on_duplicate="replace")
    consumer.expect_only()
    queue.api("PUT", "/resume")
    consumer.expect_only("new")

    queue.deliver_now(retry)
    start = now_ms()
    consumer.reject(consumer.expect("retry"), requeue=True)
    [retry] = queue.wait_for_delayed(1)
    assert round((retry["due_at"] - start) / HOUR_MS, 1) == 2, "the attempts are still counted"


def test_a_new_leader_does_not_make_up_for_lost_time(cluster, declare):
    queue = declare(delivery_rate=10)
    kill_leader = use_follower(cluster, queue)
    queue.flood("a", 20)
    assert queue.consumer(queue.node, prefetch=1).take(1)
    kill_leader()
    start = time.monotonic()
    queue.consumer(queue.node).take(8)
    assert time.monotonic() - start >= 6 / 10


def test_a_slow_group_rate_delays_only_the_groups_that_were_served(cluster, grouped):
    queue = grouped(group_rate="0.0002")
    kill_leader = use_follower(cluster, queue)
    consumer = queue.consumer(queue.node)
    queue.publish("a1")
    a1 = consumer.expect("a1")
    kill_leader()
    consumer.ack(a1)
    queue.publish("a2", "b1")
    consumer.expect_only("b1")


def test_a_new_leader_continues_the_acquired_count(cluster, declare):
    queue = declare()
    kill_leader = use_follower(cluster, queue)
    consumer = queue.consumer(queue.node, prefetch=1)
    queue.publish("a1")

    def requeue(delivery):
        consumer.client.send(1, "basic.nack", delivery_tag=delivery.delivery_tag, requeue=True)
        return consumer.expect("a1")

    third = requeue(requeue(consumer.expect("a1")))
    # The confirm shows that both returns are committed.
    queue.publish("a2")
    kill_leader()
    assert headers(requeue(third))["x-acquired-count"] == 3
