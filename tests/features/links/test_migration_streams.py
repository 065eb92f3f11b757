"""`warren migrate` copies streams with their offsets, timestamps, stored offsets and producer sequences.

The old broker is Warren and, with `RABBITMQ_STREAMS=AMQP_PORT,HTTP_PORT,MQTT_PORT,STREAM_PORT`, also
RabbitMQ 4 on this host. Each test migrates a virtual host of its own.
"""

import json
import os
from types import SimpleNamespace

import pytest
from kit import amqp
from kit.amqp10_codec import message
from kit.cluster import Cluster
from kit.http import http
from kit.relay import Relay
from kit.stream import Connection, speak_streams
from kit.stream_codec import GZIP, Batch
from kit.wait import eventually

from .sides import Side
from .test_migration import migrate

RABBITMQ = os.environ.get("RABBITMQ_STREAMS")


@pytest.fixture(scope="module")
def target(binary, tmp_path_factory):
    with speak_streams(Cluster(binary, tmp_path_factory.mktemp("new"), size=1)) as cluster:
        yield cluster


@pytest.fixture(scope="module", params=["warren", "rabbitmq"] if RABBITMQ else ["warren"])
def source(request, binary, tmp_path_factory):
    if request.param == "rabbitmq":
        amqp_port, http_port, _, stream_port = map(int, RABBITMQ.split(","))
        address = ("127.0.0.1", amqp_port)
        yield SimpleNamespace(address=address, http_port=http_port, stream_port=stream_port, is_rabbitmq=True)
        return
    with speak_streams(Cluster(binary, tmp_path_factory.mktemp("old"), size=1)) as cluster:
        cluster.nodes[0].is_rabbitmq = False
        yield cluster.nodes[0]


class Move:
    """The migration of a virtual host with the stream `s`."""

    def __init__(self, binary, source, target, vhost):
        self.binary, self.old, self.new, self.vhost = binary, source, target.nodes[0], vhost
        self.side = Side(target)

    def add_vhost(self, node):
        http(node, "PUT", f"/vhosts/{self.vhost}", {})
        http(
            node,
            "PUT",
            f"/permissions/{self.vhost}/guest",
            dict.fromkeys(("configure", "write", "read"), ".*"),
        )

    def connect(self, node):
        return Connection(("127.0.0.1", node.stream_port)).login(self.vhost)

    def amqp(self, node):
        client = amqp.Client(*node.address, timeout_s=30).login(vhost=self.vhost)
        client.confirm_channel(1)
        return client

    def run(self, step, *arguments, ok=True):
        if step in ("plan", "start"):
            uri = f"amqp://guest:guest@127.0.0.1:{self.old.address[1]}/{self.vhost}"
            arguments = uri, "--http", f"http://127.0.0.1:{self.old.http_port}", *arguments
        return migrate(self.side, self.binary, step, *arguments, ok=ok)

    def link(self):
        return self.side.http("GET", "/warren/migration")[1]["links"][0]

    def tracking(self, node):
        return http(node, "GET", f"/stream/{self.vhost}/s/tracking")[1]

    def await_value(self, kind, name, value):
        eventually(lambda: self.tracking(self.new)[kind].get(name) == value, f"{name} is {value}")

    def finish(self):
        eventually(
            lambda: json.loads(self.run("status", "--output", "json"))["clients_there"] == [],
            "the old broker lists no clients",
        )
        return self.run("finish")

    def chunks(self, node, count, **options):
        """The offset, timestamp and entries of each chunk, up to `count` messages."""
        with self.connect(node) as client:
            subscription, found = client.subscribe("s", **options), []
            while sum(chunk.count for chunk in found) < count:
                found.append(subscription.chunk())
                subscription.credit()
        return [(chunk.offset, chunk.timestamp, chunk.entries) for chunk in found]

    def records(self, node, count, **options):
        with self.connect(node) as client:
            return client.subscribe("s", **options).records(count)


@pytest.fixture
def move(binary, source, target, name):
    made = Move(binary, source, target, name)
    made.add_vhost(source)
    with made.connect(source) as client:
        client.create("s")
    yield made
    made.side.http("DELETE", "/warren/migration")
    for node in (source, made.new):
        http(node, "DELETE", f"/vhosts/{name}")


def store_offset(client, name, offset):
    client.store_offset(name, "s", offset)
    eventually(lambda: client.query_offset(name, "s") == offset, "the offset is stored")


def test_a_stream_is_copied_unchanged_while_it_grows_and_its_link_is_cut(move):
    relay = Relay(("127.0.0.1", move.old.stream_port))
    with move.connect(move.old) as client:
        producer = client.publisher("s", "orders")
        producer.store(message(b"a"), b"not AMQP", b"")
        store_offset(client, "early", 1)
        producer.store(Batch.of([message(b"b"), message(b"c")], GZIP), Batch.of([b"d"]))
        assert "1 streams" in move.run("plan")
        assert "1 streams are being copied" in move.run(
            "start", "--stream-address", f"127.0.0.1:{relay.port}"
        )
        move.await_value("offsets", "early", 1)
        for number in range(300):
            producer.store(*[b"%d" % number * 500] * 3)
            if number == 150:
                assert relay.cut()
        store_offset(client, "early", 500)
        move.await_value("offsets", "early", 500)
        move.await_value("writers", "orders", 905)
        store_offset(client, "late", 700)
        producer.store(b"last")
        # On RabbitMQ the stream now ends with an offset that is never delivered.
        store_offset(client, "late", 701)
    assert move.finish().endswith("All messages have moved. The migration has ended.\n")
    relay.close()
    original = move.chunks(move.old, 907)
    assert move.chunks(move.new, 907) == original
    with move.connect(move.new) as client:
        assert [client.query_offset(name, "s") for name in ("early", "late")] == [500, 701]
        client.publisher("s", "orders").store(b"duplicate", b"new", ids=[906, 907])
        last = original[-1][0]
        assert client.subscribe("s", last).records(2) == [(last, b"last"), (last + 1, b"new")]


def test_without_the_stream_protocol_messages_keep_their_offsets(move):
    client = move.amqp(move.old)
    client.call(1, "queue.bind", queue="s", exchange="amq.topic", routing_key="#")
    client.publish_confirmed(1, "amq.topic", "key", b"a", headers={"n": 1, "x-stream-filter-value": "red"})
    with move.connect(move.old) as reader:
        store_offset(reader, "reader", 0)
    assert "not their timestamps" in move.run("plan", "--stream-address", "none")
    move.run("start", "--stream-address", "none")
    client.publish_confirmed(1, "", "s", *[b"%d" % number for number in range(600)])
    client.close()

    def consume(node):
        consumer = move.amqp(node)
        consumer.call(1, "basic.qos", prefetch_count=1000)
        consumer.consume(1, "s", arguments={"x-stream-offset": "first"})
        received = consumer.deliveries(601, 1)
        consumer.close()
        return [
            (one.exchange, one.routing_key, one.body, one.content.properties["headers"]) for one in received
        ]

    assert consume(move.new) == consume(move.old)
    move.await_value("offsets", "reader", 0)
    eventually(
        lambda: move.link()["left"] == 0 and move.link()["forwarded"] == 601, "the link reports its progress"
    )
    assert move.link()["stream"]["protocol"] == "amqp091"
    assert move.records(move.new, 1, properties={"filter.0": "red"})[0][0] == 0


def test_publishing_here_too_early_loses_nothing_and_is_reported(move):
    with move.connect(move.old) as there:
        producer = there.publisher("s")
        producer.store(b"0", b"1")
        move.run("start")
        move.await_value("offsets", "warren-migration/verified", 2)
        with move.connect(move.new) as here:
            here.publisher("s").store(b"local")
        move.await_value("offsets", "warren-migration/shared-from", 2)
        assert move.link()["stream"]["shifted_from"] is None
        producer.store(b"2", b"3")
        store_offset(there, "reader", 3)
    assert move.records(move.new, 5) == list(enumerate([b"0", b"1", b"local", b"2", b"3"]))
    move.run("sync")
    # Offset 3 would make the consumer skip the local message.
    move.await_value("offsets", "reader", 1)
    move.new.restart(*move.new.options)
    assert f"s (vhost {move.vhost}) (from offset 2)" in move.finish()
    with move.connect(move.new) as here:
        assert (here.stats("s")["committed_offset"], here.query_offset("reader", "s")) == (4, 1)


def test_a_stream_that_has_messages_here_blocks_the_start(move):
    move.add_vhost(move.new)
    with move.connect(move.new) as client:
        client.publisher(client.create("s")).store(b"local")
    eventually(lambda: http(move.new, "GET", f"/queues/{move.vhost}/s")[1].get("messages"), "it is counted")
    assert "Streams that already have messages on this cluster" in move.run("start", ok=False)
    assert move.side.http("GET", "/warren/migration")[0] == 404


def test_a_copy_with_lost_filter_values_can_be_repeated_with_their_property(move):
    blue, red = (message(b"", application={"colour": colour}) for colour in ("blue", "red"))
    with move.connect(move.old) as client:
        producer = client.publisher("s")
        producer.store(blue, filters=["blue"])
        producer.store(red, filters=["red"])
    move.run("start")
    assert move.records(move.new, 2) == [(0, blue), (1, red)]
    if move.old.is_rabbitmq:
        assert "filter values could not be copied" in move.run("status")
    with move.connect(move.new) as client:
        client.delete("s")
    assert "Redeclared" in eventually(
        lambda: (
            "deleted here" in move.run("status") and move.run("sync", "--stream-filter-property", "colour")
        ),
        "the old broker has counted the messages",
    )
    assert move.records(move.new, 1, properties={"filter.0": "red"}) == [(1, red)]
    assert "filter values" not in move.run("status")


def test_a_stream_that_was_recreated_on_the_old_broker_is_reported(move):
    with move.connect(move.old) as client:
        client.publisher("s").store(b"0", b"1", b"2")
        move.run("start")
        move.records(move.new, 3)
        client.delete("s")
        client.create("s")
    eventually(lambda: "may have been recreated" in (move.link()["reason"] or ""), "the link waits")
    with move.connect(move.old) as client:
        client.publisher("s").store(b"again")
    eventually(lambda: "shorter than its copy" in (move.link()["reason"] or ""), "the link fails")
    assert "Links that are stalled" in move.run("status")
