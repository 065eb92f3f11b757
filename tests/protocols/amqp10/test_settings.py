"""A node with version 1 addresses and lower limits, and one with a short idle timeout."""

import pytest
from kit.amqp10 import message
from kit.cluster import Cluster

from .checks import fails

pytestmark = pytest.mark.warren_only("needs a setting")


@pytest.fixture(scope="module")
def nodes(binary, tmp_path_factory):
    cluster = Cluster(binary, tmp_path_factory.mktemp("settings"), size=1)
    cluster.nodes[0].options += [
        "--amqp10-address-v1", "true", "--amqp10-sessions-max", "2", "--amqp10-links-max", "8",
    ]  # fmt: skip
    with cluster:
        yield cluster.nodes


def test_sessions_and_links_are_limited(session):
    assert (session.connection.opened.channel_max, session.begun.handle_max) == (1, 7)
    with fails("end", "connection:framing-error"):
        session.sender(handle=8)
    with fails("close", "connection:framing-error"):
        session.connection.session(channel=2)


def test_a_silent_client_is_disconnected(binary, tmp_path, connect):
    cluster = Cluster(binary, tmp_path, size=1)
    cluster.nodes[0].options += ["--shards", "1", "--heartbeat-s", "2"]
    with cluster:
        connection = connect(cluster.nodes[0])
        assert connection.opened.idle_time_out == 1000
        assert connection.closed().condition == "amqp:resource-limit-exceeded"


@pytest.mark.parametrize("prefix", ["/queue/", ""])
def test_a_queue_address_declares_the_queue(session, name, prefix):
    queue = name()
    session.sender(prefix + queue, terminus={"durable": 1}).store(message(b"m"))
    assert session.manage("GET", f"/queues/{queue}")[1]["durable"]
    assert session.receiver(prefix + queue, 1, terminus={"durable": 1}).take(1) == [b"m"]


def test_amq_queue_needs_an_existing_queue(session, queue):
    session.sender(f"/amq/queue/{queue.name}").store(message(b"m"))
    assert session.receiver(f"/amq/queue/{queue.name}", 1).take(1) == [b"m"]
    with fails("detach", "not-found"):
        session.receiver("/amq/queue/missing")


@pytest.mark.parametrize("prefix", ["/topic", "/exchange/amq.topic"])
def test_an_exchange_source_binds_a_queue(session, name, prefix):
    key = name()
    receiver = session.receiver(f"{prefix}/{key}.*", 1)
    session.sender(f"{prefix}/{key}.a").store(message(b"m"))
    assert receiver.take(1) == [b"m"]


@pytest.mark.parametrize("address", ["/queue", "/exchange/amq.direct"])
def test_the_subject_is_the_routing_key_if_the_target_has_none(session, queue, address):
    queue.bind("amq.direct", queue.name)
    session.sender(address).store(message(b"m", subject=queue.name))
    assert queue.get().body == b"m"
