"""Each event is published once per cluster, whichever node causes it and whichever nodes fail."""

from collections import Counter
from concurrent.futures import ThreadPoolExecutor

import pytest
from kit import amqp
from kit.cluster import Cluster
from kit.events import Subscriber
from kit.http import http
from kit.wait import eventually

WORKERS = 4


def connect(node):
    client = amqp.Client(*node.address, timeout_s=60).login()
    client.channel(1)
    return client


def counts(events, key, prefix):
    return Counter(headers["name"] for headers in events.find(key) if headers["name"].startswith(prefix))


@pytest.mark.limit(300)
def test_events_are_published_once_across_a_leader_failure_and_a_restart(binary, tmp_path, monkeypatch):
    monkeypatch.setenv("WARREN_EVENT_EXCHANGE", "true")
    with Cluster(binary, tmp_path) as cluster:

        def metadata_leader():
            return next((node["name"] for node in cluster.ask("/api/nodes") if node["metadata_leader"]), None)

        leader = cluster.node(eventually(metadata_leader, "a metadata leader"))
        survivors = [node for node in cluster.nodes if node is not leader]
        events = Subscriber(survivors[0].address)

        # All nodes race to make the same changes.
        shared = [f"x-shared-{number}" for number in range(20)]

        def declare_shared(node):
            client = connect(node)
            for name in shared:
                client.call(1, "exchange.declare", exchange=name, type="direct", durable=True)

        with ThreadPoolExecutor(3) as pool:
            list(pool.map(declare_shared, cluster.nodes))
        owner = connect(leader)
        owner.declare(1, "q-exclusive", exclusive=True)
        events.sync(leader.address)

        # The leader is killed while the other nodes have commands in flight, so they retry them.
        done, is_over = [], False

        def churn(worker):
            client, number = connect(survivors[worker % 2]), 0
            while not is_over:
                name, number = f"x-{worker}-{number}", number + 1
                client.call(1, "exchange.declare", exchange=name, type="direct")
                client.call(1, "exchange.delete", exchange=name)
                done.append(name)

        with ThreadPoolExecutor(WORKERS) as pool:
            workers = [pool.submit(churn, worker) for worker in range(WORKERS)]
            try:
                eventually(lambda: len(done) >= 20, "changes before the failure")
                leader.kill()
                target = len(done) + 20
                eventually(lambda: len(done) >= target, "changes under a new leader", timeout_s=90)
            finally:
                is_over = True
            for worker in workers:
                worker.result()

        # The restarted node replays its log, including the commands that it proposed itself.
        leader.start()
        events.wait("queue.deleted", name="q-exclusive", user_who_performed_action="rmq-internal")
        leader.wait_ready()
        for node in cluster.nodes:
            events.sync(node.address)

        assert counts(events, "exchange.created", "x-") == Counter(shared + done)
        assert counts(events, "exchange.deleted", "x-") == Counter(done)
        for key in ("queue.created", "queue.deleted"):
            assert counts(events, key, "q-") == {"q-exclusive": 1}


def test_a_node_reports_its_own_alarm(binary, tmp_path, monkeypatch):
    monkeypatch.setenv("WARREN_EVENT_EXCHANGE", "true")
    with Cluster(binary, tmp_path, size=1) as cluster:
        (node,) = cluster.nodes
        client = connect(node)
        client.declare(1, "alarms", durable=True)
        client.call(1, "queue.bind", queue="alarms", exchange="amq.rabbitmq.event", routing_key="alarm.*")
        node.restart("--memory-high-watermark", "1MB")
        client = connect(node)
        event = eventually(lambda: client.get(1, "alarms", no_ack=True), "the event")
        headers = event.content.properties["headers"]
        assert (event.routing_key, headers["source"], headers["node"]) == ("alarm.set", "memory", node.name)


def test_an_import_takes_a_queue_directly_to_its_new_policy(binary, tmp_path, monkeypatch):
    def load(first, second):
        policies = [
            {"name": name, "pattern": pattern, "priority": limit, "definition": {"max-length": limit}}
            for name, pattern, limit in (("a", first, 100), ("b", second, 200), ("rest", "left|right", 1))
        ]
        assert http(node, "POST", "/definitions/%2F", {"policies": policies})[0] == 204

    monkeypatch.setenv("WARREN_EVENT_EXCHANGE", "true")
    with Cluster(binary, tmp_path, size=1) as cluster:
        node = cluster.nodes[0]
        eventually(lambda: node.http("/api/warren/upgrade")["enabled_format"], "the format is announced")
        load("left", "right")
        for queue in ("left", "right"):
            connect(node).declare(1, queue, durable=True)
        events = Subscriber(node.address)
        # In either order, setting these one by one would let the third policy trim a queue.
        load("right", "left")
        events.sync(node.address)
        updates = [(one["name"], one["priority"]) for one in events.find("queue.policy.updated")]
        assert sorted(updates) == [("left", 200), ("right", 100)]
