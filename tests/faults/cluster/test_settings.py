"""Settings of a node that its clients notice."""

import kombu
import pytest
from kit import amqp
from kit import cluster as clusters
from kit.http import http
from kit.wait import eventually


@pytest.fixture
def started(binary, tmp_path):
    """Starts a cluster of one with these options."""
    made = []

    def start(*options):
        cluster = clusters.Cluster(binary, tmp_path, size=1)
        cluster.nodes[0].options = list(options)
        cluster.start()
        made.append(cluster)
        return cluster.nodes[0]

    yield start
    for cluster in made:
        cluster.destroy()


def tuned(node):
    client = amqp.Client(*node.address)
    client.start()
    client.start_ok()
    got = client.expect("connection.tune", 0)
    client.send(0, "connection.tune-ok", channel_max=got.channel_max, frame_max=got.frame_max, heartbeat=0)
    return client


def test_clients_take_the_node_for_the_release_that_it_announces(started):
    node = started("--announced-version", "3.13.7")
    assert amqp.Client(*node.address).start().server_properties["version"] == "3.13.7"
    with kombu.Connection(f"amqp://guest:guest@127.0.0.1:{node.amqp_port}") as connection:
        connection.connect()
        # So it limits whole channels, as Celery needs it for tasks with an ETA.
        assert not connection.qos_semantics_matches_spec
    assert http(node, "GET", "/overview")[1]["rabbitmq_version"].startswith("4.3.")


def test_who_comes_when_the_node_is_full_is_told_so(started):
    node = started("--max-connections", "2")
    held = [amqp.Client(*node.address).login() for _ in range(2)]
    surplus = tuned(node)
    surplus.send(0, "connection.open", virtual_host="/")
    surplus.expect_connection_close(
        530, "NOT_ALLOWED - connection refused: node connection limit (2) is reached", "connection.open"
    )
    surplus.abort()
    held.pop().close()

    def logs_in():
        client = amqp.Client(*node.address)
        try:
            return client.login()
        finally:
            # A refused attempt that stayed open would take the free place.
            client.abort()

    # The listener counts a connection until its task is over.
    eventually(logs_in, "there is room again")


def test_the_first_virtual_host_is_the_one_that_was_named(started):
    node = started("--default-vhost", "office")
    amqp.Client(*node.address).login(vhost="office").close()
    assert [vhost["name"] for vhost in http(node, "GET", "/vhosts")[1]] == ["office"]


def test_nobody_comes_in_without_a_name_where_that_is_not_offered(started):
    node = started("--anonymous-login-user", "none")
    client = amqp.Client(*node.address)
    assert client.start().mechanisms == b"PLAIN AMQPLAIN"
    client.start_ok(mechanism="ANONYMOUS", response=b"")
    client.expect_eof()


def test_a_normal_start_logs_each_listener_once_and_fits_on_a_screen(started):
    node = started()
    eventually(lambda: "startup complete" in node.log_path.read_text(), "the node has started")
    log = node.log_path.read_text().partition("startup complete")[0]
    for port in (node.address[1], node.http_port, node.metrics_port):
        assert log.count(f"address=127.0.0.1:{port}\n") == 1, log
    assert log.count("INFO") <= 20 and "shard leader" not in log, log
