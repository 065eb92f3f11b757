"""Permissions, the audit log, invalid requests, and clusters that are not upgraded yet."""

import pytest
from kit.http import http

from .history_vhost import payloads, prefixed

NOTHING = "^$"


@pytest.fixture
def queue(vhost):
    queue = vhost.declare()
    queue.publish_and_purge("for alice")
    return queue


@pytest.mark.parametrize(
    ("permissions", "allowed"),
    [
        ({"read": "^amq"}, set()),
        ({"configure": NOTHING, "write": NOTHING}, {"list", "summary"}),
        ({"configure": NOTHING, "write": r"^amq\.default$"}, {"list", "summary", "replay"}),
        ({"write": NOTHING}, {"list", "summary", "erase"}),
        ({"read": "^jobs$"}, {"list", "summary", "replay", "erase"}),
        ({"write": r"^amq\.default$"}, {"list", "summary", "replay", "erase"}),
        ({}, {"list", "summary", "replay", "erase", "undelete"}),
    ],
    ids=["no-read", "read", "write", "configure", "no-exchange", "no-bind", "all"],
)
def test_each_operation_needs_its_permissions(vhost, queue, permissions, allowed):
    vhost.client.call(1, "queue.bind", queue="jobs", exchange="amq.fanout")
    queue.delete()
    vhost.declare()
    user = f"{vhost.add_user('operator', **permissions)}:secret"
    requests = {
        "list": ("GET", "history"),
        "summary": ("GET", "history/summary"),
        "replay": ("POST", "history/replay"),
        "erase": ("DELETE", "history"),
        "undelete": ("POST", "undelete"),
    }
    for operation, (method, route) in requests.items():
        status, response = http(vhost.node, method, f"{queue.path}/{route}", user=user)
        assert status in ((200,) if operation in allowed else (401, 403)), (operation, status, response)
    assert (queue.ready(), len(queue.entries())) == ("replay" in allowed, "erase" not in allowed)
    assert len(vhost.api("GET", "/warren/deleted-queues", user=user)) == ("list" in allowed)
    assert len(vhost.deleted_queues(user=user)) == ("list" in allowed)


@pytest.mark.parametrize("tag", ["impersonator", "administrator"])
def test_another_users_user_id_reaches_another_queue_only_with_a_tag(vhost, tag):
    queue, other, user = vhost.declare(), vhost.declare("other"), vhost.add_user("operator")
    queue.publish("anonymous")
    vhost.connect(user=user, password="secret").publish_confirmed(1, "", "jobs", b"own", user_id=user)
    queue.publish("signed", user_id="guest")
    queue.purge()

    def replay(**request):
        return http(vhost.node, "POST", f"{queue.path}/history/replay", request, user=f"{user}:secret")

    for dry_run in (True, False):
        status, response = replay(to="other", dry_run=dry_run)
        assert status == 400 and "user_id 'guest'" in response["reason"], response
    assert other.ready() == 0
    assert (replay(to="other", search="own")[1]["replayed"], replay(to="jobs")[1]["replayed"]) == (1, 3)
    vhost.api("PUT", f"/users/{user}", {"password": "secret", "tags": f"management,{tag}"})
    assert replay(to="other")[0] == 200
    assert other.drain() == ["own", "anonymous", "signed"]


def test_a_replay_reports_the_batches_before_a_forbidden_user_id(vhost):
    queue, other, user = vhost.declare(), vhost.declare("other"), vhost.add_user("operator")
    # Each priority is a batch of its own.
    queue.publish("first", priority=9)
    queue.publish("signed", user_id="guest")
    queue.purge()
    done = vhost.run("history", "replay", "jobs", "--to", "other", "--user", f"{user}:secret")
    assert done.returncode == 1 and "impersonator" in done.stderr, done
    assert other.ready() == 0, "the command's plan is refused before any effect"
    path, login = f"{queue.path}/history/replay", f"{user}:secret"
    first = vhost.api("POST", path, {"to": "other"}, user=login)
    status, refusal = http(vhost.node, "POST", path, {"to": "other", "from": first["next"]}, user=login)
    assert (first["replayed"], status) == (1, 400) and "impersonator" in refusal["reason"]
    assert other.drain() == ["first"]


def test_changes_are_audited_without_the_search_text_of_an_erasure(vhost, queue):
    user = vhost.add_user("operator")

    def audit_lines(*arguments):
        before = vhost.log_lines("warren::audit", user)
        done = vhost.run(*arguments, "--user", f"{user}:secret")
        assert done.returncode == 0, done
        return "\n".join(line for line in vhost.log_lines("warren::audit", user) if line not in before)

    listing = audit_lines("history", "list", "jobs", "--search", "alice")
    assert "jobs/history" in listing and "changed" not in listing and "alice" not in listing
    replay = audit_lines("history", "replay", "jobs")
    assert "replay" in replay and "jobs" in replay
    erase = audit_lines("history", "erase", "jobs", "--search", "alice")
    assert "erase" in erase and "jobs" in erase
    queue.delete()
    undelete = audit_lines("queues", "undelete", "jobs")
    assert "undelete" in undelete and "jobs" in undelete
    reader = vhost.add_user("reader", configure=NOTHING)
    refused = vhost.run("history", "erase", "jobs", "--search", "alice", "--user", f"{reader}:secret")
    assert refused.returncode == 6, refused
    assert vhost.log_lines("alice") == []


def test_an_invalid_request_names_its_mistake_and_changes_nothing(vhost, queue):
    vhost.declare("stream", queue_type="stream", history_ttl=None)
    cases = [
        ("GET", "history?reason=eaten", None, 400, "eaten"),
        ("GET", "history?since=yesterday", None, 400, "since"),
        ("GET", "history?count=many", None, 400, "count"),
        ("GET", "history/summary?interval=0", None, 400, "interval"),
        ("DELETE", "history?until=2026-13-01T00:00:00Z", None, 400, "until"),
        ("DELETE", "history?since=-5m", None, 400, "since"),
        ("DELETE", "history?since=3600", None, 400, "unit"),
        ("DELETE", "history", {"dry_run": None}, 400, "dry_run"),
        ("DELETE", "history?dry_run=perhaps", None, 400, "dry_run"),
        # Ignoring a misspelt or empty filter would select every entry.
        ("DELETE", "history?serach=bob", None, 400, "serach"),
        ("DELETE", "history?search=", None, 400, "search"),
        ("DELETE", "history", {"search": None}, 400, "search"),
        ("DELETE", "history", {"reason": [""]}, 400, "reason"),
        ("POST", "history/replay", {"to": ""}, 400, "to"),
        ("POST", "history/replay", {"reasons": "acked"}, 400, "reasons"),
        ("POST", "history/replay", {"reason": ["acked", "eaten"]}, 400, "eaten"),
        ("POST", "history/replay", {"from": "start"}, 400, "from"),
        ("POST", "history/replay", b"{", 400, ""),
        ("POST", "history/replay", {"to": "stream"}, 400, "stream"),
        ("POST", "history/replay", {"to": "missing"}, 404, "missing"),
        ("POST", "undelete", {}, 404, ""),
        ("POST", "undelete", {"queue_id": "last"}, 400, "queue_id"),
    ]
    mistakes = []
    for method, route, body, expected, named in cases:
        status, error = http(vhost.node, method, f"{queue.path}/{route}", body)
        if status != expected or named not in error["reason"]:
            mistakes.append(f"{method} {route} {body}: {status} {error}")
    assert not mistakes, "\n".join(mistakes)
    assert (payloads(queue.entries()), queue.ready()) == (["for alice"], 0)


def test_the_commands_refuse_invalid_arguments(vhost, queue):
    cases = [
        (["history", "list", "missing"], (4,), "missing"),
        (["history", "replay", "jobs", "--to", "missing"], (4,), "missing"),
        (["history", "replay", "jobs", "--reason", "eaten"], (1, 2), "eaten"),
        (["history", "erase", "jobs", "--since", "yesterday"], (1, 2), "yesterday"),
        (["history", "erase", "jobs", "--since", "1m", "--until", "2h"], (1,), "later than"),
        # This is what an unset shell variable looks like.
        (["history", "erase", "jobs", "--search", ""], (1, 2), "search"),
    ]
    for arguments, statuses, named in cases:
        done = vhost.run(*arguments)
        assert done.returncode in statuses and named in done.stderr, done
    assert len(queue.entries()) == 1
    queue.delete()
    done = vhost.run("history", "replay", "jobs")
    assert done.returncode == 1 and "undelete" in done.stderr, done


def refusals(vhost, key, value, **arguments):
    """Returns the errors for a queue argument and for a policy key."""
    client = vhost.connect()
    client.send(1, "queue.declare", queue="new", durable=True, arguments=prefixed({key: value} | arguments))
    closed = client.expect("channel.close", reply_code=406)
    policy = {"pattern": "^new$", "definition": {key: value}}
    status, error = http(vhost.node, "PUT", f"/policies/{vhost.name}/new", policy)
    assert status == 400, error
    return closed.reply_text, error["reason"]


def test_invalid_limits_are_refused(vhost):
    for key, value in ("history-ttl", -1), ("history-ttl", "1h"), ("history-max-bytes", 0):
        by_argument, by_policy = refusals(vhost, key, value)
        assert key in by_argument and "history" in by_policy
