"""One three-node cluster that speaks every protocol, with a virtual host for each test."""

import uuid

import pytest
from kit import mqtt
from kit.cluster import free_port
from kit.faketime import Clock

from .history_vhost import Vhost, small_cluster


@pytest.fixture(scope="package")
def cluster(binary, tmp_path_factory):
    """The fixture `vhost` restarts the nodes that a test leaves stopped."""
    cluster = mqtt.speak_mqtt(small_cluster(binary, tmp_path_factory.mktemp("history"), 3))
    for node in cluster.nodes:
        node.stomp_port = free_port()
        node.options += ["--stomp-listen", f"127.0.0.1:{node.stomp_port}"]
    with cluster:
        yield cluster


@pytest.fixture
def vhost(cluster):
    vhost = Vhost(cluster.nodes[0], f"v{uuid.uuid4().hex[:10]}").create()
    vhost.wait_for_catalogues()
    yield vhost
    vhost.destroy()


@pytest.fixture
def clocked(binary, tmp_path):
    """A virtual host on a node of its own. The test advances that node's `clock`."""
    cluster = mqtt.speak_mqtt(small_cluster(binary, tmp_path, 1))
    vhost = Vhost(cluster.nodes[0], "clocked")
    vhost.clock = Clock(vhost.node)
    with cluster:
        yield vhost.create()
        vhost.close()


@pytest.fixture(params=["quorum", "classic"])
def kind(request):
    return request.param
