"""When a queue has a history, and when its entries are dropped."""

import pytest
from kit import metrics
from kit.private_disk import use_private_disk
from kit.wait import eventually

from .history_vhost import HOUR_MS, Vhost, numbered, payloads, small_cluster

DROPPED = "dropped history entries early"


def padded(count, size):
    return [body.ljust(size, ".") for body in numbered(count)]


def counted_drops(cluster, cause):
    return sum(metrics.total(node, "warren_history_evictions_total", cause=cause) for node in cluster.nodes)


@pytest.mark.parametrize(
    "arguments",
    [
        {"history_ttl": None},
        {"history_ttl": 0},
        {"history_ttl": None, "history_max_bytes": 1000},
        {"queue_type": "classic", "durable": False},
    ],
    ids=["default", "zero", "size-only", "transient"],
)
def test_a_queue_without_a_history_keeps_nothing(vhost, arguments):
    queue = vhost.declare(**arguments)
    queue.publish_and_purge("gone")
    assert (queue.entries(), queue.summary()["enabled"], queue.replay()) == ([], False, (0, 0, 0))
    queue.delete()
    assert vhost.deleted_queues() == []


def test_entries_never_count_as_length(vhost, kind):
    queue = vhost.declare(queue_type=kind, max_length=2, max_length_bytes=10, overflow="reject-publish")
    for _ in range(3):
        queue.publish_and_purge("12345", "67890")
    assert (len(queue.entries()), queue.ready(), queue.browse(), queue.get()) == (6, 0, [], None)
    queue.publish("one")
    eventually(
        lambda: [queue.info().get(key) for key in ("messages", "message_bytes")] == [1, 3], "1 message"
    )
    assert queue.drain() == ["one"]
    queue.wait_for_entries(7)
    # Quorum queues do not support `if-empty`.
    assert vhost.client.call(1, "queue.delete", queue="jobs", if_empty=kind == "classic").message_count == 0


def test_a_policy_starts_and_stops_the_recording_but_its_entries_stay(clocked):
    queue, gone = clocked.declare(history_ttl=None), clocked.declare("gone", history_ttl=None)
    queue.publish_and_purge("before")
    queue.publish("backlog", "private")
    for name in "jobs", "gone":
        clocked.set_policy(name, {"history-ttl": HOUR_MS})
    queue.purge()
    gone.publish_and_purge("kept")
    clocked.set_policy("jobs", {"max-length": 100})
    clocked.set_policy("gone", None)
    queue.publish_and_purge("after")
    gone.delete()
    clocked.close()
    clocked.node.restart()
    clocked.use(clocked.node)
    assert (payloads(queue.entries()), queue.summary()["enabled"]) == (["backlog", "private"], False)
    assert payloads(gone.entries()) == ["kept"]
    assert clocked.succeed("history", "erase", "jobs", "--search", "private")["erased"] == 1
    assert (clocked.succeed("history", "replay", "jobs")["replayed"], queue.drain()) == (1, ["backlog"])
    clocked.clock.advance(3601)
    eventually(lambda: queue.summary()["bytes"] == 0 and not clocked.deleted_queues(), "the entries expire")


def test_an_operator_policy_keeps_the_messages_that_a_wrong_ttl_expires(vhost):
    queue = vhost.declare(history_ttl=None)
    vhost.set_policy("jobs", {"history-ttl": HOUR_MS}, "operator-policies")
    vhost.set_policy("jobs", {"message-ttl": 1})
    queue.publish("a", "b")
    queue.wait_for_entries(2, reason="expired")
    vhost.set_policy("jobs", None)
    assert (queue.replay(reason="expired"), queue.drain()) == ((2, 0, 0), ["a", "b"])


def test_history_ttl_counts_from_the_removal(clocked):
    queue = clocked.declare(history_ttl=HOUR_MS)
    queue.publish("first", "second")
    queue.get()
    # The count follows the automatic ack to the leader.
    assert (queue.ready(), payloads(queue.entries())) == (1, ["first"])
    clocked.clock.advance(3601)
    queue.wait_for_entries(0)
    assert queue.replay() == (0, 0, 0)
    assert queue.drain() == ["second"]
    assert (queue.ready(), payloads(queue.entries())) == (0, ["second"])


def test_history_max_bytes_drops_the_oldest_entries(vhost):
    queue, bodies = vhost.declare(history_max_bytes=1000), padded(25, 100)
    queue.publish_and_purge(*bodies)
    assert payloads(queue.wait_for_entries(10)) == bodies[15:]
    vhost.set_policy("jobs", {"history-max-bytes": 300})
    assert payloads(queue.wait_for_entries(3)) == bodies[22:]
    assert vhost.log_lines(DROPPED) == []


def test_max_bytes_drops_history_instead_of_blocking_a_publisher(vhost, cluster):
    vhost.api("PUT", f"/vhost-limits/{vhost.name}/max-bytes", {"value": 1_000_000})
    queue, bodies, counted = vhost.declare(), padded(80, 10_000), counted_drops(cluster, "max_bytes")
    queue.publish_and_purge(*bodies)
    assert queue.summary()["messages"] == 80
    # `connection.blocked` would fail the publish.
    vhost.declare("backlog", history_ttl=None).publish(*bodies)
    eventually(lambda: queue.summary()["bytes"] <= 200_000, "the history fits beside the backlog")
    kept = payloads(queue.entries(truncate=5))
    assert kept and kept == numbered(80)[-len(kept) :]
    queue.publish("still accepted")
    assert vhost.log_lines("WARN", DROPPED, "max-bytes", "jobs")
    eventually(
        lambda: counted_drops(cluster, "max_bytes") - counted == 80 - len(queue.entries()),
        "the drops are counted",
    )


def test_a_nearly_full_disk_drops_history_instead_of_blocking_a_publisher(binary, tmp_path):
    cluster = small_cluster(binary, tmp_path, 1)
    [node] = cluster.nodes
    use_private_disk(node, 300)
    with cluster:
        vhost = Vhost(node, "disk").create()
        queue, count = vhost.declare(), 400
        # Without a pause, these bursts outrun the erasures. `connection.blocked` would fail the publish.
        for bodies in zip(*[iter(numbered(count))] * 8, strict=True):
            queue.publish_and_purge(*(body.ljust(2**20, ".") for body in bodies))

        def keeps_a_new_entry():
            nonlocal count
            count += 1
            queue.publish_and_purge(numbered(count)[-1])
            return payloads(queue.entries(truncate=5))

        # The last burst may have cost the whole history.
        eventually(keeps_a_new_entry, "the history resumes")

        def keeps_the_newest():
            kept = payloads(queue.entries(truncate=5))
            return kept == numbered(count)[count - len(kept) :]

        # A listing has a gap if entries are dropped between its pages.
        eventually(keeps_the_newest, "only the oldest entries are gone")
        assert vhost.log_lines("WARN", DROPPED, "low on disk space", "jobs")
        eventually(
            lambda: counted_drops(cluster, "disk") == count - queue.summary()["messages"], "drops are counted"
        )
