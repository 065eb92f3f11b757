"""The HTTP API. A path is `REQUEST.USER.status`, or `REQUEST.body.FIELD` for an administrator."""

from functools import partial

from . import Accepted, Match

ABSENT = r"\(absent\)"
ANYBODY = r"\w+"
NOT_MONITORING = "stranger|owner|planner"
CLIENTS = "/(connections|channels|vhosts/depot/(connections|channels)|stream/connections).*"
CONSUMERS = "/(consumers|queues/depot/).*"
QUEUES = "/queues.*"
entry = partial(Accepted, "HTTP API")


def status(request: str, users: str, rabbitmq: int | str, warren: int | str) -> Match:
    return Match(rf"({request})\.({users})\.status", str(rabbitmq), str(warren))


def field(path: str, names: str, rabbitmq: str = ".*", warren: str = ABSENT) -> Match:
    """Matches the named fields at any depth. By default, Warren lacks them."""
    return Match(rf"GET ({path})\.(body|watcher\.sees)\.(.*\.)?({'|'.join(names.split())})", rabbitmq, warren)


ACCEPTED = [
    entry(
        "The routes of the `top` and `tracing` plugins, and `/nodes/NODE/memory/ets`, return 404.",
        "`top` and `ets` describe the Erlang VM. To trace messages, consume from `amq.rabbitmq.trace`.",
        status(
            "GET /(top/.*|traces(/depot)?|trace-files|nodes/{node}/memory/ets.*)", ANYBODY, "200|401", 404
        ),
    ).notable(),
    entry(
        "`/config/effective` returns Warren's settings as TOML, with secrets masked.",
        "RabbitMQ returns its Erlang application environment.",
    ),
    entry(
        "A request for a vhost in which the user has no permissions gets 401 instead of 404. A request for "
        "another user's connection or channel gets 404 or an empty list instead of 401.",
        "Both brokers withhold the object. Programs written for earlier releases expect these statuses.",
        status(r"\w+ /.*/depot\b.*", "stranger|watcher", 404, 401),
        status("GET /exchanges/%2F.*", f"{NOT_MONITORING}|watcher", 404, 401),
        status("GET /(connections|channels)/{amqp.*", NOT_MONITORING, 401, 404),
        status(r"GET /connections/username/\w+", NOT_MONITORING, 401, 200),
    ).notable(),
    entry(
        "A user with permissions in a vhost can get that vhost, and a policymaker can get one of its "
        "operator policies. `/healthchecks/node` needs no login, and the check for leaderless queues needs "
        "no vhost permissions.",
        "The same users can list these objects, and the checks name no queues.",
        status("GET /vhosts/depot", "owner|planner", 401, 200),
        status("GET /vhosts/absent", f"{NOT_MONITORING}|watcher", 401, 404),
        status("GET /operator-policies/depot/limit", "planner", 401, 200),
        status("GET /healthchecks/node", "anonymous", 401, 200),
        status("GET /health/checks/quorum-queues-without-elected-leaders/vhost/.*", "stranger", 404, 200),
    ),
    entry(
        "A missing connection or channel, the definitions of a missing vhost, and the topic permissions for "
        "an exchange without any return 404. Deleting an unknown kind of limit returns 400. A user's first "
        "topic permission for an exchange returns 201.",
        "RabbitMQ returns 500, 400, another exchange's permissions, or 204, unlike for other objects.",
        status(r"\w+ /(connections|channels|stream/connections/depot)/absent.*", ANYBODY, 500, "404|401"),
        status("GET /definitions/absent", "guest", 400, 404),
        status("GET /topic-permissions/depot/owner/absent", "guest", 200, 404),
        status("DELETE /(vhost|user)-limits/new/absent", "guest|again", 204, 400),
        status("PUT /topic-permissions/depot/owner", "guest", 204, 201),
    ),
    entry(
        "RabbitMQ's routes that change a queue's replicas are refused (405); use "
        "[a policy or the commands](../changes/replicas.md#more-copies-for-a-queue). "
        "A queue's `sync` action succeeds without effect.",
        "Replicas belong to shards, which the cluster places and keeps synchronized.",
        status("POST /queues/quorum/depot/quorum/replicas/add", "guest", 204, 405),
        status("POST /queues/depot/new/actions", "owner|planner|guest", "400|401", 204),
    ).notable(),
    entry(
        "Nodes, listeners, connections, channels and queues lack fields such as `context_switches`, "
        "`mnesia_*`, `io_seek_*`, `db_dir`, `garbage_collection`, `storage_version` and the contents of "
        "`socket_opts`.",
        "They describe the Erlang VM, or RabbitMQ's storage and UI.",
        field(
            "/nodes.*",
            r"(context_switches|io_seek|io_reopen|io_(read|write)_avg|mnesia|msg_store|queue_index)\w* "
            "db_dir io_sync_avg_time_details proc_used_details ra_open_file_metrics metrics_gc_queue_length",
        ),
        field("/nodes.*|/overview", r"internal_purpose require_definition_json_extension socket_opts\.\w+"),
        field("/overview", "socket_opts", r"\[\]", "{}"),
        field(CLIENTS, "garbage_collection reductions reductions_details cached_segments"),
        field(QUEUES, "internal_owner storage_version open_files"),
        field("/federation-links.*", "local_channel"),
        field("/stream/depot/stream/tracking", r"writers\.<.*"),
    ).notable(),
    entry(
        "Quorum queues lack `publishers`, `messages_by_priority`, `messages_active_priorities`, "
        "`messages_ready_returned` and `message_bytes_dlx`. Streams lack `segments`, `readers` and "
        "`first_timestamp`. Lists of queues lack the tags of single active and exclusive consumers.",
        "Listings do not collect them. See `/stream/VHOST/NAME/status`, and the route of the single queue.",
        field(
            QUEUES,
            "publishers messages_by_priority messages_active_priorities messages_ready_returned "
            "message_bytes_dlx segments readers first_timestamp",
        ),
        field(r"/queues(/detailed|/depot(\?.*)?)?", "(single_active|exclusive)_consumer_tag"),
    ).notable(),
    entry(
        "`idle_since` is absent for a channel without messages, and for an empty queue without counters.",
        "An unused queue has no state on its leader.",
        field(QUEUES, r"\[mqtt-subscription-scannerqos1\]\.idle_since"),
        field(CLIENTS, r"\[{stomp}.\(1\)\]\.idle_since"),
    ),
    entry(
        "`arguments` lacks `x-queue-type` if a classic queue was declared without it.",
        "Tools that compare a queue with its declaration see no change.",
        field(f"{QUEUES}|/definitions/depot", r"arguments\.x-queue-type", "classic"),
    ).notable(),
    entry(
        "A quorum queue's `message_bytes*` count only bodies, `consumers` excludes clients of `basic.get`, "
        "and `single_active_consumer_tag` is set only with that feature.",
        "The fields mean the same for all queue types.",
        Match(
            r"GET /queues.*(patient|quorum|strict).*\.message_bytes\w*",
            r"\d+",
            r"\d+",
            when=lambda one: one.rabbitmq * 6 == one.warren * 17,
        ),
        Match(r"GET /queues.*patient.*\.consumers", "1", "0"),
        field("/queues/depot/(quorum|patient)", "single_active_consumer_tag", warren="null"),
    ),
    entry(
        "A stream's `publish` count includes the stream protocol. A channel's `messages_unacknowledged` "
        "includes acks that are not committed yet.",
        "The counts agree with the queue's.",
        Match(r"GET /queues.*stream.*\.message_stats\.publish", "8", "9"),
        field(CLIENTS, r"\[{amqp091}.\(2\)\]\.messages_unacknowledged", "0", "1"),
    ),
    entry(
        "AMQP 1.0 sessions are also listed as channels, and a consumer's tag is its link's name. Links do "
        "not list their `filter`. `frame_max` is the server's limit. STOMP connections have the type "
        "`network`.",
        "All protocols share one model of connections, channels and consumers.",
        field(CLIENTS, r"\[{amqp10}.\(1\)\]", ABSENT, ".*"),
        field("/overview", r"object_totals\.channels", "3", "4"),
        field(CONSUMERS, r"\[1\]"),
        field(CONSUMERS, r"\[out\]", ABSENT, ".*"),
        field("/connections/{amqp10}/sessions", "filter"),
        field(CLIENTS, r"\[{amqp10}\]\.frame_max", "4294967295", "131072"),
        field(CLIENTS, r"\[{stomp}\]\.type", "direct", "network"),
    ),
    entry(
        "`consumer_timeout` is 0 on streams, and on classic queues that set none. A queue without a delivery "
        "limit is `unlimited` even with `disable_stats`.",
        "These are the values in effect. RabbitMQ shows its default timeout, and -1.",
        field(
            f"{CONSUMERS}|/channels/.*",
            r"\[(stream\.subid-0|classic|T_1|mqtt)\]\.consumer_timeout",
            "1800000",
            "0",
        ),
        field(r"/queues/depot\?disable_stats=true", "delivery_limit", "-1", "unlimited"),
    ),
    entry(
        "A missing queue has no bindings.",
        "RabbitMQ lists a default binding that does not exist.",
        Match(r"GET /queues/depot/absent/bindings\.(body|\w+\.sees\..*)", warren=rf"\[\]|{ABSENT}"),
    ),
    entry(
        "There is no `amq.rabbitmq.log` exchange.",
        "Warren does not publish its log as messages.",
        field("/exchanges/%2F.*", r"\[amq\.rabbitmq\.log\]"),
        field("/overview", r"object_totals\.exchanges", "17", "16"),
    ).notable(),
    entry(
        "The queue of an MQTT session that ends with its connection is not `durable`, and definitions omit "
        "its bindings.",
        "The queue is exclusive, so it does not survive a restart on either broker.",
        field(QUEUES, r"\[mqtt-subscription-scannerqos1\]\.durable", "true", "false"),
        field(
            "/definitions.*|/all-configuration",
            r"\[amq\.topic.mqtt-.*\] x-binding-key x-mqtt-subscription-opts",
        ),
    ),
    entry(
        "The consumer of an MQTT session is `exclusive`.",
        "No other client may take the session's messages.",
        field("/consumers.*", r"\[mqtt\]\.exclusive", "false", "true"),
    ),
    entry(
        "A binding's `properties_key` has another hash of its arguments.",
        "The key is opaque, and clients take it from a listing.",
        field("/bindings.*", "properties_key", "scans~.+", "scans~.+"),
    ),
    entry(
        "An exchange's `user_who_performed_action` and the default vhost's `description` are empty.",
        "They are not stored. The audit log records who declared an exchange.",
        field("/exchanges.*", "user_who_performed_action", "guest", ""),
        field("/vhosts", "description", "Default virtual host", ""),
    ),
    entry(
        "The TLS fields of a plain connection are always null, and `columns` never turns an object into "
        "`[]`.",
        "RabbitMQ uses null in lists and an empty string elsewhere.",
        field(CLIENTS, r"(ssl|peer_cert)_\w+", "", "null"),
        field(r"/queues/depot\?columns=.*", "message_stats", r"\[\]", '{"publish": 0}'),
    ),
]
