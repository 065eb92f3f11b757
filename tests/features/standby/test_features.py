"""The broker's features across promotions, on nodes that are never restarted unless a test says so."""

import contextlib
import json
import socket
import time

import pytest
from kit import amqp, mqtt, standby, stomp, stream, websocket
from kit.cluster import free_port
from kit.http import http
from kit.wait import eventually

from .standby_steps import bodies_of, connected, fill, numbered

SERVER_SHUTTING_DOWN = 0x8B


class Pair:
    """Two clusters, whose roles the tests swap. Every test leaves them paired."""

    def __init__(self, primary, follower, directory):
        self.primary, self.standby, self.directory = primary, follower, directory

    @property
    def node(self):
        """A node of the primary."""
        return self.primary.nodes[0]

    def swap(self):
        standby.promote(self.standby)
        self.primary, self.standby = self.standby, self.primary
        standby.wait_for_state(self.standby, "standby")

    @contextlib.contextmanager
    def lose_primary(self, unshipped=None):
        """Freezes the primary and promotes the standby by force. Afterwards the former primary rejoins."""
        standby.wait_for_cut(self.standby)
        for node in self.standby.nodes:
            node.pause()
        if unshipped:
            # The response to the standby's last request must not include the changes.
            standby.wait_for(self.primary, lambda status: not status["connected"], "the standby is silent")
            unshipped()
        for node in self.primary.nodes:
            node.pause()
        for node in self.standby.nodes:
            node.resume()
        standby.promote(self.standby, force=True)
        self.primary, self.standby = self.standby, self.primary
        try:
            yield
        finally:
            for node in self.standby.nodes:
                node.resume()
            standby.wait_for_state(self.standby, "fenced")
            standby.rejoin(self.standby, self.primary, self.directory / f"unshipped-{time.time_ns()}")


def with_all_protocols(cluster):
    for node in stream.speak_streams(mqtt.speak_mqtt(cluster)).nodes:
        node.stomp_port = free_port()
        node.options += ["--stomp-listen", f"127.0.0.1:{node.stomp_port}", "--event-exchange", "true"]
    return cluster


@pytest.fixture(scope="module")
def pair(binary, tmp_path_factory):
    directory = tmp_path_factory.mktemp("features")
    east = with_all_protocols(standby.cluster(binary, directory / "east", size=3, shards=2))
    west = with_all_protocols(standby.cluster(binary, directory / "west", size=1, shards=2))
    with east, west:
        standby.pair(east, west)
        yield Pair(east, west, directory)


def mqtt_client(node, client_id):
    return mqtt.Client(("127.0.0.1", node.mqtt_port), client_id=client_id)


def collect_topic(pair, topic):
    """Stores the MQTT messages of a topic with one level in a queue of the same name."""
    with connected(pair.primary) as client:
        client.declare(1, topic, durable=True)
        client.call(1, "queue.bind", queue=topic, exchange="amq.topic", routing_key=topic)


def wait_for_bodies(pair, queue, count):
    with connected(pair.primary) as client:
        client.consume(1, queue, no_ack=True)
        return [delivery.body for delivery in client.deliveries(count)]


def retained(node, topic_filter):
    with mqtt_client(node, "").open() as client:
        # Retained messages are sent in the order of the subscriptions, so this one marks the end.
        client.store("last", b"end", retain=1)
        client.subscribe(topic_filter)
        client.subscribe("last")
        return {message.topic: message.payload for message in iter_until(client, "last")}


def iter_until(client, topic):
    while (message := client.message()).topic != topic:
        yield message


def test_a_standby_refuses_every_protocol_and_shows_its_backlog(pair):
    fill(pair.primary, "backlog", numbered("low", 3), {"x-max-priority": 5})
    fill(pair.primary, "backlog", numbered("high", 2), {"x-max-priority": 5}, priority=5)
    fill(pair.primary, "history", numbered("event", 4), {"x-queue-type": "stream"})
    standby.wait_for_cut(pair.standby)
    node = pair.standby.nodes[0]
    for port in (node.amqp_port, node.mqtt_port, node.stomp_port, node.stream_port):
        with socket.create_connection(("127.0.0.1", port), timeout=30) as refused:
            assert refused.recv(1) == b""
    with pytest.raises(websocket.Refused, match="503"):
        websocket.WebSocket(node.http_port, protocols=["v12.stomp"])
    message = {"routing_key": "backlog", "payload": "x", "payload_encoding": "string", "properties": {}}
    for method, path, body in [
        ("POST", "/exchanges/%2F/amq.default/publish", message),
        ("POST", "/queues/%2F/backlog/get", {"count": 1, "ackmode": "ack_requeue_false", "encoding": "auto"}),
        ("DELETE", "/queues/%2F/backlog/contents", None),
        ("DELETE", "/queues/%2F/backlog", None),
    ]:
        status, error = http(node, method, path, body)
        assert status == 409 and "standby" in error["reason"], (path, status, error)

    def counts():
        return {queue["name"]: queue.get("messages") for queue in node.http("/api/queues")}

    eventually(lambda: counts().items() >= {"backlog": 5, "history": 4}.items(), "the backlog is listed")
    assert node.http("/api/queues/%2F/backlog")["messages_ready"] == 5


def test_a_planned_promotion_closes_clients_that_never_respond(pair):
    for _ in range(2):
        fill(pair.primary, "held", numbered("held", 4))
        node = pair.primary.nodes[-1]
        silent = amqp.Client(*node.address, timeout_s=30).login()
        silent.declare(silent.channel(1), "private", exclusive=True)
        silent.call(1, "basic.qos", prefetch_count=2)
        silent.consume(1, "held")
        silent.send(1, "basic.ack", delivery_tag=silent.deliveries(2)[0].delivery_tag)
        silent.deliveries(1)
        over_stomp = stomp.Client.tcp(node.stomp_port).login()
        over_stomp.subscribe("1", "/amq/queue/held", ack="client")
        assert over_stomp.messages(1) == [b"held-3"]
        over_mqtt = mqtt_client(node, "silent").open()
        over_mqtt.subscribe("echo", qos=1)
        over_mqtt.store("echo", b"never acknowledged")
        over_mqtt.answer(mqtt.PUBLISH)
        pair.swap()
        silent.expect("connection.close", 0, reply_code=320)
        silent.expect_eof()
        over_stomp.expect("ERROR")
        assert over_mqtt.gone() == SERVER_SHUTTING_DOWN
        assert "timed out draining" not in node.log_path.read_text()
        assert sorted(wait_for_bodies(pair, "held", 3)) == [b"held-1", b"held-2", b"held-3"]
        assert http(pair.node, "GET", "/queues/%2F/private")[0] == 404
        silent.abort()
        over_stomp.abort()


def test_queue_features_continue_after_a_promotion_and_a_swap_back(pair):
    deduplicated = {"x-message-deduplication": True, "x-deduplication-scope": "window"}
    expiring = {"x-message-ttl": 0, "x-dead-letter-exchange": "", "x-dead-letter-routing-key": "dead"}
    for queue in ("dead", "source", "destination"):
        fill(pair.primary, queue, [])
    shovel = {"src-uri": "amqp://", "src-queue": "source", "dest-uri": "amqp://", "dest-queue": "destination"}
    assert http(pair.node, "PUT", "/parameters/shovel/%2F/move", {"value": shovel})[0] == 201
    with connected(pair.primary) as client:
        client.declare(1, "events", durable=True)
        client.call(
            1, "queue.bind", queue="events", exchange="amq.rabbitmq.event", routing_key="user.created"
        )
    for key in ("first", "second"):
        fill(pair.primary, "source", [b"before"])
        assert wait_for_bodies(pair, "destination", 1) == [b"before"]
        fill(pair.primary, "once", [b"original"], deduplicated, headers={"x-deduplication-header": key})
        assert bodies_of(pair.primary, "once") == [b"original"]
        due_ms = int(time.time() * 1000) + 1500
        fill(pair.primary, "later", [key.encode()], headers={"x-opt-delivery-time": str(due_ms)})
        with connected(pair.primary) as client:
            client.declare(1, "transient")
            client.publish_confirmed(1, "", "transient", b"lost")
        pair.swap()
        eventually(lambda: pair.standby.ask("/api/shovels")[0]["state"] != "running", "the shovel stops")
        fill(pair.primary, "source", [b"after"])
        assert wait_for_bodies(pair, "destination", 1) == [b"after"]
        fill(pair.primary, "once", [b"duplicate"], deduplicated, headers={"x-deduplication-header": key})
        assert bodies_of(pair.primary, "once") == []
        fill(pair.primary, "expiring", [b"expired"], expiring)
        assert wait_for_bodies(pair, "dead", 1) == [b"expired"]
        with connected(pair.primary) as client:
            client.publish_confirmed(1, "", "transient", b"new")
            assert client.get_all(1, "transient") == [b"new"]
        assert http(pair.node, "PUT", f"/users/{key}", {"password": "secret", "tags": ""})[0] == 201
        wait_for_bodies(pair, "events", 1)
        assert wait_for_bodies(pair, "later", 1) == [key.encode()]
        assert time.time() * 1000 >= due_ms
    assert http(pair.node, "DELETE", "/parameters/shovel/%2F/move")[0] == 204


def test_mqtt_state_continues_after_a_promotion_and_a_swap_back(pair):
    collect_topic(pair, "gone")
    with mqtt_client(pair.node, "sensor").open(session_expiry=600) as sensor:
        sensor.subscribe("commands", qos=1)
        sensor.disconnect()
    for name in ("first", "second"):
        at_once = mqtt_client(pair.node, "at-once").open(will=("gone", name, 1))
        at_once.store("commands", name)
        at_once.store(f"state/{name}", name, retain=1)
        will = ("gone", "cancelled", 1, 0, {"will_delay": 300})
        delayed = mqtt_client(pair.node, "delayed").open(will=will, session_expiry=600)
        pair.swap()
        assert (at_once.gone(), delayed.gone()) == (SERVER_SHUTTING_DOWN, SERVER_SHUTTING_DOWN)
        for client_id, payloads in (("sensor", [name.encode()]), ("delayed", [])):
            with mqtt_client(pair.node, client_id) as client:
                assert client.connect(clean=False, session_expiry=600).present
                assert [message.payload for message in client.messages(len(payloads))] == payloads
                client.disconnect()
        assert bodies_of(pair.primary, "gone") == [name.encode()]
    assert retained(pair.node, "state/#") == {"state/first": b"first", "state/second": b"second"}


def test_a_rejoined_node_forgets_its_unshipped_state(pair):
    """After a forced promotion, both clusters have used the same queue ids and positions for other things."""
    former = pair.node
    collect_topic(pair, "abandoned")
    with mqtt_client(former, "writer").open() as writer:
        writer.store("side/shared", b"shared", retain=1)
    abandoned = mqtt_client(former, "abandoned").open(will=("abandoned", "will", 1))

    def names(node):
        return {queue["name"] for queue in node.http("/api/queues")} & {"unshipped", "replacement"}

    def unshipped():
        fill(pair.primary, "unshipped", [b"unshipped"])
        with mqtt_client(former, "writer").open() as writer:
            writer.store("side/old", b"old", retain=1)
        assert names(former) == {"unshipped"} and "side/old" in retained(former, "side/#")

    with pair.lose_primary(unshipped):
        assert names(pair.node) == set()
        fill(pair.primary, "replacement", [b"replacement"])
        with mqtt_client(pair.node, "writer").open() as writer:
            writer.store("side/new", b"new", retain=1)
    abandoned.gone()
    eventually(lambda: names(former) == {"replacement"}, "the copied catalogue is applied")
    pair.swap()
    assert names(former) == {"replacement"}
    assert bodies_of(former, "replacement") == [b"replacement"]
    assert retained(former, "side/#") == {"side/shared": b"shared", "side/new": b"new"}
    # The will's node is running again, but no longer has its client.
    assert wait_for_bodies(pair, "abandoned", 1) == [b"will"]


def test_a_forced_promotion_publishes_the_wills_of_the_lost_clients(pair):
    collect_topic(pair, "lost")
    with mqtt_client(pair.node, "lost").open(will=("lost", "will", 1)), pair.lose_primary():
        assert wait_for_bodies(pair, "lost", 1) == [b"will"]


def test_the_maximum_lag_blocks_only_publishers_and_a_standby_skips_its_definitions(binary, tmp_path):
    east = standby.cluster(binary, tmp_path / "east", size=1, shards=1)
    west = standby.cluster(binary, tmp_path / "west", size=1, shards=1)
    with east, west, connected(east) as publisher:
        fill(east, "jobs", [b"before"])
        standby.pair(east, west, "--max-lag", "1s")
        assert west.nodes[0].stop() == 0
        message = {"routing_key": "", "payload": "", "payload_encoding": "string", "properties": {}}
        publisher.declare(1, "probe", durable=True)

        def is_blocked():
            body = message | {"routing_key": "probe"}
            status, error = http(east.nodes[0], "POST", "/exchanges/%2F/amq.default/publish", body)
            return status == 503 and "lag" in error["reason"]

        eventually(is_blocked, "publishers are blocked")
        publisher.publish(1, "", "jobs", b"blocked")
        assert "standby cluster's lag" in publisher.expect("connection.blocked", 0).reason
        assert bodies_of(east, "jobs") == [b"before"]
        assert east.nodes[0].is_ready() and http(east.nodes[0], "GET", "/health/checks/alarms")[0] == 200

        definitions = tmp_path / "definitions.json"
        definitions.write_text(json.dumps({"vhosts": [{"name": "imported"}]}))
        node = west.nodes[0]
        node.options += ["--load-definitions", str(definitions), "--definitions", str(definitions)]
        node.options += ["--event-exchange", "true"]
        node.start()
        eventually(lambda: node.log_path.read_text().count("Server startup complete") == 2, "it has started")
        assert [vhost["name"] for vhost in node.http("/api/vhosts")] == ["/"]
        publisher.expect("connection.unblocked", 0)
        publisher.expect("basic.ack", 1, delivery_tag=1)
