"""What a client gets from a node with the default settings, and from one with the image's."""

import base64
import contextlib
import json
import os
import socket
import subprocess
import urllib.error
import urllib.request
from pathlib import Path

import pytest
from kit.cluster import Cluster, free_port
from kit.http import http
from kit.wait import eventually
from kit.websocket import WebSocket

pytestmark = pytest.mark.limit(300)

IMAGE_DEFAULTS = Path(__file__).parents[3] / "deploy/docker/10-defaults.conf"
# The tests connect over loopback. This header makes a request count as another host's.
REMOTE = {"X-Forwarded-For": "10.0.0.7"}
CONNECT = b"CONNECT\naccept-version:1.2\nlogin:guest\npasscode:%s\n\n\0"
UPGRADE_STEP = "docs/reference/upgrading.md, section 0.5.0"
TENANT = "tenant:p"


@contextlib.contextmanager
def running(binary, directory, *options):
    cluster = Cluster(binary, directory, size=1)
    (node,) = cluster.nodes
    node.stomp_port, node.web_port = free_port(), free_port()
    node.options = [
        "--shards", "1", "--stomp-listen", f"127.0.0.1:{node.stomp_port}",
        "--web-stomp-listen", f"127.0.0.1:{node.web_port}", "--proxy-protocol-for", "stomp", *options,
    ]  # fmt: skip
    with cluster:
        everything = {"configure": ".*", "write": ".*", "read": ".*"}
        assert http(node, "PUT", "/vhosts/team", {})[0] == 201
        assert http(node, "PUT", "/vhost-limits/team/max-bytes", {"value": 10**9})[0] == 204
        assert (
            http(node, "PUT", "/users/tenant", {"password": "p", "tags": "policymaker,monitoring"})[0] == 201
        )
        assert http(node, "PUT", "/permissions/team/tenant", everything)[0] == 201
        yield node


@pytest.fixture(scope="module")
def node(binary, tmp_path_factory):
    with running(binary, tmp_path_factory.mktemp("defaults")) as made:
        yield made


def scrape(node, path, headers, user=None):
    login = {"Authorization": "Basic " + base64.b64encode(user.encode()).decode()} if user else {}
    request = urllib.request.Request(f"http://127.0.0.1:{node.metrics_port}{path}", None, headers | login)
    try:
        with urllib.request.urlopen(request, timeout=60) as response:
            return response.status, response.read().decode()
    except urllib.error.HTTPError as error:
        return error.code, error.read().decode()


def put_shovel(node, name, source, user=TENANT, **more):
    value = {"src-uri": source, "src-queue": "in", "dest-uri": "amqp:///team", "dest-queue": "out", **more}
    return http(node, "PUT", f"/parameters/shovel/team/{name}", {"value": value}, user)


def put_upstream(node, uri):
    """Without a policy, an upstream connects to nothing."""
    return http(node, "PUT", "/parameters/federation-upstream/team/unused", {"value": {"uri": uri}}, TENANT)


def test_metrics_have_names_only_for_local_clients_and_after_a_login(node):
    eventually(lambda: 'vhost="team"' in scrape(node, "/metrics", {})[1], "a local client sees the name")
    for headers in REMOTE, {"Host": "news.example"}:
        status, text = scrape(node, "/metrics", headers)
        assert status == 200 and "warren_ready 1" in text and "team" not in text
        for path in "/metrics/per-object", "/metrics/detailed?family=vhost_status":
            status, text = scrape(node, path, headers)
            assert status == 401 and UPGRADE_STEP in text
            assert 'vhost="team"' in scrape(node, path, headers, TENANT)[1]
            assert 'vhost="team"' in scrape(node, path, {})[1]


def test_a_hold_postpones_the_login_for_metrics_and_lists_the_scrapers(binary, previous_release, tmp_path):
    with running(previous_release, tmp_path) as node:
        node.cluster.binary = Path(binary)
        assert node.ask("upgrade", "hold")[0] == 0
        node.restart(*node.options)
        assert scrape(node, "/metrics/per-object", {})[0] == 200
        assert "without a login" not in node.ask("upgrade", "status")[1]
        assert scrape(node, "/metrics/per-object", REMOTE)[0] == 200
        assert "without a login: 0.0.0.0" in node.ask("upgrade", "status")[1]
        assert node.ask("upgrade", "finalize")[0] == 0
        assert scrape(node, "/metrics/per-object", REMOTE)[0] == 401


def test_a_page_of_another_site_is_not_local(node):
    status, body = http(node, "GET", "/definitions", headers={"Host": "news.example"})
    assert status == 401 and UPGRADE_STEP in body["reason"]
    assert http(node, "GET", "/whoami", user=TENANT, headers={"Host": "news.example"})[0] == 200
    for origin, reply in ("http://localhost:3000", b"CONNECTED"), ("https://news.example", b"ERROR"):
        with contextlib.closing(WebSocket(node.web_port, origin=origin)) as page:
            page.sendall(CONNECT % b"guest")
            assert page.recv().startswith(reply), origin


def test_a_tenants_link_is_not_local(node):
    for source in (
        f"amqp://guest:guest@localhost:{node.amqp_port}",
        f"amqp://127.0.0.1:{node.amqp_port}",
        "amqp://guest:guest@/%2F",
    ):
        status, body = put_shovel(node, "local", source)
        assert status == 400 and UPGRADE_STEP in body["reason"], source

    status, body = put_upstream(node, f"amqps://old.example?certfile={node.data_path}/key.pem")
    assert status == 400 and "link_allowed_files does not allow" in body["reason"]

    def report(name):
        return next((one for one in http(node, "GET", "/shovels")[1] if one["name"] == name), {})

    # Only the resolver recognizes this form of 127.0.0.1.
    disguised = f"amqp://guest:guest@2130706433:{node.amqp_port}"
    assert put_shovel(node, "local", disguised)[0] == 201
    eventually(lambda: UPGRADE_STEP in report("local").get("reason", ""), "the link is refused")
    assert (
        http(node, "PUT", "/permissions/team/guest", {"configure": ".*", "write": ".*", "read": ".*"})[0]
        < 300
    )
    assert put_shovel(node, "local", disguised, "guest:guest")[0] == 204
    eventually(lambda: report("local").get("state") == "running", "an administrator's link runs")
    assert http(node, "DELETE", "/parameters/shovel/team/local")[0] == 204


def test_a_policymaker_reads_only_the_passwords_that_it_has_supplied(node):
    # Without a policy, an upstream connects to nothing.
    path, uri = "/parameters/federation-upstream/team/old", "amqp://app:{}@old.example"

    def put(password, user=TENANT, **more):
        return http(node, "PUT", path, {"value": {"uri": uri.format(password), **more}}, user)[0]

    def read(user=TENANT):
        return http(node, "GET", path, user=user)[1]["value"]["uri"]

    assert put("s3cret", "guest:guest") == 201
    for more in {}, {"max-hops": 2}:
        assert put("******", **more) == 204
        assert (read(), read("guest:guest")) == (uri.format("******"), uri.format("s3cret"))
        for listing in "/parameters", "/parameters/federation-upstream", path.removesuffix("/old"):
            text = json.dumps(http(node, "GET", listing, user=TENANT)[1])
            assert "old.example" in text and "s3cret" not in text
    moved = {"value": {"uri": "amqp://app:******@other.example"}}
    assert http(node, "PUT", path, moved, TENANT)[0] == 400
    assert put("own") == 204
    assert read() == uri.format("own")


def test_the_image_admits_the_default_password_only_from_private_networks(binary, tmp_path):
    def is_admitted(client, password=b"guest"):
        with socket.create_connection(("127.0.0.1", node.stomp_port), 60) as stream:
            stream.sendall(f"PROXY TCP4 {client} 127.0.0.1 1 2\r\n".encode() + CONNECT % password)
            return stream.makefile("rb").readline().strip() == b"CONNECTED"

    conf = tmp_path / "rabbitmq.conf"
    conf.write_text(IMAGE_DEFAULTS.read_text())
    with running(binary, tmp_path, "--config", str(conf)) as node:
        assert is_admitted("172.17.0.1") and not is_admitted("203.0.113.9")
        status, body = http(node, "GET", "/whoami", headers=REMOTE)
        assert status == 401 and UPGRADE_STEP in body["reason"]
        assert put_upstream(node, "amqp://guest:guest@172.17.0.2")[0] == 400
        assert put_upstream(node, "amqp://app:p@172.17.0.2")[0] == 201

        exported = http(node, "GET", "/definitions")[1]
        assert http(node, "PUT", "/users/guest", {"password": "new", "tags": "administrator"})[0] == 204
        assert is_admitted("203.0.113.9", b"new")
        assert http(node, "POST", "/definitions", exported, "guest:new")[0] < 300
        assert is_admitted("172.17.0.1") and not is_admitted("203.0.113.9")

        node.restart(*node.options, "--guest-loopback-only", "true")
        assert not is_admitted("172.17.0.1")


@pytest.mark.parametrize(
    "command",
    [
        "backup -",
        "definitions export",
        "rabbitmqctl export_definitions -",
        "rabbitmqadmin --port PORT export -",
        "rabbitmqadmin --port PORT export FILE",
    ],
)
def test_an_export_is_private_wherever_it_is_written(node, binary, tmp_path, command):
    file = tmp_path / "export"
    file.touch()
    file.chmod(0o644)
    words = command.replace("PORT", str(node.http_port)).replace("FILE", str(file)).split()
    environment = os.environ | {"WARREN_NODE": f"http://127.0.0.1:{node.http_port}"}
    with open(os.devnull if "FILE" in command else file, "wb") as stdout:
        subprocess.run([binary, *words], stdout=stdout, env=environment, timeout=120, check=True)
    assert file.stat().st_size > 0 and file.stat().st_mode & 0o777 == 0o600
