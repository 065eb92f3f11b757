"""Sets each of RabbitMQ's policy keys, and observes which queue types the policy matches."""

import json
from typing import Any

from kit.amqp import Client
from kit.http import http

from ..brokers import Broker
from ..part import Steps

VALUES: dict[str, list[Any]] = {
    "alternate-exchange": ["x"], "consumer-disconnected-timeout": [0], "consumer-timeout": [60_000],
    "dead-letter-exchange": [""], "dead-letter-routing-key": ["k"], "dead-letter-strategy": ["at-most-once"],
    "delayed-retry-max": [5, 0], "delayed-retry-min": [5, 0], "delayed-retry-type": ["disabled", "all"],
    "delivery-limit": [5], "expires": [3_600_000, 0], "federation-upstream": ["u"],
    "federation-upstream-pattern": ["u"], "federation-upstream-set": ["all"], "initial-cluster-size": [0],
    "max-age": ["1D", "0s"], "max-in-memory-bytes": [5], "max-in-memory-length": [5], "max-length": [0],
    "max-length-bytes": [5], "max-priority": [5], "message-ttl": [0], "overflow": ["reject-publish"],
    "queue-leader-locator": ["balanced", "min-masters"], "queue-master-locator": ["min-masters"],
    "queue-mode": ["lazy"], "queue-version": [2, 3], "single-active-consumer": [True],
    "stream-filter-size-bytes": [16, 15], "stream-max-segment-size-bytes": [5000],
    "target-group-size": [1, 0],
}  # fmt: skip
FIELDS = {"policies": "policy", "operator-policies": "operator_policy"}
CASES: dict[str, Steps] = {
    route: [(route, key, value) for key, values in VALUES.items() for value in (*values, -1, "?")]
    for route in FIELDS
}
TYPES = ("classic", "quorum", "stream")


def observe(broker: Broker, vhost: str, client: Client, steps: Steps) -> Any:
    for kind in TYPES:
        client.declare(1, kind, durable=True, arguments={"x-queue-type": kind})
    seen: dict[str, Any] = {}
    for route, key, value in steps:
        policy = {"pattern": ".*", "apply-to": "queues", "definition": {key: value}}
        status, _ = http(
            broker, "PUT", f"/{route}/{vhost}/p", policy, headers={"Content-Type": "application/json"}
        )
        seen[step := f"{key}={json.dumps(value)}"] = "refused"
        if status < 300:
            queues = [http(broker, "GET", f"/queues/{vhost}/{kind}?disable_stats=true")[1] for kind in TYPES]
            matched = [queue for queue in queues if queue.get(FIELDS[route])]
            seen[step] = {queue["name"]: queue["effective_policy_definition"] for queue in matched}
    return seen
