"""The handshake, heartbeats, closing, connection limits and listings."""

import time

import pytest
from kit import amqp, amqp10
from kit.amqp10 import AMQP_HEADER, SASL_HEADER, Closed, message, quote
from kit.wait import eventually

from .checks import assert_usable, fails


def assert_open_is_refused(connection, **fields):
    with pytest.raises(Closed):
        connection.open(**fields)
    assert not connection.inbox


def listed(api, connection):
    def find():
        return [
            one for one in api("GET", "/connections") if one.get("container_id") == connection.container_id
        ]

    return eventually(find, "the connection is listed")[0]


@pytest.mark.parametrize("header", [AMQP_HEADER, b"AMQP\2\1\0\0"], ids=["plain", "tls"])
def test_sasl_is_required(raw, header):
    """Statement 1."""
    connection = raw()
    connection.raw(header)
    assert connection.read(8) == SASL_HEADER
    assert connection.eof() == []


def test_both_amqp_versions_share_a_port_and_a_queue(queue, channel):
    """Statement 2."""
    queue.store(message(b"from 1.0"))
    channel.publish_confirmed(1, "", queue.name, b"from 0-9-1")
    assert channel.get(1, queue.name, no_ack=True).body == b"from 1.0"
    assert queue.get().body == b"from 0-9-1"


def test_anonymous_logs_in_as_guest(connect, queue):
    """Statement 3."""
    connection = connect(mechanism="ANONYMOUS")
    assert {"PLAIN", "AMQPLAIN", "ANONYMOUS"} <= set(connection.mechanisms)
    connection.session().sender(queue.address).store(message(user_id=b"guest"))


def test_a_wrong_password_gets_outcome_1(raw):
    """Statement 3."""
    connection = raw()
    assert connection.sasl(password="wrong") == 1
    assert connection.eof() == []


def test_amqplain_logs_in(raw):
    connection = raw()
    response = amqp.encode_table({"LOGIN": "guest", "PASSWORD": "guest"})[4:]
    assert connection.sasl(mechanism="AMQPLAIN", response=response) == 0
    connection.open()
    assert_usable(connection.session())


def test_an_unknown_mechanism_closes_the_socket(raw):
    with pytest.raises(Closed):
        raw().sasl(mechanism="UNKNOWN")


def test_the_hostname_selects_the_vhost(connect, vhost, name):
    """Statement 4."""
    for hostname, expected in (f"vhost:{vhost}", vhost), ("localhost", "/"), (vhost, "/"), (None, "/"):
        status, info = connect(hostname=hostname).session().manage("PUT", f"/queues/{name()}", {})
        assert (status, info["vhost"]) == (201, expected)


@pytest.mark.parametrize(
    "fields",
    [{"vhost": "missing"}, {"idle_time_out": 900}, {"max_frame_size": 511}, {"container_id": "x" * 9000}],
    ids=["vhost", "idle-time-out", "max-frame-size", "oversized"],
)
def test_a_refused_open_gets_no_frame(raw, fields):
    """Statements 5 and 7."""
    connection = raw()
    assert connection.sasl() == 0
    assert_open_is_refused(connection, **fields)


def test_a_vhost_without_permissions_is_refused(raw, user, vhost, nodes):
    connection = raw(nodes[0])
    assert connection.sasl(**user()) == 0
    assert_open_is_refused(connection, vhost=vhost)


def test_open_describes_the_server(connect, channel):
    """Statement 6."""
    opened = connect().opened
    assert opened.properties["product"] == "RabbitMQ"
    assert int(opened.properties["version"].split(".")[0]) >= 4
    assert {"node", "platform", "copyright", "information"} <= opened.properties.keys()
    assert (
        opened.container_id == opened.properties["cluster_name"] == channel.server_properties["cluster_name"]
    )
    assert (opened.max_frame_size, opened.channel_max, opened.idle_time_out) == (131072, 63, 30000)
    assert {"LINK_PAIR_V1_0", "ANONYMOUS-RELAY"} <= set(opened.offered_capabilities)
    assert connect(channel_max=3).opened.channel_max == 3


def test_an_idle_client_receives_heartbeats(connect):
    """Statement 7."""
    connection = connect(idle_time_out=4000)
    connection.read_frame(time.monotonic() + connection.timeout_s)
    assert (connection.heartbeats, connection.inbox) == (1, [])
    connection.raw(amqp10.frame())
    assert_usable(connection.session())


def test_a_channel_above_the_maximum_is_a_framing_error(connect):
    """Statement 8."""
    connection = connect()
    assert connection.session(channel=63).begun.remote_channel == 63
    with fails("close", "connection:framing-error"):
        connection.session(channel=64)


def test_a_channel_can_be_reused_after_end(session):
    session.end()
    assert_usable(session.connection.session(channel=session.channel))


def test_close_is_echoed(session, queue):
    queue.receiver(1)
    session.connection.close()


def test_a_connection_is_listed_until_it_closes(connect, api):
    connection = connect()
    entry = listed(api, connection)
    assert (entry["protocol"], entry["user"], entry["vhost"]) == ("AMQP 1-0", "guest", "/")
    connection.close()
    eventually(lambda: entry["name"] not in [one["name"] for one in api("GET", "/connections")], "it is gone")


def test_a_receiver_counts_as_a_consumer(queue):
    link = queue.receiver(1)
    eventually(lambda: queue.info()["consumer_count"] == 1, "the consumer is counted")
    link.detach()
    eventually(lambda: queue.info()["consumer_count"] == 0, "the consumer is gone")


@pytest.mark.warren_only("RabbitMQ closes with amqp:internal-error")
def test_an_operator_can_force_a_close(connect, api):
    connection = connect()
    api("DELETE", f"/connections/{quote(listed(api, connection)['name'])}")
    assert connection.closed().condition == "amqp:connection:forced"


@pytest.mark.parametrize("scope", ["vhost", "user"])
def test_connection_limits_apply(raw, connect, api, vhost, user, nodes, scope):
    login = user(vhost=vhost)
    api(
        "PUT", f"/{scope}-limits/{vhost if scope == 'vhost' else login['user']}/max-connections", {"value": 1}
    )
    assert_usable(connect(nodes[0], vhost=vhost, **login).session())
    refused = raw(nodes[0])
    assert refused.sasl(**login) == 0
    assert_open_is_refused(refused, vhost=vhost)


def test_the_queue_limit_applies(connect, api, vhost, nodes):
    api("PUT", f"/vhost-limits/{vhost}/max-queues", {"value": 1})
    session = connect(nodes[0], vhost=vhost).session()
    assert [session.manage("PUT", f"/queues/{name}", {})[0] for name in "aba"] == [201, 403, 200]
    with fails("detach", "resource-limit-exceeded"):
        session.receiver(terminus={"dynamic": True, "capabilities": ["temporary-queue"]})
