"""A held cluster: operators can read and export its data, but no client, link or expiry runs."""

import json
import subprocess
import time

import pytest
from kit import standby
from kit.http import http
from kit.wait import eventually

from .standby_steps import assert_refused, assert_refuses_clients, bodies_of, connected, fill, numbered


def browse(node, queue, query=""):
    path = f"/api/warren/queues/%2F/{queue}/messages?{query}"
    return eventually(lambda: node.http(path), f"{queue} is browsed")["messages"]


def payloads(messages):
    return [message["payload"].encode() for message in messages]


def assert_held(cluster):
    for node in cluster.nodes:
        standby.wait_for_state(node, "held")
        assert node.ask("check", "serving")[0] == 1
        code, response = http(node, "PUT", "/queues/%2F/new", {})
        assert (code, "warren release" in response["reason"]) == (409, True), response
    assert_refuses_clients(cluster)


@pytest.mark.limit(300)
def test_a_new_standby_never_serves_before_its_promotion_and_always_after_it(binary, tmp_path):
    with (
        standby.cluster(binary, tmp_path / "east", size=1, shards=1) as east,
        standby.cluster(binary, tmp_path / "west", size=1, shards=1, options=["--standby"]) as west,
    ):
        node = west.nodes[0]
        assert_held(west)
        assert_refused(west, "promote", "--force", cause="held")
        assert_refused(east, "start", standby.url(west, "guest:guest"), cause="held", watched=[west])
        node.restart()
        assert_held(west)

        fill(east, "orders", [b"kept"])
        standby.pair(east, west)
        code, output = node.ask("release")
        assert (code, "this cluster is a standby" in output) == (1, True), output
        standby.promote(west, force=True)
        standby.wait_for_state(east, "fenced")
        assert payloads(browse(east.nodes[0], "orders")) == [b"kept"]

        node.restart("--standby")
        added = west.add_node(options=["--standby"])
        eventually(lambda: added.ask("check", "serving")[0] == 0, "the new node serves", 60)
        assert bodies_of(added, "orders") == [b"kept"]


def test_a_default_password_that_changes_during_a_hold_is_applied_after_it(binary, tmp_path):
    options = ["--standby", "--default-user-sync", "true"]
    with standby.cluster(binary, tmp_path, size=1, shards=1, options=options) as west:
        node = west.nodes[0]
        eventually((node.data_path / "default-user").exists, "the default user is recorded")
        node.stop()
        node.variables |= {"WARREN_DEFAULT_PASSWORD": "rotated"}
        node.start()
        standby.wait_for_state(node, "held")
        node.wait_ready()
        # The command's login may be replaced before it has finished, so its exit code is not checked.
        node.ask("release")
        eventually(lambda: http(node, "GET", "/standby", user="guest:rotated")[0] == 200, "it is applied")


@pytest.mark.parametrize(("password", "status"), [("configured", 200), ("guest", 401)])
def test_a_new_standby_with_definitions_has_a_login_only_if_one_is_configured(
    binary, tmp_path, password, status
):
    definitions = tmp_path / "definitions.json"
    definitions.write_text("{}")
    options = ["--standby", "--load-definitions", str(definitions), "--default-password", password]
    west = standby.cluster(binary, tmp_path / "west", size=1, shards=1, options=options)
    node = west.nodes[0]
    try:
        node.start()
        eventually(lambda: node.ask("check", "ready")[0] == 0, "the node is ready", 60)
        assert http(node, "GET", "/standby", user=f"guest:{password}")[0] == status
    finally:
        west.destroy()


def find_queued(node, text):
    found, page = [], {"next": None}
    while True:
        page = http(node, "POST", "/warren/find/%2F", {"search": text, "from": page["next"]})[1]
        found += page["queued"]
        if page["next"] is None:
            return found


@pytest.mark.limit(300)
def test_a_held_restore_is_read_and_exported_and_runs_nothing_until_it_is_released(binary, tmp_path):
    queues = {
        "plain": {},
        "priorities": {"x-max-priority": 5},
        "log": {"x-queue-type": "stream"},
        "outbox": {},
        "expiring": {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "expired"},
    }
    drill, bodies = standby.cluster(binary, tmp_path / "drill", size=1), numbered("message", 3)
    with standby.cluster(binary, tmp_path / "live", size=1, shards=2) as live:
        node, due = live.nodes[0], int(time.time() + 3600) * 1000
        fill(live, "expired", [])
        fill(live, "later", [b"scheduled"], headers={"x-opt-delivery-time": str(due)})
        # Unacknowledged messages neither expire nor reach the shovel, so the backup has them.
        with connected(live) as consumer:
            for queue, arguments in queues.items():
                consumer.declare(1, queue, durable=True, arguments=arguments)
            consumer.consume(1, "outbox")
            consumer.consume(1, "expiring")
            for queue, arguments in queues.items():
                ttl = {"expiration": "5000"} if queue == "expiring" else {}
                fill(live, queue, bodies, arguments, priority=3, **ttl)
            expired_at = time.time() + 5
            consumer.deliveries(6)
            shovel = {
                "src-uri": "amqp://",
                "src-queue": "outbox",
                "dest-uri": "amqp://",
                "dest-queue": "plain",
            }
            assert http(node, "PUT", "/parameters/shovel/%2F/out", {"value": shovel})[0] < 300
            assert node.ask("backup", str(tmp_path / "backup"))[0] == 0
        command = [binary, "restore", tmp_path / "backup", "--hold", "--data-dir", drill.nodes[0].data_path]
        assert "warren release" in subprocess.check_output(command, text=True)
        eventually(lambda: time.time() > expired_at, "the TTL has passed")

        with drill:
            drill.add_node().wait_ready()
            assert_held(drill)
            for reader in drill.nodes:
                assert {queue: payloads(browse(reader, queue)) for queue in queues} == dict.fromkeys(
                    queues, bodies
                )
            assert payloads(browse(reader, "log", "from=1&count=1")) == bodies[1:2]
            assert payloads(browse(reader, "log", "from_time=1")) == bodies
            assert payloads(browse(reader, "plain", "search=message-2")) == bodies[2:]
            assert [browse(reader, queue)[0]["redelivered"] for queue in ("plain", "outbox")] == [False, True]
            assert [(one["state"], one["due_at"]) for one in browse(reader, "later")] == [("delayed", due)]
            found = find_queued(reader, "scheduled")
            assert [(one["queue"], one["state"], one["due_at"]) for one in found] == [
                ("later", "scheduled", due)
            ]

            file = tmp_path / "messages.jsonl"
            assert_refused(live, "export", file, cause="role is primary")
            assert standby.succeed(reader, "export", file)["messages"] == 3 * len(queues) + 1
            lines = file.read_text().splitlines(keepends=True)
            file.write_text("".join(line for line in lines if json.loads(line)["queue"] == "priorities"))
            standby.succeed(live, "replay", file)
            assert bodies_of(live, "priorities") == bodies * 2

            eventually(lambda: reader.ask("release")[0] == 0, "the cluster is released", 60)
            eventually(lambda: len(browse(reader, "expired")) >= 3, "the messages expire", 60)
            eventually(lambda: len(browse(reader, "plain")) >= 6, "the shovel runs", 60)
            assert bodies_of(reader, "priorities") == bodies
