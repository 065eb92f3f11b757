"""Setting up a standby, what it refuses, and the commands that are refused."""

import json
import os
import re
import threading
import urllib.parse
from http.server import BaseHTTPRequestHandler, HTTPServer
from subprocess import DEVNULL, PIPE, Popen, run

import pytest
from kit import standby
from kit.certificates import Authority
from kit.cluster import free_port
from kit.http import http
from kit.link import Link
from kit.wait import eventually

from .standby_steps import (
    assert_equal,
    assert_refused,
    assert_refuses_clients,
    bodies_of,
    connected,
    fill,
    numbered,
)

PASSWORD = "p@ss:w/rd %41ü"
LOGIN = f"admin:{urllib.parse.quote(PASSWORD, safe='')}"
BACKLOG = numbered("old", 2000)


def add_user(cluster, name, password, tags):
    assert http(cluster.nodes[0], "PUT", f"/users/{name}", {"password": password, "tags": tags})[0] == 201


@pytest.fixture(scope="module")
def primary(binary, tmp_path_factory):
    with standby.cluster(binary, tmp_path_factory.mktemp("primary"), size=1, shards=3) as made:
        add_user(made, "admin", PASSWORD, "administrator")
        add_user(made, "watcher", "watcher", "monitoring")
        fill(made, "backlog", BACKLOG)
        fill(made, "log", numbered("entry", 50), {"x-queue-type": "stream"})
        yield made


@pytest.fixture(scope="module")
def follower(binary, tmp_path_factory, primary):
    with standby.cluster(binary, tmp_path_factory.mktemp("standby"), size=1, shards=2) as made:
        made.started = standby.run(made, "start", standby.url(primary, LOGIN), "--output", "json")
        assert made.started.returncode == 0, made.started.stderr
        yield made


@pytest.fixture(scope="module")
def spare(binary, tmp_path_factory):
    """An empty cluster that no test manages to pair."""
    with standby.cluster(binary, tmp_path_factory.mktemp("spare"), size=1, shards=1) as made:
        yield made


def test_start_copies_the_backlog_and_prints_only_json(primary, follower):
    started = json.loads(follower.started.stdout)
    assert (started["role"], started["state"], started["epoch"]) == ("standby", "standby", 1)
    assert re.fullmatch(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{3}Z", started["last_cut"])
    assert started["peer"]["addresses"] == [f"127.0.0.1:{primary.nodes[0].cluster_port}"]
    assert started["received_bytes"] > 0
    standby.wait_for_cut(follower)
    assert assert_equal(follower)["messages"] >= len(BACKLOG)
    seen = standby.wait_for(primary, lambda status: status["last_cut"], "the primary knows the last cut")
    assert (seen["role"], seen["epoch"], seen["connected"]) == ("primary", 1, True)
    shown = standby.run(follower, "status").stdout
    assert re.search(r"^Role: +standby\n(.*\n)*Last cut: +\d{4}.*\nLag: +\d+ ms$", shown, re.MULTILINE), shown


def test_pairing_is_audited_and_the_password_appears_nowhere(primary, follower):
    logs = [cluster.nodes[0].log_path.read_text() for cluster in (primary, follower)]
    assert "POST /api/standby/accept" in logs[0]
    assert "POST /api/standby/follow" in logs[1]
    for text in (*logs, follower.started.stdout, follower.started.stderr):
        assert PASSWORD not in text
        assert LOGIN not in text


def test_a_standby_refuses_clients_and_changes_but_serves_reads(primary, follower, tmp_path):
    node = follower.nodes[0]
    assert_refuses_clients(follower)
    message = {"routing_key": "backlog", "payload": "", "payload_encoding": "string", "properties": {}}
    for method, path, body in [
        ("PUT", "/queues/%2F/new", {}),
        ("DELETE", "/queues/%2F/backlog/contents", None),
        ("POST", "/exchanges/%2F/amq.default/publish", message),
        ("PUT", "/users/new", {"password": "x", "tags": ""}),
        ("PUT", "/warren/shards", {"count": 9}),
        ("POST", "/standby/replay", {"messages": []}),
    ]:
        code, response = http(node, method, path, body)
        assert (code, "this cluster is a standby" in response["reason"]) == (409, True), (path, response)
    assert {"backlog", "log"} <= {queue["name"] for queue in node.http("/api/queues")}
    assert http(node, "GET", "/standby", user="watcher:watcher")[0] == 200
    assert http(node, "POST", "/standby/promote", {"force": True}, user="watcher:watcher")[0] == 401
    code, output = primary.nodes[0].ask("backup", str(tmp_path / "backup"))
    assert code == 0, output


def test_commands_for_the_other_role_are_refused(primary, follower, tmp_path):
    file = tmp_path / "unshipped.jsonl"
    for target, other, arguments, cause in [
        (primary, follower, ["promote"], "primary"),
        (primary, follower, ["promote", "--force"], "primary"),
        (primary, follower, ["verify"], "standby"),
        (primary, follower, ["rejoin", standby.url(follower, LOGIN), "--file", file], "standby"),
        (primary, follower, ["rejoin", standby.url(primary, LOGIN), "--file", file], "its own standby"),
        (follower, primary, ["promote", "--abort"], "promotion"),
        (follower, primary, ["start", standby.url(primary, LOGIN)], "already"),
        (follower, primary, ["rejoin", standby.url(primary, LOGIN), "--file", file], "standby"),
        (follower, primary, ["remove"], "standby"),
    ]:
        assert_refused(target, *arguments, cause=cause, watched=[other])
        assert not file.exists()
    fill(primary, "still-serving", [b"x"])
    standby.wait_for_cut(follower)


def test_start_refuses_a_wrong_primary_or_login(primary, follower, spare):
    for url, cause, code in [
        (standby.url(primary, "admin:hunter2"), "primary: access denied", 6),
        (standby.url(primary, "watcher:watcher"), "administrator", 6),
        (standby.url(primary), "it has no login", 2),
        (standby.url(primary, "admin"), "no password", 2),
        ("http://admin:hunter2", "invalid PRIMARY", 2),
        (standby.url(spare, "guest:guest"), "its own standby", 1),
        (standby.url(primary, LOGIN), "already has a standby", 1),
        (standby.url(follower, LOGIN), "is a standby", 1),
    ]:
        printed = assert_refused(spare, "start", url, cause=cause, code=code, watched=[primary, follower])
        assert "hunter2" not in printed
    url = standby.url(primary, LOGIN)
    assert_refused(spare, "start", url, "--max-lag", "soon", cause="--max-lag", code=2)
    assert_refused(spare, "start", url, "--standby-address", "west", cause="HOST:PORT")
    assert_refused(spare, "promote", cause="standby")
    assert_refused(spare, "remove", cause="standby")


def test_a_cluster_with_data_cannot_become_a_standby(primary, spare):
    fill(spare, "precious", [b"keep"])
    try:
        assert_refused(
            spare,
            "start",
            standby.url(primary, LOGIN),
            cause="must start empty, but this cluster has queue 'precious'",
            watched=[primary],
        )
        assert bodies_of(spare, "precious") == [b"keep"]
    finally:
        with connected(spare) as client:
            client.call(1, "queue.delete", queue="precious")


def test_start_uses_https_resumes_and_survives_the_loss_of_its_own_user(binary, tmp_path):
    authority, port = Authority(tmp_path), free_port()
    certificate, key = authority.issue("node", "/CN=localhost")
    https = ["--https-listen", f"127.0.0.1:{port}", "--tls-cert", str(certificate), "--tls-key", str(key)]
    with (
        standby.cluster(binary, tmp_path / "east", size=1, shards=1, options=https) as east,
        standby.cluster(binary, tmp_path / "west", size=1, shards=2) as west,
        Link(east) as dead,
    ):
        add_user(east, "admin", PASSWORD, "administrator")
        assert http(east.nodes[0], "PUT", "/users/guest", {"password": "other", "tags": ""})[0] == 204
        url, environment = (
            f"https://admin@localhost:{port}",
            os.environ | {"WARREN_PRIMARY_PASSWORD": PASSWORD},
        )
        assert_refused(west, "start", url, cause="--primary-ca", code=7, env=environment)

        dead.cut()
        start = ["start", url, "--primary-ca", authority.path]
        first = standby.command(west, *start, "--primary-address", dead.address)
        with Popen(first, env=environment, stdin=DEVNULL, stderr=PIPE, text=True) as interrupted:
            try:
                assert any(f"waiting: {dead.address}" in line for line in interrupted.stderr)
            finally:
                interrupted.kill()
        assert dead.dropped > 0
        assert standby.status(west)["last_cut"] is None
        assert_refused(west, "promote", "--force", cause="cut")

        start += ["--primary-address", f"127.0.0.1:{east.nodes[0].cluster_port}"]
        (tmp_path / "password").write_text(PASSWORD + "\n")
        started = standby.succeed(west, *start, "--primary-password-file", tmp_path / "password")
        assert started["last_cut"]
        assert standby.run(west, "status").returncode == 6

        admin = ["--user", f"admin:{PASSWORD}"]
        removed = standby.succeed(east, "remove", *admin)
        assert (removed["state"], removed["stage"], removed["peer"]) == ("primary", "unpaired", None)
        eventually(lambda: not standby.succeed(west, "status", *admin)["connected"], "the link is lost")
        assert standby.succeed(west, *start, *admin, env=environment)["last_cut"] > started["last_cut"]
        assert standby.succeed(west, "verify", *admin)["equal"]


def test_verify_exits_with_1_and_names_a_difference(binary):
    result = {"equal": False, "cut": "now", "shards": 3, "messages": 9, "differing_shards": [2]}

    class Node(BaseHTTPRequestHandler):
        def respond(self):
            self.rfile.read(int(self.headers.get("content-length", 0)))
            self.send_response(200)
            self.end_headers()
            self.wfile.write(json.dumps(result).encode())

        do_GET = do_POST = respond

    with HTTPServer(("127.0.0.1", 0), Node) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        command = [binary, "standby", "verify", "--node", f"http://127.0.0.1:{server.server_port}"]
        done = run(command, capture_output=True, text=True, check=False)
        server.shutdown()
    assert (done.returncode, done.stdout.splitlines()[-1]) == (1, "Shard 2 differs.")
