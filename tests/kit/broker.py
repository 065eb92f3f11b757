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


def without_login_timeouts(cluster):
    """Returns the cluster, set up so that no timeout closes a connection that a test expects it to refuse."""
    for node in cluster.nodes:
        for setting in "HANDSHAKE", "MQTT_LOGIN", "STOMP_LOGIN":
            node.variables[f"WARREN_{setting}_TIMEOUT_MS"] = "3600000"
        node.variables["WARREN_TLS_HANDSHAKE_TIMEOUT_MS"] = "600000"
    return cluster


@pytest.fixture(name="broker", scope="package")
def shared_broker(request, tmp_path_factory):
    """A three-node cluster for tests that only talk AMQP, or the external broker."""
    if given := request.config.getoption("--external"):
        addresses = [(host, int(port)) for host, port in (a.rsplit(":", 1) for a in given.split(","))]
        yield Broker(addresses, request.config.getoption("--reference"))
        return
    cluster = Cluster(request.getfixturevalue("binary"), tmp_path_factory.mktemp("shared"))
    with without_login_timeouts(cluster):
        yield Broker(cluster.addresses(), False, cluster)
