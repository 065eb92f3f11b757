"""A queue whose messages reach the consumer only through its history.

Each batch is published to an inbox and purged. The publisher then replays all purged entries to the
consumer's queue, and the batch counts as confirmed when that has ended. The checker thus reports a lost entry
as a lost message, and an entry that is replayed twice as a duplicate without the redelivered flag.
"""

from http.client import HTTPException
from typing import Any

from kit.cluster import Node
from kit.http import http

from ..clients import over_amqp
from ..workload import Batches
from .amqp import Amqp

INBOX = "history-inbox"
# Long enough for a purge and its replay to span an outage, and short enough to fill during the warm-up.
TTL_MS = 300_000


class History(Amqp):
    name = "history"
    batches_per_s = 2

    def arguments(self) -> dict[str, object]:
        # The acknowledged messages keep this history at its size limit, and the inbox's at its age limit.
        return super().arguments() | {"x-history-ttl": TTL_MS, "x-history-max-bytes": 1_000_000}

    def declare(self, node: Node) -> None:
        super().declare(node)
        with over_amqp(self.deployment, node) as client:
            client.declare(1, INBOX, durable=True, arguments={"x-history-ttl": TTL_MS})

    def publish(self, node: Node, batches: Batches) -> None:
        with over_amqp(self.deployment, node) as client:
            for batch in batches:
                client.publish_confirmed(1, "", INBOX, *batch, delivery_mode=2)
                client.call(1, "queue.purge", queue=INBOX)
                self._replay(node)

    def _replay(self, node: Node) -> None:
        request: dict[str, Any] = {"to": self.name, "reason": "purged"}
        while True:
            try:
                status, step = http(node, "POST", f"/warren/queues/%2F/{INBOX}/history/replay", request)
            except HTTPException as error:
                raise ConnectionError("the response was cut short") from error
            assert status == 200 and not step["refused"], (status, step)
            if step["next"] is None:
                return
            request |= {"from": step["next"], "until": step["until"]}
