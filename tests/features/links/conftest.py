"""Two brokers and the links between them. `here` has three nodes and runs the links, `there` has one; both
last for the whole suite. A test that hurts a node asks for a cluster of its own."""

import uuid

import pytest
from kit import cluster as clusters
from kit import rabbitmq as rabbitmq43
from kit.certificates import Authority
from kit.stream import speak_streams

from . import places, rabbitmq
from .migration_brokers import IS_LIVE, Migration, as_side, warren
from .sides import Side

collect_ignore = [] if IS_LIVE else ["test_migration_seeds.py"]


@pytest.fixture(scope="package")
def here(binary, tmp_path_factory):
    with speak_streams(clusters.Cluster(binary, tmp_path_factory.mktemp("here"))) as made:
        yield Side(made)


@pytest.fixture(scope="package")
def there(binary, tmp_path_factory):
    directory = tmp_path_factory.mktemp("there")
    made = clusters.Cluster(binary, directory, size=1)
    authority, port = Authority(directory), clusters.free_port()
    certificate, key = authority.issue("server", "/CN=localhost")
    made.nodes[0].options = [
        "--amqps-listen", f"127.0.0.1:{port}", "--tls-cert", str(certificate), "--tls-key", str(key),
        "--tls-ca", str(authority.path), "--tls-verify-peer", "true", "--tls-login-from", "common_name",
    ]  # fmt: skip
    with speak_streams(made):
        side = Side(made)
        side.authority, side.tls_port = authority, port
        yield side


@pytest.fixture(scope="package")
def rabbit(tmp_path_factory):
    """One RabbitMQ for the whole suite."""
    with rabbitmq.running(tmp_path_factory.mktemp("rabbitmq")) as cluster:
        yield Side(cluster)


@pytest.fixture(params=["warren", pytest.param("rabbitmq", marks=pytest.mark.extended)])
def old(request, binary, tmp_path_factory):
    """The broker that a migration leaves: another Warren, or RabbitMQ."""
    if request.param == "warren":
        with clusters.Cluster(binary, tmp_path_factory.mktemp("old"), size=1) as made:
            yield Side(made)
        return
    side = request.getfixturevalue("rabbit")
    rabbitmq.reset(side)
    yield side


@pytest.fixture
def new(request, binary, tmp_path):
    """The cluster that a migration moves to. It has one node unless the test asks for more."""
    with clusters.Cluster(binary, tmp_path, size=getattr(request, "param", 1)) as made:
        yield Side(made)


@pytest.fixture(scope="package")
def rabbit43(tmp_path_factory):
    """RabbitMQ 4.3, which only the live comparison uses."""
    with rabbitmq43.running(tmp_path_factory.mktemp("rabbitmq43")) as node:
        yield as_side(node)


@pytest.fixture(scope="module")
def warren_pair(binary, tmp_path_factory):
    with (
        warren(binary, tmp_path_factory.mktemp("old")) as old,
        warren(binary, tmp_path_factory.mktemp("new")) as new,
    ):
        yield Side(old), Side(new)


@pytest.fixture(params=["warren", "rabbit43"] if IS_LIVE else ["warren"])
def migration(request, binary, warren_pair, name):
    """The migration of a new virtual host, between brokers that speak every protocol."""
    source, target = warren_pair
    with places.vhost(
        source if request.param == "warren" else request.getfixturevalue(request.param), name
    ) as place:
        yield Migration(binary, place, target)
        target.http("DELETE", "/warren/migration")


@pytest.fixture
def name():
    """A name that no other test uses."""
    return f"l-{uuid.uuid4().hex[:8]}"


@pytest.fixture
def shovel(here, name):
    """Sets a shovel from the queue `name` there to the one here, which goes after the test."""

    def make(source, destination, **value):
        ends = {"src-uri": source.uri, "dest-uri": destination.uri, "src-queue": name, "dest-queue": name}
        ends.update({key.replace("_", "-"): item for key, item in value.items()})
        ends = {key: item for key, item in ends.items() if item is not None}
        status, body = here.http("PUT", f"/parameters/shovel/%2F/{name}", {"value": ends})
        assert status in (201, 204), body
        return status

    yield make
    here.drop(name)
