"""`warren find` and its route, and the text matching that all searches share."""

import json

from kit.http import http
from kit.wait import eventually

from .history_vhost import HOUR_MS, Vhost, now_ms, numbered, payloads, small_cluster


def matches(result):
    return result["queued"] + result["removed"]


def states(vhost, *arguments):
    found = matches(vhost.succeed("find", *arguments))
    return sorted((one["queue"], one["payload"], one["reason"] or one["state"]) for one in found)


def pages(vhost, **request):
    while True:
        page = vhost.api("POST", f"/warren/find/{vhost.name}", request)
        yield page
        if page["next"] is None:
            return
        request["from"] = page["next"]


def test_a_path_leads_from_the_rejection_to_the_holder_of_the_dead_letter(vhost, cluster):
    dead = vhost.declare("dead", history_ttl=None)
    jobs = vhost.declare(dead_letter_exchange="amq.direct", dead_letter_routing_key="failed")
    vhost.client.call(1, "queue.bind", queue="dead", exchange="amq.direct", routing_key="failed")
    jobs.publish("order 1234", message_id="m-1")
    worker = jobs.consumer("worker")
    worker.send(1, "basic.reject", delivery_tag=worker.deliveries(1)[0].delivery_tag, requeue=False)
    jobs.wait_for_entries(1)
    inspector = dead.consumer("inspector", node=cluster.nodes[1])
    inspector.deliveries(1)
    port = inspector.socket.getsockname()[1]
    for node in cluster.nodes:
        vhost.use(node)
        done = vhost.run("find", "1234")
        assert done.returncode == 0 and "cannot be found: 'dead'\n" in done.stderr, done
        _, first, second = (line.split("\t") for line in done.stdout.splitlines())
        assert (first[1], first[3], first[5:]) == ("jobs", "rejected", ["m-1", "order 1234"])
        assert first[4].endswith("; dead-lettered to exchange 'amq.direct', which routed it to 'dead'")
        assert "by user 'guest', consumer 'worker'" in first[4]
        assert (second[1], second[3]) == ("dead", "unacked")
        holder = f"held by user 'guest', consumer 'inspector', connection '127.0.0.1:{port} ->"
        assert second[4].startswith(f"dead letter from 'jobs' (rejected); {holder}")
    vhost.client.call(1, "queue.unbind", queue="dead", exchange="amq.direct", routing_key="failed")
    vhost.client.call(1, "queue.bind", queue=jobs.name, exchange="amq.direct", routing_key="failed")
    assert vhost.succeed("find", "1234")["removed"][0]["dead_letter_queues"] == ["dead"]


def test_every_place_is_searched_without_an_effect_on_deliveries(vhost):
    started, due = now_ms(), now_ms() + HOUR_MS
    ranked = vhost.declare("ranked", queue_type="classic", max_priority=5)
    ranked.publish("x low", "other")
    ranked.publish("x high", priority=5)
    ranked.publish("x later", headers={"x-opt-delivery-time": due})
    retried = vhost.declare("retried", delayed_retry_type="all", delayed_retry_min=HOUR_MS)
    retried.publish("x again", "x fetched")
    vhost.client.send(1, "basic.reject", delivery_tag=retried.get(no_ack=False).delivery_tag, requeue=True)
    retried.get(no_ack=False)
    vhost.declare("log", queue_type="stream", history_ttl=None).publish("x logged")
    vhost.declare("memory", durable=False, queue_type="classic", history_ttl=None).publish("x transient")
    gone = vhost.declare("gone")
    gone.publish("x deleted")
    gone.delete()
    vhost.declare(
        "full", history_ttl=None, max_length=1, overflow="reject-publish", queue_type="classic"
    ).publish("-")
    stuck = {"dead_letter_exchange": "", "dead_letter_routing_key": "full", "overflow": "reject-publish"}
    vhost.declare("stuck", dead_letter_strategy="at-least-once", **stuck).publish("x stuck", expiration="0")
    vhost.client.declare(1, "private", exclusive=True)
    expected = [
        ("gone", "x deleted", "deleted"),
        ("log", "x logged", "stored"),
        ("memory", "x transient", "ready"),
        ("ranked", "x high", "ready"),
        ("ranked", "x later", "scheduled"),
        ("ranked", "x low", "ready"),
        ("retried", "x again", "retrying"),
        ("retried", "x fetched", "unacked"),
        ("stuck", "x stuck", "expired"),
    ]
    eventually(lambda: states(vhost, "x ") == expected, "every message is found in its state")
    result = vhost.succeed("find", "x ")
    found = {one["payload"]: one for one in matches(result)}
    assert (sorted(result["without_history"]), result["exclusive"]) == (["full", "memory"], ["private"])
    assert all(started - 1000 <= one["arrived_at"] <= now_ms() + 1000 for one in found.values())
    assert abs(found["x later"]["due_at"] - due) < 1000 and found["x again"]["due_at"] >= due - 1000
    assert (found["x fetched"]["holder"]["user"], found["x fetched"]["holder"]["fetched"]) == ("guest", True)
    assert (found["x stuck"]["state"], found["x stuck"]["dead_letter_queues"]) == ("dead_lettering", ["full"])
    # Pages of one match end in every stage and lane.
    paged = [one for page in pages(vhost, search="x ", count=1) for one in matches(page)]
    assert sorted(payloads(paged)) == sorted(found)
    delivered = [ranked.get() for _ in range(3)]
    assert [(one.body, one.redelivered) for one in delivered] == [
        (body, False) for body in (b"x high", b"x low", b"other")
    ]


def test_a_search_misses_nothing_that_is_consumed_meanwhile_and_ends_although_more_arrives(vhost):
    jobs, bodies = vhost.declare(), numbered(1300)
    jobs.publish_and_purge(*bodies[:700])
    jobs.publish(*bodies[700:])
    found = []
    for number, page in enumerate(pages(vhost, search="m", count=550)):
        found += payloads(matches(page))
        jobs.purge()
        jobs.publish(*numbered(600, "more"))
        assert number < 20
    assert set(bodies) <= set(found)


def test_a_search_that_stops_at_its_count_fails(vhost):
    vhost.declare().publish(*numbered(3))
    assert len(matches(vhost.succeed("find", "m0", "--count", 3))) == 3
    done = vhost.run("find", "m0", "--count", 2)
    assert (done.returncode, done.stdout.count("\n")) == (1, 3) and "more than 2 messages" in done.stderr
    assert vhost.succeed("find", "nothing")["searched"] == 3


def test_an_id_matches_in_full(vhost):
    jobs = vhost.declare()
    jobs.publish_and_purge("first", message_id="id-7")
    jobs.publish("second", correlation_id="id-7")
    jobs.publish("id-7", message_id="id-70")
    assert states(vhost, "--id", "id-7") == [("jobs", "first", "purged"), ("jobs", "second", "ready")]


def test_every_search_understands_escapes_and_can_ignore_case(vhost):
    jobs, _ = vhost.declare(), vhost.declare("other")
    bodies = [json.dumps({"name": name}) for name in ("Müller", "MÜLLER", "Meier")]
    jobs.publish_and_purge(*bodies)
    jobs.publish(*bodies)
    for flags, count in [([], 1), (["--ignore-case"], 2)]:
        search = ["jobs", "--search", "Müller", *flags]
        assert payloads(vhost.succeed("browse", *search)["messages"]) == bodies[:count]
        assert payloads(vhost.succeed("history", "list", *search)["messages"]) == bodies[:count]
        assert vhost.succeed("history", "replay", *search, "--dry-run")["replayed"] == count
        assert payloads(vhost.succeed("find", "Müller", *flags)["removed"]) == bodies[:count]
    assert vhost.succeed("move", *search, "--to", "other", "--copy")["moved"] == 2
    assert vhost.succeed("history", "erase", *search)["erased"] == 2
    assert payloads(jobs.entries()) == bodies[2:]


def test_a_user_finds_only_readable_messages_and_is_audited(vhost):
    for name in "own", "foreign", "foreign-deleted":
        queue = vhost.declare(name)
        queue.publish_and_purge("alice left")
        queue.publish("alice waits")
        queue.consumer().deliveries(1)
    queue.delete()
    user = vhost.add_user("reader", read="^own$")
    result = vhost.succeed("find", "alice", "--user", f"{user}:secret")
    assert ([one["queue"] for one in matches(result)], result["unreadable"]) == (["own", "own"], 1)
    assert "foreign" not in json.dumps(result) and result["queued"][0]["holder"]["connection"] is None
    eventually(lambda: vhost.log_lines("warren::audit", user, "read from 'own'"), "the read is audited")
    assert not vhost.log_lines("alice")
    assert vhost.run("find", "alice", "--user", f"{vhost.add_user('blind', read='')}:secret").returncode == 6


def test_invalid_requests_are_refused(vhost):
    wrong = [{"from": "1-0-9-1"}, {"from": "x"}, {"count": 0}, {"id": "a"}, {"serach": "a"}, {"search": ""}]
    for request in [{}, *({"search": "a"} | one for one in wrong)]:
        assert http(vhost.node, "POST", f"/warren/find/{vhost.name}", request)[0] == 400, request


def test_queues_that_cannot_be_searched_are_named_and_fail_the_command(binary, tmp_path):
    cluster = small_cluster(binary, tmp_path, 3)
    for node in cluster.nodes:
        node.variables["WARREN_REPLICATION_FACTOR"] = "1"
    with cluster:
        eventually(lambda: all(shard["settled"] for shard in cluster.shards()), "the shards are placed")
        vhost = Vhost(cluster.nodes[0], "partial").create()
        queues = [vhost.declare(name, queue_type="classic") for name in numbered(6, "q")]
        for queue in queues:
            queue.publish("order")
        lost = [queue.name for queue in queues if queue.leader() is cluster.nodes[2]]
        assert 0 < len(lost) < len(queues)
        cluster.nodes[2].kill()
        done = vhost.run("find", "order", "--output", "json")
        result = json.loads(done.stdout)
        assert (done.returncode, [one["queue"] for one in result["failed"]]) == (1, lost)
        assert len(matches(result)) == len(queues) - len(lost)
        assert all(f"failed to search queue '{name}': " in done.stderr for name in lost), done
        vhost.close()
