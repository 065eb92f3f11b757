"""STOMP clients written by others, publisher and subscriber on different nodes, one of which dies."""

import os
import queue
import shutil
import threading
import uuid
from pathlib import Path

import pytest
import stomp
from kit import cluster as clusters
from kit.programs import Program

HERE = Path(__file__).resolve().parent
CACHE = Path(os.environ.get("WARREN_CACHE", Path.home() / ".cache/warren"))
GUEST = {"username": "guest", "passcode": "guest", "wait": True}


@pytest.fixture
def nodes(binary, tmp_path):
    """Three nodes that speak STOMP, also over WebSocket."""
    cluster = clusters.Cluster(binary, tmp_path)
    for node in cluster.nodes:
        node.stomp_port, node.web_port = clusters.free_port(), clusters.free_port()
        node.options = [
            "--stomp-listen", f"127.0.0.1:{node.stomp_port}",
            "--web-stomp-listen", f"127.0.0.1:{node.web_port}",
        ]  # fmt: skip
    with cluster:
        yield cluster.nodes


class Receipts(stomp.ConnectionListener):
    """Collects the receipts of a publisher."""

    def __init__(self):
        self.came = queue.Queue()

    def on_receipt(self, frame):
        self.came.put(frame.headers["receipt-id"])


class Publisher:
    """Sends a message and waits until the broker has it."""

    def __init__(self, node, destination):
        self.receipts, self.destination = Receipts(), destination
        self.connection = stomp.Connection12(
            [("127.0.0.1", node.stomp_port)], heartbeats=(10000, 10000), vhost="/"
        )
        self.connection.set_listener("", self.receipts)
        self.connection.connect(**GUEST)

    def send(self, body):
        receipt = uuid.uuid4().hex
        self.connection.send(self.destination, body, receipt=receipt)
        assert self.receipts.came.get(timeout=60) == receipt


class Subscriber(stomp.ConnectionListener):
    """Acknowledges each message, and says when its connection is lost."""

    def __init__(self, destination):
        self.came, self.subscribed, self.lost = queue.Queue(), queue.Queue(), threading.Event()
        self.destination = destination

    def connect(self, node):
        """Subscribes at this node, on a new connection."""
        self.lost.clear()
        self.connection = stomp.Connection12([("127.0.0.1", node.stomp_port)], vhost="/")
        self.connection.set_listener("", self)
        self.connection.connect(**GUEST)
        options = {"ack": "client-individual", "headers": {"prefetch-count": "1", "receipt": "subscribed"}}
        self.connection.subscribe(self.destination, id="1", **options)
        assert self.subscribed.get(timeout=60) == "subscribed"

    def on_disconnected(self):
        self.lost.set()

    def on_receipt(self, frame):
        self.subscribed.put(frame.headers["receipt-id"])

    def on_message(self, frame):
        self.came.put((frame.body, frame.headers["redelivered"]))
        self.connection.ack(frame.headers["ack"])


def test_stomp_py_survives_the_death_of_its_node(nodes):
    first, second, third = nodes
    destination = f"/queue/stomp-{uuid.uuid4().hex[:8]}"
    publisher, subscriber = Publisher(first, destination), Subscriber(destination)
    subscriber.connect(second)
    sent = [str(number) for number in range(40)]
    for body in sent[:20]:
        publisher.send(body)
    second.kill()
    assert subscriber.lost.wait(60)
    for body in sent[20:]:
        publisher.send(body)
    subscriber.connect(third)
    came = set()
    while came != set(sent):
        body, redelivered = subscriber.came.get(timeout=60)
        assert body not in came or redelivered == "true", body
        came.add(body)
    subscriber.connection.disconnect()
    publisher.connection.disconnect()


def test_stompjs_survives_the_death_of_its_node(nodes):
    modules = CACHE / "stompjs/node_modules"
    if shutil.which("node") is None or not modules.is_dir():
        pytest.skip(f"{modules} is missing: ./warren.sh test installs it")
    first, second, third = nodes
    name = f"stompjs-{uuid.uuid4().hex[:8]}"
    urls = [f"ws://127.0.0.1:{node.web_port}/ws" for node in (second, third)]
    publisher = Publisher(first, f"/queue/{name}")
    program = Program(["node", HERE / "stompjs/client.js", name, *urls], {"NODE_PATH": str(modules)})
    try:
        program.expect("subscribed")
        publisher.send("before")
        program.expect("received before")
        second.kill()
        publisher.send("while it is away")
        program.expect("subscribed", count=2)
        program.expect("received while it is away")
        publisher.send("stop")
        program.finish()
    finally:
        program.kill()
    publisher.connection.disconnect()
