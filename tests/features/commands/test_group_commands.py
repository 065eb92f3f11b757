"""`warren groups`, `warren scheduled`, and pausing a queue."""

import json

import pytest
from kit import amqp
from kit.wait import eventually

DUE_MS = 4_102_444_800_000
DUE = "2100-01-01T00:00:00Z"


@pytest.fixture
def client(node):
    """A client with a confirm channel, and a queue `tasks` that is grouped by the header `tenant`."""
    made = amqp.Client(*node.address).login()
    made.confirm_channel(1)
    arguments = {"x-group-by": "header:tenant", "x-message-keys": True}
    made.call(1, "queue.declare", queue="tasks", durable=True, arguments=arguments)
    yield made
    for queue in ("tasks", "plain"):
        made.call(1, "queue.delete", queue=queue)
    made.close()


def publish(client, tenant, count=1):
    client.publish_confirmed(1, "", "tasks", *[b"task"] * count, headers={"tenant": tenant})


def rows(done, *columns):
    """The given columns of a successful command's table."""
    assert done.status == 0, done
    headings, *lines = [line.split("\t") for line in done.out.splitlines()]
    return [tuple(line[headings.index(column)] for column in columns) for line in lines]


def test_a_queue_is_paused_and_resumed(run, client):
    publish(client, "acme")
    assert run("warren queues pause tasks").status == 0
    assert client.get(1, "tasks") is None
    eventually(lambda: "tasks\tpaused" in run("rabbitmqctl list_queues name state").out, "the paused state")
    assert ("tasks", "paused", "1") in rows(run("warren queues --wide"), "name", "state", "groups")
    assert "Queues are paused: tasks." in run("warren doctor").out
    assert run("warren queue resume tasks").status == 0
    assert client.get(1, "tasks", no_ack=True).body == b"task"


def test_groups_are_listed_paused_and_purged(run, client):
    for tenant, count in [("acme", 4), (b"\xff\x1b", 3), ("-a b", 2), ("", 1)]:
        publish(client, tenant, count)
    assert rows(run("warren groups list tasks"), "key", "ready", "key base64") == [
        ("acme", "4", "-"),
        ("\ufffd\ufffd", "3", "/xs="),
        ("-a b", "2", "-"),
        ("(no key)", "1", "-"),
    ]
    assert "showing 1 of 4 groups" in run("warren groups list tasks --count 1").err
    assert rows(run("warren groups list tasks --prefix ac"), "key") == [("acme",)]
    assert rows(run("warren groups list tasks --key ''"), "key") == [("(no key)",)]
    for key in ("--base64 /xs=", "-- '-a b'", "''"):
        assert run(f"warren groups pause tasks {key}").status == 0
    assert run("warren groups resume tasks ''").status == 0
    assert rows(run("warren groups list tasks --state paused"), "ready") == [("3",), ("2",)]
    assert run("warren groups purge tasks acme").out == "4 messages purged\n"
    assert json.loads(run("warren groups purge tasks '' -o json").out) == {"purged": 1}
    assert json.loads(run("warren groups list tasks -o json").out)["total"] == 2


def test_limits_that_are_not_given_stay_unchanged(run, client):
    publish(client, "acme")
    for options, expected in [
        ("--concurrency 0 --rate 0.5", ("0", "0.5", "-", "concurrency,rate")),
        ("--max-length 9", ("0", "0.5", "9", "concurrency,rate,max-length")),
        ("--concurrency default", ("1", "0.5", "9", "rate,max-length")),
        ("--clear", ("1", "-", "-", "-")),
    ]:
        assert run(f"warren groups limit tasks acme {options}").status == 0
        listed = run("warren groups list tasks")
        assert rows(listed, "concurrency", "rate", "max length", "overrides") == [expected]


def test_scheduled_messages_are_listed_deleted_and_delivered(run, client):
    for key in ("first", "second"):
        headers = {"x-message-key": key, "x-opt-delivery-time": DUE_MS}
        client.publish_confirmed(1, "", "tasks", key.encode(), headers=headers)
    listed = run("warren scheduled list tasks")
    assert rows(listed, "due", "message key") == [(DUE, "first"), (DUE, "second")]
    (first,), (second,) = rows(listed, "position")
    assert "continue with --from" in run("warren scheduled list tasks --count 1").err
    assert rows(run(f"warren scheduled list tasks --from {second}"), "payload") == [("second",)]
    assert run(f"warren scheduled delete tasks {first}").status == 0
    assert run(f"warren scheduled deliver tasks {second}").status == 0
    assert eventually(lambda: client.get(1, "tasks", no_ack=True), "the message").body == b"second"
    assert json.loads(run("warren scheduled list tasks -o json").out)["messages"] == []
    again = run(f"warren scheduled deliver tasks {first}")
    assert again.status == 4 and f"scheduled message {first} of queue 'tasks'" in again.err


def test_a_purge_reports_or_includes_scheduled_messages(run, client):
    client.publish_confirmed(1, "", "tasks", b"later", headers={"x-opt-delivery-time": DUE_MS})

    def is_listed():
        listed = run("warren queues")
        return "retrying" in listed.out and ("tasks", "0", "1") in rows(
            listed, "name", "retrying", "scheduled"
        )

    eventually(is_listed, "the scheduled message is listed")
    assert run("warren queues purge tasks").out.startswith("0 purged; 1 delayed still in the queue")
    assert run("warren queues purge tasks --include-delayed").out == "1 purged\n"


def test_errors_name_their_cause(run, client):
    client.call(1, "queue.declare", queue="plain", durable=True)
    for line, status, cause in [
        ("queues pause nosuch", 4, "queue 'nosuch' in vhost '/' was not found"),
        ("groups list nosuch", 4, "queue 'nosuch' in vhost '/' was not found"),
        ("scheduled list tasks -p other", 4, "queue 'tasks' in vhost 'other' was not found"),
        ("groups pause plain acme", 1, "group-by"),
        ("groups pause tasks --base64 %", 2, "not valid base64"),
        ("groups limit tasks acme", 2, "--concurrency"),
        ("groups limit tasks acme --rate 0", 2, "from 0.000001"),
        ("groups limit tasks acme --rate 1 --clear", 2, "cannot be used with"),
    ]:
        done = run(f"warren {line}")
        assert (done.status, done.out) == (status, "") and cause in done.err, (line, done)
