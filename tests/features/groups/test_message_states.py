"""Counts, moves, purges and deletions take account of scheduled, retrying and held messages."""

from kit.http import http
from kit.wait import eventually

from .job_queue import HOUR_MS, now_ms


def post(queue, action, **body):
    status, response = http(queue.node, "POST", f"/warren{queue.path}/{action}", body)
    assert status == 200, response
    return response


def wait_for(queue, **fields):
    eventually(lambda: fields.items() <= queue.api("GET").items(), f"the queue has {fields}")


def test_delayed_messages_are_counted_moved_and_purged(declare, name, kind):
    old, new = declare(kind, delayed_retry_type="all", delayed_retry_min=HOUR_MS), declare(kind)
    exchange = name("late")
    old.client.call(
        1,
        "exchange.declare",
        exchange=exchange,
        type="x-delayed-message",
        arguments={"x-delayed-type": "fanout"},
    )
    old.client.call(1, "queue.bind", queue=old.name, exchange=exchange)
    old.client.publish(1, exchange, "", b"delayed", headers={"x-delay": HOUR_MS})
    old.client.expect("basic.ack")
    old.publish("scheduled", opt_delivery_time=now_ms() + 2 * HOUR_MS)
    due = sorted(message["due_at"] for message in old.wait_for_delayed(2))
    assert http(old.node, "DELETE", f"{old.path}?if-empty=true")[0] == 400
    old.publish("retry")
    old.client.send(1, "basic.reject", delivery_tag=old.get(no_ack=False).delivery_tag, requeue=True)
    wait_for(old, messages=1, messages_delayed=3, messages_scheduled=2)

    for target, include_delayed, expected in [
        (new.name, False, [0, 0, 3]),
        (name("missing"), True, [0, 3, 3]),
        (new.name, True, [3, 0, 0]),
    ]:
        result = post(old, "move", to={"routing_key": target}, include_delayed=include_delayed)
        assert [result[key] for key in ("moved", "refused", "delayed_left")] == expected
    old.api("DELETE", "?if-empty=true")
    assert sorted(message["due_at"] for message in new.wait_for_delayed(2)) == due
    assert post(new, "purge") == {"purged": 1, "delayed_left": 2}
    assert post(new, "purge", include_delayed=True) == {"purged": 2, "delayed_left": 0}
    new.wait_for_delayed(0)


def test_a_held_group_is_repaired_in_order_after_its_policy_is_removed(declare):
    dead = declare()
    queue = declare(dead_letter_exchange="", dead_letter_routing_key=dead.name)
    queue.set_policy({"group-by": "header:tenant", "group-on-failure": "hold"})
    queue.publish("a1", "a2", "a3")
    queue.wait_for_group("a", messages_ready=3)
    consumer = queue.consumer()
    consumer.reject(consumer.expect("a1"))
    wait_for(dead, messages=1)
    queue.set_policy(None)
    queue.publish("b1")
    consumer.expect_only("b1")
    wait_for(queue, groups_held=1, messages_held=2)
    assert post(dead, "move", to_origin=True)["moved"] == 1
    queue.api("PUT", "/groups/resume", {"key": "a"})
    assert consumer.process(3) == ["a1", "a2", "a3"]
