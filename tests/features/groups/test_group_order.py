"""Order, concurrency and fairness of message groups."""

import pytest
from kit.wait import eventually

from .job_queue import HOUR_MS, bodies, headers, sequence


def test_a_group_has_one_message_in_flight_and_does_not_block_others(grouped, kind):
    queue = grouped(kind)
    queue.publish("a1", "a2", "a3", "b1", "b2")
    consumer = queue.consumer()
    a1, b1 = consumer.expect_only("a1", "b1")
    consumer.ack(b1)
    consumer.expect_only("b2")
    consumer.ack(a1)
    assert consumer.process(2) == ["a2", "a3"]


def test_any_consumer_with_credit_gets_the_next_message_of_a_group(grouped):
    queue = grouped(group_concurrency=2)
    first = queue.consumer(prefetch=1)
    queue.publish("a1", "a2", "a3")
    a1 = first.expect("a1")
    second = queue.consumer(prefetch=1)
    second.expect("a2")
    third = queue.consumer()
    third.expect_only()
    first.client.call(1, "basic.cancel", consumer_tag=a1.consumer_tag)
    first.ack(a1)
    third.expect("a3")


def test_a_requeued_message_keeps_its_place(grouped, kind):
    queue = grouped(kind)
    queue.publish("a1", "a2")
    first = queue.consumer()
    first.reject(first.expect("a1"), requeue=True)
    assert first.expect("a1").redelivered
    second = queue.consumer()
    first.client.abort()
    assert second.process(2) == ["a1", "a2"]


@pytest.mark.parametrize("concurrency", [1, 0])
def test_a_retry_delay_holds_back_its_own_group_unless_order_is_off(grouped, concurrency):
    queue = grouped(group_concurrency=concurrency, delayed_retry_type="all", delayed_retry_min=HOUR_MS)
    queue.publish("a1")
    consumer = queue.consumer()
    consumer.reject(consumer.expect("a1"), requeue=True)
    [retry] = queue.wait_for_delayed(1)
    queue.publish("a2", "b1")
    consumer.expect_only(*(["b1"] if concurrency else ["a2", "b1"]))
    queue.deliver_now(retry)
    consumer.ack(consumer.expect("a1"))
    consumer.expect_only(*(["a2"] if concurrency else []))


def test_the_group_with_the_fewest_messages_in_flight_goes_first(grouped):
    queue = grouped(group_concurrency=0)
    queue.publish(*["a"] * 6)
    assert bodies(queue.get(no_ack=False) for _ in range(3)) == ["a"] * 3
    queue.publish(*["b"] * 3, *["c"] * 3)
    order = bodies(queue.consumer().take(9))
    assert [sorted(order[at : at + 2]) for at in (0, 2, 4)] == [["b", "c"]] * 3, order


def test_groups_and_messages_without_a_key_take_turns(grouped):
    queue = grouped(group_concurrency=0)
    queue.publish(*["a"] * 4, *["-"] * 4, *["b"] * 4)
    order = queue.consumer(prefetch=1).process(12)
    assert [sorted(order[at : at + 3]) for at in (0, 3, 6, 9)] == [["-", "a", "b"]] * 4, order


def test_messages_without_a_key_have_no_concurrency_limit(grouped):
    queue = grouped()
    queue.publish("-1", "-2", "a1", "a2")
    queue.publish("-3", "-4", properties={"headers": {"tenant": ""}})
    queue.consumer().expect_only("-1", "-2", "-3", "-4", "a1")


def test_a_long_backlog_of_one_group_does_not_hide_another(grouped):
    queue = grouped()
    queue.flood("a", 30_000)
    queue.publish("b")
    queue.consumer().expect_only("a", "b")


def test_the_sequence_rises_with_redeliveries_and_after_the_group_was_empty(grouped, kind):
    queue = grouped(kind)
    consumer = queue.consumer()
    queue.publish("a1", group_sequence=2**60)
    deliveries = [consumer.reject(consumer.expect("a1"), requeue=True), consumer.ack(consumer.expect("a1"))]
    eventually(lambda: not queue.groups(), "the group is gone")
    queue.publish("a2")
    first, second, third = map(sequence, [*deliveries, consumer.expect("a2")])
    assert 0 <= first < second < third < 2**53


@pytest.mark.parametrize(
    ("source", "properties"),
    [
        ("header:tenant", [{"headers": {"tenant": key}} for key in (42, "42", 43)]),
        ("header:tenant", [{"headers": {"tenant": "k" * 1000 + end}} for end in "112"]),
        ("property:correlation-id", [{"correlation_id": key} for key in "aab"]),
    ],
    ids=["numbers", "long keys", "property"],
)
def test_equal_keys_form_one_group(declare, source, properties):
    queue = declare(group_by=source)
    for job, fields in zip(["first", "same", "other"], properties, strict=True):
        queue.publish(job, properties=fields)
    queue.consumer().expect_only("first", "other")


def test_the_routing_key_can_be_the_group_key(declare, client):
    queue = declare(group_by="routing-key")
    client.call(1, "queue.bind", queue=queue.name, exchange="amq.topic", routing_key=f"{queue.name}.*")
    client.call(1, "confirm.select")
    for key in "ab":
        client.publish_confirmed(
            1, "amq.topic", f"{queue.name}.{key}", *(f"{key}{n}".encode() for n in (1, 2))
        )
    queue.consumer().expect_only("a1", "b1")


def test_basic_get_respects_the_concurrency(grouped, kind):
    queue = grouped(kind)
    queue.publish("a1", "a2", "a3", "a4")
    first = queue.get(no_ack=False)
    assert (first.body, queue.get()) == (b"a1", None)
    queue.client.send(1, "basic.ack", delivery_tag=first.delivery_tag)
    assert queue.drain() == ["a2", "a3", "a4"]


def test_a_consumer_without_acks_gets_each_group_in_order(grouped, kind):
    queue = grouped(kind)
    jobs = [f"{tenant}{number}" for tenant in "ab" for number in range(5)]
    queue.publish(*jobs)
    order = bodies(queue.consumer(no_ack=True).take(10))
    assert sorted(order, key=lambda job: job[0]) == jobs


def test_a_single_active_consumer_gets_every_group(grouped):
    queue = grouped(single_active_consumer=True)
    active, standby = queue.consumer(), queue.consumer()
    queue.publish("a1", "a2", "b1")
    active.expect_only("a1", "b1")
    standby.expect_only()
    active.client.abort()
    standby.expect_only("a1", "b1")


def test_a_priority_does_not_change_the_order_of_a_group(grouped):
    queue = grouped()
    for job, priority in ("a1", 1), ("a2", 9), ("a3", 4):
        queue.publish(job, properties={"priority": priority})
    assert queue.consumer().process(3) == ["a1", "a2", "a3"]


def test_a_policy_regroups_the_backlog_and_counts_the_messages_in_flight(declare, kind):
    queue = declare(kind)
    for job, region in ("a1", "x"), ("a2", "y"), ("a3", "z"), ("b1", "x"), ("b2", "z"):
        queue.publish(job, region=region)
    a1 = queue.get(no_ack=False)
    assert "x-group-sequence" not in headers(a1)

    queue.set_policy({"group-by": "header:tenant"})
    eventually(lambda: queue.api("GET").get("groups") == 2, "the backlog is grouped by tenant")
    queue.wait_for_group("a", messages_ready=2, messages_unacknowledged=1)
    consumer = queue.consumer()
    consumer.expect_only("b1")

    queue.set_policy({"group-by": "header:x-region"})
    consumer.expect_only("a2", "a3")
    queue.wait_for_group("x", messages_ready=0, messages_unacknowledged=2)

    queue.set_policy(None)
    consumer.expect_only("b2")


def test_a_policy_that_conflicts_with_priorities_is_not_applied(declare):
    queue = declare("classic", max_priority=5)
    queue.set_policy({"group-by": "header:tenant"})
    assert "x-max-priority" in eventually(lambda: queue.api("GET").get("policy_conflict"), "a conflict")
    queue.publish("a1", "a2")
    queue.consumer().expect_only("a1", "a2")
