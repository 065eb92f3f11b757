"""What clients are told while their queues have no majority,
and what has become of it when there is one again."""

import pytest
from kit import amqp, amqp10
from kit.releases import small_cluster
from kit.wait import eventually


def open_channel(node, **options):
    client = amqp.Client(*node.address, timeout_s=90, **options)
    client.login()
    client.confirm_channel(1)
    return client


def ready(node, queue):
    client = open_channel(node)
    try:
        return client.ready(1, queue)
    finally:
        client.close()


@pytest.mark.limit(400)
def test_what_failed_without_a_majority_does_nothing_later(cluster):
    survivor, others = cluster.nodes[0], cluster.nodes[1:]
    client = open_channel(survivor)
    for queue in ("purged", "got", "kept"):
        client.declare(1, queue, durable=True)
        client.publish_confirmed(1, "", queue, b"before")
    owner = open_channel(survivor)
    owner.declare(1, "mine", exclusive=True)
    for node in others:
        node.kill()
    declarer = open_channel(survivor)

    def counted(queue):
        return declarer.declare(1, queue, durable=True).message_count

    # Where the survivor leads a queue, it counts for as long as its lease lasts.
    eventually(lambda: counted("kept") == 0, "a declaration succeeds without a count", 30)
    assert [counted(queue) for queue in ("purged", "got", "kept")] == [0] * 3
    with amqp10.Connection(survivor.address, timeout_s=90) as connection:
        assert connection.login().session().manage("PUT", "/queues/kept", {"durable": True})[0] == 200
    # A connection that ends does not wait for the majority.
    owner.close()
    counter, purger, getter, publisher = (open_channel(survivor) for _ in range(4))
    counter.send(1, "queue.declare", queue="kept", passive=True)
    purger.send(1, "queue.purge", queue="purged")
    getter.send(1, "basic.get", queue="got", no_ack=True)
    for failing in (counter, purger, getter):
        closed = failing.expect("connection.close", 0, timeout_s=60)
        assert closed.reply_code == 541
    for queue in ("purged", "got"):
        publisher.publish(1, "", queue, b"after")
    for node in others:
        node.start()
    for node in others:
        node.wait_ready()
    confirmed = 0
    while confirmed < 2:
        ack = publisher.expect("basic.ack", 1, timeout_s=60)
        confirmed = ack.delivery_tag if ack.multiple else confirmed + 1
    assert [ready(survivor, queue) for queue in ("purged", "got", "kept")] == [2, 2, 1]
    # And what was to go is gone.
    taken = open_channel(others[0])
    eventually(lambda: free(others[0], "mine"), "the exclusive queue of a connection that is gone", 30)
    taken.close()


def test_a_queue_that_is_declared_again_is_not_auto_deleted_by_a_late_leader(binary, tmp_path):
    # With five nodes, the shard can lose its majority while the client's node stays in the cluster's.
    with small_cluster(binary, tmp_path, 5) as cluster:
        queue = {"queue": "q", "durable": True, "auto_delete": True}
        open_channel(cluster.nodes[0]).call(1, "queue.declare", **queue)
        leader = eventually(
            lambda: cluster.nodes[0].http("/api/queues/%2F/q").get("leader"), "q has a leader"
        )
        members = cluster.nodes[0].http("/api/queues/%2F/q")["members"]
        paused = sorted(members, key=lambda name: name != leader)[:2]
        home = next(node for node in cluster.nodes if node.name not in members)
        consumer, declarer = open_channel(home), open_channel(home)
        consumer.consume(1, "q", tag="c")
        for name in paused:
            cluster.node(name).pause()
        consumer.call(1, "basic.cancel", consumer_tag="c")
        declarer.send(1, "queue.declare", **queue)
        # This outlasts the time for which any other active declare waits for an unavailable shard.
        with pytest.raises(TimeoutError):
            declarer.recv(timeout_s=7)
        for name in paused:
            cluster.node(name).resume()
        declarer.expect("queue.declare-ok", 1)
        declarer.publish_confirmed(1, "", "q", b"kept")
        assert declarer.get(1, "q").body == b"kept"


def free(node, queue):
    """Whether anybody may have a queue of this name."""
    client = open_channel(node)
    client.send(1, "queue.declare", queue=queue)
    got = client.recv()
    client.abort()
    return got.name == "queue.declare-ok"
