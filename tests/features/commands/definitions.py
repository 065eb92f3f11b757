"""A virtual host for the tests of `warren definitions`, and the entries of their files."""

import json
import uuid

from kit import amqp
from kit.http import http
from kit.wait import eventually

EXCHANGES = [
    {"name": "x0", "type": "direct", "arguments": {"alternate-exchange": "amq.fanout"}},
    {"name": "x1", "type": "topic", "auto_delete": True},
    {"name": "x2", "type": "headers", "internal": True},
]


class Place:
    """A virtual host and the commands that act on it."""

    def __init__(self, node, run):
        def is_upgraded():
            upgrade = http(node, "GET", "/warren/upgrade")[1]
            return upgrade["enabled_format"] == upgrade["supported_format"]

        eventually(is_upgraded, "the node has announced its format")
        self.node, self.run, self.vhost = node, run, f"apply-{uuid.uuid4().hex[:6]}"
        assert http(node, "PUT", f"/vhosts/{self.vhost}", {})[0] == 201
        self.client = amqp.Client(*node.address).login(vhost=self.vhost)
        self.client.confirm_channel(1)

    def __call__(self, command, document, flags="", status=0, is_scoped=True):
        scope = f"-p {self.vhost}" if is_scoped else ""
        line = f"warren definitions {command} - {scope} --timeout 60 {flags}"
        done = self.run(line, stdin=json.dumps(document))
        assert done.status == status, done
        return done

    def converge(self, document, flags="", **options):
        self("apply", document, flags, **options)
        assert self("diff", document, flags, **options).out.startswith("no differences\n")

    def export(self):
        return http(self.node, "GET", f"/definitions/{self.vhost}")[1]

    def names(self, collection):
        listed = http(self.node, "GET", f"/{collection}/{self.vhost}")[1]
        return {one["name"] for one in listed if one["name"] and not one["name"].startswith("amq.")}

    def arguments(self, name):
        return http(self.node, "GET", f"/queues/{self.vhost}/{name}")[1]["arguments"]

    def publish(self, name, count):
        self.client.publish_confirmed(1, "", name, *[b"%d" % number for number in range(count)])

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.client.close()
        assert http(self.node, "DELETE", f"/vhosts/{self.vhost}")[0] == 204


def queue(name, **arguments):
    return {"name": name, "arguments": {f"x-{k.replace('_', '-')}": v for k, v in arguments.items()}}


def exchange(name, kind="direct", **arguments):
    return {"name": name, "type": kind, "arguments": {k.replace("_", "-"): v for k, v in arguments.items()}}


def binding(source, destination, key="", kind="queue"):
    return {"source": source, "destination": destination, "destination_type": kind, "routing_key": key}


def some(rng, entries):
    return {key: value for key, value in entries.items() if rng.random() < 0.5}


def random_document(rng):
    queues = []
    for number in rng.sample(range(5), rng.randint(1, 4)):
        kind = rng.choice(["classic", "quorum"])
        arguments = {
            "x-message-ttl": rng.choice([1000, 2000.0]),
            "x-max-length": rng.randint(1, 3),
            "x-overflow": rng.choice(["drop-head", "reject-publish"]),
            "x-dead-letter-exchange": "amq.fanout",
        } | ({"x-delivery-limit": rng.randint(1, 3)} if kind == "quorum" else {})
        queues.append({"name": f"q{number}", "type": kind, "arguments": some(rng, arguments)})
    exchanges = rng.sample(EXCHANGES, rng.randint(1, 3))
    sources = ["amq.topic", *(one["name"] for one in exchanges)]
    ends = [(one["name"], "queue") for one in queues] + [(one["name"], "exchange") for one in exchanges]
    bindings = [
        binding(rng.choice(sources), name, rng.choice("ab"), kind) | {"arguments": some(rng, {"n": 1})}
        for name, kind in rng.choices(ends, k=5)
    ]

    def policy():
        definition = {"max-length-bytes": rng.randint(1, 3) * 1000}
        return {"pattern": rng.choice(["q", "[12]"]), "priority": rng.randint(0, 1), "definition": definition}

    parameters = {
        ("operator_policy", "cap"): policy(),
        ("vhost-limits", "limits"): {"max-queues": rng.randint(50, 52)},
    }
    return {
        "queues": queues,
        "exchanges": exchanges,
        "bindings": bindings,
        "policies": [{"name": name} | policy() for name in rng.sample("abc", rng.randint(0, 2))],
        "parameters": [
            {"component": component, "name": name, "value": value}
            for (component, name), value in some(rng, parameters).items()
        ],
    }
