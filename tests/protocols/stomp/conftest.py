"""One node that speaks STOMP on a socket, with TLS and over WebSocket."""

import uuid

import pytest
from kit import amqp, stomp
from kit import cluster as clusters
from kit.broker import without_login_timeouts
from kit.certificates import Authority
from kit.http import http


@pytest.fixture(scope="package")
def authority(tmp_path_factory):
    return Authority(tmp_path_factory.mktemp("certificates"))


@pytest.fixture(scope="package")
def node(binary, authority, tmp_path_factory):
    certificate, key = authority.issue("server", "/CN=localhost")
    with_ports = clusters.Cluster(binary, tmp_path_factory.mktemp("stomp"), size=1)
    made = with_ports.nodes[0]
    made.stomp_port, made.stomps_port, made.web_port, made.web_mqtt_port = (
        clusters.free_port() for _ in range(4)
    )
    made.options = [
        "--stomp-listen", f"127.0.0.1:{made.stomp_port}",
        "--stomps-listen", f"127.0.0.1:{made.stomps_port}",
        "--web-stomp-listen", f"127.0.0.1:{made.web_port}",
        "--web-mqtt-listen", f"127.0.0.1:{made.web_mqtt_port}",
        "--stomp-cert-login", "true",
        "--tls-cert", str(certificate), "--tls-key", str(key), "--tls-ca", str(authority.path),
        "--tls-verify-peer", "true", "--tls-login-from", "common_name",
    ]  # fmt: skip
    with without_login_timeouts(with_ports):
        yield made


@pytest.fixture
def raw(node):
    """Makes clients that are not logged in."""
    made = []

    def connect(stream=None):
        made.append(stomp.Client(stream) if stream else stomp.Client.tcp(node.stomp_port))
        return made[-1]

    yield connect
    for client in made:
        client.abort()


@pytest.fixture
def connect(raw):
    """Makes clients that are logged in."""
    return lambda **headers: raw().login(**headers)


@pytest.fixture
def client(connect):
    return connect()


@pytest.fixture
def channel(node):
    """An AMQP client with channel 1 open."""
    made = amqp.Client(*node.address).login()
    made.channel(1)
    yield made
    made.abort()


@pytest.fixture
def queue(node):
    """A name for a queue, which is deleted afterwards."""
    name = f"q-{uuid.uuid4().hex[:8]}"
    yield name
    http(node, "DELETE", f"/queues/%2F/{name}")


@pytest.fixture
def api(node):
    """Asks the HTTP API: the JSON of the answer."""

    def ask(method, path, body=None):
        status, answer = http(node, method, path, body)
        assert status < 300, (status, answer)
        return answer

    return ask
