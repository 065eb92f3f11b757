"""The broker that the tests of one suite share. A suite imports the fixture in its `conftest.py`."""

import pytest

from .cluster import Cluster


class Broker:
    """What the wire-level suites talk to: addresses of one broker, ours or another."""

    def __init__(self, addresses, reference, cluster=None):
        self.addresses, self.reference, self.cluster = addresses, reference, cluster

    def differs(self, spec, rabbitmq_3_10):
        """What to expect where RabbitMQ 3.10, used to calibrate the tests, is not what we follow (4.x)."""
        return rabbitmq_3_10 if self.reference else spec


@pytest.fixture(name="broker", scope="package")
def shared_broker(request, tmp_path_factory):
    """A three-node cluster for tests that only talk AMQP, or the external broker."""
    if given := request.config.getoption("--external"):
        addresses = [(host, int(port)) for host, port in (a.rsplit(":", 1) for a in given.split(","))]
        yield Broker(addresses, request.config.getoption("--reference"))
        return
    with Cluster(request.getfixturevalue("binary"), tmp_path_factory.mktemp("shared")) as cluster:
        yield Broker(cluster.addresses(), False, cluster)
