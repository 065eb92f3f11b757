"""A replay returns exactly what it has selected, or fails."""

import re
import shlex
import subprocess
from concurrent.futures import ThreadPoolExecutor, wait

from kit import amqp10
from kit.amqp import Typed
from kit.wait import eventually

from .history_vhost import HOUR_MS, headers, now_ms, numbered, payloads


def undo(done):
    """Runs the command that a purge or a deletion has printed, as a shell would."""
    assert done.returncode == 0, done
    [line] = re.findall(r"^to undo: warren (.*)$", done.stderr, re.MULTILINE)
    command = f"{shlex.quote(done.args[0])} {line}"
    return subprocess.run(["bash", "-c", command], capture_output=True, text=True, check=False)


def begin(queue, **request):
    """Sends the first request of a replay, which must not finish it. Returns the next request."""
    step = queue.vhost.api("POST", f"{queue.path}/history/replay", request)
    assert step["next"] is not None, step
    return request | {"from": step["next"], "until": step["until"]}


def two_generations(vhost, **arguments):
    """Returns a queue whose replay takes two requests, because a deleted one had the same name."""
    vhost.declare(**arguments).publish("first")
    vhost.client.call(1, "queue.delete", queue="jobs")
    queue = vhost.declare(**arguments)
    queue.publish_and_purge("second", "third")
    return queue


def retry_loop(vhost, *bodies):
    """Returns a queue that has rejected each job twice, and then acknowledged it."""
    queue = vhost.declare(dead_letter_exchange="", dead_letter_routing_key="wait")
    vhost.declare("wait", message_ttl=1, dead_letter_exchange="", dead_letter_routing_key="jobs")
    queue.publish(*bodies)
    for method in "basic.reject", "basic.reject", "basic.ack":
        for delivery in [eventually(lambda: queue.get(no_ack=False), "a job") for _ in bodies]:
            assert all(name.startswith(("x-d", "x-first-", "x-last-", "x-acq")) for name in headers(delivery))
            fields = {"requeue": False} if method == "basic.reject" else {}
            vhost.client.send(1, method, delivery_tag=delivery.delivery_tag, **fields)
    queue.wait_for_entries(3 * len(bodies))
    return queue


def test_every_value_of_a_listing_selects_its_entry(vhost, cluster):
    queue = vhost.declare()
    for node, body in zip(cluster.nodes, ("healthy", "faulty", "fetched"), strict=True):
        queue.publish(body)
        worker = vhost.connect(node) if body == "fetched" else queue.consumer(no_ack=True, node=node)
        assert worker.get(1, "jobs", True) if body == "fetched" else worker.deliveries(1)
        worker.close()
    queue.publish_and_purge("purged")
    queue.wait_for_entries(4)
    names, *rows = (line.split("\t") for line in vhost.run("history", "list", "jobs").stdout.splitlines())
    flags = {"position": ["--entry"], "removed": ["--since", "--until"], "user": ["--removed-by"]}
    flags |= {name: [f"--{name}"] for name in ("reason", "consumer", "host", "connection", "operation")}
    for row in (dict(zip(names, cells, strict=True)) for cells in rows):
        assert row["host"] == "127.0.0.1"
        pasted = {name: row[name] for name in flags if (name, row[name]) != ("operation", "-")}
        options = {name: [f"{flag}={value}" for flag in flags[name]] for name, value in pasted.items()}
        everything = [option for some in options.values() for option in some]
        for given in everything, options["position"], options["connection"]:
            assert payloads(vhost.succeed("history", "list", "jobs", *given)["messages"]) == [row["payload"]]
    [faulty] = queue.entries(search="faulty")
    assert queue.entries(host="127.0.0.2") == []
    assert (queue.replay(connection=faulty["connection"]), queue.drain()) == ((1, 0, 0), ["faulty"])
    assert vhost.run("history", "replay", "jobs", "--entry", 1).returncode == 1


def test_the_printed_undo_restores_one_operation(vhost):
    name, later = "it's $(a) job", {"x-opt-delivery-time": now_ms() + HOUR_MS}
    queue = vhost.declare(name, group_by="header:tenant")
    queue.path = queue.path.replace(name, "it%27s%20%24%28a%29%20job")
    queue.publish_and_purge("purged on purpose")
    queue.publish("ready")
    queue.publish("scheduled", headers=later)
    purge = vhost.run("queues", "purge", name, "--include-delayed")
    queue.publish("grouped", headers={"tenant": "a"})
    group_purge = vhost.run("groups", "purge", name, "a")
    assert (undo(purge).returncode, payloads(queue.browse())) == (0, ["ready", "scheduled"])
    assert (undo(group_purge).returncode, queue.drain()) == (0, ["ready", "grouped"])
    deletion = vhost.run("scheduled", "delete", name, queue.browse()[0]["position"])
    assert (queue.browse(), undo(deletion).returncode, payloads(queue.browse())) == ([], 0, ["scheduled"])
    deletion = vhost.run("queues", "delete", name)
    vhost.declare(name).delete()
    assert (undo(deletion).returncode, payloads(queue.browse())) == (0, ["scheduled"])

    vhost.declare("plain", history_ttl=None).publish("job")
    assert [vhost.run("queues", action, "plain").stderr for action in ("purge", "delete")] == ["", ""]


def test_a_replay_warns_if_it_covers_several_purges_or_more_than_the_history(vhost):
    queue = vhost.declare(history_ttl=None)
    queue.publish_and_purge("not recorded")
    vhost.set_policy("jobs", {"history-ttl": HOUR_MS})
    vhost.declare("complete").publish_and_purge("job")
    for body in "first", "second":
        queue.publish_and_purge(body)

    def warnings(name, *filters):
        return vhost.run("history", "replay", name, "--dry-run", *filters).stderr

    assert "covers 2 purges" in warnings("jobs") and "reaches back" not in warnings("jobs")
    assert "reaches back" in warnings("jobs", "--since", "10m")
    assert "reaches back" in warnings("complete", "--since", "2h")
    assert warnings("complete", "--since", "10m") == ""


def test_the_undo_of_a_purge_fails_if_the_history_has_dropped_a_part(vhost):
    queue = vhost.declare(history_max_bytes=50)
    queue.publish(*numbered(30))
    purge = vhost.run("queues", "purge", "jobs")
    queue.wait_for_entries(10)
    done = undo(purge)
    assert done.returncode == 1 and "10 replayed, 20 lost" in done.stdout, done
    queue.erase()
    assert undo(purge).returncode == 1


def test_a_selection_outlasts_its_limits_and_its_leader(vhost, cluster):
    queue, target = two_generations(vhost), vhost.declare("target")
    leader = queue.leader()
    vhost.use(next(node for node in cluster.nodes if node is not leader))
    request = begin(queue, to="target")
    vhost.set_policy("jobs", {"history-ttl": 1, "history-max-bytes": 1})
    assert queue.entries() == []
    leader.kill()
    queue.leader()
    assert eventually(lambda: queue.replay(**request), "the replay ends") == (2, 0, 0)
    assert target.drain() == ["first", "second", "third"]
    eventually(lambda: queue.summary()["bytes"] == 0, "the limits apply again")


def test_an_erasure_during_a_replay_is_reported(vhost):
    queue = two_generations(vhost)
    request = begin(queue)
    assert queue.erase(search="second") == 1
    step = vhost.api("POST", f"{queue.path}/history/replay", request)
    assert (step["replayed"], step["lost"], step["next"]) == (1, 1, None)


def test_an_undo_at_max_bytes_displaces_only_its_own_entries(vhost):
    vhost.api("PUT", f"/vhost-limits/{vhost.name}/max-bytes", {"value": 1_000_000})
    queues, purges = [vhost.declare(name) for name in "abc"], []
    bodies = [body.ljust(10_000) for body in numbered(30)]
    for queue in queues:
        queue.publish(*bodies)
        purges.append(vhost.run("queues", "purge", queue.name))
    for purge in reversed(purges):
        done = undo(purge)
        assert done.returncode == 0 and done.stdout.startswith("30 replayed"), done
    assert [(queue.ready(), queue.entries()) for queue in queues] == [(30, [])] * 3


def test_each_job_of_a_retry_loop_returns_once_without_its_failures(vhost):
    # Equal bodies are still different jobs.
    queue, other = retry_loop(vhost, "job", "job"), vhost.declare("other")
    assert queue.replay(dry_run=True) == (2, 0, 0)
    assert queue.replay(to="other", reason="acked") == (2, 0, 0)
    assert queue.replay(to="other", reason="rejected") == (0, 0, 0)
    assert [headers(other.get()) for _ in range(2)] == [{"x-replayed": True}] * 2
    done = vhost.run("history", "replay", "jobs")
    assert done.returncode == 0 and "2 replayed, 4 skipped (duplicate)" in done.stdout, done
    assert queue.drain() == ["job", "job"]
    queue.wait_for_entries(8)
    assert queue.replay(to=vhost.declare("third").name) == (2, 0, 0)


def test_a_dead_letter_queue_gets_its_messages_back_with_their_deaths(vhost):
    dead = vhost.declare("dead")
    vhost.declare(dead_letter_exchange="", dead_letter_routing_key="dead", message_ttl=1).publish("job")
    eventually(dead.ready, "the job is dead-lettered")
    dead.purge()
    assert dead.replay() == (1, 0, 0)
    assert headers(dead.get())["x-first-death-queue"] == "jobs"


def test_a_client_cannot_forge_an_origin(vhost):
    queue = vhost.declare()
    queue.publish_and_purge("first", "second", headers={"x-#": Typed(b"x", bytes(23) + b"\x01")})
    assert queue.replay() == (2, 0, 0)


def test_a_consumer_cannot_overwrite_an_origin_with_an_annotation(vhost):
    queue = vhost.declare(dead_letter_exchange="", dead_letter_routing_key="jobs")
    queue.publish("job")
    with amqp10.Connection(vhost.node.address) as connection:
        session = connection.login(hostname=f"vhost:{vhost.name}").session()
        receiver = session.receiver(amqp10.queue_address("jobs"), credit=3)
        for _ in range(2):
            added = {"x-#": "mine", "x-why": "invalid"}
            receiver.receive().settle("modified", undeliverable_here=True, message_annotations=added)
        assert receiver.receive().settle().message.annotations["x-why"] == "invalid"
        queue.wait_for_entries(3)
    assert queue.replay() == (1, 0, 0)


def test_a_dead_letter_that_an_operator_moves_back_is_the_same_original(vhost):
    dead, queue = (
        vhost.declare("dead"),
        vhost.declare(dead_letter_exchange="", dead_letter_routing_key="dead"),
    )
    stream = vhost.declare("log", queue_type="stream", history_ttl=None)
    for name in "jobs", "log":
        vhost.client.call(1, "queue.bind", queue=name, exchange="amq.fanout")
    queue.publish("job")
    vhost.client.send(1, "basic.reject", delivery_tag=queue.get(no_ack=False).delivery_tag, requeue=False)
    eventually(dead.ready, "the job is dead-lettered")
    reader = stream.consumer(prefetch=1)
    vhost.api("POST", f"{dead.path}/move", {"to": {"exchange": "amq.fanout"}})
    [logged] = reader.deliveries(1)
    assert "x-#" not in headers(queue.get()) | headers(logged)
    queue.wait_for_entries(2)
    assert queue.replay() == (1, 0, 0)


def test_overdue_messages_return_in_their_due_order(clocked):
    queue, bodies = clocked.declare(message_keys=True, history_ttl=3 * HOUR_MS), numbered(12)
    for number, body in reversed(list(enumerate(bodies))):
        due = now_ms() + 60_000 * (number + 1)
        queue.publish(body, headers={"x-opt-delivery-time": due, "x-message-key": "reminder"})
    clocked.api("POST", f"{queue.path}/purge", {"include_delayed": True})
    clocked.close()
    clocked.use(clocked.node)
    clocked.clock.advance(3600)
    # A slow consumer makes the replay take several requests.
    small, received = clocked.declare("small", max_length=1), []
    with ThreadPoolExecutor() as pool:
        while len(received) < len(bodies):
            replay = pool.submit(queue.replay, to="small")
            while not wait([replay], timeout=0.15).done or small.ready():
                received += [delivery.body.decode() for delivery in [small.get()] if delivery]
            replay.result()
    assert received == bodies
    assert (queue.replay(), queue.drain()) == ((12, 0, 0), bodies)
