"""One three-node cluster, with a virtual host for each test."""

import uuid

import pytest
from kit.cluster import free_port
from kit.releases import small_cluster

from .jobs import Jobs


@pytest.fixture(scope="package")
def cluster(binary, tmp_path_factory):
    cluster = small_cluster(binary, tmp_path_factory.mktemp("alter")).without_locality()
    for node in cluster.nodes:
        node.stomp_port = free_port()
        node.options += ["--stomp-listen", f"127.0.0.1:{node.stomp_port}"]
    with cluster:
        yield cluster


@pytest.fixture
def jobs(cluster):
    """Restarts the nodes that the test leaves stopped."""
    made = Jobs(cluster.nodes[0], f"v{uuid.uuid4().hex[:10]}").create()
    yield made
    made.close()
    for node in cluster.nodes:
        if not node.running:
            node.start()
    cluster.wait_ready()
    made.request("DELETE", f"/vhosts/{made.vhost}")
