"""One request for each route of the HTTP API, in an order in which each one succeeds on a new node."""

import contextlib
import urllib.parse
from collections.abc import Callable, Iterator
from typing import Any

import pika
import pika.exceptions
from kit import mqtt, stomp, stream
from kit.cluster import Node
from kit.http import http
from kit.wait import eventually

FAMILIES = (
    "queue_coarse_metrics", "queue_consumer_count", "queue_metrics", "queue_delivery_metrics",
    "connection_coarse_metrics", "connection_metrics", "channel_metrics",
    "channel_exchange_metrics", "channel_queue_metrics", "exchange_metrics",
    "ra_metrics", "connection_churn_metrics", "node_coarse_metrics", "node_metrics",
    "auth_attempt_metrics", "auth_attempt_detailed_metrics", "stream_consumer_metrics",
    "vhost_status", "exchange_names", "exchange_bindings",
)  # fmt: skip
METRICS = (
    "/metrics",
    "/metrics/per-object",
    "/metrics/detailed?" + "&".join(f"family={family}" for family in FAMILIES),
)

# Links that run from the node to itself.
SHOVEL = {"src-uri": "amqp://", "src-queue": "from", "dest-uri": "amqp://", "dest-queue": "to"}
UPSTREAM = {"uri": "amqp://", "exchange": "amq.topic"}
FEDERATED = {"pattern": "^near$", "definition": {"federation-upstream": "here"}, "apply-to": "exchanges"}
LINKS: list[tuple[str, Any]] = [
    ("/queues/%2F/moving", {"durable": True}),
    ("/exchanges/%2F/near", {"type": "topic"}),
    ("/parameters/shovel/%2F/mover", {"value": SHOVEL}),
    ("/parameters/federation-upstream/%2F/here", {"value": UPSTREAM}),
    ("/policies/%2F/near", FEDERATED),
]

MAKE: list[tuple[str, Any]] = [
    ("PUT /vhosts/shop", {"description": "a second one", "tags": "a,b"}),
    ("POST /vhosts/shop/deletion/protection", None),
    ("DELETE /vhosts/shop/deletion/protection", None),
    ("POST /vhosts/shop/start/n1", None),
    ("PUT /users/anna", {"password": "secret", "tags": "management"}),
    ("PUT /users/nobody", {"password": "secret", "tags": ""}),
    ("PUT /permissions/%2F/anna", {"configure": "^a", "write": ".*", "read": ".*"}),
    ("PUT /topic-permissions/%2F/anna", {"exchange": "amq.topic", "write": "^a", "read": ".*"}),
    ("PUT /queues/%2F/letters", {"durable": True, "auto_delete": False, "arguments": {"x-max-length": 9}}),
    ("PUT /exchanges/%2F/post", {"type": "topic", "durable": True, "arguments": {}}),
    ("POST /bindings/%2F/e/post/q/letters", {"routing_key": "a.b", "arguments": {}}),
    ("POST /bindings/%2F/e/post/e/amq.fanout", {"routing_key": "a.b", "arguments": {}}),
    (
        "PUT /policies/%2F/short",
        {"pattern": "^orders", "definition": {"max-length": 70}, "priority": 3, "apply-to": "queues"},
    ),
    ("PUT /operator-policies/%2F/brief", {"pattern": "^orders", "definition": {"expires": 3_600_000}}),
    ("PUT /parameters/federation-upstream/%2F/up", {"value": {"uri": "amqp://localhost"}}),
    ("PUT /stream/super-streams/%2F/invoices", {"partitions": 2, "arguments": {"max-age": "1h"}}),
    ("PUT /global-parameters/mine", {"value": {"a": [1, 2]}}),
    ("PUT /vhost-limits/shop/max-queues", {"value": 50}),
    ("PUT /user-limits/anna/max-connections", {"value": 9}),
    ("PUT /cluster-name", {"name": "post"}),
    ("PUT /feature-flags/quorum_queue/enable", {}),
    (
        "POST /exchanges/%2F/amq.default/publish",
        {
            "routing_key": "letters",
            "payload": "a",
            "payload_encoding": "string",
            "properties": {"priority": 1},
        },
    ),
    (
        "POST /queues/%2F/letters/get",
        {"count": 1, "ackmode": "ack_requeue_true", "encoding": "auto", "truncate": 50_000},
    ),
    ("POST /queues/%2F/letters/actions", {"action": "sync"}),
    ("POST /rebalance/queues", {}),
    ("POST /definitions", {"queues": []}),
    ("POST /definitions?dry_run=true", {"queues": []}),
    ("POST /definitions?report=true", {"queues": []}),
    ("POST /warren/preview/definitions/shop", {"queues": [{"name": "previewed"}]}),
    ("PUT /warren/preview/policies/%2F/tried", {"pattern": ".*", "definition": {"max-length": 0}}),
    ("DELETE /warren/preview/operator-policies/%2F/brief", None),
    ("POST /definitions/shop", {"queues": []}),
    ("POST /warren/diff/definitions", {"queues": [{"vhost": "shop", "name": "compared"}]}),
    ("POST /warren/diff/definitions/shop?prune=true&pattern=x", {"queues": [{"name": "compared"}]}),
    ("POST /warren/apply/definitions", {"queues": []}),
    ("POST /warren/apply/definitions/shop?force=true", {"queues": []}),
    ("POST /login", b"username=guest&password=guest"),
]

HISTORY = "/queues/%2F/orders?msg_rates_age=60&msg_rates_incr=5&lengths_age=60&lengths_incr=5"

READ = [
    "/overview",
    "/whoami",
    "/cluster-name",
    "/nodes",
    "/nodes/n1",
    "/nodes/n1/memory",
    "/nodes/n1/memory/relative",
    "/version",
    "/extensions",
    "/warren/shards",
    "/warren/redundancy",
    "/warren/admitted-hosts",
    "/warren/cluster-secret",
    "/warren/upgrade",
    "/warren/problems",
    "/warren/timeline",
    "/warren/verdict",
    "/standby",
    "/warren/queues",
    "/warren/queues?page=1&page_size=2&search=o&sort=name&sort_reverse=true",
    "/warren/queues/%2F/orders/explain",
    "/warren/queues/%2F/orders/messages",
    "/warren/queues/%2F/orders/messages?from=1&count=2&search=order&truncate=4",
    "/warren/migration",
    "/warren/migration?credentials=true",
    "/vhosts",
    "/vhosts/shop",
    "/vhosts/%2F/permissions",
    "/vhosts/%2F/topic-permissions",
    "/vhosts/%2F/connections",
    "/vhosts/%2F/channels",
    "/users",
    "/users/anna",
    "/users/anna/permissions",
    "/users/guest/queues",
    "/users/anna/topic-permissions",
    "/users/without-permissions",
    "/permissions",
    "/permissions/%2F/anna",
    "/topic-permissions",
    "/topic-permissions/%2F/anna",
    "/topic-permissions/%2F/anna/amq.topic",
    "/queues",
    "/queues/detailed",
    "/queues/%2F",
    "/queues/%2F/orders",
    "/queues/%2F/letters",
    "/queues/%2F/orders/bindings",
    "/queues?page=1&page_size=2&name=o&use_regex=true&sort=name&sort_reverse=true",
    "/queues/%2F/orders?columns=name,messages",
    HISTORY,
    "/queues/quorum/%2F/orders/status",
    "/exchanges",
    "/exchanges/%2F",
    "/exchanges/%2F/post",
    "/exchanges/%2F/amq.default",
    "/exchanges/%2F/post/bindings/source",
    "/exchanges/%2F/amq.fanout/bindings/destination",
    "/bindings",
    "/bindings/%2F",
    "/bindings/%2F/e/post/q/letters",
    "/bindings/%2F/e/post/q/letters/a.b",
    "/bindings/%2F/e/post/e/amq.fanout",
    "/bindings/%2F/e/post/e/amq.fanout/a.b",
    "/policies",
    "/policies/%2F",
    "/policies/%2F/short",
    "/operator-policies",
    "/operator-policies/%2F",
    "/operator-policies/%2F/brief",
    "/parameters",
    "/parameters/federation-upstream",
    "/parameters/federation-upstream/%2F",
    "/parameters/federation-upstream/%2F/up",
    "/global-parameters",
    "/global-parameters/mine",
    "/vhost-limits",
    "/vhost-limits/shop",
    "/warren/limit-usage",
    "/warren/access",
    "/warren/access/queues/%2F/orders",
    "/warren/access/exchanges/%2F/post",
    "/user-limits",
    "/user-limits/anna",
    "/definitions",
    "/definitions/%2F",
    "/all-configuration",
    "/all-configuration/%2F",
    "/connections",
    "/connections/{connection}",
    "/connections/{connection}/channels",
    "/connections/username/guest",
    "/connections/{mqtt}",
    "/connections/{stomp}",
    "/channels",
    "/channels/{channel}",
    "/consumers",
    "/consumers/%2F",
    "/feature-flags",
    "/deprecated-features",
    "/deprecated-features/used",
    "/auth",
    "/session/methods",
    "/auth/attempts/n1",
    "/auth/attempts/n1/source",
    "/auth/hash_password/secret",
    "/shovels",
    "/shovels/%2F",
    "/shovels/vhost/%2F/mover",
    "/federation-links",
    "/federation-links/%2F",
    "/federation-links/state/down",
    "/federation-links/%2F/state/down",
    "/stream/connections",
    "/stream/consumers",
    "/stream/publishers",
    "/stream/connections/%2F",
    "/stream/consumers/%2F",
    "/stream/publishers/%2F",
    "/stream/connections/%2F/{stream}",
    "/stream/connections/%2F/{stream}/publishers",
    "/stream/connections/%2F/{stream}/consumers",
    "/stream/publishers/%2F/events",
    "/stream/consumers/%2F/events",
    "/stream/%2F/events/status",
    "/stream/%2F/events/tracking",
    "/aliveness-test/%2F",
    "/healthchecks/node",
    "/healthchecks/node/n1",
    "/health/checks/is-in-service",
    "/health/checks/below-node-connection-limit",
    "/health/checks/ready-to-serve-clients",
    "/health/checks/alarms",
    "/health/checks/local-alarms",
    "/health/checks/virtual-hosts",
    "/health/checks/node-is-quorum-critical",
    "/health/checks/node-is-mirror-sync-critical",
    "/health/checks/quorum-queues-without-elected-leaders/all-vhosts/",
    "/health/checks/reached-target-cluster-size",
    "/health/checks/metadata-store/initialized",
    "/health/checks/metadata-store/initialized/with-data",
    "/health/checks/port-listener/{port}",
    "/health/checks/protocol-listener/amqp",
    "/health/checks/protocol-listener/mqtt",
    "/health/checks/protocol-listener/stomp",
    "/health/checks/certificate-expiration/1/weeks",
]

JOB = {"routing_key": "jobs", "payload": "a", "payload_encoding": "string", "properties": {}}
SCHEDULED_JOB = JOB | {"properties": {"headers": {"x-opt-delivery-time": 2**42, "x-message-key": "a"}}}

UNMAKE: list[tuple[str, Any]] = [
    ("POST /warren/route", {"vhost": "/", "exchange": "post", "routing_key": "a.b", "headers": {}}),
    ("POST /warren/matches/%2F", {"pattern": "^o", "apply-to": "queues"}),
    ("DELETE /warren/preview/queues/%2F/orders/messages/{position}", None),
    ("DELETE /warren/queues/%2F/orders/messages/{position}", None),
    (
        "POST /warren/preview/queues/%2F/orders/move",
        {"to": {"exchange": "", "routing_key": "letters"}, "copy": True},
    ),
    ("POST /warren/queues/%2F/orders/move", {"to": {"exchange": "", "routing_key": "letters"}, "copy": True}),
    ("PUT /queues/%2F/jobs", {"durable": True, "arguments": {"x-group-by": "routing-key"}}),
    ("POST /exchanges/%2F/amq.default/publish", JOB),
    ("POST /exchanges/%2F/amq.default/publish", SCHEDULED_JOB),
    ("PUT /queues/%2F/jobs/pause", None),
    ("PUT /queues/%2F/jobs/groups/pause", {"key": "jobs"}),
    ("PUT /warren/preview/queues/%2F/jobs/groups/limits", {"key": "jobs", "max_length": 0}),
    ("PUT /queues/%2F/jobs/groups/limits", {"key": "jobs", "concurrency": 2, "rate": 0.5, "max_length": 9}),
    ("GET /queues/%2F/jobs", None),
    ("GET /queues/%2F/jobs/groups", None),
    ("GET /queues/%2F/jobs/scheduled", None),
    ("POST /queues/%2F/jobs/scheduled/{scheduled}/deliver", None),
    ("DELETE /warren/preview/queues/%2F/jobs/scheduled/{scheduled}", None),
    ("DELETE /queues/%2F/jobs/scheduled/{scheduled}", None),
    ("POST /warren/preview/queues/%2F/jobs/groups/purge", {"key": "jobs"}),
    ("POST /queues/%2F/jobs/groups/purge", {"key": "jobs"}),
    ("PUT /queues/%2F/jobs/groups/resume", {"key_base64": "am9icw=="}),
    ("PUT /queues/%2F/jobs/resume", None),
    ("PUT /queues/%2F/kept", {"durable": True, "arguments": {"x-history-ttl": 600_000}}),
    ("POST /warren/preview/queues/%2F/kept/alter", {"set": {"x-max-length": 9}}),
    ("POST /warren/queues/%2F/kept/alter", {"set": {"x-max-length": 9}}),
    ("POST /exchanges/%2F/amq.default/publish", JOB | {"routing_key": "kept"}),
    ("DELETE /queues/%2F/kept/contents", None),
    ("GET /warren/queues/%2F/kept/history", None),
    ("GET /warren/queues/%2F/kept/history/summary", None),
    (
        "POST /warren/preview/queues/%2F/kept/history/replay",
        {"reason": ["purged"], "since": "1h", "to": "kept"},
    ),
    ("POST /warren/queues/%2F/kept/history/replay", {"reason": ["purged"], "since": "1h", "to": "kept"}),
    ("POST /warren/find/%2F", {"search": "KEPT", "ignore_case": True}),
    ("DELETE /warren/preview/queues/%2F/kept/history", None),
    ("DELETE /warren/queues/%2F/kept/history", None),
    ("DELETE /queues/%2F/kept", None),
    ("GET /warren/parked", None),
    ("GET /warren/parked/%2F", None),
    ("GET /warren/deleted-queues", None),
    ("GET /warren/deleted-queues/%2F", None),
    ("POST /warren/preview/queues/%2F/kept/undelete", {}),
    ("POST /warren/queues/%2F/kept/undelete", {}),
    ("POST /warren/backups", None),
    ("GET /warren/backups/{backup}/catalogue", None),
    ("GET /warren/backups/{backup}/1/1", None),
    ("DELETE /warren/backups/{backup}", None),
    ("POST /warren/migration", {"mode": "finishing"}),
    ("DELETE /warren/migration", None),
    ("PUT /warren/migration", {"uri": "amqp://127.77.0.1:1", "queues": []}),
    ("DELETE /federation-links/vhost/%2F/{link}/n1/restart", None),
    ("DELETE /shovels/vhost/%2F/mover/restart", None),
    ("DELETE /warren/preview/shovels/vhost/%2F/mover", None),
    ("DELETE /shovels/vhost/%2F/mover", None),
    ("POST /queues/quorum/%2F/orders/replicas/add", {"node": "n1"}),
    ("PUT /warren/preview/queues/%2F/orders/replicas", {"count": 4}),
    ("PUT /warren/queues/%2F/orders/replicas", {"count": 3}),
    ("POST /queues/quorum/replicas/on/n1/grow", {"strategy": "all"}),
    ("DELETE /queues/%2F/letters/contents", None),
    ("DELETE /warren/preview/bindings/%2F/e/post/q/letters/a.b", None),
    ("DELETE /bindings/%2F/e/post/q/letters/a.b", None),
    ("DELETE /warren/preview/bindings/%2F/e/post/e/amq.fanout/a.b", None),
    ("DELETE /bindings/%2F/e/post/e/amq.fanout/a.b", None),
    ("DELETE /warren/preview/queues/%2F/letters", None),
    ("DELETE /queues/%2F/letters", None),
    ("DELETE /warren/preview/exchanges/%2F/post", None),
    ("DELETE /exchanges/%2F/post", None),
    ("DELETE /policies/%2F/short", None),
    ("DELETE /operator-policies/%2F/brief", None),
    ("DELETE /warren/preview/parameters/federation-upstream/%2F/up", None),
    ("DELETE /parameters/federation-upstream/%2F/up", None),
    ("DELETE /warren/preview/global-parameters/mine", None),
    ("DELETE /global-parameters/mine", None),
    ("DELETE /warren/preview/vhost-limits/shop/max-queues", None),
    ("DELETE /vhost-limits/shop/max-queues", None),
    ("DELETE /warren/preview/user-limits/anna/max-connections", None),
    ("DELETE /user-limits/anna/max-connections", None),
    ("DELETE /warren/preview/topic-permissions/%2F/anna", None),
    ("DELETE /topic-permissions/%2F/anna", None),
    ("DELETE /warren/preview/permissions/%2F/anna", None),
    ("DELETE /permissions/%2F/anna", None),
    ("POST /warren/users/anna/rotate-password", {"password": "rotated", "keep_old_ms": 3_600_000}),
    ("GET /warren/old-passwords", None),
    ("DELETE /warren/preview/users/anna", None),
    ("DELETE /users/anna", None),
    ("POST /users/bulk-delete", {"users": ["nobody"]}),
    ("DELETE /warren/preview/vhosts/shop", None),
    ("DELETE /vhosts/shop", None),
    ("DELETE /auth/attempts/n1", None),
    ("DELETE /reset", None),
    ("DELETE /reset/n1", None),
    ("DELETE /login", None),
    ("DELETE /stream/connections/%2F/{stream}", None),
    ("DELETE /connections/{connection}", None),
    ("DELETE /connections/username/guest", None),
    ("PUT /warren/upgrade/hold", None),
    ("DELETE /warren/preview/upgrade/hold", None),
    ("DELETE /warren/upgrade/hold", None),
    ("PUT /warren/shards", {"count": 17}),
    ("PUT /warren/preview/shards/replicas", {"count": 5}),
    ("PUT /warren/shards/replicas", {"count": 3}),
    ("POST /warren/preview/shards/1/recover", None),
    ("PUT /warren/admitted-hosts/four.example", None),
    ("DELETE /warren/preview/admitted-hosts/four.example", None),
    ("DELETE /warren/admitted-hosts/four.example", None),
    ("POST /warren/nodes/n1/drain", None),
    ("POST /warren/nodes/n1/maintenance", None),
    ("POST /warren/nodes/n1/undrain", None),
    ("POST /warren/nodes/n1/remove", None),
    ("POST /warren/nodes/n1/replace", None),
]

REQUESTS = MAKE + [(f"GET {path}", None) for path in READ] + UNMAKE

# What later paths need of an answer.
LEARNED: dict[str, tuple[str, Callable[[Any], Any]]] = {
    "GET /federation-links": ("link", lambda links: links[0]["id"]),
    "GET /warren/queues/%2F/orders/messages": ("position", lambda page: page["messages"][-1]["position"]),
    "GET /queues/%2F/jobs/scheduled": ("scheduled", lambda page: page["messages"][0]["position"]),
    "POST /warren/backups": ("backup", lambda begun: begun["id"]),
}


def answers(node: Node) -> Iterator[tuple[str, int, Any]]:
    """Each request with the status and the JSON of its answer."""
    # The node takes its next sample sooner if a client has asked for statistics.
    http(node, "GET", "/overview")
    with busy(node) as places:
        eventually(lambda: has_samples(node), "the node has sampled the queue")
        for request, body in REQUESTS:
            method, path = request.format(**places).split(" ", 1)
            status, answer = http(node, method, path, body)
            yield request, status, answer
            if request in LEARNED:
                place, find = LEARNED[request]
                places[place] = str(find(answer))


def has_samples(node: Node) -> bool:
    """Whether the history of the queue has samples. They stay once the first has been taken."""
    return bool(http(node, "GET", HISTORY)[1]["messages_details"]["samples"])


@contextlib.contextmanager
def busy(node: Node) -> Iterator[dict[str, str]]:
    """A client of each protocol, and links that run; gives what stands for them in paths."""
    with client(node) as places, mqtt.Client(("127.0.0.1", node.mqtt_port), client_id="m") as meter:
        meter.open().subscribe("m", qos=1)
        meter.store("m", b"21.5")
        speaker = stomp.Client.tcp(node.stomp_port).login()
        speaker.subscribe("1", "/queue/s")
        speaker.publish("/queue/s", b"x")
        streamer = stream.Connection(("127.0.0.1", node.stream_port)).login()
        streamer.publisher(streamer.create("events"), "writer").store(b"x")
        streamer.subscribe("events").take(1)
        streamer.store_offset("reader", "events", 0)
        streamer.query_offset("reader", "events")
        for one in http(node, "GET", "/connections")[1]:
            places[one["protocol"].split(" ")[0].lower()] = urllib.parse.quote(one["name"], "")
        start_links(node)
        yield places
        speaker.abort()
        streamer.abort()


def start_links(node: Node) -> None:
    here = f"amqp://guest:guest@127.0.0.1:{node.amqp_port}"
    migration = {"uri": here, "queues": [{"vhost": "/", "name": "moving"}]}
    for path, body in [*LINKS, ("/warren/migration", migration)]:
        status, answer = http(node, "PUT", path, body)
        assert status == 201, (path, answer)

    def links() -> list[dict[str, Any]]:
        moving = http(node, "GET", "/warren/migration")[1]["links"]
        return http(node, "GET", "/shovels")[1] + http(node, "GET", "/federation-links")[1] + moving

    eventually(
        lambda: all(one.get("state", one.get("status")) == "running" for one in links()), "the links run"
    )


@contextlib.contextmanager
def client(node: Node) -> Iterator[dict[str, str]]:
    """A connection that has done everything that is counted; gives what stands for it in paths."""
    connection = pika.BlockingConnection(pika.ConnectionParameters(*node.address, heartbeat=0))
    channel = connection.channel()
    channel.confirm_delivery()
    channel.basic_qos(prefetch_count=5)
    channel.queue_declare("orders", durable=True, arguments={"x-queue-type": "quorum"})
    channel.queue_bind("orders", "amq.topic", "a.*")
    for _ in range(20):
        channel.basic_publish("amq.topic", "a.b", b"an order", pika.BasicProperties(delivery_mode=2))
    channel.basic_ack(channel.basic_get("orders")[0].delivery_tag)
    channel.basic_nack(channel.basic_get("orders")[0].delivery_tag, requeue=True)
    channel.basic_get("orders", auto_ack=True)
    received: list[int] = []
    channel.basic_consume("orders", lambda _channel, method, *_: received.append(method.delivery_tag))
    while len(received) < 5:
        connection.process_data_events(time_limit=1)
    channel.basic_ack(received[0])
    listed = eventually(lambda: http(node, "GET", "/channels")[1], "the channel is listed")[0]
    yield {
        "connection": urllib.parse.quote(listed["connection_details"]["name"], ""),
        "channel": urllib.parse.quote(listed["name"], ""),
        "port": str(node.amqp_port),
    }
    with contextlib.suppress(pika.exceptions.AMQPError):  # one of the requests closes it
        connection.close()
