"""Filters, paging, the summary and erasure."""

import time
from datetime import datetime, timedelta, timezone

import pytest

from .history_vhost import HOUR_MS, now_ms, numbered, payloads

INDIA = timezone(timedelta(hours=5, minutes=30))


@pytest.fixture
def queue(vhost):
    """Three entries with different reasons and times."""
    queue = vhost.declare()
    queue.publish("order 4711")
    queue.get()
    queue.wait_for_entries(1)
    time.sleep(0.01)
    queue.publish_and_purge("second", headers={"order": 4711})
    time.sleep(0.01)
    queue.publish("third", expiration="1", message_id="from alice")
    queue.wait_for_entries(3)
    return queue


def test_filters_select_the_same_entries_in_a_listing_a_replay_and_an_erasure(queue):
    everything = first, second, third = payloads(queue.entries())
    middle = queue.entries()[1]["removed_at"]
    in_india = datetime.fromtimestamp(middle / 1000, INDIA).isoformat(timespec="milliseconds")
    cases = [
        ({"search": "4711"}, [first, second]),
        ({"search": "alice"}, [third]),
        ({"search": "jobs"}, everything),
        ({"search": "4711", "reason": "purged"}, [second]),
        ({"reason": "acked,expired"}, [first, third]),
        ({"reason": "maxlen"}, []),
        ({"since": middle}, [second, third]),
        ({"since": middle + 1}, [third]),
        ({"until": middle}, [first, second]),
        ({"since": in_india, "until": in_india}, [second]),
        ({"since": "1h"}, everything),
        ({"until": "1h"}, []),
        # A time after the last entry must not fall back to the first one.
        ({"since": now_ms() + HOUR_MS, "until": now_ms() + 2 * HOUR_MS}, []),
    ]
    for filters, expected in cases:
        assert payloads(queue.entries(**filters)) == expected, filters
        assert queue.replay(dry_run=True, **filters) == (len(expected), 0, 0), filters
        assert queue.erase(dry_run="true", **filters) == len(expected), filters
    assert (payloads(queue.entries()), queue.ready()) == (everything, 0)


def test_the_summary_counts_removals_by_reason(queue):
    entries, summary = queue.entries(), queue.summary()
    assert (summary["enabled"], summary["ttl"], summary["max_bytes"]) == (True, HOUR_MS, 1 << 30)
    assert (summary["messages"], summary["bytes"]) == (3, len("".join(payloads(entries))))
    assert (summary["oldest_at"], summary["last_purge_at"]) == tuple(one["removed_at"] for one in entries[:2])
    removals = sorted((one["reason"], one["messages"]) for one in summary["removals"])
    assert removals == [("acked", 1), ("expired", 1), ("purged", 1)]


def test_pages_have_every_entry_once_on_every_node(vhost, cluster):
    queue, bodies = vhost.declare(), numbered(250)
    queue.publish_and_purge(*bodies)
    for node in cluster.nodes:
        vhost.use(node)
        assert list(map(payloads, queue.pages("history", count=100))) == [
            bodies[start : start + 100] for start in (0, 100, 200)
        ]
    assert payloads(queue.entries(search="m01", count=7)) == bodies[100:200]
    cut = queue.entries(truncate=2)[0]
    assert (cut["payload"], cut["truncated"]) == ("m0", True)


def test_pages_cover_the_deleted_queues_of_a_name_in_the_order_of_removal(vhost):
    bodies = numbered(20)
    for start in range(0, 20, 5):
        queue = vhost.declare()
        queue.publish_and_purge(*bodies[start : start + 5])
        queue.delete()
    entries = queue.entries(count=3)
    assert payloads(entries) == bodies
    assert len({entry["queue_id"] for entry in entries}) == 4
    assert queue.erase(dry_run="true", search="m00") == queue.erase() == 20


def test_an_erasure_removes_only_the_matching_entries_of_one_queue(vhost):
    queue, other = vhost.declare(), vhost.declare("other")
    for name in "jobs", "other":
        vhost.client.call(1, "queue.bind", queue=name, exchange="amq.fanout")
    vhost.client.publish_confirmed(1, "amq.fanout", "", b"alice 1", b"bob", b"alice 2")
    assert queue.purge() == other.purge() == 3
    queue.publish("alice waits")
    assert vhost.succeed("history", "erase", "jobs", "--search", "alice", "--dry-run")["erased"] == 2
    assert vhost.succeed("history", "erase", "jobs", "--search", "alice")["erased"] == 2
    assert (payloads(queue.entries()), queue.summary()["messages"]) == (["bob"], 1)
    assert queue.replay() == (1, 0, 0)
    assert (queue.erase(), queue.entries()) == (1, [])
    assert queue.drain() == ["alice waits", "bob"]
    assert payloads(other.entries()) == ["alice 1", "bob", "alice 2"]
