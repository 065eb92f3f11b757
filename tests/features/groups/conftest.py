"""One three-node cluster that speaks every protocol, and queues on it."""

import itertools
from types import SimpleNamespace

import pytest
from kit import mqtt
from kit.cluster import Cluster, free_port

from .job_queue import JobQueue


@pytest.fixture(scope="package")
def broker(binary, tmp_path_factory):
    """Replaces the default cluster. A test that kills or pauses a node restores it afterwards."""
    cluster = mqtt.speak_mqtt(Cluster(binary, tmp_path_factory.mktemp("groups")))
    for node in cluster.nodes:
        node.stomp_port = free_port()
        node.options += ["--stomp-listen", f"127.0.0.1:{node.stomp_port}"]
    with cluster:
        yield SimpleNamespace(addresses=cluster.addresses(), reference=False, cluster=cluster)


@pytest.fixture
def declare(broker, name):
    """Declares queues. Arguments are named without `x-`, and with underscores."""
    queues, numbers = [], itertools.count()

    def declare_queue(kind="quorum", **arguments):
        queues.append(JobQueue(broker.cluster, name(f"q{next(numbers)}"), kind, arguments))
        return queues[-1]

    yield declare_queue
    for queue in queues:
        queue.close()


@pytest.fixture
def grouped(declare):
    """Declares queues that are grouped by the header `tenant`."""
    return lambda kind="quorum", **arguments: declare(kind, group_by="header:tenant", **arguments)


@pytest.fixture(params=["quorum", "classic", "transient"])
def kind(request):
    return request.param
