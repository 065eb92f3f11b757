"""`--dry-run`, the warnings of commands that change policies, and `warren queues explain`."""

import json
import shlex
import uuid

import pytest
from kit import amqp
from kit.http import http
from kit.wait import eventually


class Place:
    """A virtual host with the queue `jobs`."""

    def __init__(self, node, run):
        self.node, self.run, self.vhost = node, run, f"preview-{uuid.uuid4().hex[:6]}"
        assert http(node, "PUT", f"/vhosts/{self.vhost}", {})[0] == 201
        self.client = amqp.Client(*node.address).login(vhost=self.vhost)
        self.client.confirm_channel(1)
        self.declare("jobs")

    def declare(self, queue, **arguments):
        arguments = {f"x-{key.replace('_', '-')}": value for key, value in arguments.items()}
        self.client.call(1, "queue.declare", queue=queue, durable=True, arguments=arguments)

    def publish(self, count, queue="jobs"):
        self.client.publish_confirmed(1, "", queue, *[b"0123456789"] * count)

    def length(self):
        return http(self.node, "GET", f"/queues/{self.vhost}/jobs")[1]["messages_ready"]

    def __call__(self, line, **options):
        done = self.run(f"{line} -p {self.vhost}", **options)
        assert done.status == 0, done
        return done

    def set(self, name, definition, flags="", pattern="^jobs$"):
        return self(f"warren policies set {name} '{pattern}' '{json.dumps(definition)}' {flags}")

    def preview(self, name, definition, **options):
        return json.loads(self.set(name, definition, "--dry-run -o json", **options).out)

    def policies(self):
        return [policy["name"] for policy in http(self.node, "GET", f"/policies/{self.vhost}")[1]]

    def warning(self, text):
        return f"warning: queue 'jobs' in vhost '{self.vhost}': {text}\n"

    def logged(self, text):
        return [
            line
            for line in self.node.log_path.read_text().splitlines()
            if self.vhost in line and text in line
        ]


@pytest.fixture
def place(node, run):
    made = Place(node, run)
    yield made
    made.client.close()
    assert http(node, "DELETE", f"/vhosts/{made.vhost}")[0] == 204


def test_a_dry_run_counts_the_messages_that_the_change_then_drops(place):
    place.publish(10)
    warning = place.warning("the length limit drops 6 messages")
    assert place.set("cap", {"max-length": 4}, "--dry-run").out == (
        f"change 1 queue in vhost '{place.vhost}': 'jobs'\n"
        f"  policy: none -> 'cap'\n  max-length: none -> 4\n{warning}"
    )
    preview = place.preview("cap", {"max-length": 4})
    assert (preview["removes_data"], preview["messages_removed"]) == (True, 6)
    assert (place.policies(), place.length(), place.logged("drops")) == ([], 10, [])
    done = place.set("cap", {"max-length": 4}, "--force")
    assert (done.out, done.err) == ("", warning)
    eventually(lambda: place.length() == 4, "the messages to be dropped")
    assert place.set("cap", {"max-length": 4}, "--dry-run").out == "no queue is affected\n"
    assert place.set("cap", {"max-length": 9, "message-ttl": 60_000}).err == ""


def test_a_displaced_operator_policy_is_a_warning(place):
    place.set("limits", {"max-length": 5}, "--operator", pattern=".*")
    assert place.set("history", {"history-ttl": 60_000}, "--operator").err == place.warning(
        "operator policy 'limits' no longer applies, because 'history' has the same priority and comes "
        "first by name; 'history' applies instead (history-max-bytes: none -> 1073741824, "
        "history-ttl: none -> 60000, max-length: 5 -> none)"
    )
    assert "'limits' does not apply" in place.set("limits", {"max-length": 6}, "--operator", pattern=".*").err
    shown = place("warren policies delete history --operator --dry-run").out
    assert "operator policy: 'history' -> 'limits'" in shown and "the history stops recording" in shown
    assert len(http(place.node, "GET", f"/operator-policies/{place.vhost}")[1]) == 2


def test_an_exchange_that_loses_its_alternate_exchange_is_a_warning(place):
    assert http(place.node, "PUT", f"/exchanges/{place.vhost}/orders", {"type": "topic"})[0] == 201
    assert place.set("rest", {"alternate-exchange": "unrouted"}, pattern="^orders").err == ""
    assert place.preview("rest", {"alternate-exchange": "other"}, pattern="^orders")["warnings"] == []
    assert place.set("ttl", {"message-ttl": 1000}, "--priority 1 --force", pattern="^orders").err == (
        f"warning: exchange 'orders' in vhost '{place.vhost}': "
        "unroutable messages no longer go to the alternate exchange 'unrouted'\n"
    )


def test_a_displaced_federation_policy_is_a_warning(place):
    assert http(place.node, "PUT", f"/exchanges/{place.vhost}/events", {"type": "topic"})[0] == 201
    assert place.set("federate", {"federation-upstream": "old"}, pattern="^events").err == ""
    displacing = {"alternate-exchange": "other"}
    assert place.set("rest", displacing, "--priority 1 --force", pattern="^events").err == (
        f"warning: exchange 'events' in vhost '{place.vhost}': "
        "federation stops, because policy 'rest' displaces 'federate'; "
        "the upstream's new messages are not copied, and those that wait in the link's queue stay there\n"
    )


def test_a_smaller_history_reports_the_entries_that_it_erases(place):
    assert place.set("history", {"history-ttl": 3_600_000}).err == ""
    place.publish(10)
    place("warren queues purge jobs")
    smaller = {"history-ttl": 3_600_000, "history-max-bytes": 30}
    eventually(lambda: place.preview("history", smaller)["history_entries_removed"] == 7, "the entries")
    eventually(
        lambda: place.preview("history", {"history-ttl": 1})["history_entries_removed"] == 10, "their age"
    )
    assert place.preview("history", {"history-ttl": 1_800_000})["warnings"] == []
    assert place.preview("history", {"expires": 3_600_000})["removes_data"] is False
    done = place.set("history", smaller, "--force")
    assert done.err == place.warning("the history limit erases 7 history entries")


def test_a_stream_reports_the_messages_that_retention_discards(place):
    place.declare("log", queue_type="stream")
    place.publish(10, "log")
    assert place.preview("short", {"max-length-bytes": 50}, pattern="^log$")["messages_removed"] == 5
    assert place.preview("short", {"max-length-bytes": 5000}, pattern="^log$")["removes_data"] is False


def test_rabbitmqs_commands_warn_and_keep_their_output(place):
    backoff = {"delayed-retry-min": 1000, "delayed-retry-multiplier": 2}
    assert place(f"rabbitmqctl set_policy retry ^jobs$ '{json.dumps(backoff)}'").err == ""
    definition = json.dumps({**backoff, "delivery-limit": 5})
    done = place(f"rabbitmqctl set_policy retry ^jobs$ '{definition}'")
    assert done.out.startswith('Setting policy "retry"') and done.out.count("\n") == 1
    assert "'retry' no longer applies, because classic queues do not support delivery-limit" in done.err
    place.set("retry", {"history-ttl": 1000})
    done = place("rabbitmqctl clear_policy retry")
    assert done.out == f'Clearing policy "retry" on vhost "{place.vhost}" ...\n'
    assert "the history stops recording" in done.err
    place.set("cap", {"max-length": 5})
    login = f"--port {place.node.http_port} --vhost {place.vhost}"
    done = place.run(f"warren rabbitmqadmin {login} policies delete --name cap")
    assert (done.status, "max-length: 5 -> none" in done.err) == (0, True), done


def test_http_routes_keep_their_status_and_log_the_effect(place):
    place.publish(3)
    path, policy = f"/policies/{place.vhost}/cap", {"pattern": "^jobs$", "definition": {"max-length": 1}}
    assert http(place.node, "PUT", f"{path}?dry_run=true", policy)[0] == 400
    assert place.policies() == []
    assert http(place.node, "PUT", path, policy) == (201, None)
    assert http(place.node, "DELETE", path) == (204, None)
    for text in "the length limit drops 2 messages", "max-length: none -> 1", "because it is deleted":
        (line,) = eventually(lambda text=text: place.logged(text), text)
        assert "guest" in line and "policy 'cap'" in line


def test_an_import_previews_new_queues_and_policies_together(place):
    place.publish(3)
    http(place.node, "PUT", f"/vhosts/{place.vhost}", {"default_queue_type": "quorum"})
    document = {
        "queues": [{"name": "new"}, {"name": "jobs"}],
        "policies": [{"name": "cap", "pattern": ".*", "definition": {"max-length": 1}}],
    }
    done = place("warren definitions import - --dry-run -o json", stdin=json.dumps(document))
    changed, created = json.loads(done.out)["groups"]
    assert (changed["queues"], created["action"], created["queues"]) == (["jobs"], "create", ["new"])
    assert (place.policies(), http(place.node, "GET", f"/queues/{place.vhost}/new")[0]) == ([], 404)
    done = place.run(f"warren definitions import - -p {place.vhost}", stdin=json.dumps(document))
    assert (done.status, place.policies()) == (1, []) and "--force" in done.err
    done = place("warren definitions import - --force", stdin=json.dumps(document))
    assert done.out == "" and place.warning("the length limit drops 2 messages") in done.err
    real = json.loads(place("warren queues explain new -o json").out)["settings"]
    previewed = {setting["name"]: setting["after"] for setting in created["settings"]}
    assert previewed == {setting["name"]: setting["value"] for setting in real}
    assert (previewed["queue-type"], previewed["max-length"]) == ("quorum", 1)


def test_many_queues_are_summarized_and_their_names_are_escaped(place):
    queues = [
        {"name": f"\x1b[2J{number:03}", "arguments": {"x-max-length": 5 + number}} for number in range(130)
    ]
    assert http(place.node, "POST", f"/definitions/{place.vhost}", {"queues": queues})[0] == 204
    shown = place.set("cap", {"max-length": 1}, "--dry-run", pattern="2J").out
    assert "\x1b" not in shown and shown.endswith("other changes affect 30 more queues\n")
    shown = place.set("ttl", {"message-ttl": 1}, "--dry-run", pattern="2J").out
    assert shown.startswith("change 130 queues") and "and 110 more\n" in shown


@pytest.mark.parametrize(
    ("line", "status", "text"),
    [
        ("policies delete typo --dry-run", 4, "policy 'typo' in vhost '/'"),
        ("""policies set p x '{"expires":1}' --dry-run -p typo""", 4, "vhost 'typo'"),
        ("""policies set p x '{"typo":1}' --dry-run""", 1, "'typo'"),
        ("""policies set p '(' '{"expires":1}' --dry-run""", 1, "invalid regexp"),
        ("queues explain typo", 4, "queue 'typo' in vhost '/'"),
    ],
)
def test_a_dry_run_fails_where_the_change_would(run, line, status, text):
    done = run(f"warren {line}")
    assert (done.status, done.out, text in done.err) == (status, "", True), done


def test_a_queue_is_explained(place):
    place.declare("mail", queue_type="quorum", max_length=7, typo=1)
    place.set("cap", {"max-length": 5}, "--priority 1", pattern="mail")
    place.set(shlex.quote("the rest"), {"expires": 60_000}, pattern=".*")
    assert [line.split("\t") for line in place("warren queues explain mail").out.splitlines()] == [
        ["setting", "value", "source", "overrides"],
        ["consumer-timeout", "1800000", "default", "-"],
        ["delivery-limit", "20", "default", "-"],
        ["max-length", "5", "policy 'cap'", "7 (argument)"],
        ["overflow", "drop-head", "default", "-"],
        ["queue-type", "quorum", "argument", "-"],
        [""],
        ["ignored setting", "value", "source", "reason"],
        ["x-typo", "1", "argument", "it is not a known queue argument"],
        [""],
        ["matching policy", "kind", "applies", "reason"],
        ["cap", "policy", "yes", "-"],
        ["the rest", "policy", "no", "'cap' has a higher priority"],
    ]
