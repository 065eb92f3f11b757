"""One three-node cluster that speaks every protocol, with virtual hosts for each test."""

import uuid

import pytest
from kit import mqtt, stream
from kit.cluster import free_port

from ..history.history_vhost import small_cluster
from .export_vhost import ExportVhost


@pytest.fixture(scope="package")
def cluster(binary, tmp_path_factory):
    """The fixture `vhost` restarts the nodes that a test leaves stopped."""
    cluster = stream.speak_streams(
        mqtt.speak_mqtt(small_cluster(binary, tmp_path_factory.mktemp("export"), 3))
    )
    for node in cluster.nodes:
        node.stomp_port = free_port()
        node.options += ["--stomp-listen", f"127.0.0.1:{node.stomp_port}"]
    with cluster:
        yield cluster


def new_vhost(node):
    vhost = ExportVhost(node, f"v{uuid.uuid4().hex[:10]}").create()
    vhost.wait_for_catalogues()
    yield vhost
    vhost.destroy()


@pytest.fixture
def vhost(cluster):
    yield from new_vhost(cluster.nodes[0])


@pytest.fixture
def other(cluster):
    """A second virtual host, behind another node."""
    yield from new_vhost(cluster.nodes[1])


@pytest.fixture
def file(tmp_path):
    return tmp_path / "jobs.jsonl"
