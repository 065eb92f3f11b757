"""A cluster at one end of links."""

import itertools
from urllib.parse import quote

from kit import amqp
from kit.http import http
from kit.wait import eventually


class Side:
    """A cluster, with a client on channel 1 (confirms) and shorthands for its HTTP API."""

    def __init__(self, cluster):
        self.cluster = cluster
        self.turns = itertools.cycle(range(len(cluster.nodes)))
        self.client = None

    @property
    def uri(self):
        """The first node's address for links."""
        return f"amqp://guest:guest@127.0.0.1:{self.cluster.running()[0].amqp_port}"

    def http(self, method, path, body=None, **options):
        """Asks the next node that runs."""
        running = self.cluster.running()
        return http(running[next(self.turns) % len(running)], method, path, body, **options)

    def connect(self, **options):
        client = amqp.Client(*self.cluster.running()[0].address, timeout_s=30).login(**options)
        client.confirm_channel(1)
        return client

    def add_user(self, name: str, pattern: str = ".*") -> str:
        """Adds a user with all permissions on the matching names, and returns the user's URI."""
        assert self.http("PUT", f"/users/{name}", {"password": "p", "tags": ""})[0] == 201
        allowed = dict.fromkeys(("configure", "write", "read"), pattern)
        assert self.http("PUT", f"/permissions/%2F/{name}", allowed)[0] == 201
        return self.uri.replace("guest:guest", f"{name}:p")

    def fill(self, queue, *bodies, exchange="", **options):
        client = self.connect()
        client.publish_confirmed(1, exchange, queue, *bodies, **options)
        client.close()

    def declare(self, queue, **arguments):
        client = self.connect()
        client.declare(1, queue, durable=True, arguments=arguments)
        client.close()

    def ready(self, queue):
        """Ready messages; None when there is no such queue."""
        client = self.connect()
        client.send(1, "queue.declare", queue=queue, passive=True)
        got = client.recv()
        client.abort()
        return got.message_count if got.name == "queue.declare-ok" else None

    def take(self, queue):
        """Takes all that is ready."""
        client = self.connect()
        count = client.ready(1, queue)
        client.consume(1, queue)
        taken = client.deliveries(count, 1)
        if taken:
            client.send(1, "basic.ack", delivery_tag=taken[-1].delivery_tag, multiple=True)
        client.send(0, "connection.close", reply_code=200, reply_text="Goodbye")
        while client.recv().name != "connection.close-ok":
            pass  # what has come meanwhile goes back to the queue
        client.end()
        return taken

    def shovel(self, name, **value):
        """Sets a shovel, underscores for hyphens; the status and the reason of a refusal."""
        value = {key.replace("_", "-"): item for key, item in value.items()}
        status, body = self.http("PUT", f"/parameters/shovel/%2F/{quote(name, '')}", {"value": value})
        return status, body and body["reason"]

    def drop(self, name):
        return self.http("DELETE", f"/parameters/shovel/%2F/{quote(name, '')}")[0]

    def states(self):
        """The shovels' states by name."""
        return {one["name"]: one for one in self.http("GET", "/shovels")[1]}

    def state(self, name, wanted, timeout_s=30):
        """Waits until the shovel is in this state."""

        def probe():
            found = self.states().get(name, {})
            return found if found.get("state") == wanted else None

        return eventually(probe, f"shovel {name} is {wanted}", timeout_s)
