"""Differences in RabbitMQ's command-line tools."""

from ..difference import Difference
from . import Accepted, Match

ABSENT = r"\(absent\)"
RELEASED = "Scripts for earlier releases of Warren depend on it."


def entry(text: str, reason: str, *matches: Match) -> Accepted:
    return Accepted("Commands", text, reason, *matches)


def status(commands: str, rabbitmq: str, warren: str, case: str = "script") -> Match:
    return Match(rf"({commands})( .*)?\.exit", rabbitmq, warren, case)


def unsupported(names: str, reason: str) -> Accepted:
    listed = ", ".join(f"`{name}`" for name in names.split())
    return entry(
        f"Not supported (exit code 69): {listed}.", reason, status(names.replace(" ", "|"), "0|64", "69")
    )


def same_amqp_clients(found: Difference) -> bool:
    """The scene's AMQP 0-9-1 client is the only one in its vhost with confirms or acknowledgements."""
    theirs, ours = (
        [
            row
            for row in rows
            if row.get("ack_required")
            or (row.get("vhost") == "shop" and row["confirm"] and row["number"] == 1)
        ]
        for rows in (found.rabbitmq, found.warren)
    )
    return bool(theirs) and all(row in ours for row in theirs)


ACCEPTED = [
    unsupported(
        "eval_file exec erlang_version erlang_cookie_hash erlang_cookie_sources maybe_stuck observer "
        "remote_shell runtime_thread_stats list_channel_interceptors set_channel_interceptor_priorities",
        "Warren has no Erlang runtime.",
    ).notable(),
    entry(
        "`eval` accepts only the expressions that "
        "[deployment tools](../production/deployment-tools.md) send.",
        "Warren has no Erlang runtime.",
        Match(r"eval lists:.*\.exit", "0", "69"),
    ).notable(),
    unsupported(
        "rename_cluster_node activate_free_disk_space_monitoring deactivate_free_disk_space_monitoring",
        "Warren reads a node's name at startup, and always monitors the disk.",
    ).notable(),
    unsupported(
        "encode decode encrypt_conf_value decrypt_conf_value list_ciphers list_hashes",
        "Warren reads secrets from files instead of encrypted values.",
    ).notable(),
    unsupported(
        "rotate_logs log_location log_tail log_tail_stream enable_auth_attempt_source_tracking "
        "disable_auth_attempt_source_tracking",
        "Warren logs to the console, and always logs the address of a refused login.",
    ).notable(),
    unsupported(
        "resolver_info list_network_interfaces discover_peers command_line_arguments os_env "
        "consume_event_stream message_size_stats metadata_store_status coordinator_status "
        "activate_stream_consumer reset_offset force_standalone_khepri_boot",
        "Each prints a command, metric or file that serves the same purpose.",
    ).notable(),
    unsupported(
        "restart_stream transfer_leadership", "Warren places shards, not individual queues."
    ).notable(),
    entry(
        "`add_member`, `delete_member`, `add_replica` and `delete_replica` change the "
        "[number of copies that a queue asks for](../changes/replicas.md#more-copies-for-a-queue), and their "
        "node is only a preference. A queue never has fewer copies than the cluster's number.",
        "Replicas belong to shards, which store many queues.",
    ).notable(),
    entry(
        "`shrink` fails on the last node. `reset` and `force_reset` never erase data.",
        "The node has the only copy of its messages.",
        status("shrink", "0", "69"),
        status("reset|force_reset", "64", "69"),
    ),
    entry(
        "`force_checkpoint`, `reset_stats_db` and `update_cluster_nodes` succeed without doing anything.",
        "Warren does not need them.",
        Match(r"force_checkpoint\.out", warren=r"\[\]"),
        status("update_cluster_nodes", "64", "0"),
    ),
    entry(
        "The commands that check, list and remove mirroring policies work.",
        "They fail in RabbitMQ 4.3, which no longer has mirroring.",
        status(r"\w+_classic_queue_mirroring\w*", "69", "0"),
    ),
    entry(
        "`status` and `memory_breakdown` report only the total memory. `status` has an absolute watermark, "
        "and no configuration files or OpenSSL version.",
        "The categories describe the Erlang runtime. `environment` shows the source of each setting.",
        Match(r"status\.out\.(memory\.(?!total|strategy)\w+|crypto_lib_version)", warren=ABSENT),
        Match(r"status\.out\.(config_files|vm_memory_high_watermark_setting\.\w+)"),
        Match(r"memory_breakdown\.out\.\w+", rabbitmq=r".*percentage.*", warren=ABSENT),
    ),
    entry(
        "`server_version`, `memory_breakdown`, `stream_status`, `shovel_status` and `federation_status` have "
        "additional fields. `list_user_topic_permissions` prints a header.",
        RELEASED,
        Match(r"(server_version|memory_breakdown|(stream|shovel|federation)_status).*\.out\..+", ABSENT),
        Match(
            r"list_user_topic_permissions \w+\.out",
            when=lambda found: found.warren == [*found.rabbitmq, "vhost\texchange\twrite\tread"],
        ),
    ),
    entry(
        "In JSON, `rebalance` and `list_node_auth_attempt_stats` print a plain list, and `list_connections` "
        "prints addresses and protocols as text instead of lists of numbers.",
        RELEASED,
        Match(r"(rebalance all|list_node_auth_attempt_stats)\.out", r"\{.*", r"\[\{.*"),
        Match(r"list_connections .*\.(protocol|peer_host)", r"\[.*", r"\{0,9,1\}|127\.0\.0\.1"),
    ).notable(),
    entry(
        "Tables show a policy's definition in the form of queue arguments, and have Unicode borders.",
        "RabbitMQ prints Erlang terms and terminal escape codes. Use `--formatter json` in scripts.",
        Match(
            r"list_queues .* effective_policy_definition\.out\.\d",
            when=lambda found: found.rabbitmq.rpartition("\t")[0] == found.warren.rpartition("\t")[0],
        ),
        Match(r"list_stream_connections .*\.out\.\d", "\x1b.*", "[│┌└├].*"),
    ).notable(),
    entry(
        "A stored offset does not count as a message in `list_queues`.",
        "Warren keeps stored offsets outside the stream.",
        Match(r"list_queues -p shop\.out\.\d", "log\t1", "log\t0"),
    ),
    entry(
        "`list_consumers` includes stream protocol consumers. `list_channels` shows other channels for links "
        "and for protocols other than AMQP 0-9-1.",
        "These lists reflect how each broker implements its links and protocols.",
        Match(r"(list_channels|list_consumers -p) .*\.out", when=same_amqp_clients),
    ),
    entry(
        "`list_mqtt_connections` has no columns for the session's state, such as `clean_sess`. "
        "`list_stomp_connections` has no `channel` or `implicit_connect`, and shows the negotiated version "
        "in `protocol`. `resolve_hostname` always resolves on the local host.",
        "The commands show what the HTTP API reports.",
        status("list_mqtt_connections clean_sess", "0", "64"),
        Match(r"list_stomp_connections auth_login .*\.out\.1", warren="guest\t1.2\t.*\t127.0.0.1\trunning"),
        Match(r"resolve_hostname .*\.out\.node", warren=ABSENT),
    ),
    entry(
        "The default virtual host has no description.",
        "Only operators set descriptions.",
        Match(r"list_vhosts .*\.description", "Default virtual host", ""),
    ),
    entry(
        "Lists, `close_connection`, `clear_permissions` and `clear_topic_permissions` fail if their virtual "
        "host or connection does not exist. `clear_vhost_limits` succeeds if there are no limits.",
        "A misspelt name must not look like success, and a repeated command must not look like a failure.",
        status("list_queues -p absent", "0", "65"),
        status("close_connection", "0", "69"),
        status("clear_(topic_)?permissions", "0", "69", case="seed-.*"),
        status("clear_vhost_limits", "69", "0", case="seed-.*"),
    ).notable(),
    entry(
        "A change for a missing virtual host or user exits with 65 or 67, even if it is also invalid.",
        "Warren looks up the object before it validates the value. RabbitMQ exits with 69.",
        status("set_policy|set_permissions|clear_vhost_limits", "69", "65|67", case="seed-.*"),
    ),
]
