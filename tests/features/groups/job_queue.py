"""A queue with its publisher and consumers.

A job is a string such as "a1". Its letter is its tenant, and the tenant "-" stands for no header.
"""

import time

from kit import amqp
from kit.http import http
from kit.wait import eventually

HOUR_MS = 3_600_000


def now_ms():
    return int(time.time() * 1000)


def bodies(deliveries):
    return [delivery.body.decode() for delivery in deliveries]


def headers(delivery):
    return delivery.content.properties.get("headers", {})


def sequence(delivery):
    return headers(delivery)["x-group-sequence"]


def prefixed(fields):
    """Turns `group_by` into `x-group-by`."""
    return {"x-" + key.replace("_", "-"): value for key, value in fields.items()}


class Consumer:
    """A connection with one consumer."""

    def __init__(self, client, queue, prefetch, no_ack):
        self.client, self.queue = client, queue
        client.call(1, "basic.qos", prefetch_count=prefetch)
        client.consume(1, queue, no_ack=no_ack)

    def take(self, count):
        return self.client.deliveries(count)

    def expect(self, job):
        [delivery] = self.take(1)
        assert delivery.body.decode() == job
        return delivery

    def expect_only(self, *jobs):
        """Receives these jobs in any order, and no other. Returns the deliveries in the order of `jobs`."""
        deliveries = self.take(len(jobs))
        assert sorted(bodies(deliveries)) == sorted(jobs)
        self.client.expect_no_delivery(1, self.queue)
        return sorted(deliveries, key=lambda delivery: jobs.index(delivery.body.decode()))

    def process(self, count):
        """Receives and acknowledges jobs one at a time, and returns them."""
        return bodies(self.ack(*self.take(1)) for _ in range(count))

    def ack(self, delivery):
        self.client.send(1, "basic.ack", delivery_tag=delivery.delivery_tag)
        return delivery

    def reject(self, delivery, requeue=False):
        self.client.send(1, "basic.reject", delivery_tag=delivery.delivery_tag, requeue=requeue)
        return delivery


class JobQueue:
    """`kind` is "quorum", "classic", "stream", or "transient" for a classic queue in memory."""

    def __init__(self, cluster, name, kind, arguments):
        self.cluster, self.name, self.clients = cluster, name, []
        self.path = f"/queues/%2F/{name}"
        self.use(cluster.nodes[0])
        arguments = prefixed(arguments | {"queue_type": "classic" if kind == "transient" else kind})
        self.client.declare(1, name, durable=kind != "transient", arguments=arguments)

    def use(self, node):
        """Publishes and sends requests through this node from now on."""
        self.node, self.client = node, self.connect(node)
        self.client.call(1, "confirm.select")

    def connect(self, node):
        client = amqp.Client(*node.address).login()
        client.channel(1)
        self.clients.append(client)
        return client

    def close(self):
        for client in self.clients:
            client.abort()

    def consumer(self, node=None, prefetch=0, no_ack=False):
        """Starts a consumer, by default on another node than the previous one."""
        nodes = self.cluster.running()
        return Consumer(
            self.connect(node or nodes[len(self.clients) % len(nodes)]), self.name, prefetch, no_ack
        )

    def frames(self, job, properties=None, **fields):
        """The frames that publish a job. `fields` are headers, named like the arguments."""
        tenant = {} if job[0] == "-" else {"tenant": job[0]}
        properties = {"headers": tenant | prefixed(fields)} | (properties or {})
        return self.client.publish_bytes(1, "", self.name, job.encode(), **properties)

    def offer(self, job, **fields):
        """Publishes a job, and returns the name of the broker's response."""
        self.client.send_bytes(self.frames(job, **fields))
        return self.client.recv().name

    def publish(self, *jobs, **fields):
        for job in jobs:
            assert self.offer(job, **fields) == "basic.ack", job

    def flood(self, job, count):
        """Publishes many copies of a job. The confirm of the last one implies that the others are stored."""
        client = self.connect(self.node)
        client.send_bytes(self.frames(job) * (count - 1))
        client.call(1, "confirm.select")
        client.send_bytes(self.frames(job))
        client.expect("basic.ack")

    def get(self, no_ack=True):
        return self.client.get(1, self.name, no_ack)

    def drain(self):
        """Removes and returns the jobs that `basic.get` delivers."""
        return [body.decode() for body in self.client.get_all(1, self.name)]

    def api(self, method, path="", body=None):
        status, response = http(self.node, method, self.path + path, body)
        assert status < 300, (status, response)
        return response

    def groups(self):
        return {group["key"]: group for group in self.api("GET", "/groups")["items"]}

    def wait_for_group(self, key, **expected):
        def matches():
            return expected.items() <= self.groups().get(key, {}).items()

        eventually(matches, f"group {key!r} has {expected}")

    def wait_for_delayed(self, count):
        """Returns the messages that are scheduled or wait for a retry, once there are this many."""

        def delayed():
            status, page = http(self.node, "GET", f"/warren{self.path}/messages")
            assert status == 200, page
            found = [message for message in page["messages"] if message["state"] == "delayed"]
            assert len(found) == count, page
            return (found,)

        return eventually(delayed, f"{count} messages are delayed")[0]

    def deliver_now(self, message):
        self.api("POST", f"/scheduled/{message['position']}/deliver")

    def set_policy(self, definition):
        """Sets a policy for this queue alone, or removes it."""
        policy = definition and {"pattern": f"^{self.name}$", "apply-to": "queues", "definition": definition}
        status, response = http(
            self.node, "PUT" if policy else "DELETE", f"/policies/%2F/{self.name}", policy
        )
        assert status < 300, (status, response)
