"""A cluster whose nodes speak MQTT, and clients of it."""

import itertools
import uuid

import pytest
from kit import amqp, mqtt
from kit.broker import without_login_timeouts
from kit.cluster import Cluster


@pytest.fixture(scope="package")
def nodes(binary, tmp_path_factory):
    """Three nodes that all tests share."""
    cluster = mqtt.speak_mqtt(Cluster(binary, tmp_path_factory.mktemp("mqtt")))
    with without_login_timeouts(cluster):
        yield cluster.nodes


@pytest.fixture
def mqtt_client(nodes):
    """Makes clients that are not logged in. Each one goes to the next node, or to the one named."""
    made, turns = [], itertools.cycle(nodes)

    def make(client_id="", version=5, node=None):
        chosen = next(turns) if node is None else nodes[node]
        client = mqtt.Client(("127.0.0.1", chosen.mqtt_port), version, client_id)
        made.append(client)
        return client

    yield make
    for client in made:
        client.abort()


@pytest.fixture
def connect(mqtt_client):
    """Makes clients that are logged in; options are those of `kit.mqtt.Client.connect`."""
    return lambda client_id="", version=5, node=None, **options: mqtt_client(client_id, version, node).open(
        **options
    )


@pytest.fixture
def name():
    """A client identifier or the first level of a topic that no other test uses."""
    return f"t{uuid.uuid4().hex[:10]}"


@pytest.fixture
def channel(nodes):
    """An AMQP connection to the first node, with channel 1 open."""
    client = amqp.Client(*nodes[0].address).login()
    client.channel(1)
    yield client
    client.abort()
