"""Operations that need no commit, and bodies that cross each link once."""

import os
import re
import shutil
import subprocess
from contextlib import contextmanager

import pytest
from kit import amqp, metrics
from kit.cluster import Cluster
from kit.http import http
from kit.wait import eventually

from .test_disk import with_faulty_disk

pytestmark = pytest.mark.limit(240)


def connect(node):
    client = amqp.Client(*node.address, timeout_s=30).login()
    client.channel(1)
    return client


@pytest.fixture(scope="module")
def slow(binary, tmp_path_factory):
    """A node, and a context in which its syncs hang."""
    if shutil.which("cc") is None:
        pytest.skip("needs a C compiler")
    cluster = Cluster(binary, tmp_path_factory.mktemp("shortcuts"), 1)
    node = cluster.nodes[0]
    node.directory.mkdir(parents=True, exist_ok=True)
    set_disk = with_faulty_disk(node)

    @contextmanager
    def without_syncs():
        witness = amqp.Client(*node.address, timeout_s=30).login()
        witness.confirm_channel(1)
        witness.declare(1, "witness", durable=True)
        set_disk("sync-hang")
        try:
            witness.publish(1, "", "witness", b"")
            yield
            with pytest.raises(TimeoutError):
                witness.recv(timeout_s=0.1)
        finally:
            set_disk("well")
        witness.expect("basic.ack", 1)

    with cluster:
        yield node, without_syncs


def test_a_declaration_counts_uncommitted_publishes_and_a_get_finds_them(slow):
    node, without_syncs = slow
    client, other = connect(node), connect(node)
    client.declare(1, "counted", durable=True)
    client.ready(1, "counted")
    with without_syncs():
        for number in range(1, 4):
            client.publish(1, "", "counted", b"%d" % number)
            assert client.declare(1, "counted", durable=True).message_count == number
        other.send(1, "basic.get", queue="counted", no_ack=True)
        with pytest.raises(TimeoutError):
            other.recv(timeout_s=0.1)
    assert other.expect("basic.get-ok", 1).body == b"1"


def test_a_declaration_waits_for_a_count_that_needs_a_commit(slow):
    node, without_syncs = slow
    client = connect(node)
    queue = {"queue": "limited", "durable": True, "arguments": {"x-max-length": 1}}
    client.call(1, "queue.declare", **queue)
    client.ready(1, "limited")
    with without_syncs():
        client.publish(1, "", "limited", b"")
        client.send(1, "queue.declare", **queue)
        # This outlasts the time for which it would wait for an unavailable shard.
        with pytest.raises(TimeoutError):
            client.recv(timeout_s=2)
    assert client.expect("queue.declare-ok", 1).message_count == 1


def test_an_existing_binding_needs_no_commit(slow):
    node, without_syncs = slow
    client = connect(node)
    client.declare(1, "bound", durable=True)
    binding = {"queue": "bound", "exchange": "amq.topic", "routing_key": "a.#"}
    client.call(1, "queue.bind", **binding)
    client.publish(1, "amq.topic", "a.b", b"")
    assert client.get_all(1, "bound") == [b""]
    with without_syncs():
        client.call(1, "queue.bind", **binding)


@pytest.fixture(scope="module")
def three(binary, tmp_path_factory):
    cluster = Cluster(binary, tmp_path_factory.mktemp("sharing"), 3)
    for node in cluster.nodes:
        # A node with this many threads uses all of its slots.
        node.variables["TOKIO_WORKER_THREADS"] = "16"
    with cluster:
        yield cluster


def bytes_between(cluster):
    sockets = subprocess.check_output(["ss", "--tcp", "--info", "--numeric", "--oneline"], text=True)
    ports = [f":{node.cluster_port} " for node in cluster.nodes]
    own = "\n".join(line for line in sockets.splitlines() if any(port in line for port in ports))
    return sum(map(int, re.findall(r"bytes_received:(\d+)", own)))


@pytest.mark.parametrize("durable", [True, False])
def test_a_body_crosses_each_link_once_on_its_way_to_many_queues(three, durable):
    if shutil.which("ss") is None:
        pytest.skip("needs ss from iproute2")
    queues, messages, size = 32, 10, 100_000
    clients, key = [connect(node) for node in three.nodes], f"shared-{durable}"
    for number in range(queues):
        clients[number % 3].declare(1, f"{key}-{number}", durable=durable)
        clients[0].call(1, "queue.bind", queue=f"{key}-{number}", exchange="amq.direct", routing_key=key)
    consumer = connect(three.nodes[1])
    for number in range(queues):
        consumer.consume(1, f"{key}-{number}", no_ack=True)
    before = bytes_between(three)
    for _ in range(messages):
        body = os.urandom(size)
        clients[0].publish(1, "amq.direct", key, body)
        assert all(consumer.expect("basic.deliver", 1).body == body for _ in range(queues))
    assert 2 <= (bytes_between(three) - before) / messages / size <= 10


def used_bytes(node):
    return metrics.total(node, "warren_vhost_used_bytes") or 0


def test_a_quota_counts_all_slots_and_a_stopping_node_moves_them(three):
    first, stopping = three.nodes[0], three.nodes[2]
    client, names = connect(stopping), [f"slotted-{number}" for number in range(40)]
    client.call(1, "confirm.select")
    for name in names:
        client.declare(1, name)
        client.publish_confirmed(1, "", name, name.encode().ljust(1000), b"second")
    assert http(first, "PUT", "/vhost-limits/%2F/max-bytes", {"value": 1 << 30})[0] == 204
    for node in three.nodes:
        eventually(lambda node=node: 40_000 <= used_bytes(node) <= 45_000, "the queues are counted")
    client.close()
    stopping.stop()
    reader = connect(first)
    for name in names:
        assert reader.get_all(1, name) == [name.encode().ljust(1000), b"second"]
