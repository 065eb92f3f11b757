"""The broker under test, and its clients and objects.

By default the tests share a three-node Warren cluster. With `RABBITMQ=AMQP_PORT,HTTP_PORT,MQTT_PORT,
STOMP_PORT` they run against RabbitMQ 4.3 on this host, and those marked `warren_only` are skipped.
"Statement N" in a docstring is a testable statement of the AMQP 1.0 behaviour reference.
"""

import itertools
import os
import uuid
from types import SimpleNamespace

import pytest
from kit import amqp, amqp10, mqtt
from kit.amqp10 import queue_address
from kit.broker import without_login_timeouts
from kit.certificates import Authority
from kit.cluster import Cluster, free_port
from kit.http import http

RABBITMQ = os.environ.get("RABBITMQ")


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
    amqp_port, http_port, mqtt_port, stomp_port = map(int, RABBITMQ.split(","))
    ports = {"http_port": http_port, "mqtt_port": mqtt_port, "stomp_port": stomp_port}
    return [SimpleNamespace(address=("127.0.0.1", amqp_port), **ports)]


@pytest.fixture(scope="package")
def nodes(request, external, authority, tmp_path_factory):
    if external:
        yield external
        return
    certificate, key = authority.issue("server", "/CN=localhost")
    cluster = mqtt.speak_mqtt(Cluster(request.getfixturevalue("binary"), tmp_path_factory.mktemp("amqp10")))
    for node in cluster.nodes:
        node.stomp_port, node.amqps_port = free_port(), free_port()
        node.options += [
            "--stomp-listen", f"127.0.0.1:{node.stomp_port}",
            "--amqps-listen", f"127.0.0.1:{node.amqps_port}",
            "--tls-cert", str(certificate), "--tls-key", str(key), "--tls-ca", str(authority.path),
            "--tls-verify-peer", "true", "--tls-login-from", "common_name",
        ]  # fmt: skip
    with without_login_timeouts(cluster):
        yield cluster.nodes


@pytest.fixture(scope="package")
def second_cluster(binary, tmp_path_factory):
    cluster = Cluster(binary, tmp_path_factory.mktemp("disturbed"))
    for node in cluster.nodes:
        node.options += ["--alarm-scope", "cluster"]
    with cluster:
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
def raw(nodes):
    """Makes connections that are not logged in. Each one goes to the next node, or to the given one."""
    made, turns = [], itertools.cycle(nodes)

    def make(node=None, transport=None):
        made.append(amqp10.Connection((node or next(turns)).address, transport=transport))
        return made[-1]

    yield make
    for connection in made:
        connection.abort()


@pytest.fixture
def connect(raw):
    """Makes open connections; options are those of `Connection.login`."""
    return lambda node=None, **options: raw(node).login(**options)


@pytest.fixture
def session(connect):
    return connect().session()


@pytest.fixture
def other(session, connect):
    """A session on a second connection, to the next node."""
    return connect().session()


@pytest.fixture
def channel(nodes):
    """An AMQP 0-9-1 connection to the last node, with channel 1 in confirm mode."""
    client = amqp.Client(*nodes[-1].address).login()
    client.confirm_channel(1)
    yield client
    client.abort()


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
        http(nodes[0], "DELETE", f"/{kind}{vhost}/{amqp10.quote(one)}")


class Queue:
    """A durable queue, with shortcuts that use the session that declared it."""

    def __init__(self, session, name):
        self.session, self.name, self.address = session, name, queue_address(name)

    def store(self, *payloads):
        link = self.session.sender(self.address)
        link.store(*payloads)
        link.detach()
        return self

    def fill(self, count):
        """Stores messages with the bodies b"0", b"1" and so on, which it returns."""
        bodies = [b"%d" % number for number in range(count)]
        self.store(*(amqp10.message(body, durable=True) for body in bodies))
        return bodies

    def receiver(self, credit=0, **fields):
        return self.session.receiver(self.address, credit, **fields)

    def get(self):
        """Consumes one message."""
        link = self.receiver(1)
        delivery = link.receive().settle()
        link.detach()
        return delivery.message

    def info(self):
        status, info = self.session.manage("GET", self.address)
        assert status == 200, info
        return info

    def bind(self, exchange, key):
        binding = {"source": exchange, "destination_queue": self.name, "binding_key": key, "arguments": {}}
        assert self.session.manage("POST", "/bindings", binding)[0] == 204
        return self


@pytest.fixture
def declare(session, name):
    """Declares a queue. `max_length=1` stands for the argument `x-max-length`."""

    def make(kind="classic", suffix="", **arguments):
        queue = Queue(session, name(suffix=suffix))
        arguments = {"x-" + key.replace("_", "-"): value for key, value in arguments.items()}
        body = {"durable": True, "arguments": {"x-queue-type": kind, **arguments}}
        status, response = session.manage("PUT", queue.address, body)
        assert status == 201, response
        return queue

    return make


@pytest.fixture
def queue(declare):
    return declare()


@pytest.fixture(params=["classic", "quorum"])
def kind(request):
    return request.param


@pytest.fixture
def dead_lettering(declare):
    """Declares a queue and its dead-letter queue; returns both."""

    def make(kind="classic", **arguments):
        dead = declare()
        return declare(kind, dead_letter_exchange="", dead_letter_routing_key=dead.name, **arguments), dead

    return make


@pytest.fixture
def exchange(session, name):
    """Declares an exchange and returns its name."""

    def make(kind="direct", **fields):
        made = name("exchanges")
        assert session.manage("PUT", f"/exchanges/{made}", {"type": kind, **fields})[0] == 204
        return made

    return make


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
