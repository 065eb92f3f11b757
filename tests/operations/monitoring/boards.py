"""What boards ask of Prometheus: RabbitMQ's public ones for brokers and for Raft, and Warren's own."""

import json
import re

from kit.cluster import ROOT

IDENTITY = (
    "* on (instance, job) group_left (rabbitmq_cluster, rabbitmq_node) rabbitmq_identity_info"
    '{rabbitmq_cluster="$cluster", namespace="$namespace", rabbitmq_endpoint="aggregated"}'
)


def _of(metric):
    return f"(rabbitmq_{metric} {IDENTITY})"


def _rate(metric):
    return f"(rate(rabbitmq_{metric}[60s]) {IDENTITY})"


def _sum(*terms):
    return f"sum({' + '.join(terms)}) by (rabbitmq_node)"


_GLOBAL = "global_messages_"
OVERVIEW = {
    "Ready messages": f"sum{_of('queue_messages_ready')}",
    "Incoming messages / s": f"sum{_rate(_GLOBAL + 'received_total')}",
    "Publishers": f"sum{_of('global_publishers')}",
    "Connections": f"sum{_of('connections')}",
    "Queues": f"sum{_of('queues')}",
    "Unacknowledged messages": f"sum{_of('queue_messages_unacked')}",
    "Outgoing messages / s": " + ".join(
        f"sum{_rate(_GLOBAL + name + '_total')}"
        for name in (
            "redelivered",
            "delivered_consume_auto_ack",
            "delivered_consume_manual_ack",
            "delivered_get_auto_ack",
            "delivered_get_manual_ack",
        )
    ),
    "Consumers": f"sum{_of('consumers')}",
    "Channels": f"sum{_of('channels')}",
    "Nodes": f"sum{_of('build_info')}",
    "Table of nodes": _of("build_info"),
    "Uptime": _of("erlang_uptime_seconds"),
    "Memory before publishers are blocked": f"{_of('resident_memory_limit_bytes')}"
    f" - {_of('process_resident_memory_bytes')}",
    "Disk space before publishers are blocked": _of("disk_space_available_bytes"),
    "Disk space limit": _of("disk_space_available_limit_bytes"),
    "File descriptors available": f"{_of('process_max_fds')} - {_of('process_open_fds')}",
    "TCP sockets available": f"{_of('process_max_tcp_sockets')} - {_of('process_open_tcp_sockets')}",
    "Messages ready by node": _sum(_of("queue_messages_ready")),
    "Messages pending acknowledgement": _sum(_of("queue_messages_unacked")),
    "Messages published / s": _sum(_rate(_GLOBAL + "received_total")),
    "Messages confirmed / s": _sum(_rate(_GLOBAL + "confirmed_total")),
    "Messages routed / s": _sum(_rate(_GLOBAL + "routed_total")),
    "Messages unconfirmed / s": f"sum({_rate(_GLOBAL + 'received_confirm_total')}"
    f" - {_rate(_GLOBAL + 'confirmed_total')}) by (rabbitmq_node)",
    "Unroutable dropped / s": _sum(_rate(_GLOBAL + "unroutable_dropped_total")),
    "Unroutable returned / s": _sum(_rate(_GLOBAL + "unroutable_returned_total")),
    "Messages delivered / s": _sum(
        _rate(_GLOBAL + "delivered_consume_auto_ack_total"),
        _rate(_GLOBAL + "delivered_consume_manual_ack_total"),
    ),
    "Messages redelivered / s": _sum(_rate(_GLOBAL + "redelivered_total")),
    "Delivered with manual ack / s": _sum(_rate(_GLOBAL + "delivered_consume_manual_ack_total")),
    "Delivered with auto ack / s": _sum(_rate(_GLOBAL + "delivered_consume_auto_ack_total")),
    "Messages acknowledged / s": _sum(_rate(_GLOBAL + "acknowledged_total")),
    "Polled with auto ack / s": _sum(_rate(_GLOBAL + "delivered_get_auto_ack_total")),
    "Polled, nothing found / s": _sum(_rate(_GLOBAL + "get_empty_total")),
    "Polled with manual ack / s": _sum(_rate(_GLOBAL + "delivered_get_manual_ack_total")),
    "Message sizes": f"sum{_rate('message_size_bytes_bucket')} by (le)",
    "Total queues": _of("queues"),
    "Queues declared / s": _sum(_rate("queues_declared_total")),
    "Queues created / s": _sum(_rate("queues_created_total")),
    "Queues deleted / s": _sum(_rate("queues_deleted_total")),
    "Total channels": _of("channels"),
    "Channels opened / s": _sum(_rate("channels_opened_total")),
    "Channels closed / s": _sum(_rate("channels_closed_total")),
    "Total connections": _of("connections"),
    "Connections opened / s": _sum(_rate("connections_opened_total")),
    "Connections closed / s": _sum(_rate("connections_closed_total")),
}


def _raft(written, commit, snapshot, term, latency):
    return {
        "Log entries committed / s": _sum(_rate(commit)),
        "Log entry commit latency": _of(latency),
        "Uncommitted log entries": f"sum({_of(written)} - {_of(commit)}) by (rabbitmq_node)",
        "Leader elections / s": f"sum{_rate(term)}",
        "Log size": f"{_of(written)} - {_of(snapshot)}",
    }


RAFT = _raft(
    "raft_log_last_written_index",
    "raft_log_commit_index",
    "raft_log_snapshot_index",
    "raft_term_total",
    "raft_entry_commit_latency_seconds",
)
RAFT_4 = _raft(
    "raft_last_written_index",
    "raft_commit_index",
    "raft_snapshot_index",
    "raft_term",
    "raft_commit_latency_seconds",
)


def own():
    """The queries of `deploy/grafana/warren.json`."""
    board = json.loads((ROOT / "deploy/grafana/warren.json").read_text())
    return {
        f"{panel['title']} {target['refId']}": target["expr"]
        for panel in board["panels"]
        for target in panel.get("targets", [])
    }


def filled_in(query, cluster, namespace):
    """A query with the board's variables replaced."""
    query = query.replace("$cluster", cluster).replace("$namespace", namespace)
    return re.sub(r"\$__rate_interval", "60s", query)


BOARDS = {
    "RabbitMQ-Overview": lambda: OVERVIEW,
    "RabbitMQ-Quorum-Queues-Raft, names of RabbitMQ 3": lambda: RAFT,
    "RabbitMQ-Quorum-Queues-Raft, names of RabbitMQ 4": lambda: RAFT_4,
    "Warren": own,
}
