"""The changelog's steps upgrade a busy cluster with shovels and MQTT sessions, and without a secret."""

import pytest
from kit import checker, load, mqtt, mqtt_load
from kit.http import http
from kit.ledger import History
from kit.releases import open_cluster
from kit.wait import eventually

FAR = "far"
# Each flow confirms this many messages between two steps of the upgrade.
STEP_MESSAGES = 100


def put(node, path, body):
    status, response = http(node, "PUT", path, body)
    assert status in (201, 204), response


def set_shovel(node, name, source):
    ends = {"src-uri": "amqp://", "dest-uri": f"amqp:///{FAR}", "dest-queue": name, "reconnect-delay": 1}
    put(node, f"/parameters/shovel/%2F/{name}", {"value": ends | source})


def temporary_queues(node):
    return [one for one in node.http("/api/queues/%2F") if one["name"].startswith("amq.gen-")]


def set_up(node):
    put(node, f"/vhosts/{FAR}", {})
    put(node, f"/permissions/{FAR}/guest", {"configure": ".*", "write": ".*", "read": ".*"})
    for path in "%2F/orders", f"{FAR}/orders", f"{FAR}/readings":
        put(node, f"/queues/{path}", {"durable": True})
    put(node, "/queues/%2F/jobs", {"durable": True, "arguments": {"x-queue-type": "quorum"}})
    set_shovel(node, "orders", {"src-queue": "orders"})
    set_shovel(node, "readings", {"src-exchange": "amq.topic", "src-exchange-key": "readings"})
    eventually(lambda: [one["state"] for one in node.http("/api/shovels")] == ["running"] * 2, "both run", 60)


def give_the_exchange_shovel_a_queue(node):
    put(node, "/queues/%2F/readings", {"durable": True})
    assert http(node, "POST", "/bindings/%2F/e/amq.topic/q/readings", {"routing_key": "readings"})[0] == 201
    eventually(lambda: [one.get("messages") for one in temporary_queues(node)] == [0], "it is empty", 60)
    set_shovel(node, "readings", {"src-queue": "readings"})


class Traffic:
    """A quorum queue, a shovel from a queue, and MQTT messages for two sessions and for the other shovel."""

    def __init__(self, cluster):
        self.histories = {name: History() for name in ("jobs", "orders", "readings", "commands", "stored")}
        amqp_nodes, mqtt_nodes = cluster.addresses(), [(n.host, n.mqtt_port) for n in cluster.nodes]
        self.subscriber, self.offline = (
            mqtt_load.Subscriber(f"{topic}-device", mqtt_nodes, topic, self.histories[topic])
            for topic in ("commands", "stored")
        )
        self.consumers = [
            load.Consumer(number, amqp_nodes, name, self.histories[name], login={"vhost": vhost})
            for number, (name, vhost) in enumerate([("jobs", "/"), ("orders", FAR), ("readings", FAR)])
        ]
        self.amqp_publishers = [
            load.Publisher(number, amqp_nodes, name, self.histories[name], 10**9, window=20, pause_s=0.02)
            for number, name in enumerate(["jobs", "orders"])
        ]
        self.mqtt_publishers = [
            mqtt_load.Publisher(f"{topic}-publisher", mqtt_nodes, topic, self.histories[topic])
            for topic in ("readings", "commands", "stored")
        ]
        with mqtt.Client(mqtt_nodes[0], client_id=self.offline.name) as client:
            client.open(clean=False, session_expiry=3600)
            assert client.subscribe("stored", qos=2) == [2]

    def start(self):
        self.subscriber.start()
        assert self.subscriber.ready.wait(60)
        for client in [*self.consumers, *self.amqp_publishers, *self.mqtt_publishers]:
            client.start()

    def wait_for_progress(self):
        for name, history in self.histories.items():
            goal = len(history.confirmed) + STEP_MESSAGES
            eventually(lambda: len(history.confirmed) >= goal, f"{name} has new confirms", 120)

    def finish(self):
        for publisher in self.amqp_publishers:
            publisher.count = 0
        for publisher in self.mqtt_publishers:
            publisher.stopping.set()
        for publisher in [*self.amqp_publishers, *self.mqtt_publishers]:
            publisher.join(120)
        self.offline.start()
        for history in self.histories.values():
            load.wait_for_deliveries(history, 120)
        for client in [*self.consumers, self.subscriber, self.offline]:
            client.stopping.set()


@pytest.mark.slow
@pytest.mark.limit(900)
def test_no_confirmed_message_is_lost_and_the_cluster_ends_up_closed(binary, previous_release, tmp_path):
    with mqtt.speak_mqtt(open_cluster(previous_release, tmp_path, 3)) as cluster:
        first = cluster.nodes[0]
        set_up(first)
        traffic = Traffic(cluster)
        traffic.start()
        traffic.wait_for_progress()

        assert first.ask("upgrade", "hold")[0] == 0
        give_the_exchange_shovel_a_queue(first)
        policy = {"pattern": "^jobs$", "apply-to": "queues", "definition": {"delivery-limit": -1}}
        put(first, "/policies/%2F/keep", policy)
        cluster.binary = binary
        for node in cluster.nodes:
            node.restart(*node.options)
            traffic.wait_for_progress()
        status, output = first.ask("upgrade", "finalize")
        assert status == 0 and "The upgrade is complete." in output
        eventually(
            lambda: all("now requires a generated secret" in n.log_path.read_text() for n in cluster.nodes),
            "all cluster ports are closed",
            120,
        )
        traffic.wait_for_progress()
        traffic.finish()

    clients = [*traffic.amqp_publishers, *traffic.consumers]
    assert [error for client in clients for error in client.errors] == []
    assert all(client.reconnects for client in clients), "each client's node was restarted"
    load.verify(traffic.histories["jobs"])
    for name in "commands", "stored":
        mqtt_load.verify(traffic.histories[name])
    # A shovel may repeat messages.
    for name in "orders", "readings":
        violations = checker.check(traffic.histories[name], [checker.undelivered, checker.invented])
        assert not violations, checker.describe(violations)
    print({name: len(history.confirmed) for name, history in traffic.histories.items()})
