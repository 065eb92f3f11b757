"""The requests of each case. A word in braces stands for a name that differs between the brokers."""

from typing import Any

from ..workload import FULL_ACCESS, POLICY, QUEUES

HEALTH_CHECKS = """
alarms local-alarms below-node-connection-limit certificate-expiration/1/weeks certificate-expiration/1/eons
is-in-service metadata-store/initialized metadata-store/initialized/with-data node-is-quorum-critical
port-listener/{port} port-listener/1 protocol-listener/amqp,mqtt protocol-listener/absent virtual-hosts
reached-target-cluster-size ready-to-serve-clients quorum-queues-without-elected-leaders/all-vhosts/
quorum-queues-without-elected-leaders/all-vhosts/pattern/q quorum-queues-without-elected-leaders/vhost/depot/
quorum-queues-without-elected-leaders/vhost/depot/pattern/q
"""
OBJECTS = """
/overview /version /whoami /cluster-name /nodes /nodes/{node} /nodes/{node}/memory
/nodes/{node}/memory/relative /healthchecks/node /healthchecks/node/{node} /auth/hash_password/x
/vhosts /vhosts/depot /vhosts/depot/permissions /vhosts/depot/topic-permissions /vhosts/depot/connections
/vhosts/depot/channels /vhost-limits /vhost-limits/depot /user-limits /user-limits/owner
/users /users/owner /users/without-permissions /users/owner/permissions /users/owner/topic-permissions
/users/owner/queues?columns=vhost,name /users/guest/queues?columns=vhost,name /permissions
/permissions/depot/owner /topic-permissions /topic-permissions/depot/owner
/topic-permissions/depot/owner/parcels /policies /policies/depot /policies/depot/limit /operator-policies
/operator-policies/depot /operator-policies/depot/limit /global-parameters/colour /parameters
/connections /connections/{amqp091} /connections/{amqp091}/channels /connections/{amqp091}/sessions
/connections/{amqp10}/sessions /connections/username/owner /channels /channels/{amqp091}%20(1) /consumers
/consumers/depot /exchanges/depot /exchanges/depot/parcels /exchanges/depot/amq.default
/exchanges/depot?page=1&name=parc /exchanges/depot/parcels/bindings/source
/exchanges/depot/parcels/bindings/destination /bindings /bindings/depot /bindings/depot/e/parcels/q/classic
/bindings/depot/e/parcels/q/classic/all /queues /queues/detailed /queues/depot /queues/depot/private
/queues/depot/classic/bindings /queues/quorum/depot/quorum/status /queues?page=2&page_size=3&columns=name
/queues?page=99 /queues/depot?columns=name,message_stats.publish /queues/depot?disable_stats=true
/queues/depot/classic?lengths_age=60&lengths_incr=5&msg_rates_age=60&msg_rates_incr=5
/stream/connections /stream/connections/depot /stream/connections/depot/{stream}
/stream/connections/depot/{stream}/consumers /stream/connections/depot/{stream}/publishers /stream/consumers
/stream/consumers/depot /stream/publishers /stream/publishers/depot /stream/publishers/depot/stream
/stream/depot/stream/tracking /exchanges/%2F?columns=name /definitions/depot
"""
# These bodies describe the product or its history, so only their fields and types are compared.
SHAPES = """
/definitions /all-configuration /exchanges /global-parameters /feature-flags /deprecated-features
/auth/attempts/{node}
"""
STATUSES = """
/auth/attempts/{node}/source /deprecated-features/used /extensions /config/effective /aliveness-test/depot
/nodes/{node}/memory/ets /nodes/{node}/memory/ets/relative /top/{node} /top/ets/{node} /traces /traces/depot
/trace-files
"""
MISSING = """
/absent /nodes/absent /vhosts/absent /vhosts/absent/connections /vhost-limits/absent /users/absent
/users/absent/permissions /users/absent/queues /user-limits/absent /permissions/depot/absent
/topic-permissions/depot/absent /topic-permissions/depot/owner/absent /policies/absent /policies/depot/absent
/global-parameters/absent /parameters/shovel/depot/absent /connections/absent /connections/absent/sessions
/connections/username/absent /channels/absent /consumers/absent /exchanges/absent /exchanges/depot/absent
/exchanges/depot/absent/bindings/source /exchanges/depot/absent/bindings/destination /bindings/absent
/bindings/depot/e/parcels/q/absent /bindings/depot/e/parcels/q/classic/absent /queues/absent
/queues/depot/absent /queues/depot/absent/bindings /queues/quorum/depot/absent/status /definitions/absent
/stream/connections/depot/absent /stream/publishers/depot/absent /shovels/vhost/depot/absent
"""
LINKS = """
/shovels /shovels/depot /shovels/vhost/depot/mover /federation-links /federation-links/depot
/federation-links/state/down/ /federation-links/depot/state/down /parameters/shovel /parameters/shovel/depot
/parameters/federation-upstream/depot/far
"""
MESSAGE = {"routing_key": "all", "payload": "x", "payload_encoding": "string", "properties": {"type": "t"}}
CREATED: dict[str, Any] = {
    "/vhosts/new": {"default_queue_type": "quorum"},
    "/users/new": {"password": "new", "tags": ["monitoring"]},
    "/permissions/new/new": FULL_ACCESS,
    "/topic-permissions/new/new": {"exchange": "amq.topic", "write": "a", "read": "b"},
    "/exchanges/depot/new": {"type": "fanout"},
    "/queues/depot/new": {"durable": True},
    "/policies/depot/new": POLICY,
    "/operator-policies/depot/new": POLICY,
    "/parameters/federation-upstream/depot/new": {"value": {"uri": "amqp:///depot"}},
    "/global-parameters/new": {"value": {"a": [1]}},
    "/vhost-limits/new/max-connections": {"value": 5},
    "/user-limits/new/max-connections": {"value": 5},
}
ACTIONS: dict[str, Any] = {
    "PUT /topic-permissions/depot/owner": {"exchange": "amq.topic", "write": "a", "read": "b"},
    "PUT /queues/absent/new": {},
    "PUT /queues/depot/quorum": {"durable": True},
    "PUT /exchanges/depot/invalid": {"type": "absent"},
    "PUT /policies/depot/invalid": {"pattern": "x"},
    "PUT /users/invalid": {},
    "PUT /permissions/depot/absent": FULL_ACCESS,
    "PUT /cluster-name": {"name": "compared"},
    "PUT /feature-flags/quorum_queue/enable": {},
    "PUT /stream/super-streams/depot/super": {"partitions": 2},
    "POST /login": "username=guest&password=guest",
    "POST /definitions": {"queues": []},
    "POST /definitions/depot": {"queues": []},
    "POST /bindings/depot/e/new/q/new": {"routing_key": "all"},
    "POST /bindings/depot/e/new/e/amq.fanout": {"routing_key": "all"},
    "POST /bindings/depot/e/new/q/absent": {},
    "POST /exchanges/depot/new/publish": MESSAGE,
    "POST /exchanges/depot/amq.direct/publish": MESSAGE,
    "POST /exchanges/depot/absent/publish": MESSAGE,
    "POST /queues/depot/new/get": {"count": 1, "ackmode": "ack_requeue_false", "encoding": "auto"},
    "POST /queues/depot/new/actions": {"action": "sync"},
    "POST /queues/quorum/depot/quorum/replicas/add": {"node": "{node}"},
    "POST /rebalance/queues": {},
    "POST /users/bulk-delete": {"users": ["absent"]},
    "POST /vhosts/new/start/{node}": {},
    "POST /vhosts/new/deletion/protection": {},
    "DELETE /vhosts/new?while=protected": None,
}
DELETED = """
/vhosts/new/deletion/protection /queues/depot/graveyard?if-empty=true /queues/depot/graveyard/contents
/queues/depot/absent/contents /exchanges/depot/new?if-unused=true /bindings/depot/e/new/q/new/all
/topic-permissions/depot/owner/absent /topic-permissions/depot/owner/amq.topic /vhost-limits/new/absent
/user-limits/new/absent /auth/attempts/{node} /reset /reset/{node} /connections/absent
/connections/username/absent /login
"""


def reads(paths: str, compared: str = "values") -> list[Any]:
    return [("GET " + path, None, compared) for path in paths.split()]


def cases() -> dict[str, list[Any]]:
    """Each step has a request, its body, and the part of the response that is compared."""
    checks = " ".join(f"/health/checks/{check}" for check in HEALTH_CHECKS.split())
    queues = " ".join(f"/queues/depot/{queue}" for queue in QUEUES)
    changes = {f"PUT {path}": body for path, body in CREATED.items()} | ACTIONS
    changes |= {f"DELETE {path}": None for path in [*DELETED.split(), *reversed(CREATED)]}
    return {
        "reads": reads(f"{OBJECTS} {queues} {checks} {MISSING}")
        + reads(SHAPES, "types")
        + reads(STATUSES, "status"),
        "changes": [(request, body, "values") for request, body in changes.items()],
        "links": [*reads(LINKS), ("DELETE /shovels/vhost/depot/mover/restart", None, "status")],
    }
