"""What a history records about each kind of removal."""

import pytest

from .history_vhost import HOUR_MS, now_ms, payloads, prefixed

PROPERTIES = dict(
    content_type="application/octet-stream", content_encoding="none", delivery_mode=2, priority=3,
    correlation_id="c", reply_to="r", expiration="600000", message_id="id", timestamp=1_700_000_000, type="t",
    user_id="guest", app_id="a", headers={"list": [1, "two"], "table": {"on": True}, "CC": ["other"]},
)  # fmt: skip


def causes(entries):
    fields = "payload", "reason", "user", "consumer", "deliveries", "dead_letter_exchange"
    return [tuple(entry[field] for field in fields) for entry in entries]


@pytest.fixture
def worker(vhost):
    return vhost.add_user("worker")


@pytest.fixture
def dead(vhost):
    """The queue behind `amq.fanout`."""
    queue = vhost.declare("dead", history_ttl=None)
    vhost.client.call(1, "queue.bind", queue="dead", exchange="amq.fanout")
    return queue


def test_an_ack_records_the_user_the_consumer_the_deliveries_and_the_times(vhost, cluster, worker, kind):
    queue, start = vhost.declare(queue_type=kind), now_ms()
    queue.publish("job")
    published = now_ms()
    client = queue.consumer("tag", node=cluster.nodes[1], user=worker, password="secret")
    client.send(1, "basic.nack", delivery_tag=client.deliveries(1)[0].delivery_tag, requeue=True)
    client.send(1, "basic.reject", delivery_tag=client.deliveries(1)[0].delivery_tag, requeue=True)
    [delivery] = client.deliveries(1)
    assert queue.entries() == []
    acked = now_ms()
    client.send(1, "basic.ack", delivery_tag=delivery.delivery_tag)
    [entry] = queue.wait_for_entries(1)
    assert causes([entry]) == [("job", "acked", worker, "tag", 3, None)]
    # A leader's clock counts whole milliseconds from its own start.
    assert start - 2 <= entry["arrived_at"] <= published + 2
    assert acked - 2 <= entry["removed_at"] <= now_ms() + 2


def test_gets_automatic_acks_and_acks_after_a_cancel_name_their_client(vhost, worker, kind):
    queue, client = vhost.declare(queue_type=kind), vhost.connect(user=worker, password="secret")
    queue.publish("get", "get and ack", "cancelled")
    client.get(1, "jobs", no_ack=True)
    client.send(1, "basic.ack", delivery_tag=client.get(1, "jobs").delivery_tag)
    client.consume(1, "jobs", "gone")
    [held] = client.deliveries(1)
    client.call(1, "basic.cancel", consumer_tag="gone")
    client.send(1, "basic.ack", delivery_tag=held.delivery_tag)
    client.consume(1, "jobs", "auto", no_ack=True)
    queue.publish("automatic")
    assert sorted(causes(queue.wait_for_entries(4))) == [
        ("automatic", "acked", worker, "auto", 1, None),
        ("cancelled", "acked", worker, "gone", 1, None),
        ("get", "acked", worker, None, 1, None),
        ("get and ack", "acked", worker, None, 1, None),
    ]


AT_LEAST_ONCE = {"dead_letter_strategy": "at-least-once", "overflow": "reject-publish"}


@pytest.mark.parametrize(
    ("exchange", "arguments"),
    [(None, {}), ("amq.fanout", {}), ("amq.fanout", AT_LEAST_ONCE)],
    ids=["dropped", "at-most-once", "at-least-once"],
)
def test_dead_letters_record_their_reason_and_exchange(vhost, worker, dead, exchange, arguments):
    queue = vhost.declare(dead_letter_exchange=exchange, delivery_limit=1, **arguments)
    queue.publish("late", expiration="1")
    queue.wait_for_entries(1)
    client = queue.consumer("tag", user=worker, password="secret")
    for count, (body, requeues) in enumerate([("bad", [False]), ("poison", [True, True])], 2):
        queue.publish(body)
        for requeue in requeues:
            client.send(1, "basic.reject", delivery_tag=client.deliveries(1)[0].delivery_tag, requeue=requeue)
        entries = queue.wait_for_entries(count)
    assert causes(entries) == [
        ("late", "expired", None, None, 0, exchange),
        ("bad", "rejected", worker, "tag", 1, exchange),
        ("poison", "delivery_limit", worker, "tag", 2, exchange),
    ]
    assert not any("x-death" in str(entry["properties"]) for entry in entries)
    if exchange:
        assert [one.body for one in dead.consumer().deliveries(3)] == [b"late", b"bad", b"poison"]


@pytest.mark.parametrize("exchange", [None, "amq.fanout"])
def test_a_length_limit_records_the_dropped_messages(vhost, dead, exchange):
    queue = vhost.declare(max_length=1, dead_letter_exchange=exchange)
    queue.publish("a", "b", "c")
    assert causes(queue.wait_for_entries(2)) == [(body, "maxlen", None, None, 0, exchange) for body in "ab"]
    assert queue.drain() == ["c"]


def test_an_operator_is_named_for_a_deletion_a_move_and_a_purge(vhost, worker, kind):
    queue, other = vhost.declare(queue_type=kind), vhost.declare("other")
    queue.publish("deleted", "moved", "purged over HTTP")
    first, second, _ = (message["position"] for message in queue.browse())
    login = {"user": f"{worker}:secret"}
    vhost.api("DELETE", f"{queue.path}/messages/{first}", **login)
    move = {"positions": [second], "to": {"exchange": "", "routing_key": "other"}}
    vhost.api("POST", f"{queue.path}/move", move, **login)
    vhost.api("DELETE", f"/queues/{vhost.name}/jobs/contents", **login)
    queue.publish_and_purge("purged over AMQP")
    queue.publish("with its queue")
    vhost.api("DELETE", f"/queues/{vhost.name}/jobs", **login)
    entries = queue.wait_for_entries(5)
    assert causes(entries) == [
        ("deleted", "deleted", worker, None, 0, None),
        ("moved", "moved", worker, None, 0, None),
        ("purged over HTTP", "purged", worker, None, 0, None),
        ("purged over AMQP", "purged", "guest", None, 0, None),
        ("with its queue", "deleted", worker, None, 0, None),
    ]
    assert [entry["original_position"] for entry in entries[:2]] == [first, second]
    assert (payloads(other.browse()), other.entries()) == (["moved"], [])


def test_replaced_and_cancelled_messages_and_a_purged_group_are_recorded(vhost):
    queue = vhost.declare(message_keys=True, group_by="header:tenant")
    queue.publish(
        "scheduled", headers=prefixed({"message_key": "k", "opt_delivery_time": now_ms() + HOUR_MS})
    )
    for action in "replace", "cancel":
        queue.publish(action, headers=prefixed({"message_key": "k", "on_duplicate": action}))
    for tenant in "ab":
        queue.publish(tenant, headers={"tenant": tenant})
    assert vhost.run("groups", "purge", "jobs", "a").returncode == 0
    assert causes(queue.wait_for_entries(3)) == [
        ("scheduled", "replaced", None, None, 0, None),
        ("replace", "replaced", None, None, 0, None),
        ("a", "purged", "guest", None, 0, None),
    ]


@pytest.mark.parametrize("body", [b"", bytes(range(256)) * 1200], ids=["empty", "large"])
def test_the_message_is_unchanged_in_the_history_and_after_a_replay(vhost, body):
    queue = vhost.declare()
    vhost.client.call(1, "queue.bind", queue="jobs", exchange="amq.topic", routing_key="eu.#")
    vhost.client.publish_confirmed(1, "amq.topic", "eu.new", body, **PROPERTIES)
    [[browsed]] = queue.pages("messages", truncate=len(body) + 1)
    original = queue.get()
    [entry] = queue.wait_for_entries(1, truncate=len(body) + 1)
    expected = browsed | {"state": "removed", "position": entry["position"]}
    assert {field: entry[field] for field in browsed} == expected

    assert queue.replay() == (1, 0, 0)
    replayed, properties = queue.get(), original.content.properties
    assert (replayed.exchange, replayed.routing_key, replayed.body) == ("amq.topic", "eu.new", body)
    assert replayed.content.properties == properties | {
        "headers": properties["headers"] | {"x-replayed": True}
    }
