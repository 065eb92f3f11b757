"""Delivery times, message keys and exponential retries."""

import pytest
from kit.amqp import Typed
from kit.wait import eventually

from .job_queue import HOUR_MS, headers, now_ms


@pytest.fixture
def keyed(declare, kind):
    return declare(kind, message_keys=True)


def test_messages_are_delivered_at_their_times(declare, kind):
    queue = declare(kind)
    consumer = queue.consumer()
    queue.publish("never", opt_delivery_time=2**63 - 1)
    queue.publish("past", opt_delivery_time=now_ms() - HOUR_MS)
    queue.publish("malformed", opt_delivery_time="tomorrow")
    consumer.expect_only("past", "malformed")
    due = now_ms() + 300
    queue.publish("soon", opt_delivery_time=due)
    assert headers(consumer.expect("soon"))["x-opt-delivery-time"] == due <= now_ms()


def test_a_stream_appends_a_scheduled_message_when_it_is_due(declare):
    queue = declare("stream")
    consumer = queue.consumer(prefetch=10)
    due = now_ms() + 300
    queue.publish("soon", opt_delivery_time=due)
    consumer.expect("soon")
    assert now_ms() >= due


def test_a_delivery_time_can_be_an_integer_a_string_or_a_timestamp(declare):
    queue = declare()
    due_s = now_ms() // 1000 + 3600
    for value in due_s * 1000, str(due_s * 1000), Typed(b"T", due_s):
        queue.publish("later", opt_delivery_time=value)
    assert [message["due_at"] for message in queue.wait_for_delayed(3)] == [due_s * 1000] * 3


def test_scheduled_messages_are_exempt_from_drop_head_and_purges(declare):
    queue = declare(max_length=1)
    queue.publish("a1", "a2", opt_delivery_time=now_ms() + HOUR_MS)
    queue.publish("a3")
    assert queue.client.call(1, "queue.purge", queue=queue.name).message_count == 1
    queue.wait_for_delayed(2)


def test_the_ttl_of_a_scheduled_message_starts_when_it_is_due(declare):
    dead = declare()
    queue = declare(message_ttl=200, dead_letter_exchange="", dead_letter_routing_key=dead.name)
    consumer, due = dead.consumer(), now_ms() + 400
    queue.publish("a1", opt_delivery_time=due)
    consumer.expect("a1")
    assert now_ms() >= due + 200


def test_a_delivery_time_takes_precedence_over_a_delay(declare, name):
    queue, exchange, due = declare(), name("delayed"), now_ms() + HOUR_MS
    arguments = {"x-delayed-type": "fanout"}
    queue.client.call(1, "exchange.declare", exchange=exchange, type="x-delayed-message", arguments=arguments)
    queue.client.call(1, "queue.bind", queue=queue.name, exchange=exchange)
    fields = {"x-delay": 2 * HOUR_MS, "x-opt-delivery-time": due}
    queue.client.publish_confirmed(1, exchange, "", b"later", headers=fields)
    assert queue.wait_for_delayed(1)[0]["due_at"] == due


def test_a_scheduled_message_joins_its_group_when_it_is_due(grouped):
    queue = grouped()
    queue.publish("a1", opt_delivery_time=now_ms() + HOUR_MS)
    queue.publish("a2", "a3")
    consumer = queue.consumer()
    a2 = consumer.expect("a2")
    queue.deliver_now(*queue.wait_for_delayed(1))
    consumer.expect_only()
    consumer.ack(a2)
    assert consumer.process(2) == ["a3", "a1"]


def test_drop_keeps_the_waiting_message(keyed):
    keyed.publish("first", "second", message_key="k", on_duplicate="drop")
    keyed.publish("other", message_key="l", on_duplicate="drop")
    assert keyed.drain() == ["first", "other"]
    keyed.publish("third", message_key="k", on_duplicate="drop")
    assert keyed.drain() == ["third"]


def test_a_replacement_takes_a_new_position_and_loses_its_action(keyed):
    keyed.publish("old1", "old2", message_key=42)
    keyed.publish("other")
    keyed.publish("new", message_key="42", on_duplicate="replace")
    other, new = keyed.get(), keyed.get()
    assert (other.body, new.body, keyed.get()) == (b"other", b"new", None)
    assert headers(new) == {"tenant": "n", "x-message-key": "42"}


def test_cancel_removes_ready_and_scheduled_messages_and_is_never_enqueued(keyed):
    keyed.publish("ready", message_key="k")
    keyed.publish("scheduled", message_key="k", opt_delivery_time=now_ms() + HOUR_MS)
    keyed.publish("other", message_key="l")
    keyed.wait_for_delayed(1)
    keyed.publish("cancel", "unmatched", message_key="k", on_duplicate="cancel")
    assert keyed.drain() == ["other"]
    keyed.wait_for_delayed(0)


def test_replace_with_a_delivery_time_debounces(keyed):
    consumer = keyed.consumer()
    keyed.publish("v1", "v2", message_key="k", on_duplicate="replace", opt_delivery_time=now_ms() + HOUR_MS)
    assert [message["payload"] for message in keyed.wait_for_delayed(1)] == ["v2"]
    due = now_ms() + 200
    keyed.publish("v3", message_key="k", on_duplicate="replace", opt_delivery_time=due)
    consumer.expect("v3")
    assert now_ms() >= due
    keyed.wait_for_delayed(0)


def test_a_message_that_a_consumer_holds_is_not_a_duplicate(keyed):
    keyed.publish("held", message_key="k")
    held = keyed.get(no_ack=False)
    for action in "cancel", "replace", "cancel", "drop":
        keyed.publish(action, message_key="k", on_duplicate=action)
    keyed.client.send(1, "basic.reject", delivery_tag=held.delivery_tag, requeue=True)
    assert keyed.drain() == ["held", "drop"]


def test_cancelling_a_retry_releases_its_group(grouped):
    queue = grouped(message_keys=True, delayed_retry_type="all", delayed_retry_min=HOUR_MS)
    queue.publish("a1", message_key="k")
    queue.publish("a2")
    consumer = queue.consumer()
    consumer.reject(consumer.expect("a1"), requeue=True)
    queue.wait_for_delayed(1)
    queue.publish("a", message_key="k", on_duplicate="cancel")
    consumer.expect("a2")


def test_a_dead_letter_does_not_act_again(declare):
    dead = declare(message_keys=True)
    dead.publish("earlier", message_key="k")
    dead.api("PUT", "/pause")
    queue = declare(
        message_keys=True, message_ttl=0, dead_letter_exchange="", dead_letter_routing_key=dead.name
    )
    queue.publish("later", message_key="k", on_duplicate="replace")
    eventually(lambda: dead.client.ready(1, dead.name) == 2, "both messages are in the dead-letter queue")


def test_other_queues_leave_the_action_alone(declare):
    queue = declare()
    queue.publish("first", message_key="k")
    queue.publish("second", message_key="k", on_duplicate="cancel")
    queue.publish("third", on_duplicate="unknown")
    assert [headers(queue.get()).get("x-on-duplicate") for _ in range(3)] == [None, "cancel", "unknown"]


@pytest.mark.parametrize(
    ("fields", "cause"),
    [
        (
            {"x-message-key": "k", "x-on-duplicate": "ignore"},
            "invalid header 'x-on-duplicate': expected drop, replace or cancel",
        ),
        ({"x-on-duplicate": "drop"}, "header 'x-on-duplicate' requires a non-empty 'x-message-key' header"),
    ],
    ids=["unknown action", "no key"],
)
def test_an_unusable_action_is_refused_before_any_queue_stores_the_message(declare, fields, cause):
    plain, keyed = declare(), declare()
    keyed.set_policy({"message-keys": True})
    client = keyed.connect(keyed.node)
    client.publish(1, "", plain.name, b"refused", headers=fields | {"CC": [keyed.name]})
    client.expect_channel_close(1, 406, f"PRECONDITION_FAILED - {cause}", "basic.publish")
    for queue in plain, keyed:
        queue.publish("next")
        assert queue.drain() == ["next"]


def test_retry_delays_grow_exponentially_up_to_the_maximum(declare, kind):
    queue = declare(
        kind, delayed_retry_min=HOUR_MS, delayed_retry_multiplier=2.5, delayed_retry_max=7 * HOUR_MS
    )
    queue.publish("a1")
    consumer = queue.consumer()
    for hours in 1, 2.5, 6.25, 7:
        delivery, start = consumer.expect("a1"), now_ms()
        consumer.client.send(1, "basic.nack", delivery_tag=delivery.delivery_tag, requeue=True)
        [retry] = queue.wait_for_delayed(1)
        assert round((retry["due_at"] - start) / HOUR_MS, 2) == hours
        queue.deliver_now(retry)


def test_a_retry_is_delivered_when_it_is_due(declare):
    queue = declare("classic", delayed_retry_min=100, delayed_retry_multiplier=2)
    queue.publish("a1")
    consumer = queue.consumer()
    start = now_ms()
    for _ in range(2):
        consumer.reject(consumer.expect("a1"), requeue=True)
    consumer.expect("a1")
    assert now_ms() - start >= 300


def test_jitter_shortens_each_delay_by_a_different_amount(declare):
    queue = declare(delayed_retry_min=HOUR_MS, delayed_retry_jitter=0.5)
    queue.flood("a", 40)
    consumer, start = queue.consumer(), now_ms()
    for delivery in consumer.take(40):
        consumer.reject(delivery, requeue=True)
    hours = [round((retry["due_at"] - start) / HOUR_MS, 2) for retry in queue.wait_for_delayed(40)]
    assert 0.5 <= min(hours) < 0.75 < max(hours) <= 1
