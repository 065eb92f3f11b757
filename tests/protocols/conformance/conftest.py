"""A virtual host of a test's own, as operators make it over HTTP, and a node with a fake clock."""

import uuid

import pytest
from kit import amqp
from kit.broker import shared_broker  # noqa: F401
from kit.cluster import Cluster
from kit.faketime import Clock
from kit.http import http
from kit.wait import eventually


@pytest.fixture
def nodes(own_broker):
    return own_broker.cluster.nodes


@pytest.fixture
def place(nodes):
    """A vhost and a user of its own, which may do everything there."""
    name = f"v-{uuid.uuid4().hex[:8]}"
    assert http(nodes[0], "PUT", f"/vhosts/{name}", {})[0] == 201
    assert http(nodes[0], "PUT", f"/users/{name}", {"password": "p", "tags": "management"})[0] == 201
    everything = {"configure": ".*", "write": ".*", "read": ".*"}
    assert http(nodes[0], "PUT", f"/permissions/{name}/{name}", everything)[0] == 201
    yield name
    http(nodes[0], "DELETE", f"/vhosts/{name}/deletion/protection")
    http(nodes[0], "DELETE", f"/vhosts/{name}")
    http(nodes[0], "DELETE", f"/users/{name}")


@pytest.fixture
def enter(raw, place, nodes):
    """Connects to the vhost as its user, once the node knows both."""

    def connect(node=0):
        path = f"/permissions/{place}/{place}"
        eventually(lambda: http(nodes[node], "GET", path)[0] == 200, "the node knows the user")
        return raw(node).login(place, "p", vhost=place)

    return connect


@pytest.fixture(scope="package")
def clocked_node(binary, tmp_path_factory):
    cluster = Cluster(binary, tmp_path_factory.mktemp("clocked"), size=1)
    [node] = cluster.nodes
    node.options, node.clock = ["--shards", "1"], Clock(node)
    with cluster:
        yield node


@pytest.fixture
def clock(clocked_node):
    """The clock of the node that `clocked` is connected to."""
    return clocked_node.clock


@pytest.fixture
def clocked(clocked_node):
    """Like `client`, but on a node whose clock the test advances."""
    client = amqp.Client(*clocked_node.address).login()
    client.channel(1)
    yield client
    client.abort()
