//! Metrics of the node itself: process, churn, logins, peers and memory.

use std::sync::OnceLock;
use std::time::UNIX_EPOCH;

use warren_broker::admin::{NodeInfo, Operator, ProcessStats, Traffic};

use super::global::seconds;
use super::{Page, escape_label};
use crate::api::{MEMORY_CATEGORIES, MEMORY_USED_CATEGORY};

/// RabbitMQ's values for the state of a connection between nodes.
const LINK_UP: u64 = 3;
const LINK_PENDING: u64 = 1;

pub(super) fn churn(page: &mut Page, prefix: &str, done: &Traffic) {
    for (name, help, count) in [
        ("connections_opened", "Connections opened.", done.connection_created),
        ("connections_closed", "Connections closed.", done.connection_closed),
        ("channels_opened", "Channels opened.", done.channel_created),
        ("channels_closed", "Channels closed.", done.channel_closed),
        ("queues_declared", "Queue declarations.", done.queue_declared),
        ("queues_created", "Queues created.", done.queue_created),
        ("queues_deleted", "Queues deleted.", done.queue_deleted),
    ] {
        page.single(&format!("{prefix}_{name}_total"), help, count);
    }
}

pub(super) fn coarse(page: &mut Page, prefix: &str, process: &ProcessStats) {
    for (name, help, value) in [
        ("process_open_fds", "Open file descriptors.", process.open_files),
        ("process_open_tcp_sockets", "Client connections.", process.connections),
        ("process_resident_memory_bytes", "Resident memory in bytes.", process.resident_bytes),
        ("disk_space_available_bytes", "Free disk space in bytes.", process.disk_free),
    ] {
        page.gauge(&format!("{prefix}_{name}"), help, value);
    }
}

pub(super) fn limits(page: &mut Page, prefix: &str, process: &ProcessStats) {
    for (name, help, value) in [
        ("process_max_fds", "Maximum number of file descriptors.", process.open_files_max),
        ("process_max_tcp_sockets", "Maximum number of file descriptors.", process.open_files_max),
        ("resident_memory_limit_bytes", "Memory alarm threshold in bytes.", process.memory_limit),
        ("disk_space_available_limit_bytes", "Disk alarm threshold in bytes.", process.disk_limit),
        ("erlang_uptime_seconds", "Node uptime in seconds.", process.uptime_ms / 1000),
    ] {
        page.gauge(&format!("{prefix}_{name}"), help, value);
    }
}

pub(super) fn disk(page: &mut Page, prefix: &str, ProcessStats { disk, .. }: &ProcessStats) {
    for (name, help, count) in [
        ("read_ops", "Reads from files, including those that the page cache served.", disk.reads),
        ("read_bytes", "Bytes read from the disk.", disk.read_bytes),
        ("write_ops", "Writes to the write-ahead log.", disk.syncs),
        ("write_bytes", "Bytes written to the disk.", disk.written_bytes),
        ("sync_ops", "Syncs of the write-ahead log.", disk.syncs),
    ] {
        page.single(&format!("{prefix}_io_{name}_total"), help, count);
    }
    let help = "Time spent writing and syncing the write-ahead log.";
    page.single(&format!("{prefix}_io_sync_time_seconds_total"), help, seconds(disk.sync_us));
}

pub(super) fn start_time(page: &mut Page, process: &ProcessStats) {
    // Alerts treat any change as a restart, so the value must not follow adjustments of the clock.
    static STARTED_S: OnceLock<u64> = OnceLock::new();
    let started_s = STARTED_S.get_or_init(|| {
        UNIX_EPOCH.elapsed().unwrap_or_default().as_secs().saturating_sub(process.uptime_ms / 1000)
    });
    page.gauge("process_start_time_seconds", "Unix time at which the node started.", *started_s);
}

/// Writes the login counters. `by_source` adds labels for the client's address and user name.
pub(super) fn logins(page: &mut Page, prefix: &str, admin: &Operator, by_source: bool) {
    let attempts = admin.audit().attempts(by_source);
    let known = |protocol: &str| attempts.iter().any(|attempt| attempt.protocol == protocol);
    let missing: Vec<&str> =
        ["amqp091", "http"].into_iter().filter(|protocol| !by_source && !known(protocol)).collect();
    let detail = if by_source { "_detailed" } else { "" };
    for (name, help, which) in [
        ("", "Login attempts.", [true, true]),
        ("_succeeded", "Successful logins.", [true, false]),
        ("_failed", "Failed logins.", [false, true]),
    ] {
        let [succeeded, failed] = which.map(u64::from);
        let rows = attempts.iter().map(|attempt| {
            let protocol = format!("protocol=\"{}\"", escape_label(&attempt.protocol));
            let source = format!(
                ",remote_address=\"{}\",username=\"{}\"",
                escape_label(&attempt.address),
                escape_label(&attempt.user)
            );
            let labels = protocol + if by_source { &source } else { "" };
            (labels, attempt.succeeded * succeeded + attempt.failed * failed)
        });
        let none = missing.iter().map(|protocol| (format!("protocol=\"{protocol}\""), 0));
        page.rows(&format!("{prefix}_auth_attempts{detail}{name}_total"), help, rows.chain(none));
    }
}

/// Writes the state of the connections to other nodes, under the metric names that published alert rules use.
pub(super) fn links(page: &mut Page, admin: &Operator) {
    let nodes = admin.nodes();
    let this = nodes.iter().find(|node| node.this);
    let others = || nodes.iter().filter(|node| !node.this);
    let parted = this.map_or(0, |node| node.partitioned_from.len());
    // Without a majority, the unreachable nodes may be running on the other side of a partition.
    let out_of_reach = if admin.ready().is_ok() { 0 } else { others().filter(|node| !node.running).count() };
    let help = "Nodes that this node is partitioned from.";
    page.gauge("rabbitmq_partitions", help, parted.max(out_of_reach) as u64);
    let is_up = |node: &NodeInfo| {
        node.running && !this.is_some_and(|this| this.partitioned_from.contains(&node.name))
    };
    let unreachable = others().filter(|node| !is_up(node)).count() as u64;
    page.gauge(
        "rabbitmq_unreachable_cluster_peers_count",
        "Members that this node cannot reach.",
        unreachable,
    );
    let rows = others().map(|node| {
        let state = if is_up(node) { LINK_UP } else { LINK_PENDING };
        (format!("peer=\"{}\"", escape_label(&node.name)), state)
    });
    page.rows("erlang_vm_dist_node_state", "State of the connection to a peer: 3 is up, 1 is down.", rows);
}

/// Writes the memory usage in RabbitMQ's categories. Warren knows only the total, which it reports in a
/// single category.
pub(super) fn memory(page: &mut Page, process_stats: &ProcessStats) {
    for part in MEMORY_CATEGORIES {
        let bytes = if *part == MEMORY_USED_CATEGORY { process_stats.resident_bytes } else { 0 };
        page.gauge(
            &format!("rabbitmq_memory_{part}_bytes"),
            "Memory usage of this category in bytes.",
            bytes,
        );
    }
    page.gauge("rabbitmq_memory_total_bytes", "Resident memory in bytes.", process_stats.resident_bytes);
}
