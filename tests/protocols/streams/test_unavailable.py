"""A node without a majority turns the clients of every protocol away with an error that they retry."""

from concurrent.futures import ThreadPoolExecutor

import pytest
from kit import amqp, amqp10, mqtt, stomp, stream
from kit.cluster import free_port
from kit.http import http
from kit.wait import eventually

pytestmark = pytest.mark.warren_only("needs a cluster")
SERVER_UNAVAILABLE = 0x88


def try_stream(node):
    with stream.Connection(("127.0.0.1", node.stream_port)) as client, pytest.raises(stream.Closed):
        client.login()


def try_stomp(node):
    client = stomp.Client.tcp(node.stomp_port)
    client.stream.settimeout(30)
    client.send("CONNECT", accept_version="1.2", login="guest", passcode="guest")
    client.expect_closed()


def try_mqtt(node):
    with mqtt.Client(("127.0.0.1", node.mqtt_port), client_id="c") as client:
        assert client.connect().reason == SERVER_UNAVAILABLE


def try_amqp(node):
    with pytest.raises(amqp.ClosedByPeer):
        amqp.Client(*node.address, timeout_s=30).login(capabilities={"authentication_failure_close": True})


def try_amqp10(node):
    with pytest.raises(amqp10.Closed):
        amqp10.Connection(node.address).login()


def test_access_is_not_refused_while_the_cluster_forms_or_the_node_is_partitioned(own_cluster):
    cluster = mqtt.speak_mqtt(own_cluster(3))
    node, *others = cluster.nodes
    node.stomp_port = free_port()
    node.options += ["--stomp-listen", f"127.0.0.1:{node.stomp_port}"]
    node.start()
    eventually(lambda: "waiting for a majority" in str(http(node, "GET", "/overview")), "the API responds")
    assert http(node, "GET", "/overview")[0] == 503
    # Each login first waits several seconds for the cluster.
    attempts = [try_stream, try_stomp, try_mqtt, try_amqp, try_amqp10]
    with ThreadPoolExecutor(len(attempts)) as pool:
        list(pool.map(lambda attempt: attempt(node), attempts))

    for other in others:
        other.start()
    cluster.wait_ready()
    assert http(node, "GET", "/overview", user="guest:wrong")[0] == 401
    with stream.Connection(("127.0.0.1", node.stream_port)) as witness:
        witness.login()
        for other in others:
            other.pause()
        witness.eof(60)
    for attempt in try_stream, try_stomp, try_mqtt:
        attempt(node)
