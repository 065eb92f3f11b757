//! Raft metrics, under the names of both RabbitMQ 3 and RabbitMQ 4. RabbitMQ has a Raft group per quorum queue, and
//! Warren has one per shard. `/metrics` sums them over the node's groups. The per-object pages have a `shard`
//! label, which is `metadata` for the metadata group.

use warren_broker::admin::{NodeMetrics, Operator, ShardInfo, StoreMetrics};

use super::Page;
use super::global::seconds;

type Getter = fn(&ShardInfo) -> Option<u64>;

/// The per-group metrics, each as its RabbitMQ 3 name, RabbitMQ 4 name, help text and value getter.
const METRICS: [(&str, &str, &str, Getter); 5] = [
    ("term_total", "term", "Current Raft term.", |shard| Some(shard.term)),
    ("log_snapshot_index", "snapshot_index", "Index of the last purged log entry.", |shard| shard.purged),
    ("log_last_applied_index", "last_applied", "Index of the last applied entry.", |shard| shard.applied),
    ("log_commit_index", "commit_index", "Index of the last committed entry.", |shard| shard.committed),
    ("log_last_written_index", "last_written_index", "Index of the last entry.", |shard| shard.last_log),
];
const LATENCY_HELP: &str = "Commit latency of the most recent log entry, in seconds.";

/// Returns the groups that this node has a replica of.
fn local_shards(admin: &Operator) -> Vec<ShardInfo> {
    let mut shards = admin.shards();
    shards.retain(|shard| shard.last_log.is_some());
    shards
}

pub(super) fn write_leader_moves(page: &mut Page, figures: &NodeMetrics) {
    let help = "Shards whose leadership this node has moved to another because of their traffic.";
    let series = figures.leader_moves.iter().map(|(reason, moves)| (format!("reason=\"{reason}\""), *moves));
    page.rows("warren_leader_moves_total", help, series);
}

pub(super) fn write_totals(page: &mut Page, admin: &Operator, figures: &NodeMetrics) {
    let shards = local_shards(admin);
    for (older, newer, help, of) in METRICS {
        let sum: u64 = shards.iter().filter_map(of).sum();
        page.single(&format!("rabbitmq_raft_{older}"), help, sum);
        page.gauge(&format!("rabbitmq_raft_{newer}"), help, sum);
    }
    let latest = figures.shard_commits.iter().map(|(_, commits)| commits.last_us).max().unwrap_or_default();
    for name in ["entry_commit_latency_seconds", "commit_latency_seconds", "max_commit_latency_seconds"] {
        page.single(&format!("rabbitmq_raft_{name}"), LATENCY_HELP, seconds(latest));
    }
}

/// Writes the metrics of the write-ahead log, which all of the node's groups share.
pub(super) fn log(page: &mut Page, log: &StoreMetrics) {
    if let Some(segments) = log.log_segments {
        for name in ["num_segments", "max_num_segments"] {
            page.gauge(
                &format!("rabbitmq_raft_{name}"),
                "Segment files of the write-ahead log.",
                segments as u64,
            );
        }
    }
    for (name, help, count) in [
        ("syncs", "Syncs of the write-ahead log to disk.", log.log_syncs),
        ("entries", "Entries appended to the write-ahead log.", log.log_entries),
        ("written_bytes", "Bytes written to the write-ahead log.", log.log_bytes),
    ] {
        page.single(&format!("warren_log_{name}_total"), help, count);
    }
    // RabbitMQ's names for the same counters lack the `_total` suffix.
    for (name, help, count) in [
        ("batches", "Batches written to the write-ahead log.", log.log_syncs),
        ("writes", "Entries written to the write-ahead log.", log.log_entries),
        ("bytes_written", "Bytes written to the write-ahead log.", log.log_bytes),
    ] {
        page.gauge(&format!("rabbitmq_raft_{name}"), help, count);
    }
    page.gauge("warren_log_recent_bytes", "Bytes of recent log entries cached in memory.", log.tail_bytes);
}

pub(super) fn write_per_shard(page: &mut Page, prefix: &str, admin: &Operator, figures: &NodeMetrics) {
    let label = |shard: &ShardInfo| match shard.shard {
        Some(shard) => format!("shard=\"{}\"", shard.0),
        None => "shard=\"metadata\"".to_owned(),
    };
    let shards = local_shards(admin);
    for (older, newer, help, of) in METRICS {
        let rows = || shards.iter().filter_map(|shard| Some((label(shard), of(shard)?)));
        page.rows(&format!("{prefix}_raft_{older}"), help, rows());
        page.rows(&format!("{prefix}_raft_{newer}"), help, rows());
    }
    for name in ["entry_commit_latency_seconds", "commit_latency_seconds"] {
        let rows = figures.shard_commits.iter();
        let rows =
            rows.map(|(shard, commits)| (format!("{{shard=\"{}\"}}", shard.0), seconds(commits.last_us)));
        page.formatted_gauge(&format!("{prefix}_raft_{name}"), LATENCY_HELP, rows);
    }
}
