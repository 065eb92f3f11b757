"""Compares the queues that policies match, and the queues that hash exchanges choose."""

import uuid
from typing import Any

from kit.amqp import Client
from kit.http import http

from ..brokers import Broker
from ..part import Part, Steps
from . import hashing, policies


class Routing(Part):
    recorded_seeds = range(2 * len(hashing.EXCHANGES))

    def fixed_cases(self) -> dict[str, Steps]:
        return policies.CASES

    def generate(self, seed: int) -> Steps:
        return hashing.generate(seed)

    def observe(self, broker: Broker, steps: Steps, expected: Any) -> Any:
        vhost = uuid.uuid4().hex
        assert http(broker, "PUT", f"/vhosts/{vhost}", {})[0] == 201
        client = Client("127.0.0.1", broker.amqp_port, timeout_s=60).login(vhost=vhost)
        try:
            client.confirm_channel(1)
            is_policy = any(step[0] in policies.CASES for step in steps)
            return (policies.observe if is_policy else hashing.observe)(broker, vhost, client, steps)
        finally:
            client.abort()
            http(broker, "DELETE", f"/vhosts/{vhost}")


PART = Routing()
