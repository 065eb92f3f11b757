"""The Prometheus pages: the names, types and labels of the metrics, and their deterministic values."""

import re
from collections import Counter, defaultdict
from collections.abc import Iterable
from typing import Any

from kit.metrics import parse

from .. import workload
from ..brokers import Broker
from ..difference import ABSENT, Difference, diff
from ..part import Part, Steps

FAMILIES = """
auth_attempt channel channel_exchange channel_process channel_queue channel_queue_exchange connection
connection_churn connection_coarse exchange node node_coarse node_persister queue queue_coarse queue_delivery
queue_exchange ra stream_consumer
"""
OTHER_FAMILIES = ("queue_consumer_count", "vhost_status", "exchange_names", "exchange_bindings")
# The values of these metrics depend on the machine or on timing.
VARYING = re.compile(
    r"erlang|process|memory_(?!used)|disk_space_av|_io_|raft|telemetry|_ram|capacity|utilisation|auth_attempts"
    r"|connection_(incoming|outgoing|pending)|(build|identity)_info"
)
# The values of these labels vary, so the series are summed over them.
VARYING_LABELS = {"channel", "connection"}


class Metrics(Part):
    def fixed_cases(self) -> dict[str, Steps]:
        families = [*(f"{name}_metrics" for name in FAMILIES.split()), *OTHER_FAMILIES]
        detailed = [f"/metrics/detailed?vhost={workload.VHOST}&family={family}" for family in families]
        return {"pages": ["/metrics", "/metrics/per-object", "/metrics/memory-breakdown", *detailed]}

    def observe(self, broker: Broker, steps: Steps, expected: Any) -> Any:
        """Needs a broker that has had no other clients, because counters include closed connections."""
        with workload.running(broker):
            workload.await_statistics(broker)
            pages = {path: workload.fetch(broker.metrics_port, "GET", path)[1] for path in steps}
        return {re.split("[/=]", path)[-1]: summarize(text) for path, text in pages.items()}

    def differences(self, steps: Steps, rabbitmq: Any, warren: Any) -> Iterable[Difference]:
        """Warren may add metrics and labels."""
        return (one for one in diff(rabbitmq, warren) if one.rabbitmq != ABSENT or ".values." in one.where)


def summarize(page: str) -> dict[str, Any]:
    """Series whose value is 0 or NaN count only with their label names."""
    kinds = dict(re.findall(r"^# TYPE (\w+) (\w+)", page, re.MULTILINE))
    metrics: dict[str, Any] = defaultdict(lambda: {"labels": {}, "values": Counter()})
    for name, labels, value in parse(page):
        metric = metrics[name]
        metric["type"] = kinds.get(name)
        metric["labels"] |= dict.fromkeys(labels, True)
        if value > 0 and not VARYING.search(name):
            series = ",".join(f"{key}={labels[key]}" for key in sorted(labels.keys() - VARYING_LABELS))
            metric["values"][f"{{{series}}}"] += round(value)
    return metrics


PART = Metrics()
