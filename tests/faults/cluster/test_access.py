"""Who gets in where, told by a node's log, its files and its start."""

import base64
import os
import re
import subprocess
import urllib.request
from concurrent.futures import ThreadPoolExecutor

import pytest
from kit import amqp, metrics
from kit import cluster as clusters
from kit.certificates import Authority
from kit.http import http
from kit.wait import eventually

pytestmark = pytest.mark.limit(300)


def trail(node, *words):
    """The lines of the audit trail that have all these words."""
    lines = node.log_path.read_text().splitlines()
    return [line for line in lines if " warren::audit: " in line and all(word in line for word in words)]


def test_the_log_tells_who_was_refused_what_from_where(single):
    node = single.nodes[0]
    forged = "eve\n2026-01-01T00:00:00Z  INFO warren::audit: changed\x1b[2J"
    assert http(node, "GET", "/overview", user=f"{forged}:guess")[0] == 401
    (line,) = trail(
        node, "refused", 'request="GET /api/overview"', "from=127.0.0.1", 'protocol="http"', "code=401"
    )
    assert r'user="eve\n2026' in line
    assert "\x1b" not in node.log_path.read_text()

    stranger = amqp.Client(*node.address)
    stranger.start()
    stranger.start_ok("eve", "guess")
    stranger.read_to_eof()
    eventually(
        lambda: trail(node, 'user="eve"', 'request="login PLAIN"', "code=403", "from=127.0.0.1"), "the login"
    )

    assert http(node, "PUT", "/users/ann", {"password": "p", "tags": "management"})[0] == 201
    with pytest.raises((amqp.ClosedByPeer, AssertionError)):
        amqp.Client(*node.address).login("ann", "p")
    eventually(
        lambda: trail(node, 'user="ann"', "code=530", "access to vhost '/' refused"), "the virtual host"
    )
    assert http(node, "PUT", "/permissions/%2F/ann", {"configure": "", "write": "", "read": ""})[0] == 201
    client = amqp.Client(*node.address).login("ann", "p")
    client.channel(1)
    client.send(1, "queue.declare", queue="hers")
    client.expect("channel.close", 1)
    eventually(lambda: trail(node, 'user="ann"', "code=403", "configure access to queue 'hers'"), "the queue")


def test_the_log_tells_who_changed_what(single):
    node = single.nodes[0]
    everything = {"configure": ".*", "write": ".*", "read": ".*"}
    policy = {"pattern": "x", "definition": {"max-length": 5}}
    users = [{"name": "bob", "password": "p", "tags": "administrator"}]
    for method, path, body, told in [
        ("PUT", "/vhosts/office", {}, "/api/vhosts/office"),
        (
            "PUT",
            "/users/ann",
            {"password": "hunter2", "tags": "monitoring"},
            "user 'ann' has the tags 'monitoring'",
        ),
        ("PUT", "/permissions/office/ann", everything, "user 'ann' may in vhost 'office' configure '.*'"),
        ("PUT", "/policies/office/p", policy, "/api/policies/office/p"),
        ("PUT", "/vhost-limits/office/max-queues", {"value": 5}, "/api/vhost-limits/office/max-queues"),
        ("PUT", "/global-parameters/mine", {"value": 5}, "/api/global-parameters/mine"),
        ("POST", "/definitions", {"users": users}, "user 'bob' has the tags 'administrator'"),
        ("POST", "/users/bulk-delete", {"users": ["ann"]}, "user 'ann' deleted"),
        ("DELETE", "/vhosts/office", None, "DELETE /api/vhosts/office"),
    ]:
        assert http(node, method, path, body)[0] < 300, path
        (line,) = trail(node, "changed", 'user="guest"', "from=127.0.0.1", f'request="{method} /api{path}"')
        assert told in line
    assert "hunter2" not in node.log_path.read_text()


def test_who_tries_passwords_does_not_fill_the_log_and_is_counted(single):
    node = single.nodes[0]
    with ThreadPoolExecutor(40) as pool:
        assert set(pool.map(lambda n: http(node, "GET", "/whoami", user=f"guest:{n}")[0], range(40))) == {401}
    lines = len(trail(node, "refused", 'reason="login failed"'))
    assert lines < 40
    said = eventually(lambda: trail(node, "suppressed further refusals"), "how many there were")
    left_out = sum(int(re.search(r"left_out=(\d+)", line)[1]) for line in said)
    assert left_out + len(trail(node, 'reason="login failed"')) == 40
    status, attempts = http(node, "GET", f"/auth/attempts/{node.name}")
    assert (status, attempts[0]["protocol"], attempts[0]["auth_attempts_failed"]) == (200, "http", 40)


def test_any_node_tells_who_tried_to_log_in_at_another(cluster):
    here, there = cluster.nodes[:2]
    assert http(there, "GET", "/whoami", user="eve:guess")[0] == 401

    def of_eve():
        attempts = http(here, "GET", f"/auth/attempts/{there.name}/source")[1]
        return [one["auth_attempts_failed"] for one in attempts if one["username"] == "eve"]

    assert of_eve() == [1]
    assert http(here, "DELETE", f"/auth/attempts/{there.name}")[0] == 204
    assert of_eve() == []


def test_metrics_name_no_tenant_without_the_configured_login(binary, tmp_path):
    cluster = clusters.Cluster(binary, tmp_path, size=1)
    (node,) = cluster.nodes
    node.options = ["--shards", "1", "--metrics-login", "objects"]
    with cluster:
        assert http(node, "PUT", "/vhosts/tenant", {})[0] == 201
        assert http(node, "PUT", "/vhost-limits/tenant/max-bytes", {"value": 10**9})[0] == 204
        login = {"Authorization": "Basic " + base64.b64encode(b"guest:guest").decode()}
        request = urllib.request.Request(
            f"http://127.0.0.1:{node.metrics_port}/metrics/per-object", None, login
        )
        series = b'warren_vhost_limit_bytes{vhost="tenant"}'
        eventually(lambda: series in urllib.request.urlopen(request, timeout=30).read(), "a login shows it")
        for path in "/metrics", "/metrics/memory-breakdown":
            assert "tenant" not in metrics.fetch(node, path)


def open_to_others(place):
    """Whatever others than its owner may do something with."""
    return [path for path in [place, *place.rglob("*")] if path.stat().st_mode & 0o077]


def test_what_a_node_keeps_is_its_users_alone(binary, tmp_path):
    cluster = clusters.Cluster(binary, tmp_path, size=1)
    node = cluster.nodes[0]
    before = os.umask(0)
    try:
        with cluster:
            assert http(node, "PUT", "/queues/%2F/q", {"durable": True})[0] == 201
            assert open_to_others(node.data_path) == []
            assert node.stop() == 0
            # As an older build has left it.
            for path in [node.data_path, *node.data_path.iterdir()]:
                path.chmod(0o755 if path.is_dir() else 0o644)
            node.start()
            node.wait_ready()
            assert open_to_others(node.data_path) == []
            assert http(node, "GET", "/queues/%2F/q")[0] == 200
    finally:
        os.umask(before)


def refusal(node):
    """What a node says that does not start for its configuration."""
    node.start()
    assert node.process.wait(timeout=60) == 78
    return node.log_path.read_text()


def test_an_administrator_of_ones_own_needs_a_password_of_his_own(binary, tmp_path):
    cluster = clusters.Cluster(binary, tmp_path, size=1)
    node = cluster.nodes[0]
    node.options = ["--default-user", "admin"]
    assert "WARREN_DEFAULT_PASSWORD_FILE" in refusal(node)
    node.options += ["--default-password", "long enough"]
    with cluster:
        eventually(lambda: http(node, "GET", "/whoami", user="admin:long enough")[0] == 200, "he comes in")
        assert http(node, "GET", "/whoami", user="admin:guest")[0] == 401
        assert node.stop() == 0
        # Where he has been made, nothing is made any more: the node serves, and warns.
        node.options = ["--default-user", "admin"]
        node.start()
        node.wait_ready()
        assert "may have been created with the password" in node.log_path.read_text()


def test_one_authority_for_nodes_and_clients_needs_a_name_for_the_nodes(binary, tmp_path):
    authority = Authority(tmp_path)
    server, server_key = authority.issue("server", "/CN=server")
    client, client_key = authority.issue("client", "/CN=client", san="DNS:client.example")
    certificate, key = authority.issue("node", "/CN=node", san="DNS:node.warren.example")
    cluster = clusters.Cluster(binary, tmp_path / "nodes", size=2, secured=False)

    def proved_by(certificate, key):
        return ["--cluster-tls-cert", str(certificate), "--cluster-tls-key", str(key),
                "--cluster-tls-ca", str(authority.path)]  # fmt: skip

    for node in cluster.nodes:
        node.options = [
            *proved_by(certificate, key), "--amqps-listen", f"127.0.0.1:{clusters.free_port()}",
            "--tls-cert", str(server), "--tls-key", str(server_key), "--tls-ca", str(authority.path),
            "--tls-verify-peer", "true",
        ]  # fmt: skip
    assert "list it in cluster_tls_names" in refusal(cluster.nodes[0])
    for node in cluster.nodes:
        node.options += ["--cluster-tls-names", "node.warren.example"]
    with cluster:
        stranger = clusters.Cluster(binary, tmp_path / "stranger", size=1, secured=False).nodes[0]
        seeds = ",".join(f"127.0.0.1:{node.cluster_port}" for node in cluster.nodes)
        stranger.options = [*proved_by(client, client_key), "--seeds", seeds]
        stranger.start()
        try:
            said = "none of the names in cluster_tls_names"
            eventually(
                lambda: any(said in node.log_path.read_text() for node in cluster.nodes), "the refusal"
            )
            assert not stranger.is_ready()
            assert len(cluster.nodes[0].http("/api/nodes")) == 2
        finally:
            stranger.kill()


def test_the_script_s_own_variables_are_no_settings(binary, tmp_path):
    around = {**os.environ, "WARREN_CACHE": str(tmp_path), "WARREN_DATA_DIR": str(tmp_path / "data")}
    done = subprocess.run(
        [binary, "server", "--check-config"],
        capture_output=True,
        text=True,
        env=around,
        timeout=30,
        check=False,
    )
    assert (done.returncode, "WARREN_CACHE" in done.stderr) == (0, False), done.stderr
