"""The brokers of the migration tests that need more than AMQP 0-9-1. Each test migrates one virtual host."""

import os
import re
from types import SimpleNamespace

from kit import mqtt, stream
from kit.cluster import Cluster
from kit.wait import eventually

from .places import Place
from .sides import Side
from .test_migration import migrate

# `./warren.sh qualify compare -- migration` sets this, and runs the tests that need RabbitMQ 4.3.
IS_LIVE = bool(os.environ.get("MIGRATION_LIVE"))


def warren(binary, directory, size=1):
    return mqtt.speak_mqtt(stream.speak_streams(Cluster(binary, directory, size=size), "--shards", "3"))


def as_side(node):
    return Side(SimpleNamespace(nodes=[node], running=lambda: [node]))


def node_of(place):
    return place.side.cluster.running()[0]


def amqp_client(place):
    return place.side.connect(vhost=place.vhost)


def stream_client(place):
    return stream.Connection(("127.0.0.1", node_of(place).stream_port)).login(place.vhost)


def mqtt_client(place, client_id="test", **options):
    client = mqtt.Client(("127.0.0.1", node_of(place).mqtt_port), client_id=client_id)
    return client.open(user=f"{place.vhost}:guest", **options)


def counts(output):
    """The table that `finish` prints: (left, arrived, dropped, duplicates) by queue."""
    rows = re.findall(r"^\S+\t(\S+)\t(\d+)\t(\d+)\t(\d+)\t(\d+)$", output, re.MULTILINE)
    return {queue: tuple(map(int, numbers)) for queue, *numbers in rows}


class Migration:
    """Runs the commands that move the virtual host `old` to the cluster `side`."""

    def __init__(self, binary, old, side):
        self.binary, self.old, self.new = binary, old, Place(side, old.vhost)
        self.uri = old.uri
        self.is_from_rabbitmq = not isinstance(old.side.cluster, Cluster)

    def run(self, step, *arguments, ok=True):
        if step in ("plan", "start"):
            arguments = self.uri, "--http", f"http://127.0.0.1:{node_of(self.old).http_port}", *arguments
        return migrate(self.new.side, self.binary, step, *arguments, "--timeout", "60", ok=ok)

    def finish(self, ok=True):
        eventually(lambda: "No clients are" in self.run("status"), "the old broker lists no clients", 60)
        return self.run("finish", ok=ok)
