"""Replays on a healthy cluster."""

import pytest
from kit.http import http
from kit.programs import Program
from kit.wait import eventually

from .history_vhost import HOUR_MS, headers, now_ms, numbered, payloads


def test_a_replay_restores_the_order_that_competing_consumers_changed(vhost, cluster, kind):
    queue, bodies = vhost.declare(queue_type=kind), numbered(30)
    consumers = [queue.consumer(node.name, prefetch=10, node=node) for node in cluster.nodes]
    queue.publish(*bodies)
    for consumer in reversed(consumers):
        for delivery in reversed(consumer.deliveries(10)):
            consumer.send(1, "basic.ack", delivery_tag=delivery.delivery_tag)
        consumer.close()
    assert payloads(queue.wait_for_entries(30)) != bodies
    queue.publish("waiting")
    assert queue.replay() == (30, 0, 0)
    assert queue.drain() == ["waiting", *bodies]


def test_a_replay_keeps_priorities_and_group_order(vhost):
    queue, plain = vhost.declare(), vhost.declare("plain", queue_type="classic")
    grouped = vhost.declare("grouped", group_by="header:tenant")
    for body, priority in ("low", 1), ("high", 9), ("normal", 4), ("high again", 9):
        queue.publish(body, priority=priority, headers={"tenant": "a"})
    queue.purge()
    for destination in queue, plain:
        assert queue.replay(to=destination.name, reason="purged") == (4, 0, 0)
        assert destination.drain() == ["high", "high again", "normal", "low"]
    assert queue.replay(to="grouped", reason="purged") == (4, 0, 0)
    assert (grouped.get(no_ack=False).body, grouped.get()) == (b"high", None)


def test_a_replay_to_another_queue_reaches_no_other_binding(vhost):
    queue, sibling, target = vhost.declare(), vhost.declare("sibling"), vhost.declare("target")
    for name in "jobs", "sibling":
        vhost.client.call(1, "queue.bind", queue=name, exchange="amq.fanout")
    vhost.client.publish_confirmed(1, "amq.fanout", "", b"a", b"b", headers={"CC": ["sibling"]})
    assert queue.purge() == sibling.purge() == 2
    assert vhost.succeed("history", "replay", "jobs", "--to", "target", "--dry-run")["replayed"] == 2
    assert target.ready() == 0
    assert vhost.succeed("history", "replay", "jobs", "--to", "target")["replayed"] == 2
    assert (queue.ready(), target.drain()) == (0, ["a", "b"])
    assert (queue.replay(), queue.ready(), sibling.ready()) == ((2, 0, 0), 2, 0)


def test_a_repeated_replay_skips_what_the_queue_has_received(vhost):
    queue = vhost.declare()
    queue.publish_and_purge("first", "second", "third")
    assert queue.replay(search="second", reason="purged") == (1, 0, 0)
    assert queue.replay(dry_run=True) == queue.replay() == (2, 1, 0)
    assert queue.drain() == ["second", "first", "third"]
    queue.wait_for_entries(6)
    assert queue.replay(reason="purged") == (0, 3, 0)
    # The acknowledged copies are new entries.
    assert queue.replay() == (3, 3, 0)
    assert headers(queue.get()) == {"x-replayed": True}


def test_a_raised_history_ttl_does_not_let_a_replay_repeat(clocked):
    queue = clocked.declare(history_ttl=None)
    clocked.set_policy("jobs", {"history-ttl": HOUR_MS})
    queue.publish_and_purge("once")
    assert queue.replay() == (1, 0, 0)
    clocked.set_policy("jobs", {"history-ttl": 24 * HOUR_MS})
    # This request makes the leader apply the policy.
    assert len(queue.entries()) == 1
    clocked.clock.advance(2 * 3600)
    assert queue.replay() == (0, 1, 0)


def test_a_replay_ends_although_a_consumer_keeps_adding_entries(vhost):
    queue, bodies = vhost.declare(max_length=100), numbered(600)
    consumer = queue.consumer(no_ack=True)
    for start in range(0, 600, 100):
        queue.publish(*bodies[start : start + 100])
        consumer.deliveries(100)
    queue.wait_for_entries(600, reason="acked")
    assert queue.replay() == (600, 0, 0)
    assert [delivery.body.decode() for delivery in consumer.deliveries(600)] == bodies
    assert consumer.expect_no_delivery(1, queue.name) == 0


def test_ttls_restart(vhost):
    by_queue, by_message = vhost.declare(message_ttl=1500), vhost.declare("other")
    by_queue.publish("job")
    by_message.publish("job", expiration="1500")
    for queue in by_queue, by_message:
        queue.wait_for_entries(1, reason="expired")
    start = now_ms()
    assert by_queue.replay() == by_message.replay() == (1, 0, 0)
    for queue in by_queue, by_message:
        assert queue.wait_for_entries(2, reason="expired")[1]["removed_at"] >= start + 1498


def test_the_delivery_limit_restarts(vhost):
    queue = vhost.declare(delivery_limit=1)
    queue.publish("poison")
    for count in 1, 2:
        for redelivered in False, True:
            delivery = eventually(lambda: queue.get(no_ack=False), "a delivery")
            assert delivery.redelivered == redelivered
            vhost.client.send(1, "basic.reject", delivery_tag=delivery.delivery_tag, requeue=True)
        assert queue.wait_for_entries(count, reason="delivery_limit")[-1]["deliveries"] == 2
        assert queue.replay() == (1, count - 1, 0)


def test_a_delay_that_has_passed_does_not_apply_again(vhost):
    queue = vhost.declare()
    arguments = {"x-delayed-type": "fanout"}
    vhost.client.call(1, "exchange.declare", exchange="later", type="x-delayed-message", arguments=arguments)
    vhost.client.call(1, "queue.bind", queue="jobs", exchange="later")
    vhost.client.publish_confirmed(1, "later", "", b"job", headers={"x-delay": 500})
    eventually(queue.get, "the message is due")
    assert [entry["reason"] for entry in queue.wait_for_entries(1)] == ["acked"]
    assert (queue.replay(), queue.drain()) == ((1, 0, 0), ["job"])


@pytest.mark.parametrize("scope", ["window", "queue"])
def test_deduplication_does_not_swallow_a_replay(vhost, scope):
    queue = vhost.declare(message_deduplication=True, deduplication_scope=scope)
    key = {"x-deduplication-header": "k"}
    queue.publish("first", "duplicate", headers=key)
    assert queue.drain() == ["first"]
    queue.wait_for_entries(1)
    queue.publish("second", headers=key)
    assert queue.replay() == (1, 0, 0)
    assert queue.drain() == (["first"] if scope == "window" else ["second", "first"])


@pytest.mark.parametrize(
    "limit",
    [{"max_length": 4}, {"max_length_bytes": 20, "overflow": "reject-publish"}],
    ids=["drop", "reject"],
)
def test_a_replay_stops_at_a_length_limit_and_continues_later(vhost, limit):
    queue, small, bodies = vhost.declare(), vhost.declare("small", **limit), numbered(6)
    queue.publish_and_purge(*bodies)
    small.publish("first")
    done = vhost.run("history", "replay", "jobs", "--to", "small")
    assert done.returncode == 1 and "3" in done.stdout + done.stderr, done
    assert small.drain() == ["first", *bodies[:3]]
    assert queue.replay(to="small") == (3, 3, 0)
    assert (small.drain(), small.entries(reason="maxlen")) == (bodies[3:], [])


def test_concurrent_replays_deliver_each_entry_once(vhost, cluster):
    queue, bodies, programs = vhost.declare(), numbered(2000), []
    queue.publish_and_purge(*bodies)
    for node in cluster.nodes:
        vhost.use(node)
        programs.append(Program(vhost.command("history", "replay", "jobs")))
    for program in programs:
        program.finish()
    assert payloads(queue.browse()) == bodies


def test_a_replay_is_refused_while_publishers_are_blocked(vhost):
    queue = vhost.declare()
    queue.publish_and_purge("job")
    vhost.api("PUT", f"/vhost-limits/{vhost.name}/max-publish-rate", {"value": 0})

    def refusal():
        status, error = http(vhost.node, "POST", f"{queue.path}/history/replay", {"reason": "moved"})
        return status == 503 and error["reason"]

    assert "publishers are blocked" in eventually(refusal, "the replay is refused")
    assert queue.replay(dry_run=True) == (1, 0, 0)
