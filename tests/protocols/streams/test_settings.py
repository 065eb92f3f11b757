"""TLS, and the settings of the stream listener."""

import socket
import ssl
from pathlib import Path

import pytest
from kit.cluster import Cluster, free_port
from kit.http import http
from kit.stream import speak_streams
from kit.stream_codec import GZIP, Batch, Code

from .checks import numbered, refused

pytestmark = pytest.mark.warren_only("needs a node with its own settings")


@pytest.fixture(scope="module")
def nodes(binary, authority, tmp_path_factory):
    """Two nodes with TLS. The second has other limits and advertises other addresses."""
    certificate, key = authority.issue("server", "/CN=localhost")
    cluster = speak_streams(Cluster(binary, tmp_path_factory.mktemp("settings"), 2), "--shards", "1")
    for node in cluster.nodes:
        node.tls_port = free_port()
        node.options += [
            "--stream-tls-listen", f"127.0.0.1:{node.tls_port}",
            "--tls-cert", str(certificate), "--tls-key", str(key), "--tls-ca", str(authority.path),
            "--tls-verify-peer", "true", "--tls-login-from", "common_name",
        ]  # fmt: skip
    cluster.nodes[1].options += [
        "--stream-advertised-host", "streams.example", "--stream-advertised-port", "1234",
        "--stream-advertised-tls-port", "1235", "--stream-frame-max", "65536", "--stream-heartbeat", "7",
        "--stream-max-batch-bytes", "2000", "--stream-max-super-stream-partitions", "2",
        "--stream-max-unconfirmed", "100",
    ]  # fmt: skip
    with cluster:
        yield cluster.nodes


@pytest.fixture
def tls(raw, authority):
    def make(node, certificate=None):
        context = ssl.create_default_context(cafile=authority.path)
        if certificate:
            context.load_cert_chain(*certificate)
        plain = socket.create_connection(("127.0.0.1", node.tls_port))
        return raw(transport=context.wrap_socket(plain, server_hostname="localhost"))

    return make


def advertised(client, stream):
    address = client.opened["advertised_host"], int(client.opened["advertised_port"])
    assert list(client.metadata(stream).brokers.values()) == [address]
    return address


def test_messages_pass_over_tls_and_its_port_is_advertised(tls, nodes, stream):
    client = tls(nodes[0]).login()
    # The host is the name that the client has verified the certificate against.
    assert advertised(client, stream) == ("localhost", nodes[0].tls_port)
    assert client.publisher(stream).store(bytes(range(256)) * 3000, b"a") == client.subscribe(stream).take(2)
    client.close()


def test_external_logs_in_the_user_of_the_certificate(tls, nodes, authority, user, stream):
    assert "EXTERNAL" not in tls(nodes[0]).greet().mechanisms
    certificate = authority.issue("client", f"/CN={user(read='^$')['user']}")
    client = tls(nodes[0], certificate).login(mechanism="EXTERNAL", data=b"")
    client.publisher(stream).store(b"a")
    with refused(Code.ACCESS_REFUSED):
        client.subscribe(stream)


def test_the_advertised_addresses_are_settings(connect, tls, nodes, stream):
    assert advertised(connect(nodes[1]), stream) == ("streams.example", 1234)
    assert advertised(tls(nodes[1]).login(), stream) == ("streams.example", 1235)


def test_reading_resumes_after_the_limit_of_unconfirmed_messages(connect, nodes, stream):
    client = connect(nodes[1])
    publisher, sent = client.publisher(stream), numbered(3000)
    for start in range(0, 3000, 150):
        publisher.send(*sent[start : start + 150])
    assert publisher.outcomes(3000) == [(number + 1, Code.OK) for number in range(3000)]
    assert client.subscribe(stream).take(3000) == sent


def test_the_limits_are_settings(connect, nodes, stream, name):
    client = connect(nodes[1])
    assert (client.offered.frame_max, client.offered.heartbeat) == (65536, 7)
    with refused(Code.PRECONDITION_FAILED):
        client.create_super_stream(name("exchanges"), [name() for _ in range(3)], "012")
    publisher = client.publisher(stream)
    publisher.store(Batch.of([bytes(1900)], GZIP))
    publisher.send(Batch.of([bytes(2100)], GZIP))
    assert publisher.outcomes(1) == [(2, Code.PRECONDITION_FAILED)]
    publisher.send(bytes(66000))
    assert client.closed() == Code.FRAME_TOO_LARGE


def test_a_super_stream_stores_the_default_queue_type_like_any_queue(binary: Path, tmp_path: Path) -> None:
    cluster = Cluster(binary, tmp_path, 1)
    [node] = cluster.nodes
    node.options += ["--shards", "1", "--default-queue-type", "quorum"]
    with cluster:
        assert http(node, "PUT", "/stream/super-streams/%2F/s", {"partitions": 1})[0] == 204
        node.restart("--shards", "1")
        assert http(node, "GET", "/vhosts/%2F")[1]["default_queue_type"] == "quorum"
