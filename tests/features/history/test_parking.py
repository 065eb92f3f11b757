"""A durable queue keeps the messages that it can neither deliver nor forward, also without a history."""

import pytest
from kit.private_disk import use_private_disk
from kit.wait import eventually

from .history_vhost import Vhost, numbered, payloads, small_cluster

UNROUTABLE = {"message_ttl": 0, "dead_letter_exchange": "missing"}
AT_LEAST_ONCE = {
    "message_ttl": 0,
    "dead_letter_exchange": "amq.direct",
    "dead_letter_strategy": "at-least-once",
}


def declare(vhost, name="jobs", **arguments):
    return vhost.declare(name, history_ttl=None, **arguments)


def fail(queue, *bodies, **properties):
    """Publishes messages, and fails their deliveries. The queue's delivery limit must be 0."""
    queue.publish(*bodies, **properties)
    for _ in bodies:
        tag = eventually(lambda: queue.get(no_ack=False), "a delivery").delivery_tag
        queue.vhost.client.send(1, "basic.reject", delivery_tag=tag, requeue=True)


def bind(queue, key="jobs"):
    queue.vhost.client.call(1, "queue.bind", queue=queue.name, exchange="amq.direct", routing_key=key)


def wait_until_deleted(queue):
    def is_gone():
        return queue.name not in [
            one["name"] for one in queue.vhost.api("GET", f"/queues/{queue.vhost.name}")
        ]

    eventually(is_gone, f"{queue.name} is deleted")


def test_a_message_over_the_delivery_limit_is_found_and_returns_once(vhost):
    queue = declare(vhost, delivery_limit=0)
    fail(queue, "job-a", "job-b", "job-c")
    assert payloads(queue.wait_for_entries(3, reason="delivery_limit")) == ["job-a", "job-b", "job-c"]
    assert (queue.ready(), queue.purge()) == (0, 0)
    assert "job-b" in vhost.run("find", "job-", "--output", "json").stdout
    assert queue.erase(search="job-b") == 1
    assert (queue.replay(), queue.entries()) == ((2, 0, 0), [])
    assert queue.drain() == ["job-a", "job-c"]


def test_a_message_that_does_not_fit_stays_parked(vhost):
    queue = declare(vhost, delivery_limit=0)
    fail(queue, "a", "b", "c")
    queue.wait_for_entries(3)
    vhost.set_policy("jobs", {"max-length": 2})
    assert queue.replay() == (2, 0, 1)
    assert (payloads(queue.entries()), queue.drain()) == (["c"], ["a", "b"])


@pytest.mark.parametrize("target", ["unbound", "full", "jobs"])
def test_a_dead_letter_that_no_queue_takes_is_parked(vhost, kind, target):
    declare(vhost, "full", max_length=0, overflow="reject-publish", queue_type="classic")
    queue = declare(
        vhost, queue_type=kind, message_ttl=0, dead_letter_exchange="", dead_letter_routing_key=target
    )
    queue.publish("a", "b")
    assert payloads(queue.wait_for_entries(2, reason="expired")) == ["a", "b"]


def test_at_least_once_retries_without_reject_publish(vhost):
    queue, dead, bodies = declare(vhost, **AT_LEAST_ONCE), declare(vhost, "dead"), numbered(300)
    queue.publish(*bodies)
    queue.wait_for_entries(300)
    # The dead letters are retried by a leader that has only the store.
    leader = queue.leader()
    vhost.close()
    leader.kill()
    vhost.use(next(iter(vhost.node.cluster.running())))
    bind(dead)
    eventually(lambda: dead.ready() == 300, "the dead letters arrive", 60)
    queue.wait_for_entries(0)
    assert sorted(dead.drain()) == bodies


def test_a_retry_skips_the_queue_that_has_the_dead_letter(vhost):
    queue, open_queue, full = (
        declare(vhost, **AT_LEAST_ONCE),
        declare(vhost, "open"),
        declare(vhost, "full", queue_type="classic"),
    )
    vhost.set_policy("full", {"max-length": 0, "overflow": "reject-publish"})
    bind(open_queue)
    bind(full)
    queue.publish("once")
    queue.wait_for_entries(1)
    vhost.set_policy("full", None)
    eventually(lambda: full.ready() == 1, "the dead letter arrives", 60)
    assert open_queue.drain() == ["once"]


@pytest.mark.parametrize("end", ["expiry", "prune", "if-empty"])
def test_parked_messages_outlast_their_queue(vhost, tmp_path, end):
    queue = declare(vhost, delivery_limit=0)
    fail(queue, "parked")
    queue.wait_for_entries(1)
    queue.publish("ready")
    # Once this queue is gone from the catalogue, the other has been checked too.
    empty = declare(vhost, "empty")
    if end == "expiry":
        vhost.set_policy("jobs", {"expires": 1})
        wait_until_deleted(queue)
        vhost.set_policy("empty", {"expires": 1})
    elif end == "if-empty":
        assert queue.drain() == ["ready"]
        for name in queue.name, empty.name:
            vhost.api("DELETE", f"/queues/{vhost.name}/{name}?if-empty=true")
    else:
        (tmp_path / "none.json").write_text('{"queues": []}')
        done = vhost.run("definitions", "apply", tmp_path / "none.json", "--prune", "--force")
        assert done.returncode == 0, done
        assert "the deletion removes 1 message\n" in done.stdout
    eventually(lambda: vhost.run("history", "list", empty.name).returncode != 0, "the empty queue is dropped")
    if end == "expiry":
        vhost.set_policy("jobs", None)
    assert (payloads(queue.entries()), vhost.deleted_queues()) == (["parked"], [])
    assert queue.undelete()["replayed"] == 0
    assert (queue.replay(), queue.drain()) == ((1, 0, 0), ["parked"])


def park(queue, *bodies):
    queue.publish(*bodies)
    eventually(lambda: queue.info().get("messages_parked") == len(bodies), "the queue counts them")


def planned_loss(vhost, path):
    plan = vhost.api("DELETE", f"/warren/preview{path}")
    return plan["removes_data"], plan["messages_removed"], [one for one in plan["losses"] if "parked" in one]


def test_a_requested_deletion_removes_parked_messages_and_reports_them(vhost):
    park(declare(vhost, **UNROUTABLE), "a", "b")
    loss = f"queue 'jobs' in vhost '{vhost.name}': the deletion erases 2 parked messages"
    assert planned_loss(vhost, f"/queues/{vhost.name}/jobs") == (True, 2, [loss])
    done = vhost.run("queues", "delete", "jobs")
    assert (done.returncode, done.stderr) == (0, f"warning: {loss}\n")
    assert declare(vhost).entries() == []


@pytest.mark.parametrize("end", ["if-empty", "prune", "history", "former history"])
def test_a_deletion_that_keeps_parked_messages_reports_no_loss(vhost, tmp_path, end):
    queue = declare(vhost, delivery_limit=0)
    vhost.use(queue.leader())
    if "history" in end:
        vhost.set_policy("jobs", {"history-ttl": 600_000})
        queue.publish("done")
        assert queue.drain() == ["done"]
        queue.wait_for_entries(1)
    fail(queue, "a", "b")
    eventually(lambda: queue.info().get("messages_parked") == 2, "the queue counts them")
    if end == "former history":
        vhost.set_policy("jobs", None)
    if end == "prune":
        (tmp_path / "none.json").write_text('{"queues": []}')
        done = vhost.run("definitions", "apply", tmp_path / "none.json", "--prune")
    else:
        done = vhost.run("queues", "delete", "jobs", *(["--if-empty"] if end == "if-empty" else []))
    assert (done.returncode, "warning" in done.stdout + done.stderr) == (0, False), done
    wait_until_deleted(queue)
    assert payloads(queue.entries(reason="delivery_limit")) == ["a", "b"]


def test_the_plan_to_delete_a_vhost_counts_the_parked_messages_of_deleted_queues_too(vhost):
    park(declare(vhost, **UNROUTABLE), "a", "b")
    park(declare(vhost, "gone", **UNROUTABLE), "c")
    vhost.api("DELETE", f"/queues/{vhost.name}/gone?if-empty=true")
    assert planned_loss(vhost, f"/vhosts/{vhost.name}") == (True, 3, ["this erases 3 parked messages"])


def test_the_plan_to_delete_a_vhost_counts_all_histories_apart_from_parked_messages(vhost):
    vhost.set_policy("former", {"history-ttl": 600_000})
    for queue in (vhost.declare("jobs"), vhost.declare("gone"), declare(vhost, "former")):
        queue.publish("a", "b")
        assert queue.drain() == ["a", "b"]
        queue.wait_for_entries(2)
    vhost.set_policy("former", None)
    vhost.api("DELETE", f"/queues/{vhost.name}/gone")
    park(declare(vhost, "parks", **UNROUTABLE), "c")
    plan = vhost.api("DELETE", f"/warren/preview/vhosts/{vhost.name}")
    assert (plan["history_entries_removed"], plan["messages_removed"]) == (6, 1)
    assert "this erases 6 history entries" in plan["losses"]


def test_max_bytes_evicts_the_oldest_dead_letters_but_no_protected_message(vhost):
    vhost.api("PUT", f"/vhost-limits/{vhost.name}/max-bytes", {"value": 1_000_000})
    bodies = [body.ljust(10_000, ".") for body in numbered(150)]
    protected, evictable = declare(vhost, "protected", delivery_limit=0), declare(vhost, **UNROUTABLE)
    fail(protected, *bodies[:20])
    protected.wait_for_entries(20, truncate=5)
    for count, body in enumerate(bodies, 1):
        # `connection.blocked` would fail the publish.
        evictable.publish(body)
        if count % 10 == 0:
            eventually(lambda: evictable.entries(search=body[:5], truncate=5), "the dead letters are parked")
    eventually(lambda: evictable.summary()["bytes"] <= 800_000, "the dead letters fit beside the others")
    kept = payloads(evictable.entries(truncate=5))
    assert kept and kept == numbered(150)[-len(kept) :]
    assert len(protected.entries(truncate=5)) == 20
    assert vhost.log_lines("WARN", "evicted parked messages", "max-bytes")


def test_protected_messages_count_towards_max_bytes_after_a_restart(clocked):
    vhost = clocked
    queue = declare(vhost, delivery_limit=0)
    fail(queue, "x" * 50_000, headers={"large": "x" * 30_000})
    queue.wait_for_entries(1, truncate=5)
    vhost.api("PUT", f"/vhost-limits/{vhost.name}/max-bytes", {"value": 10_000})

    def used_bytes():
        return vhost.api("GET", f"/vhost-limits/{vhost.name}")[0].get("usage", {}).get("bytes", 0)

    eventually(lambda: used_bytes() >= 80_000, "the parked message counts")
    vhost.close()
    vhost.node.restart()
    eventually(lambda: used_bytes() >= 80_000, "its body and its headers still count")
    assert queue.erase() == 1
    eventually(lambda: used_bytes() == 0, "the space is free")


def test_a_nearly_full_disk_evicts_dead_letters_but_no_protected_message(binary, tmp_path):
    cluster = small_cluster(binary, tmp_path, 1)
    use_private_disk(cluster.nodes[0], 300)
    with cluster:
        vhost = Vhost(cluster.nodes[0], "disk").create()
        protected, evictable = declare(vhost, "protected", delivery_limit=0), declare(vhost, **UNROUTABLE)
        fail(protected, "oldest")
        protected.wait_for_entries(1)
        for body in numbered(320):
            # `connection.blocked` would fail the publish.
            evictable.publish(body.ljust(2**20, "."))
        assert vhost.log_lines("WARN", "evicted parked messages", "disk")
        assert payloads(protected.entries()) == ["oldest"]
        vhost.close()


def test_a_policy_limits_parked_messages(vhost):
    queue = declare(vhost, delivery_limit=0)
    fail(queue, "a", "b", "c")
    queue.wait_for_entries(3)
    vhost.set_policy("jobs", {"parked-max-bytes": 2})
    assert payloads(queue.wait_for_entries(2)) == ["b", "c"]
    vhost.set_policy("jobs", {"parked-ttl": 1})
    queue.wait_for_entries(0)
