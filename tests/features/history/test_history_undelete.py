"""Restoring deleted queues."""

from kit.faketime import Clock
from kit.http import http
from kit.wait import eventually

from .history_vhost import HOUR_MS, Vhost, now_ms, numbered, payloads, small_cluster


def bindings(vhost):
    found = vhost.api("GET", f"/queues/{vhost.name}/jobs/bindings")
    return sorted((one["source"], one["routing_key"], str(one["arguments"])) for one in found)


def test_a_queue_returns_with_its_arguments_bindings_and_messages(vhost, kind):
    queue, due = vhost.declare(queue_type=kind, max_length=10), now_ms() + HOUR_MS
    vhost.client.call(1, "queue.bind", queue="jobs", exchange="amq.topic", routing_key="eu.#")
    vhost.client.call(1, "queue.bind", queue="jobs", exchange="amq.headers", arguments={"region": "eu"})
    queue.publish("acked", "unacked", "deleted alone", "ready")
    queue.publish("scheduled", headers={"x-opt-delivery-time": due})
    queue.get()
    queue.consumer(prefetch=1).deliveries(1)
    [alone] = [message for message in queue.browse() if message["payload"] == "deleted alone"]
    vhost.api("DELETE", f"{queue.path}/messages/{alone['position']}")
    queue.wait_for_entries(2)
    arguments, bound = queue.info()["arguments"], bindings(vhost)
    queue.delete()

    [deleted] = vhost.deleted_queues()
    expected = {"name": "jobs", "type": kind, "arguments": arguments, "bindings": 2, "deleted_by": "guest"}
    assert expected.items() <= deleted.items()
    assert deleted["expires_at"] == deleted["deleted_at"] + HOUR_MS
    assert http(vhost.node, "GET", f"/queues/{vhost.name}/jobs")[0] == 404

    result = vhost.succeed("queues", "undelete", "jobs")
    assert (result["created"], result["bindings"], result["replayed"]) == (True, 2, 3)
    assert (queue.info()["arguments"], bindings(vhost)) == (arguments, bound)
    again = queue.undelete()
    assert (again["created"], again["bindings"], again["replayed"], again["skipped"]) == (False, 0, 0, 3)
    vhost.client.publish_confirmed(1, "amq.topic", "eu.new", b"routed")
    assert queue.drain() == ["unacked", "ready", "routed"]
    assert [(one["payload"], one["due_at"]) for one in queue.browse()] == [("scheduled", due)]


def test_a_redeclared_queue_gets_the_messages_and_keeps_its_arguments(vhost):
    queue = vhost.declare()
    for exchange in "kept", "gone":
        vhost.client.call(1, "exchange.declare", exchange=exchange, type="direct", durable=True)
        vhost.client.call(1, "queue.bind", queue="jobs", exchange=exchange, routing_key="key")
    queue.publish("old")
    queue.delete()
    vhost.client.call(1, "exchange.delete", exchange="gone")
    vhost.declare(queue_type="classic", history_ttl=None).publish("new")
    result = queue.undelete()
    assert (result["created"], result["bindings"]) == (False, 1)
    assert [(one["source"], one["routing_key"]) for one in result["lost_bindings"]] == [("gone", "key")]
    assert (queue.info()["type"], queue.drain()) == ("classic", ["new", "old"])


def test_the_last_deletion_is_undone_unless_an_id_is_given(vhost):
    for body in "first", "second":
        queue = vhost.declare()
        queue.publish(body)
        queue.delete()
    _, first = vhost.deleted_queues()
    queue.undelete()
    assert queue.drain() == ["second"]
    queue.undelete(queue_id=first["queue_id"])
    assert queue.drain() == ["first"]


def test_a_queue_that_the_broker_deleted_can_be_restored(vhost):
    queue = vhost.declare(history_ttl=None)
    vhost.set_policy("jobs", {"history-ttl": HOUR_MS}, "operator-policies")
    queue.publish("forgotten")
    vhost.set_policy("jobs", {"expires": 100})
    assert eventually(vhost.deleted_queues, "the queue expires")[0]["deleted_by"] is None
    vhost.set_policy("jobs", None)
    queue.undelete()
    assert queue.drain() == ["forgotten"]


def test_a_large_queue_returns_in_order_without_its_erased_messages(vhost):
    queue, bodies = vhost.declare(), numbered(5000)
    queue.publish(*bodies)
    queue.delete()
    assert queue.erase(search="m0007") == 1
    done = vhost.run("queues", "undelete", "jobs")
    assert done.returncode == 1 and "4999 replayed, 1 lost" in done.stdout, done
    assert payloads(queue.browse()) == bodies[:7] + bodies[8:]


def test_a_restoration_starts_again_if_the_queue_is_deleted_meanwhile(vhost):
    queue, bodies = vhost.declare(), numbered(10)
    queue.publish(*bodies)
    queue.delete()
    deleted = queue.undelete()["queue_id"]
    queue.delete()
    [restored] = {one["queue_id"] for one in vhost.deleted_queues()} - {deleted}
    vhost.declare()
    # This is the cursor that a first response would have returned after five messages.
    queue.undelete(queue_id=deleted, **{"from": f"{deleted}-6-{restored}"})
    assert payloads(queue.browse()) == bodies


def test_a_queue_cannot_be_restored_after_its_history_ttl(clocked):
    queue = clocked.declare(history_ttl=HOUR_MS)
    queue.publish("job")
    queue.delete()
    assert clocked.deleted_queues()
    queue.wait_for_entries(1)
    clocked.clock.advance(3601)
    eventually(lambda: not clocked.deleted_queues(), "the deleted queue expires")
    assert clocked.run("queues", "undelete", "jobs").returncode == 4
    assert clocked.declare().entries() == []


def test_a_new_virtual_host_does_not_inherit_the_history_of_its_name(vhost):
    for name in "deleted", "jobs":
        vhost.declare(name).publish_and_purge("private")
    vhost.client.call(1, "queue.delete", queue="deleted")
    vhost.api("DELETE", f"/vhosts/{vhost.name}")
    vhost.create().use(vhost.node)
    assert vhost.deleted_queues() == []
    assert vhost.declare("deleted").entries() == vhost.declare("jobs").entries() == []


def test_a_queue_that_was_deleted_through_a_node_with_a_slow_clock_can_be_restored(binary, tmp_path):
    cluster = small_cluster(binary, tmp_path, 3)
    *majority, slow = cluster.nodes
    Clock(*majority).advance(2 * HOUR_MS // 1000)
    with cluster:
        vhost = Vhost(majority[0], "skewed").create()
        queue = vhost.declare()
        queue.publish("job")
        eventually(lambda: http(slow, "DELETE", "/queues/skewed/jobs")[0] == 204, "the slow node deletes it")
        [deleted] = eventually(vhost.deleted_queues, "the queue can be restored")
        assert deleted["deleted_at"] > now_ms() + HOUR_MS
        queue.undelete()
        assert queue.drain() == ["job"]
        vhost.close()
