"""An operator sees parked messages without looking, and returns or erases them with one command."""

import json

from kit import metrics, problems
from kit.wait import eventually

from .history_vhost import payloads
from .test_parking import declare, fail, wait_until_deleted


def parked_queues(vhost):
    return vhost.api("GET", f"/warren/parked/{vhost.name}")


def test_the_remedy_of_the_problem_returns_the_messages(clocked):
    vhost, node = clocked, clocked.node
    queue = declare(vhost, delivery_limit=0)
    fail(queue, "job-a", "job-b")
    problem = problems.reported(
        node, "parked_messages", "jobs in vhost clocked (2 messages: it reached the delivery"
    )
    eventually(lambda: queue.info().get("messages_parked") == 2, "the queue counts them")
    assert queue.info()["messages"] == 0
    page = metrics.fetch(node, "/metrics/per-object")
    assert 'warren_queue_messages_parked{vhost="clocked",queue="jobs"} 2' in page
    assert "warren_messages_parked_total 2" in metrics.fetch(node, "/metrics")
    assert "parked because it reached the delivery limit" in vhost.run("find", "job-a").stdout
    for command in problems.commands(problem, QUEUE="jobs"):
        problems.run(node, [*command, "-p", "clocked"])
    problems.cleared(node, "parked_messages")
    assert queue.drain() == ["job-a", "job-b"]


def test_a_queue_without_a_history_names_what_it_needs(vhost):
    declare(vhost)
    hint = "keeps no history: it must be durable and have a history-ttl\n"
    assert hint in vhost.run("history", "list", "jobs").stderr


def test_the_commands_leave_the_rest_of_a_history_alone(vhost):
    queue = vhost.declare(delivery_limit=0)
    queue.publish("done")
    assert queue.drain() == ["done"]
    fail(queue, "keep", "drop")
    queue.wait_for_entries(3)
    listed = json.loads(vhost.run("parked", "list", "jobs", "--output", "json").stdout)["messages"]
    assert [(one["payload"], one["parked"]) for one in listed] == [
        ("keep", "delivery_limit"),
        ("drop", "delivery_limit"),
    ]
    assert vhost.run("parked", "erase", "jobs", "--cause", "cycle").stdout == "0 erased\n"
    assert vhost.run("parked", "erase", "jobs", "--search", "drop").stdout == "1 erased\n"
    assert vhost.run("parked", "return", "jobs").stdout == "1 returned, 0 left\n"
    assert vhost.run("parked", "erase", "jobs").stdout == "0 erased\n"
    assert (payloads(queue.entries())[0], queue.drain()) == ("done", ["keep"])


def test_the_messages_of_a_queue_that_is_gone_are_listed_and_can_go_elsewhere(vhost):
    queue, other = declare(vhost, delivery_limit=0), declare(vhost, "other")
    fail(queue, "job")
    queue.wait_for_entries(1)
    vhost.set_policy("jobs", {"expires": 1})
    wait_until_deleted(queue)
    listed = eventually(lambda: [one for one in parked_queues(vhost) if one["deleted"]], "it is listed")
    assert [(one["name"], one["parked"][0]["messages"]) for one in listed] == [("jobs", 1)]
    assert "delivery_limit" in vhost.run("parked", "queues").stdout
    refusal = vhost.run("parked", "return", "jobs")
    assert refusal.returncode == 1 and "warren queues undelete" in refusal.stderr
    assert vhost.run("parked", "return", "jobs", "--to", "other").returncode == 0
    assert other.drain() == ["job"]
    eventually(lambda: parked_queues(vhost) == [], "nothing is parked")
