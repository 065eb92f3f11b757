"""Floods that take turns for the sake of a light publisher. `benches/` measures its latency."""

import threading
from concurrent.futures import ThreadPoolExecutor

from kit import amqp, mqtt, stomp
from kit.cluster import Cluster, free_port

BODIES = [b"%08d" % number * 2048 for number in range(300)]
WAIT_LOGGED = "waiting for a turn to publish"


def with_confirms(node, queue):
    client = amqp.Client(*node.address).login()
    client.confirm_channel(1)
    client.publish_confirmed(1, "", queue, *BODIES)


def with_a_close(node, queue):
    client = amqp.Client(*node.address).login()
    client.channel(1)
    client.send_bytes(b"".join(client.publish_bytes(1, "", queue, body) for body in BODIES))
    client.close()


def with_commits(node, queue):
    client = amqp.Client(*node.address).login()
    client.call(client.channel(1), "tx.select")
    for first in range(0, len(BODIES), 50):
        client.send_bytes(b"".join(client.publish_bytes(1, "", queue, b) for b in BODIES[first : first + 50]))
        client.call(1, "tx.commit")


def with_stomp(node, queue):
    client = stomp.Client.tcp(node.stomp_port).login()
    client.raw(b"".join(stomp.encode("SEND", body, destination=f"/amq/queue/{queue}") for body in BODIES))
    client.call("DISCONNECT")


def with_mqtt(node, queue):
    client = mqtt.Client(("127.0.0.1", node.mqtt_port), version=4, client_id=queue).open()
    for number in [client.publish(queue, body, qos=1) for body in BODIES]:
        assert client.expect(mqtt.PUBACK).id == number


def publish_lightly(node, has_started, stop):
    client = amqp.Client(*node.address).login()
    client.declare(client.confirm_channel(1), "light", durable=True)
    count = 0
    while not stop.wait(0.05):
        client.publish_confirmed(1, "", "light", b"m")
        if (count := count + 1) == 10:
            has_started.set()


def test_floods_on_one_node_wait_for_a_light_publisher_on_another_and_keep_their_order(binary, tmp_path):
    cluster = mqtt.speak_mqtt(Cluster(binary, tmp_path))
    home = cluster.nodes[0]
    home.stomp_port = free_port()
    home.options += ["--stomp-listen", f"127.0.0.1:{home.stomp_port}"]
    home.variables["WARREN_LOG_LEVEL"] = "warn,warren_broker::limits::admission=debug"
    floods = [with_confirms, with_a_close, with_commits, with_stomp, with_mqtt]
    has_started, stop = threading.Event(), threading.Event()
    with cluster, ThreadPoolExecutor(len(floods) + 1) as pool:
        client = amqp.Client(*home.address).login()
        client.channel(1)
        for queue in (flood.__name__ for flood in floods):
            client.declare(1, queue, durable=True)
            client.call(1, "queue.bind", queue=queue, exchange="amq.topic", routing_key=queue)
        light = pool.submit(publish_lightly, cluster.nodes[1], has_started, stop)
        try:
            assert has_started.wait(60)
            for running in [pool.submit(flood, home, flood.__name__) for flood in floods]:
                running.result()
        finally:
            stop.set()
        light.result()
        assert WAIT_LOGGED in home.log_path.read_text()
        for flood in floods:
            client.consume(1, flood.__name__, no_ack=True)
            assert [got.body for got in client.deliveries(len(BODIES))] == BODIES, flood.__name__
