"""A plan for messages equals its effect, ends at its preview, and pushes nothing out of its destination."""

import random
import signal
import subprocess
import threading
from contextlib import contextmanager
from itertools import count

import pytest
from kit.http import http
from kit.wait import eventually

from .history_vhost import numbered, payloads


def preview(queue, route, body=None, method="POST"):
    path = queue.path.replace("/warren/", "/warren/preview/")
    return queue.vhost.api(method, f"{path}/{route}", body)


def execute(queue, route, body, plan):
    """Returns the responses of all batches."""
    responses, cursor = [], {}
    while not responses or responses[-1].get("next") is not None:
        responses.append(queue.vhost.api("POST", f"{queue.path}/{route}?plan={plan['plan']}", body | cursor))
        cursor = {"from": responses[-1].get("next")}
    return responses


def to(name):
    return {"to": {"routing_key": name}}


def reject_all(queue):
    while (got := queue.get(no_ack=False)) is not None:
        queue.vhost.client.send(1, "basic.reject", delivery_tag=got.delivery_tag, requeue=False)


@contextmanager
def traffic(queue, seed):
    """Publishes messages that every filter matches. Yields a list of those that have been confirmed."""
    client, confirmed, is_done = queue.vhost.connect(), [], threading.Event()

    def publish():
        choices = random.Random(seed)
        for number in count():
            body = f"red blue late {number}"
            client.publish_confirmed(1, "", queue.name, body.encode(), priority=choices.randrange(4))
            confirmed.append(body)
            if is_done.wait(0.002):
                return

    publisher = threading.Thread(target=publish)
    publisher.start()
    try:
        eventually(lambda: confirmed, "the traffic has started", every_s=0.005)
        yield confirmed
    finally:
        is_done.set()
        publisher.join()


@pytest.mark.parametrize("seed", range(12))
def test_a_plan_equals_its_effect_under_traffic(vhost, cluster, seed):
    choices, action = random.Random(seed), ("move", "copy", "purge")[seed % 3]
    priorities = choices.choice([None, 3])
    source = vhost.declare("source", queue_type="classic", max_priority=priorities)
    limit = choices.choice([None, 5]) if action != "purge" else None
    target = vhost.declare("target", max_length=limit)
    target.publish("resident")
    early = [
        f"{choices.choice(['red', 'blue'])} early {number}" for number in range(choices.randrange(20, 40))
    ]
    for body in early:
        source.publish(body, priority=choices.randrange(4))
    search = choices.choice(["", "red"]) if action != "purge" else ""
    route = "purge" if action == "purge" else "move"
    body = {} if action == "purge" else to("target") | {"search": search, "copy": action == "copy"}

    with traffic(source, seed) as late:
        before = len(late)
        plan = preview(source, route, body)
        # One more publish may be stored but not confirmed yet.
        after = len(late) + 1
        eventually(lambda: len(late) > after + 3, "messages arrive after the preview", every_s=0.005)
        vhost.node = choices.choice(cluster.nodes)
        responses = execute(source, route, body, plan)

    matching = [body for body in early if search in body]
    planned_late = plan["selected_count"] - len(matching)
    assert before <= planned_late <= after
    selected = {*matching, *late[:planned_late]}
    done = sum(response["purged" if action == "purge" else "moved"] for response in responses)
    resident, *arrived = payloads(target.browse())
    assert resident == "resident"
    assert done == (len(selected) if limit is None else limit - 1)
    assert any("length limit" in warning for warning in plan["warnings"]) == (limit is not None)
    if action != "purge":
        assert len(set(arrived)) == len(arrived) == done and set(arrived) <= selected
    removed = {"move": set(arrived), "copy": set(), "purge": selected}[action]
    assert sorted(payloads(source.browse())) == sorted({*early, *late} - removed)


@pytest.mark.parametrize(
    "limits",
    [
        {"max_length": 3},
        {"max_length_bytes": 15},
        {"max_length": 3, "overflow": "reject-publish-dlx"},
        {"group_by": "routing-key", "group_max_length": 3},
    ],
    ids="-".join,
)
def test_a_move_stops_at_the_limit_of_its_target(vhost, limits):
    source, dead = vhost.declare("source"), vhost.declare("dead")
    dead_letters = {"dead_letter_exchange": "", "dead_letter_routing_key": "dead"}
    target = vhost.declare("target", queue_type="classic", **dead_letters, **limits)
    target.publish("first")
    source.publish(*numbered(600))
    done = vhost.run("move", "source", "--to", "target")
    assert done.returncode == 1 and "length limit" in done.stderr, done
    assert done.stdout.startswith("2 moved") and "598 left" in done.stdout
    assert payloads(target.browse()) == ["first", "m0000", "m0001"]
    assert (payloads(source.browse()), dead.ready()) == (numbered(600)[2:], 0)


def test_a_replay_of_unshipped_messages_pushes_nothing_out(vhost):
    target = vhost.declare("target", max_length=2)
    target.publish("resident")
    saved = {"vhost": vhost.name, "queue": "target", "exchange": "", "routing_key": "target"}
    saved |= {"properties_base64": "AAA=", "payload_encoding": "string"}
    result = vhost.api("POST", "/standby/replay", {"messages": [saved | {"payload": body} for body in "ab"]})
    assert [failure["index"] for failure in result["failed"]] == [1]
    assert target.drain() == ["resident", "a"]


def test_dead_letters_return_by_their_original_queue_and_up_to_its_limit(vhost):
    dead = vhost.declare("dead")
    dead_letters = {"dead_letter_exchange": "", "dead_letter_routing_key": "dead"}
    full, other = vhost.declare("full", max_length=2, **dead_letters), vhost.declare("other", **dead_letters)
    for queue, total in (full, 2), (other, 4):
        queue.publish(f"{queue.name} 1", f"{queue.name} 2")
        reject_all(queue)
        eventually(lambda total=total: dead.ready() == total, "the dead letters have arrived")
    full.publish("resident")
    plan = preview(dead, "move", {"to_origin": True})
    assert plan["selected_description"] == "messages to return: 2 to queue 'full', 2 to queue 'other'"
    assert vhost.succeed("move", "dead", "--to-origin", "--copy", "--original-queue", "other")["moved"] == 2
    assert other.drain() == ["other 1", "other 2"]
    (result,) = execute(dead, "move", {"to_origin": True}, plan)
    assert (result["moved"], result["full"]) == (3, 1)
    assert (full.drain(), other.drain(), dead.drain()) == (
        ["resident", "full 1"],
        ["other 1", "other 2"],
        ["full 2"],
    )


@pytest.mark.parametrize(
    ("method", "route", "body"),
    [
        ("POST", "move", to("target")),
        ("POST", "purge", {}),
        ("DELETE", "messages/1", None),
        ("DELETE", "history", None),
        ("POST", "history/replay", {}),
    ],
)
def test_a_replaced_queue_invalidates_the_plan(vhost, method, route, body):
    target, queue = vhost.declare("target"), vhost.declare()
    queue.publish("old")
    plan = preview(queue, route, body, method)
    queue.delete()
    vhost.declare().publish("new", "newer")
    status, response = http(vhost.node, method, f"{queue.path}/{route}?plan={plan['plan']}", body)
    assert (status, response["error"]) == (409, "plan_changed")
    assert response["preview"]["selected_count"] == (2 if route in ("move", "purge") else 1)
    assert (queue.drain(), target.drain(), len(queue.entries(search="old"))) == (["new", "newer"], [], 1)


def test_a_move_to_an_exchange_depends_on_the_queues_that_it_reaches(vhost):
    source, other = vhost.declare("source"), vhost.declare("other")
    source.publish("job")

    def bind(queue, key):
        vhost.api("POST", f"/bindings/{vhost.name}/e/amq.direct/q/{queue}", {"routing_key": key})

    body = {"to": {"exchange": "amq.direct", "routing_key": "work"}}
    plan = preview(source, "move", body)
    bind("other", "work")
    status, response = http(vhost.node, "POST", f"{source.path}/move?plan={plan['plan']}", body)
    assert (status, source.ready(), other.ready()) == (409, 1, 0)
    bind("source", "unrelated")
    execute(source, "move", body, response["preview"])
    assert other.drain() == ["job"]


def test_a_deletion_that_was_restorable_does_not_run_without_the_history(vhost):
    queue = vhost.declare(history_ttl=None)
    vhost.set_policy("jobs", {"history-ttl": 3_600_000})
    queue.publish("job")
    route = f"messages/{queue.browse()[0]['position']}"
    plan = preview(queue, route, method="DELETE")
    vhost.set_policy("jobs", None)
    status, _ = http(vhost.node, "DELETE", f"{queue.path}/{route}?plan={plan['plan']}")
    assert (plan["losses"], status, queue.ready()) == ([], 409, 1)


def test_a_preview_does_not_search_a_message_that_the_user_may_not_read(vhost):
    vhost.declare()
    properties = {"headers": {"x-opt-delivery-time": 2**42}}
    job = {"routing_key": "jobs", "payload": "secret", "payload_encoding": "string", "properties": properties}
    vhost.api("POST", f"/exchanges/{vhost.name}/amq.default/publish", job)
    scheduled = f"/queues/{vhost.name}/jobs/scheduled"
    path = f"/warren/preview{scheduled}/{vhost.api('GET', scheduled)['messages'][0]['position']}"
    user = vhost.add_user("blind", read="^$")
    vhost.api("PUT", f"/users/{user}", {"password": "secret", "tags": "administrator"})
    assert http(vhost.node, "GET", scheduled, user=f"{user}:secret")[0] == 401
    for guess in "secret", "wrong":
        assert vhost.api("DELETE", f"{path}?search={guess}", user=f"{user}:secret")["selected_count"] == 1
    vhost.api("DELETE", f"/users/{user}")


def test_an_erasure_and_a_replay_end_at_their_preview(vhost):
    queue = vhost.declare()
    queue.publish_and_purge("a", "b")
    replay, erasure = preview(queue, "history/replay", {}), preview(queue, "history", method="DELETE")
    assert (replay["selected_count"], erasure["selected_count"], erasure["removes_data"]) == (2, 2, True)
    queue.publish_and_purge("later")
    execute(queue, "history/replay", {}, replay)
    assert vhost.api("DELETE", f"{queue.path}/history?plan={erasure['plan']}")["erased"] == 2
    assert (payloads(queue.browse()), payloads(queue.entries())) == (["a", "b"], ["later"])


def test_a_replay_warns_of_a_message_that_an_earlier_replay_has_delivered(vhost):
    queue = vhost.declare()
    queue.publish("job-a", "job-b")
    queue.drain()
    queue.wait_for_entries(2)
    canary = vhost.run("history", "replay", "jobs", "--search", "job-a")
    assert "receive again" not in canary.stderr and queue.drain() == ["job-a"]
    queue.wait_for_entries(3)
    rest = vhost.run("history", "replay", "jobs")
    assert "warning: an earlier replay has already delivered 1 selected message" in rest.stderr, rest
    assert sorted(queue.drain()) == ["job-a", "job-b"]


def test_ctrl_c_stops_a_move_and_reports_its_count(vhost):
    total = 20_000
    source, target = vhost.declare("source", history_ttl=None), vhost.declare("target", history_ttl=None)
    source.publish(*numbered(total))
    command = vhost.command("move", "source", "--to", "target")
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as move:
        eventually(target.ready, "the move has started", every_s=0.002)
        move.send_signal(signal.SIGINT)
        report = move.communicate()[1]
    moved = target.ready()
    assert move.returncode == 1 and f"cancelled: {moved} moved, {total - moved} left" in report, report
    assert source.ready() == total - moved > 0
