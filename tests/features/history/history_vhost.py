"""A virtual host for one test, and its queues with a history."""

import json
import subprocess
import time
from urllib.parse import urlencode

from kit import amqp
from kit.cluster import Cluster
from kit.http import http
from kit.wait import eventually

HOUR_MS = 3_600_000
EVERYTHING = dict.fromkeys(("configure", "write", "read"), ".*")


def small_cluster(binary, directory, size):
    """Returns a cluster that is not started. Few shards make its restarts short."""
    cluster = Cluster(binary, directory, size).without_locality()
    for node in cluster.nodes:
        node.variables["WARREN_SHARDS"] = str(size)
    return cluster


def now_ms():
    return int(time.time() * 1000)


def numbered(count, prefix="m"):
    return [f"{prefix}{number:04}" for number in range(count)]


def payloads(messages):
    return [message["payload"] for message in messages]


def headers(delivery):
    return delivery.content.properties.get("headers", {})


def prefixed(fields):
    """Turns `history_ttl` into `x-history-ttl`."""
    return {"x-" + key.replace("_", "-"): value for key, value in fields.items() if value is not None}


class Vhost:
    """Sends its requests through `node`."""

    def __init__(self, node, name):
        self.node, self.name, self.clients, self._client = node, name, [], None

    def create(self):
        self.api("PUT", f"/vhosts/{self.name}", {})
        self.api("PUT", f"/permissions/{self.name}/guest", EVERYTHING)
        return self

    def destroy(self):
        """Also restarts the nodes that a test has left stopped."""
        self.close()
        for node in self.node.cluster.nodes:
            if not node.running:
                node.start()
        self.node.cluster.wait_ready()
        self.api("DELETE", f"/vhosts/{self.name}")

    def wait_for_catalogues(self):
        """The broker waits only 300 ms for the other nodes to apply a change."""
        for node in self.node.cluster.running():
            # This route waits for the node's catalogue.
            assert http(node, "GET", "/warren/upgrade")[0] == 200

    def use(self, node):
        self.node, self._client = node, None

    @property
    def client(self):
        self._client = self._client or self.connect()
        return self._client

    def connect(self, node=None, **login):
        client = amqp.Client(*(node or self.node).address).login(vhost=self.name, **login)
        client.confirm_channel(1)
        self.clients.append(client)
        return client

    def close(self):
        for client in self.clients:
            client.abort()

    def api(self, method, path, body=None, **options):
        status, response = http(self.node, method, path, body, **options)
        assert status < 300, (status, response)
        return response

    def command(self, *arguments, port=None):
        """Returns the command line of `warren ARGUMENTS`."""
        target = ["--vhost", self.name, "--node", f"http://127.0.0.1:{port or self.node.http_port}"]
        return [str(self.node.cluster.binary), *map(str, arguments), *target]

    def run(self, *arguments):
        command = self.command(*arguments)
        return subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False)

    def succeed(self, *arguments):
        """Runs a command that must succeed, and returns its JSON output."""
        done = self.run(*arguments, "--output", "json")
        assert done.returncode == 0, done
        return json.loads(done.stdout)

    def add_user(self, role, **permissions):
        """Returns the name of a new user, whose password is `secret`."""
        user = f"{self.name}-{role}"
        self.api("PUT", f"/users/{user}", {"password": "secret", "tags": "management"})
        self.api("PUT", f"/permissions/{self.name}/{user}", EVERYTHING | permissions)
        self.wait_for_catalogues()
        return user

    def set_policy(self, queue, definition, kind="policies"):
        """Sets the policy of one queue, or removes it."""
        policy = definition and {"pattern": f"^{queue}$", "apply-to": "queues", "definition": definition}
        self.api("PUT" if policy else "DELETE", f"/{kind}/{self.name}/{queue}", policy)
        self.wait_for_catalogues()

    def declare(self, name="jobs", durable=True, **arguments):
        """Arguments are named without `x-`, and with underscores. `history_ttl=None` omits the history."""
        arguments = prefixed({"queue_type": "quorum", "history_ttl": HOUR_MS} | arguments)
        self.client.declare(1, name, durable=durable, arguments=arguments)
        return Queue(self, name)

    def deleted_queues(self, **options):
        return self.api("GET", f"/warren/deleted-queues/{self.name}", **options)

    def log_lines(self, *texts):
        """The lines of all nodes' logs that name this virtual host, and contain the texts."""
        lines = [line for node in self.node.cluster.nodes for line in node.log_path.read_text().splitlines()]
        return [line for line in lines if all(text in line for text in (self.name, *texts))]


class Queue:
    def __init__(self, vhost, name):
        self.vhost, self.name = vhost, name
        self.path = f"/warren/queues/{vhost.name}/{name}"

    def publish(self, *bodies, **properties):
        self.vhost.client.publish_confirmed(1, "", self.name, *map(str.encode, bodies), **properties)

    def get(self, no_ack=True):
        return self.vhost.client.get(1, self.name, no_ack)

    def drain(self):
        return [body.decode() for body in self.vhost.client.get_all(1, self.name)]

    def ready(self):
        return self.vhost.client.ready(1, self.name)

    def purge(self):
        return self.vhost.client.call(1, "queue.purge", queue=self.name).message_count

    def publish_and_purge(self, *bodies, **properties):
        self.publish(*bodies, **properties)
        assert self.purge() == len(bodies)

    def delete(self):
        self.vhost.client.call(1, "queue.delete", queue=self.name)

    def consumer(self, tag="worker", prefetch=0, no_ack=False, **login):
        client = self.vhost.connect(**login)
        client.call(1, "basic.qos", prefetch_count=prefetch)
        client.consume(1, self.name, tag, no_ack=no_ack)
        return client

    def info(self):
        return self.vhost.api("GET", f"/queues/{self.vhost.name}/{self.name}")

    def leader(self):
        def running_leader():
            name = self.info().get("leader")
            return next((node for node in self.vhost.node.cluster.running() if node.name == name), None)

        return eventually(running_leader, f"a running node leads {self.name}")

    def pages(self, route, **query):
        query, start = {"count": 1000} | query, 0
        while start is not None:
            page = self.vhost.api("GET", f"{self.path}/{route}?{urlencode(query | {'from': start})}")
            yield page["messages"]
            start = page["next"]

    def browse(self):
        return [message for page in self.pages("messages") for message in page]

    def entries(self, **query):
        return [entry for page in self.pages("history", **query) for entry in page]

    def wait_for_entries(self, count, **query):
        """Acks have no response, and limits are enforced in the background."""

        def listed():
            entries = self.entries(**query)
            assert len(entries) == count, payloads(entries)[:20]
            return (entries,)

        return eventually(listed, f"{self.name} has {count} entries")[0]

    def summary(self, **query):
        return self.vhost.api("GET", f"{self.path}/history/summary?{urlencode(query)}")

    def replay(self, **request):
        """Runs a replay to its end. Returns the numbers of replayed, skipped and refused messages."""
        totals = (0, 0, 0)
        while True:
            step = self.vhost.api("POST", f"{self.path}/history/replay", request)
            totals = (totals[0] + step["replayed"], totals[1] + step["skipped"], totals[2] + step["refused"])
            if step["next"] is None:
                return totals
            request |= {"from": step["next"], "until": step["until"]}

    def erase(self, **query):
        """Runs an erasure to its end, and returns the number of entries."""
        erased = 0
        while True:
            step = self.vhost.api("DELETE", f"{self.path}/history?{urlencode(query)}")
            erased += step["erased"]
            if step["next"] is None:
                return erased
            query |= {"from": step["next"], "until": step["until"]}

    def undelete(self, **request):
        """Returns the first response with the message counts of all, because a request ends after 1 s."""
        first = step = self.vhost.api("POST", f"{self.path}/undelete", request)
        while step["next"] is not None:
            request = {"queue_id": first["queue_id"], "from": step["next"]}
            step = self.vhost.api("POST", f"{self.path}/undelete", request)
            for count in "replayed", "skipped", "refused", "oversized", "superseded", "missing":
                first[count] += step[count]
        return first
