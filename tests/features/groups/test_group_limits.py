"""Rates, group lengths, TTL, holds and pauses."""

import time

import pytest

from .job_queue import bodies, headers

SLOW = 0.001  # deliveries per second: no test waits for the second one


def dead_letters_to(queue):
    return {"dead_letter_exchange": "", "dead_letter_routing_key": queue.name}


@pytest.mark.parametrize("group_by", [{}, {"group_by": "header:tenant", "group_concurrency": 0}])
def test_the_delivery_rate_spans_all_consumers_and_does_not_build_up(declare, group_by):
    queue = declare(delivery_rate=20, **group_by)
    consumers = [queue.consumer(prefetch=4) for _ in range(3)]
    time.sleep(0.3)  # an idle queue must not save up deliveries
    start = time.monotonic()
    queue.flood("a", 6)
    queue.flood("b", 6)
    for consumer in consumers:
        consumer.take(4)
    assert time.monotonic() - start >= 10 / 20


def test_the_group_rate_spaces_the_deliveries_of_a_group(grouped, kind):
    queue = grouped(kind, group_concurrency=0, group_rate=12.5)
    queue.flood("a", 6)
    start = time.monotonic()
    queue.consumer().take(6)
    assert time.monotonic() - start >= 4 / 12.5


def test_each_group_has_its_own_rate_even_after_it_was_empty(grouped):
    queue = grouped(group_concurrency=0, group_rate=1000)
    consumer = queue.consumer(no_ack=True)
    queue.api("PUT", "/groups/limits", {"key": "a", "rate": SLOW})
    queue.publish("b1", "b2")
    consumer.expect_only("b1", "b2")
    queue.publish("a1")
    consumer.expect("a1")
    queue.publish("a2", "b3")
    consumer.expect_only("b3")
    queue.api("PUT", "/groups/limits", {"key": "a"})
    consumer.expect("a2")


def test_a_group_that_is_empty_between_publishes_keeps_to_its_rate(grouped):
    queue = grouped(group_rate=5)
    consumer = queue.consumer(no_ack=True)
    start = time.monotonic()
    for job in "a1", "a2", "a3", "a4":
        queue.publish(job)
        consumer.expect(job)
    assert time.monotonic() - start >= 2 / 5


def test_basic_get_is_empty_when_the_rate_is_used_up(declare):
    queue = declare(delivery_rate=SLOW)
    queue.publish("a1", "a2")
    assert queue.drain() == ["a1"]


def test_a_full_group_drops_its_own_oldest_message(declare, grouped, kind):
    dead = declare()
    queue = grouped(kind, group_max_length=2, **dead_letters_to(dead))
    queue.publish("b1", "a1", "a2", "a3")
    assert headers(dead.consumer().expect("a1"))["x-first-death-reason"] == "maxlen"
    assert sorted(queue.consumer().process(3)) == ["a2", "a3", "b1"]


@pytest.mark.parametrize(
    ("kind", "overflow"),
    [("quorum", "reject-publish"), ("transient", "reject-publish"), ("classic", "reject-publish-dlx")],
)
def test_a_full_group_rejects_only_its_own_publishes(declare, grouped, kind, overflow):
    dead = declare()
    queue = grouped(kind, group_max_length=2, overflow=overflow, **dead_letters_to(dead))
    queue.publish("a1", "a2")
    assert [queue.offer(job) for job in ("a3", "b1")] == ["basic.nack", "basic.ack"]
    dead.consumer().expect_only(*(["a3"] if overflow == "reject-publish-dlx" else []))
    queue.consumer().expect_only("a1", "b1")
    queue.publish("a4")


def test_the_queue_length_drops_the_oldest_message_of_any_group(grouped):
    queue = grouped(max_length=3)
    queue.publish("a1", "b1", "b2", "a2", "c1")
    assert sorted(queue.consumer().process(3)) == ["a2", "b2", "c1"]


def test_a_message_expires_while_it_waits_for_its_group(declare, grouped, kind):
    dead = declare()
    queue = grouped(kind, **dead_letters_to(dead))
    queue.publish("a1")
    consumer = queue.consumer()
    a1 = consumer.expect("a1")
    queue.publish("a2", properties={"expiration": "50"})
    queue.publish("a3")
    assert headers(dead.consumer().expect("a2"))["x-first-death-reason"] == "expired"
    consumer.ack(a1)
    consumer.expect("a3")


def test_the_queue_ttl_applies_to_every_group(declare, grouped):
    dead = declare()
    grouped(message_ttl=50, **dead_letters_to(dead)).publish("a1", "a2", "b1")
    assert sorted(bodies(dead.consumer().take(3))) == ["a1", "a2", "b1"]


def test_a_group_continues_after_a_failure_by_default(grouped):
    queue = grouped()
    queue.publish("a1", "a2")
    consumer = queue.consumer()
    consumer.reject(consumer.expect("a1"))
    consumer.expect("a2")


@pytest.mark.parametrize("failure", ["rejected", "delivery_limit", "expired", "maxlen"])
def test_a_failure_holds_its_group_until_an_operator_resumes_it(declare, grouped, failure):
    dead = declare()
    limit = {"delivery_limit": {"delivery_limit": 0}, "maxlen": {"group_max_length": 1}}.get(failure, {})
    queue = grouped(group_on_failure="hold", **limit, **dead_letters_to(dead))
    queue.publish("a1", properties={"expiration": "1"} if failure == "expired" else None)
    queue.publish("a2")
    if failure in ("rejected", "delivery_limit"):
        tag = queue.get(no_ack=False).delivery_tag
        queue.client.send(1, "basic.reject", delivery_tag=tag, requeue=failure == "delivery_limit")
    assert headers(dead.consumer().expect("a1"))["x-first-death-reason"] == failure
    queue.publish("b1")
    consumer = queue.consumer()
    consumer.expect_only("b1")
    queue.wait_for_group("a", state="held")
    queue.api("PUT", "/groups/resume", {"key": "a"})
    consumer.expect("a2")


def test_a_paused_queue_accepts_publishes_and_acks_but_does_not_deliver(declare, kind):
    queue = declare(kind)
    consumer = queue.consumer()
    queue.publish("a1")
    a1 = consumer.expect("a1")
    queue.api("PUT", "/pause")
    queue.publish("a2")
    consumer.ack(a1)
    consumer.expect_only()
    assert queue.get() is None
    queue.api("PUT", "/resume")
    consumer.expect("a2")


def test_messages_expire_in_a_paused_queue(declare):
    dead = declare()
    queue = declare(message_ttl=50, **dead_letters_to(dead))
    queue.api("PUT", "/pause")
    queue.publish("a1")
    dead.consumer().expect("a1")
