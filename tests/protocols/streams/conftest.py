"""The broker under test, and its clients and streams.

By default the tests share a three-node Warren cluster. With `RABBITMQ_STREAMS=AMQP_PORT,HTTP_PORT,MQTT_PORT,
STREAM_PORT` they run against RabbitMQ 4.3 on this host, and those marked `warren_only` are skipped.
"Statement N" in a docstring is a testable statement of the stream protocol reference.
"""

import itertools
import os
import uuid
from types import SimpleNamespace

import pytest
from kit import amqp, mqtt
from kit.broker import without_login_timeouts
from kit.certificates import Authority
from kit.cluster import Cluster, free_port
from kit.http import http
from kit.stream import Connection, speak_streams

RABBITMQ = os.environ.get("RABBITMQ_STREAMS")


def pytest_runtest_setup(item):
    if RABBITMQ and (marker := item.get_closest_marker("warren_only")):
        pytest.skip(marker.args[0])


@pytest.fixture(scope="package")
def authority(tmp_path_factory):
    return Authority(tmp_path_factory.mktemp("certificates"))


@pytest.fixture(scope="package")
def external():
    """RabbitMQ as a list of one node, or None."""
    if not RABBITMQ:
        return None
    amqp_port, *others = map(int, RABBITMQ.split(","))
    ports = dict(zip(("http_port", "mqtt_port", "stream_port"), others, strict=True))
    return [SimpleNamespace(address=("127.0.0.1", amqp_port), **ports)]


@pytest.fixture(scope="package")
def nodes(request, external, tmp_path_factory):
    if external:
        yield external
        return
    cluster = Cluster(request.getfixturevalue("binary"), tmp_path_factory.mktemp("streams"))
    for node in speak_streams(mqtt.speak_mqtt(cluster)).nodes:
        node.stomp_port = free_port()
        node.options += ["--stomp-listen", f"127.0.0.1:{node.stomp_port}"]
    with without_login_timeouts(cluster):
        yield cluster.nodes


@pytest.fixture(scope="package")
def second_cluster(binary, tmp_path_factory):
    cluster = Cluster(binary, tmp_path_factory.mktemp("disturbed"))
    with speak_streams(cluster, "--shards", "3", "--alarm-scope", "cluster"):
        yield cluster


@pytest.fixture
def disturbed(second_cluster):
    """A cluster whose nodes a test may stop. All of them are running when the test starts."""
    for node in second_cluster.nodes:
        node.resume()
        if not node.running:
            node.start()
    second_cluster.wait_ready()
    return second_cluster


@pytest.fixture
def own_cluster(binary, tmp_path):
    """Makes clusters with one shard for this test alone. They are not started yet."""
    made = []

    def make(size, *options):
        cluster = Cluster(binary, tmp_path / f"cluster-{len(made)}", size)
        made.append(speak_streams(cluster, "--shards", "1", *options))
        return cluster

    yield make
    for cluster in made:
        cluster.destroy()


@pytest.fixture
def raw(nodes):
    """Makes connections that are not logged in. Each one goes to the next node, or to the given one."""
    made, turns = [], itertools.cycle(nodes)

    def make(node=None, transport=None):
        made.append(Connection(("127.0.0.1", (node or next(turns)).stream_port), transport=transport))
        return made[-1]

    yield make
    for connection in made:
        connection.abort()


@pytest.fixture
def connect(raw):
    """Makes open connections; options are those of `Connection.login`."""
    return lambda node=None, **options: raw(node).login(**options)


@pytest.fixture
def client(connect):
    return connect()


@pytest.fixture
def other(client, connect):
    """A second connection, to the next node."""
    return connect()


@pytest.fixture
def channel(nodes):
    """An AMQP 0-9-1 connection to the last node, with channel 1 in confirm mode."""
    connection = amqp.Client(*nodes[-1].address).login()
    connection.confirm_channel(1)
    yield connection
    connection.abort()


@pytest.fixture
def api(nodes):
    """Sends a request that must succeed to the first node's HTTP API; returns the response body."""

    def call(method, path, body=None):
        status, response = http(nodes[0], method, path, body, headers={"Content-Type": "application/json"})
        assert status < 300, (status, response)
        return response

    return call


@pytest.fixture
def name(nodes):
    """Makes unique names. An external broker outlives the tests, so its objects are deleted afterwards."""
    made = []

    def make(kind="queues", suffix=""):
        made.append((kind, f"t{uuid.uuid4().hex[:10]}{suffix}"))
        return made[-1][1]

    yield make
    for kind, one in made if RABBITMQ else []:
        vhost = "" if kind in ("users", "vhosts") else "/%2F"
        http(nodes[0], "DELETE", f"/{kind}{vhost}/{one}")


@pytest.fixture
def stream(client, name):
    """The name of a new stream."""
    return client.create(name())


@pytest.fixture
def super_stream(client, name):
    """A new super stream with three partitions, whose binding keys are "0", "1" and "2"."""
    made = SimpleNamespace(name=name("exchanges"), partitions=[name() for _ in range(3)])
    client.create_super_stream(made.name, made.partitions, "012")
    return made


@pytest.fixture
def user(api, name):
    """Creates a user with these permissions; returns the options that log it in."""

    def make(configure=".*", write=".*", read=".*", vhost="%2F"):
        made = name("users")
        api("PUT", f"/users/{made}", {"password": "secret", "tags": ""})
        api("PUT", f"/permissions/{vhost}/{made}", {"configure": configure, "write": write, "read": read})
        return {"user": made, "password": "secret"}

    return make


@pytest.fixture
def vhost(api, name):
    made = name("vhosts")
    api("PUT", f"/vhosts/{made}", {})
    api("PUT", f"/permissions/{made}/guest", {"configure": ".*", "write": ".*", "read": ".*"})
    return made
