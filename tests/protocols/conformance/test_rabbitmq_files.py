"""A node that is configured by RabbitMQ's files enforces their restrictions on the wire."""

import base64
import http.client
import json
import socket
import ssl
import subprocess
import types

import pytest
from kit import amqp, websocket
from kit import cluster as clusters
from kit.certificates import Authority
from kit.wait import eventually

CONFIGURATION = """
listeners.ssl.default = {amqps}
ssl_options.cacertfile = {ca}
ssl_options.certfile = {directory}/server.pem
ssl_options.keyfile = {directory}/encrypted.key
ssl_options.password = key-pw
ssl_options.verify = verify_peer
ssl_options.versions.1 = tlsv1.3
auth_mechanisms.1 = EXTERNAL
ssl_cert_login_from = subject_alternative_name
ssl_cert_login_san_index = 1
default_user = ann
default_pass = ann-pw
default_user_tags.management = true
default_permissions.configure = ^ann-
default_queue_type = quorum
loopback_users.ann = true
cluster_name = shop
management.path_prefix = /mq
management.ssl.port = {https}
management.ssl.certfile = {directory}/web.pem
management.ssl.keyfile = {directory}/web.key
stomp.listeners.tcp.1 = 127.0.0.1:{stomp}
stomp.proxy_protocol = true
web_stomp.tcp.listener = 127.0.0.1:{web_stomp}
"""
STOMP_CONNECT = b"CONNECT\naccept-version:1.2\nlogin:ann\npasscode:ann-pw\n\n\0"


@pytest.fixture(scope="module")
def shop(request, tmp_path_factory):
    if request.config.getoption("--external"):
        pytest.skip("needs a node with its own configuration")
    binary = request.getfixturevalue("binary")
    directory = tmp_path_factory.mktemp("rabbitmq")
    ca, web_ca = Authority(directory), Authority(directory, "web")
    _, key = ca.issue("server", "/CN=server")
    web_ca.issue("web", "/CN=web-server")
    encrypt = ["openssl", "pkcs8", "-topk8", "-passout", "pass:key-pw", "-in", key]
    subprocess.run([*encrypt, "-out", directory / "encrypted.key"], check=True)
    ports = {name: clusters.free_port() for name in ("amqps", "https", "stomp", "web_stomp")}
    file = directory / "rabbitmq.conf"
    file.write_text(CONFIGURATION.format(ca=ca.path, directory=directory, **ports))
    cluster = clusters.Cluster(binary, directory / "nodes", size=1)
    node = cluster.nodes[0]
    node.options = ["--config", str(file), "--shards", "1"]
    client = ca.issue("client", "/CN=other", san="DNS:first,DNS:ann")
    try:
        node.start()
        # The kit's readiness check does not know the path prefix.
        eventually(lambda: "Server startup complete" in node.log_tail(200), "the node is ready", 90)
        yield types.SimpleNamespace(node=node, ca=ca, web_ca=web_ca, client=client, **ports)
    finally:
        cluster.destroy()


def greet(shop, certificate, version=ssl.TLSVersion.TLSv1_3):
    context = ssl.create_default_context(cafile=shop.ca.path)
    context.maximum_version = version
    if certificate:
        context.load_cert_chain(*certificate)
    client = amqp.Client("127.0.0.1", shop.amqps)
    client.socket = context.wrap_socket(client.socket, server_hostname="localhost")
    return client, client.start()


def get(shop, path, **headers):
    context = ssl.create_default_context(cafile=shop.web_ca.path)
    connection = http.client.HTTPSConnection("127.0.0.1", shop.https, context=context, timeout=60)
    login = "Basic " + base64.b64encode(b"ann:ann-pw").decode()
    connection.request("GET", path, headers={"authorization": login, **headers})
    response = connection.getresponse()
    return response.status, json.load(response)


def test_a_certificate_logs_in_with_the_configured_defaults(shop):
    client, start = greet(shop, shop.client)
    assert (start.mechanisms, start.server_properties["cluster_name"]) == (b"EXTERNAL", "shop")
    client.start_ok(mechanism="EXTERNAL", response="")
    client.expect("connection.tune", 0)
    client.send(0, "connection.tune-ok", channel_max=9, frame_max=131072, heartbeat=0)
    client.call(0, "connection.open", virtual_host="/")
    client.channel(1)
    for _ in range(2):
        client.declare(1, "ann-orders", durable=True)
    assert get(shop, "/mq/api/queues/%2F/ann-orders")[1]["type"] == "quorum"
    client.send(1, "queue.declare", queue="orders", durable=True)
    assert client.expect("channel.close", 1).reply_code == 403


def test_a_certificate_that_names_no_user_is_offered_the_mechanism_and_refused(shop):
    client, start = greet(shop, shop.ca.issue("stranger", "/CN=ann", san="DNS:ann,DNS:bob"))
    assert start.mechanisms == b"EXTERNAL"
    client.start_ok(mechanism="EXTERNAL", response="")
    assert client.expect("connection.close", 0).reply_code == 403


def test_passwords_old_tls_and_clients_without_a_certificate_are_refused(shop):
    client, _ = greet(shop, shop.client)
    client.start_ok("ann", "ann-pw")
    client.expect_eof()
    with pytest.raises(ssl.SSLError, match="ALERT"):
        greet(shop, shop.client, version=ssl.TLSVersion.TLSv1_2)
    with pytest.raises((OSError, amqp.ClosedByPeer)):
        greet(shop, None)


def test_the_http_api_has_its_own_certificate_and_prefix_and_no_way_around_the_mechanisms(shop):
    assert get(shop, "/mq/api/whoami")[1]["tags"] == ["management"]
    assert get(shop, "/api/whoami")[0] == 404
    assert get(shop, "/mq/api/whoami", **{"x-forwarded-for": "192.0.2.1"})[0] == 401
    with pytest.raises(websocket.Refused, match="404"):
        websocket.WebSocket(shop.node.http_port, "/mq/ws", ["v12.stomp"])


@pytest.mark.parametrize(("client", "reply"), [("127.0.0.1", b"CONNECTED"), ("192.0.2.1", b"ERROR")])
def test_a_loopback_user_is_judged_by_the_proxy_header(shop, client, reply):
    with socket.create_connection(("127.0.0.1", shop.stomp), 60) as stream:
        stream.sendall(f"PROXY TCP4 {client} 127.0.0.1 1 2\r\n".encode() + STOMP_CONNECT)
        assert stream.makefile("rb").readline().strip() == reply


@pytest.mark.parametrize(
    ("headers", "reply"), [((), b"CONNECTED"), (("X-Forwarded-Proto: https",), b"ERROR")]
)
def test_a_websocket_client_behind_a_local_reverse_proxy_is_not_local(shop, headers, reply):
    stream = websocket.WebSocket(shop.web_stomp, headers=headers)
    stream.sendall(STOMP_CONNECT)
    assert stream.recv(4096).startswith(reply)


def test_a_listener_without_an_address_accepts_ipv6(shop):
    with socket.socket(socket.AF_INET6) as probe:
        try:
            probe.bind(("::1", 0))
        except OSError:
            pytest.skip("this machine has no IPv6")
        probe.connect(("::1", shop.amqps))
