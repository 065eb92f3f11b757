"""Replays of messages that have a message key."""

from .history_vhost import HOUR_MS, now_ms, payloads, prefixed


def key(**headers):
    return prefixed({"message_key": "doc"} | headers)


def test_undelete_leaves_out_a_value_that_the_new_queue_has_replaced(vhost):
    queue = vhost.declare(message_keys=True)
    queue.publish("old", headers=key(on_duplicate="replace"))
    queue.publish("other", headers=key(message_key="other"))
    queue.delete()
    vhost.declare(message_keys=True).publish("new", headers=key(on_duplicate="replace"))
    done = vhost.run("queues", "undelete", "jobs")
    assert done.returncode == 0 and "1 replayed, 1 superseded" in done.stdout, done
    assert "left out 1 message" in done.stderr
    assert queue.drain() == ["new", "other"]
    again = queue.undelete()
    assert (again["replayed"], again["superseded"], queue.ready()) == (0, 1, 0)


def test_values_return_in_their_order_and_an_older_one_never_follows(vhost, cluster):
    queue = vhost.declare(message_keys=True)
    queue.publish("v1", "v2", "v3", headers=key(on_duplicate="replace"))
    assert queue.purge() == 1
    # With several destinations, some are on another node.
    for node in cluster.nodes:
        ordered, reverse = (vhost.declare(f"{it}-{node.name}", message_keys=True) for it in "ab")
        assert queue.replay(to=ordered.name) == (3, 0, 0)
        assert queue.replay(to=reverse.name, reason="purged") == (1, 0, 0)
        totals = vhost.succeed("history", "replay", "jobs", "--to", reverse.name)
        assert (totals["replayed"], totals["skipped"], totals["superseded"]) == (0, 1, 2)
        assert (ordered.drain(), reverse.drain()) == (["v1", "v2", "v3"], ["v3"])


def test_a_consumed_copy_keeps_the_age_of_its_original(vhost):
    queue = vhost.declare(message_keys=True)
    queue.publish("v1", "v2", headers=key())
    queue.delete()
    queue.undelete()
    assert vhost.client.get(1, "jobs", no_ack=True).body == b"v1"
    queue.wait_for_entries(3)
    totals = vhost.succeed("history", "replay", "jobs", "--reason", "acked")
    assert (totals["replayed"], totals["superseded"], queue.drain()) == (0, 1, ["v2"])


def test_a_replaced_schedule_does_not_follow_its_replacement(vhost):
    queue = vhost.declare(message_keys=True)
    queue.publish("later", headers=key(opt_delivery_time=now_ms() + HOUR_MS))
    queue.publish("now", headers=key(on_duplicate="replace"))
    assert queue.drain() == ["now"]
    queue.wait_for_entries(2)
    totals = vhost.succeed("history", "replay", "jobs")
    assert (totals["replayed"], totals["superseded"], payloads(queue.browse())) == (1, 1, ["now"])


def test_undelete_restores_all_messages_that_were_waiting_together(vhost):
    queue = vhost.declare(message_keys=True)
    for hours in (2, 1):
        queue.publish("reminder", headers=key(opt_delivery_time=now_ms() + hours * HOUR_MS))
    queue.publish("low", headers=key(), priority=0)
    queue.publish("high", headers=key(), priority=9)
    queue.delete()
    restored = queue.undelete()
    assert (restored["replayed"], restored["superseded"], queue.drain()) == (4, 0, ["high", "low"])
