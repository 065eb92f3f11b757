"""What an operator is told about an incomplete recovery, and what happens when settings change meanwhile."""

import re

import pytest
from kit import metrics
from kit.http import http
from kit.wait import eventually

from .history_vhost import HOUR_MS, Vhost, now_ms, numbered, payloads, small_cluster


def test_following_the_advice_at_a_length_limit_replays_each_message_once(vhost):
    queue, bodies, received, times = vhost.declare(max_length=3), numbered(7), [], []
    for body in bodies:
        queue.publish(body)
        queue.get()
    queue.wait_for_entries(len(bodies))
    for status in (1, 1, 0):
        done = vhost.run("history", "replay", "jobs", "--reason", "acked", *times)
        assert done.returncode == status, done
        received += queue.drain()
        times = times or re.search(r"again with (--until \d+)", done.stderr)[1].split()
    assert received == bodies


def test_an_erasure_includes_the_ack_that_has_just_arrived(vhost):
    queue = vhost.declare()
    vhost.use(queue.leader())
    for body in numbered(20):
        queue.publish(body)
        vhost.client.send(1, "basic.ack", delivery_tag=queue.get(no_ack=False).delivery_tag)
        queue.ready()
        assert (queue.erase(), queue.entries()) == (1, [])


def test_a_future_until_ends_at_the_newest_entry(vhost):
    queue = vhost.declare()
    queue.publish_and_purge("job")
    step = vhost.api("POST", f"{queue.path}/history/replay", {"until": now_ms() + HOUR_MS})
    assert step["until"] == queue.entries()[0]["removed_at"] == queue.summary()["newest_at"]


def test_a_message_that_can_never_fit_does_not_stop_a_replay(vhost):
    queue, small = vhost.declare(), vhost.declare("small", max_length_bytes=10)
    queue.publish_and_purge("a", "x" * 11, "b")
    done = vhost.run("history", "replay", "jobs", "--to", "small")
    assert done.returncode == 1 and "1 message" in done.stderr and "max-length-bytes" in done.stderr, done
    assert small.drain() == ["a", "b"]


def test_undelete_gets_past_oversized_messages_that_fill_a_request(vhost):
    queue = vhost.declare()
    for _ in range(11):
        queue.publish("x" * 14_000_000)
    queue.publish("small")
    queue.delete()
    vhost.declare(max_length_bytes=1000)
    done = vhost.run("queues", "undelete", "jobs")
    assert done.returncode == 1 and "failed to replay 11 messages" in done.stderr, done
    assert queue.drain() == ["small"]


def test_unix_seconds_are_not_taken_for_1970(vhost):
    queue, soon = vhost.declare(), now_ms() // 1000 + 60
    queue.publish_and_purge("job")
    assert (
        queue.erase(since=soon),
        vhost.succeed("history", "erase", "jobs", "--since", soon)["erased"],
    ) == (0, 0)
    assert queue.erase(until=soon) == 1


def test_a_drop_head_queue_gets_all_its_scheduled_messages_back(vhost):
    queue = vhost.declare(max_length=2)
    queue.publish(*numbered(5), headers={"x-opt-delivery-time": now_ms() + HOUR_MS})
    queue.publish("a", "b")
    queue.delete()
    restored = queue.undelete()
    assert (restored["replayed"], restored["refused"], queue.drain()) == (7, 0, ["a", "b"])


def test_undelete_fails_if_messages_were_dropped(vhost):
    queue = vhost.declare(history_max_bytes=50)
    queue.publish(*numbered(30))
    queue.delete()
    queue.wait_for_entries(10)
    done = vhost.run("queues", "undelete", "jobs")
    assert done.returncode == 1 and "at least 20 messages" in done.stderr, done
    assert queue.drain() == numbered(30)[20:]


def test_undelete_points_to_an_earlier_deletion(vhost):
    queue = vhost.declare()
    queue.publish("job")
    queue.delete()
    vhost.declare().publish("published meanwhile")
    queue.delete()
    earlier = re.search(r"add (--id \d+)", vhost.run("queues", "undelete", "jobs").stderr)[1].split()
    assert vhost.succeed("queues", "undelete", "jobs", *earlier)["replayed"] == 1
    # The earlier deletion is restored, so its messages would be duplicates.
    queue.delete()
    assert "--id" not in vhost.run("queues", "undelete", "jobs").stderr


def test_a_refused_undelete_does_not_bind_the_stream_that_has_the_name(vhost):
    queue = vhost.declare()
    vhost.client.call(1, "queue.bind", queue="jobs", exchange="amq.topic", routing_key="#")
    queue.delete()
    vhost.declare(queue_type="stream", history_ttl=None)
    assert http(vhost.node, "POST", f"{queue.path}/undelete", {})[0] == 400
    assert [binding["source"] for binding in vhost.api("GET", f"/queues/{vhost.name}/jobs/bindings")] == [""]


def test_a_deleted_queue_follows_changes_of_its_policy(vhost):
    queue = vhost.declare(history_ttl=None)
    vhost.set_policy("jobs", {"history-ttl": 60_000})
    queue.delete()
    vhost.set_policy("jobs", {"history-ttl": HOUR_MS})
    [deleted] = vhost.deleted_queues()
    assert deleted["expires_at"] - deleted["deleted_at"] == HOUR_MS
    vhost.set_policy("jobs", None)
    assert vhost.deleted_queues()[0]["expires_at"] - deleted["deleted_at"] == 60_000
    vhost.set_policy("jobs", {"history-ttl": 1})
    eventually(lambda: http(vhost.node, "GET", f"{queue.path}/history")[0] == 404, "the queue is forgotten")


@pytest.mark.scale
@pytest.mark.limit(600)
def test_histories_keep_to_a_quarter_of_the_memory_limit(binary, tmp_path, size):
    # A node that takes less than the quarter drops nothing, so the quarter is below the size of an idle one.
    queues, count, limit = size((30, 350, "2600kB"), (150, 3500, "130MB"))
    cluster = small_cluster(binary, tmp_path, 1)
    [node] = cluster.nodes
    with cluster:
        vhost = Vhost(node, "memory").create()
        for name in numbered(queues, "q"):
            queue = vhost.declare(name, queue_type="classic", max_length=0)
            vhost.client.call(1, "queue.bind", queue=name, exchange="amq.fanout")
        # Each message has a log entry of its own, and takes about 67 bytes in the index of each queue.
        bodies = numbered(count)
        for body in bodies:
            vhost.client.publish_confirmed(1, "amq.fanout", "", body.encode())
        assert queue.summary()["messages"] == len(bodies)
        # The limit comes later, because it may raise the memory alarm, which blocks publishers.
        node.restart("--memory-high-watermark", limit)
        eventually(
            lambda: metrics.total(node, "warren_history_evictions_total", cause="index_size"),
            "entries are dropped",
        )
        eventually(lambda: queue.summary()["messages"] < len(bodies), "the last queue loses entries too")
        kept = payloads(queue.entries())
        assert count * 5 / 7 < len(kept) < count and kept == bodies[-len(kept) :]
