"""Imports of definitions on a disk with slow syncs."""

from functools import partial
from typing import Any

from kit.http import http

from ..brokers.broker import Layout, require
from ..case import Case, Figures, Run, Target, timed
from ..meter import cpu_s
from .everyday import SYNC_MS


def document(count: int) -> dict[str, list[dict[str, Any]]]:
    """Each service has a user with permissions, an exchange, a policy, two queues and four bindings."""
    services = [f"svc{number}" for number in range(count // 10)]
    queues = [(service, f"{service}.{kind}") for service in services for kind in ("jobs", "failed")]
    everything = {"configure": ".*", "write": ".*", "read": ".*"}
    lists: dict[str, list[dict[str, Any]]] = {
        "permissions": [{"user": service, **everything} for service in services],
        "exchanges": [{"name": service, "type": "topic"} for service in services],
        "policies": [
            {"name": service, "pattern": f"^{service}\\.", "definition": {"max-length": 1000}}
            for service in services
        ],
        "queues": [{"name": queue, "durable": True} for _, queue in queues],
        "bindings": [
            {"source": service, "destination": queue, "destination_type": "queue", "routing_key": key}
            for service, queue in queues
            for key in (queue, f"{queue}.#")
        ],
    }
    users = [{"name": service, "password": service, "tags": ""} for service in services]
    return {"users": users} | {name: [one | {"vhost": "/"} for one in items] for name, items in lists.items()}


def imports(count: int, run: Run) -> Figures:
    definitions, figures = document(run.scaled(count)), {}
    with run.start(Layout(has_slow_disk=True)) as broker:
        [metadata] = [shard for shard in broker.cluster.ask("/api/warren/shards") if shard["shard"] is None]
        # A follower forwards each command, which is the slower path.
        follower = next(node for node in broker.nodes if node.name != metadata["leader"])

        def send() -> None:
            status, response = http(follower, "POST", "/definitions", definitions)
            require(status == 204, f"failed to import definitions: {response}")

        broker.disk.set_delay(SYNC_MS)
        for name in ("import", "unchanged import"):
            syncs, cpu = broker.disk.syncs(), sum(map(cpu_s, broker.nodes))
            figures[f"{name}, s"] = timed(send)
            figures[f"{name}, syncs"] = broker.disk.syncs() - syncs
            figures[f"{name}, CPU s"] = sum(map(cpu_s, broker.nodes)) - cpu
        queues = follower.http("/api/queues?columns=name", timeout_s=60)
        require(len(queues) == len(definitions["queues"]), f"only {len(queues)} queues exist")
    return figures


CASES = [
    Case(
        "import-10000",
        "10,000 objects, with 2 ms syncs",
        partial(imports, 10_000),
        targets=[Target("import, s", at_most=10)],
    ),
    Case(
        "import-50000",
        "five times as many",
        partial(imports, 50_000),
        targets=[Target("import, s", at_most=7.5, against="import-10000")],
    ),
]
