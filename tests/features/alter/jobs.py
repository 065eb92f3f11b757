"""The queue `jobs` in a virtual host of its own."""

from kit import amqp
from kit.http import http
from kit.wait import eventually

QUORUM = {"x-queue-type": "quorum"}


class Jobs:
    def __init__(self, node, vhost):
        self.node, self.vhost, self.clients = node, vhost, []

    def create(self):
        def is_upgraded():
            status, upgrade = self.request("GET", "/warren/upgrade")
            return status == 200 and upgrade["enabled_format"] == upgrade["supported_format"]

        eventually(is_upgraded, "every node has announced its format")
        assert self.request("PUT", f"/vhosts/{self.vhost}", {})[0] == 201
        return self

    def close(self):
        for client in self.clients:
            client.abort()

    def request(self, method, path, body=None, **options):
        return http(self.node, method, path, body, **options)

    def connect(self, node=None):
        """Returns a client whose channel 1 has confirms."""
        client = amqp.Client(*(node or self.node).address).login(vhost=self.vhost)
        client.confirm_channel(1)
        self.clients.append(client)
        return client

    def accepts(self, arguments, node=None):
        """Declares the queue, and returns whether that succeeded."""
        client = self.connect(node)
        client.send(1, "queue.declare", queue="jobs", durable=True, arguments=arguments)
        response = client.recv()
        assert response.name == "queue.declare-ok" or response.reply_code == 406, response
        return response.name == "queue.declare-ok"

    def run(self, *options):
        return self.node.ask("queues", "alter", "jobs", "--vhost", self.vhost, *options)

    def alter(self, *options):
        status, output = self.run(*options)
        assert status == 0, output
        return output

    def describe(self, node=None):
        status, queue = http(node or self.node, "GET", f"/queues/{self.vhost}/jobs")
        assert status == 200, queue
        return queue

    def last_uses(self, node=None):
        return [old["last_used_at"] for old in self.describe(node).get("old_declarations", [])]

    def leader(self):
        name = eventually(lambda: self.describe().get("leader"), "the queue has a leader")
        return self.node.cluster.node(name)
