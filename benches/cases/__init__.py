"""The table of cases, by group, in the order in which they run."""

from . import (
    backlogs,
    capacity,
    definitions,
    everyday,
    features,
    message_groups,
    million_queues,
    neighbours,
    operations,
    protocols,
    queues,
    repair,
    sizing,
    standby,
    streams,
)

GROUPS = {
    "operations": operations.CASES,
    "queues": queues.CASES,
    "cluster-sizes": queues.CLUSTER_SIZES,
    "patterns": everyday.PATTERNS,
    "growth": everyday.GROWTH,
    "deployments": everyday.DEPLOYMENTS,
    "protocols": protocols.CASES,
    "capacity": capacity.CASES,
    "sizing": sizing.CASES,
    "definitions": definitions.CASES,
    "features": features.CASES,
    "message-groups": message_groups.CASES,
    "million-queues": million_queues.CASES,
    "neighbours": neighbours.CASES,
    "repair": repair.CASES,
    "backlogs": backlogs.CASES,
    # The disk is slower for some time after their writes.
    "streams": streams.CASES,
    # These move the process to a network namespace of its own.
    "standby": standby.CASES,
}
