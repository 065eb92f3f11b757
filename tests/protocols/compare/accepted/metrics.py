"""Differences in the metrics. A path is `PAGE.METRIC`, then `.type`, `.labels.NAME` or `.values.{SERIES}`."""

from functools import partial

from . import Accepted, Match

ABSENT = r"\(absent\)"
entry = partial(Accepted, "Metrics")


def metric(
    names: str, part: str = "", rabbitmq: object = ".*", warren: object = ABSENT, page: str = r"[\w-]+"
) -> Match:
    """By default, Warren lacks the whole metric."""
    return Match(
        rf"({page})\.(rabbitmq_(detailed_)?)?({'|'.join(names.split())}){part}", str(rabbitmq), str(warren)
    )


def value(names: str, series: str, rabbitmq: object, warren: object, page: str = r"[\w-]+") -> Match:
    return metric(names, rf"\.values\.\{{({series})\}}", rabbitmq, warren, page)


QUEUE_BYTES = r"queue_messages_(\w+_)?bytes"
UNROUTABLE = r"channel_messages_unroutable_\w+"
SIZES = r"message_size_bytes_\w+"
RAFT_INDEXES = "term|snapshot_index|last_applied|commit_index|last_written_index|commit_latency_seconds"

ACCEPTED = [
    entry(
        "There are no metrics for the Erlang VM, its memory categories, reductions, scrapes, RabbitMQ's "
        "message store and queue index, or a queue's own disk operations and segments.",
        "Warren has no such components. Queues share one log, which `rabbitmq_io_*` and `warren_log_*` "
        "describe.",
        metric(r"erlang_(?!uptime)\w+ \w+_process_reductions_total telemetry_scrape_\w+"),
        metric(r"memory_\w+", page="memory-breakdown"),
        metric(r"(io_seek|io_reopen|io_(read|write)_time|schema_db|msg_store|queue_index|queue_disk)_\w+"),
        metric("stream_segments queue_messages_unacked_ram"),
    ).notable(),
    entry(
        "Raft metrics have the label `shard` instead of `queue`, `vhost`, `module` and `ra_system`, and are "
        "gauges. Only terms, indexes, commit latency and the log's totals exist.",
        "A Raft group holds many queues. The other counters describe RabbitMQ's Raft library.",
        metric(rf"raft_(?!({RAFT_INDEXES})$)\w+"),
        metric(r"raft_\w+", r"\.labels\.(queue|vhost|module|ra_system)"),
        metric(r"raft_\w+", r"\.type", "counter", "gauge"),
    ).notable(),
    entry(
        "`rabbitmq_global_stream_error_*` do not exist.",
        "Refused stream requests are logged with their cause.",
        metric(r"global_stream_error_\w+"),
    ),
    entry(
        "The global counts list STOMP under its own protocol, such as `stomp12`, instead of `amqp091`.",
        "STOMP does not go through an AMQP 0-9-1 channel.",
        value("global_consumers", "protocol=amqp091", 3, 2),
        value("global_consumers", "protocol=stomp12", ABSENT, 1),
    ).notable(),
    entry(
        "`rabbitmq_unreachable_cluster_peers_count` is untyped.",
        "`promtool check metrics` rejects a gauge whose name ends with `_count`.",
        metric("unreachable_cluster_peers_count", r"\.type", "gauge", "untyped"),
    ),
    entry(
        "A publisher counts from its first routed message, and a transaction's messages and acks from its "
        "commit. Stream protocol messages also count as routed, and in the size histogram.",
        "Messages of all protocols are counted when they are routed.",
        value("channel_messages_unacked", "", 6, 7),
        value("global_publishers", "protocol=amqp091", 2, 1),
        value("global_publishers", "protocol=amqp10", 1, ABSENT),
        value(
            f"global_messages_received(_confirm)?_total {SIZES}",
            "(le=.*,)?protocol=amqp091",
            "11|59",
            "10|48",
        ),
        value(f"global_messages_routed_total {SIZES}", "(le=.*,)?protocol=stream", ABSENT, "1|15"),
    ),
    entry(
        "`rabbitmq_queue_messages_published_total` has only the labels `vhost` and `queue`, and includes "
        "dead letters and the stream protocol. `rabbitmq_queue_exchange_messages_published_total` does not "
        "exist.",
        "The queue counts its messages. A counter for each pair of exchange and queue would slow down "
        "fanouts.",
        metric("queue_exchange_messages_published_total"),
        metric("queue_messages_published_total", r"\.labels\.(channel|exchange|\w+_vhost)"),
        value("queue_messages_published_total", "exchange=parcels,.*", 8, ABSENT),
        value("queue_messages_published_total", r"queue=\w+,vhost=depot", ABSENT, "3|8|9"),
        value("queue_messages_published_total", "", 56, 60),
    ).notable(),
    entry(
        "On `/metrics/per-object`, `rabbitmq_channel_messages_unroutable_*` are totals without labels. "
        "`/metrics/detailed` and `rabbitmq_exchange_messages_unroutable_*` have the labels.",
        "Existing alerts rely on totals that include closed channels.",
        metric(UNROUTABLE, r"\.labels\.\w+", page="per-object"),
        value(UNROUTABLE, "exchange=.*", 1, ABSENT, "per-object"),
        value(UNROUTABLE, "", ABSENT, 1, "per-object"),
    ).notable(),
    entry(
        "`/metrics` has no sums of prefetch limits or of uncommitted messages. The per-object pages have "
        "them.",
        "A scrape of `/metrics` does not wait for any connection.",
        metric("(consumer|channel)_prefetch channel_(messages|acks)_uncommitted", page="metrics"),
    ),
    entry(
        "Queue metrics mean the same for all queue types. Sizes count only bodies, streams report sizes, "
        "quorum queues report a head timestamp, and `basic.get` is not a consumer. An unknown timestamp is "
        "absent, not NaN.",
        "One implementation serves all types.",
        value(
            QUEUE_BYTES,
            "queue=(strict|quorum|patient),vhost=depot",
            "17|34|51|85|119|136",
            "6|12|18|30|42|48",
        ),
        value(f"{QUEUE_BYTES} queue_messages_persistent", "queue=stream,vhost=depot", ABSENT, r"\d+"),
        value(f"{QUEUE_BYTES} queue_messages_persistent", "", r"\d+", r"\d+", "metrics"),
        value(
            "queue_head_message_timestamp",
            "queue=(strict|quorum|patient),vhost=depot",
            ABSENT,
            "160000000[013]",
        ),
        value("queue_consumers", "", 7, 6),
        value("queue_consumers", "queue=patient,vhost=depot", 1, ABSENT),
    ),
    entry(
        "AMQP 1.0 sessions count as channels. On `/metrics`, the consumers and unacknowledged messages of "
        "channels are reported by the queue's leader, and include MQTT.",
        "All protocols share one model of channels and consumers.",
        value("channel_consumers", "", 3, "4|5"),
        value("channels channels_opened_total connection_channels", "", 3, 4),
    ),
    entry(
        "The `rabbitmq_cluster_*` families obey the `vhost` parameter, and include every exchange. Alarms "
        "and info metrics have the type `gauge`, and bucket bounds are written as Prometheus 3 stores them.",
        "All families treat parameters alike, and RabbitMQ's dashboards select these bounds.",
        value(r"cluster_\w+", "(.*,)?vhost=/", 1, ABSENT),
        value(r"cluster_exchange_\w+", r"exchange=(amq\.rabbitmq\.trace)?,.*", ABSENT, "1|10"),
        metric(r"alarms_\w+ (build|identity)_info", r"\.type", "untyped", "gauge"),
        value("message_size_bytes_bucket", r"le=\d+,protocol=amqp091", 11, ABSENT),
        value("message_size_bytes_bucket", r"le=\d+(\.0|e\+0\d),protocol=amqp091", ABSENT, 10),
    ),
]
