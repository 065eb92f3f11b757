"""Takes the documentation's screenshots of a cluster under load. Runs only if WARREN_PICTURES is set."""

import math
import os
import random
import threading
import time
from pathlib import Path

import pika
import pytest
from kit import cluster as clusters
from kit.http import http
from playwright.sync_api import expect

IMAGES = Path(__file__).resolve().parents[3] / "docs/images"
# Queue: binding key, and the number of messages per second that its consumer handles.
QUEUES = {
    "orders.billing": ("order.paid", 900),
    "orders.shipping": ("order.paid", 900),
    "orders.fraud-check": ("order.created", 900),
    "email.outbound": ("order.*", 400),
    "search.indexing": ("product.updated", 900),
    "reports.nightly": ("invoice.issued", 0),
}
# Routing key: average number of messages per second.
PUBLISHERS = {"order.created": 260, "order.paid": 190, "product.updated": 120, "invoice.issued": 12}


def open_channel(node, name):
    parameters = pika.ConnectionParameters(*node.address, client_properties={"connection_name": name})
    return pika.BlockingConnection(parameters).channel()


def publish(node, key, rate, stop):
    channel = open_channel(node, f"{key} publisher")
    persistent, rng = pika.BasicProperties(delivery_mode=2), random.Random(key)
    previous = time.monotonic()
    while not stop.wait(0.2):
        now = time.monotonic()
        load = 1 + 0.3 * math.sin(now / 7) + rng.uniform(-0.2, 0.2)
        for _ in range(round(rate * load * (now - previous))):
            channel.basic_publish("shop", key, b'{"id": 1042}', persistent)
        previous = now
    channel.connection.close()


def consume(node, queue, rate, stop):
    channel = open_channel(node, f"{queue} worker")
    channel.basic_qos(prefetch_count=rate // 4)
    tags = []
    channel.basic_consume(queue, lambda _channel, method, *_: tags.append(method.delivery_tag))
    while not stop.wait(0.25):
        if tags:
            channel.basic_ack(tags[-1], multiple=True)
            tags.clear()
        channel.connection.process_data_events()
    channel.connection.close()


@pytest.fixture
def busy(binary, tmp_path):
    with clusters.Cluster(binary, tmp_path) as cluster:
        nodes, stop = cluster.nodes, threading.Event()
        channel = open_channel(nodes[0], "setup")
        channel.exchange_declare("shop", "topic", durable=True)
        for queue, (key, _) in QUEUES.items():
            channel.queue_declare(queue, durable=True, arguments={"x-queue-type": "quorum"})
            channel.queue_bind(queue, "shop", key)
        channel.connection.close()
        policy = {"pattern": "^email", "definition": {"max-length": 100_000, "delivery-limit": 5}}
        assert http(nodes[0], "PUT", "/policies/%2F/email", policy)[0] == 201
        clients = [(publish, key, rate) for key, rate in PUBLISHERS.items()]
        clients += [(consume, queue, rate) for queue, (_, rate) in QUEUES.items() if rate]
        threads = [
            threading.Thread(target=run, args=(nodes[index % 3], name, rate, stop))
            for index, (run, name, rate) in enumerate(clients)
        ]
        for thread in threads:
            thread.start()
        yield nodes
        stop.set()
        for thread in threads:
            thread.join()


@pytest.mark.limit(400)
@pytest.mark.skipif(
    not os.environ.get("WARREN_PICTURES"), reason="set WARREN_PICTURES=1 to update docs/images"
)
def test_screenshots_for_the_documentation(busy, window):
    time.sleep(70)  # Fills the one-minute charts.
    for name, route, scheme in [
        ("overview", "?range=60", "light"),
        ("queue", "queues/%2F/email.outbound?range=60", "dark"),
    ]:
        viewport = {"width": 1440, "height": 930}
        page = window(busy[0], viewport=viewport, color_scheme=scheme).login().open(route)
        expect(page.locator("warren-plot canvas")).to_have_count(2)
        expect(page.locator(".loading")).to_have_count(0)
        page.wait_for_timeout(15_000)  # The list of problems is refreshed in the background.
        page.screenshot(path=IMAGES / f"{name}.png")
        assert (IMAGES / f"{name}.png").stat().st_size < 200_000
