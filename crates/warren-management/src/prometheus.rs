//! Metrics in the Prometheus text format, version 0.0.4. Each node reports only itself and the queues that it
//! leads, so that sums across nodes are correct. Labels of unbounded cardinality appear only on the pages in
//! `objects`.

mod access;
mod clients;
mod global;
mod links;
mod message_age;
mod node;
mod objects;
mod pages;
mod problems;
mod queues;
mod raft;
mod selection;
mod shards;
mod standby;
mod streams;

use std::fmt::Write as _;
use std::sync::Arc;

use warren_broker::admin::{Operator, Traffic};

pub(crate) use self::access::LOGIN_REQUIRED;
pub(crate) use self::pages::Pages;
pub(crate) use self::selection::Selection;
use crate::MetricsLogin;
use crate::offload::offload;
use crate::stats::{Directory, Problems};
use warren_broker::RABBITMQ_VERSION;

/// The content type of metrics pages.
pub(crate) const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

const CONSUMERS_HELP: &str = "Consumers of queues that this node leads, and its stream protocol consumers.";

/// Selects which metrics page to render.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum View {
    /// Totals for the node.
    Aggregated,
    /// Like `Aggregated`, but without the names of links and vhosts.
    AggregatedWithoutNames,
    /// The metrics of every object.
    PerObject,
    /// Selected metric families, per object.
    Detailed(Selection),
    /// Memory usage by category.
    MemoryBreakdown,
}

impl View {
    /// Returns the view for `/metrics`. The view omits names if `/metrics` is public while other pages
    /// require a login.
    pub(crate) fn aggregated(login: MetricsLogin) -> Self {
        match login {
            MetricsLogin::Remote | MetricsLogin::Objects => Self::AggregatedWithoutNames,
            MetricsLogin::None | MetricsLogin::All => Self::Aggregated,
        }
    }
}

/// Renders a metrics page.
pub(crate) async fn page(
    admin: &Operator,
    directory: &Arc<Directory>,
    problems: &Problems,
    view: &View,
) -> String {
    let mut page = Page::default();
    identity(&mut page, admin, view);
    let (figures, stream_clients) = (admin.figures().await, admin.local_stream_activity());
    let consumers = figures.totals.all().consumers + stream_clients.consumers.len() as u64;
    match view {
        View::Aggregated | View::AggregatedWithoutNames => {
            queues::write_totals(&mut page, &figures, consumers);
            streams::write_max_lag(&mut page, &stream_clients);
            raft::write_totals(&mut page, admin, &figures);
        }
        View::PerObject => objects::per_object(&mut page, admin, directory, &figures).await,
        View::Detailed(selection) => {
            objects::detailed(&mut page, admin, directory, selection, &figures).await;
            return page.0;
        }
        View::MemoryBreakdown => {
            node::memory(&mut page, &admin.local_process_stats());
            return page.0;
        }
    }
    page.gauge(
        "warren_ready",
        "1 while the node is ready and in contact with a majority, even on a standby.",
        u64::from(admin.ready().is_ok()),
    );
    cluster_metrics(&mut page, admin);
    shards::write(&mut page, admin, directory).await;
    problems::write(&mut page, problems).await;
    standby::write(&mut page, admin).await;
    page.dual_prefix_gauge(
        "queues",
        "Queues that this node leads.",
        directory.count_on(&figures.hosts) as u64,
    );
    page.dual_prefix_gauge("consumers", CONSUMERS_HELP, consumers);
    let connections = admin.connections();
    page.dual_prefix_gauge("connections", "Client connections.", connections.len() as u64);
    let channels = connections.iter().map(|connection| u64::from(connection.channels)).sum();
    page.dual_prefix_gauge("channels", "Open channels.", channels);
    if *view != View::PerObject {
        clients::write_totals(&mut page, &figures, channels);
    }
    let done = admin.local_traffic().total;
    node::churn(&mut page, "rabbitmq", &done);
    global::write_publish_metrics(&mut page, &figures, &done, &stream_clients);
    global::write_delivery_metrics(&mut page, &figures, &stream_clients);
    queues::write_dead_letters(&mut page, &figures.totals);
    global::commits(&mut page, &figures);
    message_age::write_wait_times(&mut page, &figures.waits);
    raft::log(&mut page, &figures.log);
    raft::write_leader_moves(&mut page, &figures);
    loss_metrics(&mut page, &done);
    session_eviction_metrics(&mut page, &done);
    let process_stats = admin.local_process_stats();
    alarm_metrics(&mut page, admin);
    if *view != View::AggregatedWithoutNames {
        quota_metrics(&mut page, admin);
    }
    node::links(&mut page, admin);
    links::links(&mut page, admin, view);
    node::coarse(&mut page, "rabbitmq", &process_stats);
    node::limits(&mut page, "rabbitmq", &process_stats);
    node::disk(&mut page, "rabbitmq", &process_stats);
    node::start_time(&mut page, &process_stats);
    node::logins(&mut page, "rabbitmq", admin, false);
    page.gauge(
        "warren_process_resident_memory_bytes",
        "Resident memory in bytes.",
        process_stats.resident_bytes,
    );
    page.gauge("warren_process_open_fds", "Open file descriptors.", process_stats.open_files);
    page.0
}

/// Writes the info metrics that identify the build and the node. Dashboards join most queries on
/// `rabbitmq_identity_info`.
fn identity(page: &mut Page, admin: &Operator, view: &View) {
    let (node, cluster) = (admin.node_name(), admin.cluster_name());
    page.info(
        "warren_build_info",
        "Always 1. The label is Warren's version.",
        &[("version", admin.version())],
    );
    page.info(
        "rabbitmq_build_info",
        "The RabbitMQ version that this broker is compatible with.",
        &[
            ("rabbitmq_version", RABBITMQ_VERSION),
            ("erlang_version", "none"),
            ("prometheus_plugin_version", "none"),
            ("prometheus_client_version", "none"),
            ("product_name", "Warren"),
            ("product_version", admin.version()),
        ],
    );
    page.info(
        "rabbitmq_identity_info",
        "The names of the node and its cluster.",
        &[
            ("rabbitmq_node", &node),
            ("rabbitmq_cluster", &cluster),
            ("rabbitmq_cluster_permanent_id", &cluster),
            (
                "rabbitmq_endpoint",
                match view {
                    View::Aggregated | View::AggregatedWithoutNames => "aggregated",
                    View::PerObject => "per-object",
                    View::Detailed(_) => "detailed",
                    View::MemoryBreakdown => "memory-breakdown",
                },
            ),
        ],
    );
}

fn cluster_metrics(page: &mut Page, admin: &Operator) {
    let nodes = admin.nodes();
    let this = nodes.iter().find(|node| node.this);
    page.gauge("warren_nodes", "Nodes in the cluster.", nodes.len() as u64);
    let running = nodes.iter().filter(|node| node.running).count();
    page.gauge(
        "warren_nodes_running",
        "Nodes that this node is connected to, including itself.",
        running as u64,
    );
    let leads = this.is_some_and(|node| node.metadata_leader);
    page.gauge("warren_metadata_leader", "1 while this node leads the metadata group.", u64::from(leads));
    if let Some(time) = admin.last_backup_unix_s() {
        page.gauge(
            "warren_backup_last_success_timestamp_seconds",
            "Unix time of the cluster's last complete backup. Absent before the first one.",
            time,
        );
    }
    let shards = admin.current_shards();
    let leader_is_here =
        |shard: &&warren_broker::admin::ShardInfo| this.is_some_and(|node| shard.leader == Some(node.id));
    let count = |filter: &dyn Fn(&warren_broker::admin::ShardInfo) -> bool| {
        shards.iter().filter(|shard| shard.shard.is_some() && filter(shard)).count() as u64
    };
    page.gauge("warren_shards", "Shards in the cluster.", count(&|_| true));
    page.gauge("warren_shards_led", "Shards that this node leads.", count(&|shard| leader_is_here(&shard)));
    page.gauge(
        "warren_shards_without_leader",
        "Shards without a known leader. Their queues are unavailable.",
        count(&|s| s.leader.is_none()),
    );
    let lag =
        shards.iter().filter(leader_is_here).flat_map(|shard| &shard.lag).map(|(_, entries)| *entries).max();
    page.gauge(
        "warren_replication_lag_entries",
        "Largest replication lag, in log entries, among the groups that this node leads.",
        lag.unwrap_or(0),
    );
}

/// Writes counters of the messages that this node dropped while dead-lettering, at a delivery limit or from a
/// history.
fn loss_metrics(page: &mut Page, done: &Traffic) {
    for (name, help, count) in [
        (
            "delayed_messages_dropped_unroutable",
            "Delayed messages dropped because they still matched no queue when they were due.",
            done.drop_delayed_unroutable,
        ),
        (
            "dead_letters_dropped_circle",
            "Dead letters dropped because of a dead-letter cycle.",
            done.drop_cycle,
        ),
        (
            "dead_letters_dropped_unroutable",
            "Dead letters dropped because no queue was bound for them.",
            done.drop_dead_unroutable,
        ),
        (
            "dead_letters_dropped_refused",
            "Dead letters dropped because the target queue rejected them.",
            done.drop_dead_refused,
        ),
        (
            "messages_dropped_undeliverable",
            "Messages dropped at the delivery limit of a queue without a dead-letter exchange.",
            done.drop_undeliverable,
        ),
    ] {
        page.single(&format!("warren_{name}_total"), help, count);
    }
    page.single("warren_messages_parked_total", "Messages that have been parked.", done.parked);
    let causes = [
        ("disk", done.evict_parked_disk),
        ("max_bytes", done.evict_parked_max_bytes),
        ("index_size", done.evict_parked_index_size),
        ("policy", done.drop_parked_limit),
    ];
    page.rows(
        "warren_parked_evictions_total",
        "Parked messages evicted, by cause: disk, max_bytes, index_size, or policy for `parked-ttl` and `parked-max-bytes`.",
        causes.into_iter().map(|(cause, count)| (format!("cause=\"{cause}\""), count)),
    );
    let causes = [
        ("disk", done.drop_history_disk),
        ("max_bytes", done.drop_history_max_bytes),
        ("index_size", done.drop_history_index_size),
    ];
    page.rows(
        "warren_history_evictions_total",
        "History entries dropped before their queue's limits, by cause: disk, max_bytes or index_size.",
        causes.into_iter().map(|(cause, count)| (format!("cause=\"{cause}\""), count)),
    );
}

fn session_eviction_metrics(page: &mut Page, done: &Traffic) {
    let causes = [("disk", done.evict_session_disk), ("max_bytes", done.evict_session_max_bytes)];
    page.rows(
        "warren_mqtt_sessions_evicted_total",
        "MQTT sessions that were offline for 30 days and were evicted, by cause: disk or max_bytes.",
        causes.into_iter().map(|(cause, count)| (format!("cause=\"{cause}\""), count)),
    );
    let help = "Messages that were deleted with evicted MQTT sessions.";
    page.single("warren_mqtt_session_messages_evicted_total", help, done.evict_session_messages);
}

fn quota_metrics(page: &mut Page, admin: &Operator) {
    let quotas = admin.quotas();
    let label = |vhost: &str| format!("vhost=\"{}\"", escape_label(vhost));
    let blocked = quotas.iter().map(|one| (label(&one.vhost), u64::from(one.blocking_limit.is_some())));
    page.rows("warren_vhost_blocked", "1 while a limit blocks the virtual host's publishers.", blocked);
    let used = quotas.iter().filter_map(|one| one.max_bytes.map(|_| (label(&one.vhost), one.used_bytes)));
    page.rows("warren_vhost_used_bytes", "Bytes that count towards max-bytes, across the cluster.", used);
    let limits = quotas.iter().filter_map(|one| Some((label(&one.vhost), one.max_bytes?)));
    page.rows("warren_vhost_limit_bytes", "The virtual host's max-bytes limit.", limits);
}

fn alarm_metrics(page: &mut Page, admin: &Operator) {
    let nodes = admin.nodes();
    let troubles = nodes.iter().flat_map(|node| {
        let labels = |kind| (format!("node=\"{}\",kind=\"{kind}\"", escape_label(&node.name)), 1);
        node.troubles.iter().map(move |trouble| labels(trouble.kind))
    });
    page.rows("warren_node_trouble", "1 for each current health issue of any node.", troubles);
    let own = nodes.iter().find(|node| node.this).map(|node| node.alarms).unwrap_or_default();
    page.gauge(
        "rabbitmq_alarms_memory_used_watermark",
        "1 while the memory alarm is in effect.",
        own.memory.into(),
    );
    page.gauge(
        "rabbitmq_alarms_free_disk_space_watermark",
        "1 while the disk alarm is in effect.",
        own.disk.into(),
    );
}

/// A metrics page that is being rendered.
#[derive(Default)]
struct Page(String);

impl Page {
    fn write_header(&mut self, name: &str, help: &str, kind: &str) {
        // Writing to a string cannot fail.
        let _infallible = writeln!(self.0, "# HELP {name} {help}\n# TYPE {name} {kind}");
    }

    /// Writes a metric without labels.
    fn single(&mut self, name: &str, help: &str, value: impl std::fmt::Display) {
        self.write_header(name, help, kind_of(name));
        let _infallible = writeln!(self.0, "{name} {value}");
    }

    fn gauge(&mut self, name: &str, help: &str, value: u64) {
        self.single(name, help, value);
    }

    /// Writes a metric with one series per row. Each row is a pair of labels and a value.
    fn rows(&mut self, name: &str, help: &str, rows: impl Iterator<Item = (String, u64)>) {
        self.write_header(name, help, kind_of(name));
        for (labels, value) in rows {
            let _infallible = writeln!(self.0, "{name}{{{labels}}} {value}");
        }
    }

    /// Writes a gauge from preformatted labels (including their braces) and values.
    fn formatted_gauge(&mut self, name: &str, help: &str, rows: impl IntoIterator<Item = (String, String)>) {
        self.write_header(name, help, "gauge");
        for (labels, value) in rows {
            let _infallible = writeln!(self.0, "{name}{labels} {value}");
        }
    }

    /// Writes metrics on a blocking thread, because there can be very many.
    async fn write_offloaded(&mut self, write: impl FnOnce(&mut Self) + Send + 'static) {
        let mut page = std::mem::take(self);
        let written = offload(move || {
            write(&mut page);
            page
        });
        // This fails only while the node is stopping.
        *self = written.await.unwrap_or_default();
    }

    /// Writes a gauge under both the `warren_` prefix and, for existing dashboards, the `rabbitmq_` prefix.
    fn dual_prefix_gauge(&mut self, name: &str, help: &str, value: u64) {
        self.gauge(&format!("warren_{name}"), help, value);
        self.gauge(&format!("rabbitmq_{name}"), help, value);
    }

    fn info(&mut self, name: &str, help: &str, labels: &[(&str, &str)]) {
        self.write_header(name, help, "gauge");
        let labels: Vec<String> =
            labels.iter().map(|(key, value)| format!("{key}=\"{}\"", escape_label(value))).collect();
        let _infallible = writeln!(self.0, "{name}{{{}}} 1", labels.join(","));
    }
}

/// Returns a metric's type. By Prometheus's convention, only the names of counters end with `_total`. A gauge's name
/// must not end with `_count`, so RabbitMQ's names that do are untyped.
fn kind_of(name: &str) -> &'static str {
    match name.rsplit('_').next() {
        Some("total") => "counter",
        Some("count") => "untyped",
        Some(_) | None => "gauge",
    }
}

fn escape_label(value: &str) -> String {
    value.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::TestNode;

    #[tokio::test(flavor = "multi_thread")]
    async fn metrics_count_queues_clients_and_messages() {
        let node = TestNode::start().await;
        let mut connection = node.connect("guest").await;
        connection.publish("logs", "a/b", "four").await;
        connection.consume("hello").await;
        let lines = [
            "warren_ready 1",
            "warren_queues 3",
            "warren_queue_messages_ready 3",
            "warren_queue_messages_unacked 1",
            "rabbitmq_queue_messages 4",
            "warren_shards 1",
            "warren_shards_led 1",
            "warren_shard_queues{shard=\"1\"} 3",
            "warren_shard_copies{shard=\"1\"} 1",
            "warren_shard_wanted_copies{shard=\"1\"} 1",
            "warren_shard_moving{shard=\"1\"} 0",
            "warren_tolerated_failures 0",
            "warren_shards_without_leader 0",
            "warren_replication_lag_entries 0",
            "warren_connections 1",
            "rabbitmq_channels 1",
            "rabbitmq_global_messages_received_total{protocol=\"amqp091\"} 4",
            "rabbitmq_global_messages_received_confirm_total{protocol=\"amqp091\"} 4",
            "rabbitmq_global_messages_routed_total{protocol=\"amqp091\"} 4",
            "rabbitmq_global_publishers{protocol=\"amqp091\"} 1",
            "rabbitmq_global_publishers{protocol=\"stream\"} 0",
            "rabbitmq_stream_consumer_max_offset_lag 0",
            "rabbitmq_message_size_bytes_sum{protocol=\"amqp091\"} 17",
            "rabbitmq_queue_messages_published_total 4",
            "rabbitmq_channel_messages_unroutable_returned_total 0",
            "rabbitmq_channel_messages_unroutable_dropped_total 0",
            "rabbitmq_resident_memory_limit_bytes 1099511627776",
        ];
        node.wait_for_metrics(|| View::Aggregated, &lines).await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn each_metric_appears_once_after_its_help_and_type() {
        let node = TestNode::start().await;
        for view in [View::Aggregated, View::PerObject, View::MemoryBreakdown] {
            let page = node.metrics(view).await;
            let mut lines = page.lines().peekable();
            let mut seen = Vec::new();
            while let Some(help) = lines.next() {
                let name = help.strip_prefix("# HELP ").unwrap().split(' ').next().unwrap();
                let kind = lines.next().unwrap().strip_prefix(&format!("# TYPE {name} ")).unwrap();
                assert_eq!(kind == "counter", name.ends_with("_total"), "{name} is a {kind}");
                assert!(!seen.contains(&name), "{name} twice");
                seen.push(name);
                while let Some(line) = lines.next_if(|line| !line.starts_with('#')) {
                    let of = line.split([' ', '{']).next().unwrap();
                    let parts = ["_bucket", "_sum", "_count"].map(|part| format!("{name}{part}"));
                    let is_part =
                        matches!(kind, "histogram" | "summary") && parts.iter().any(|part| part == of);
                    assert!(of == name || is_part, "{line} is no {name}");
                }
            }
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn every_metric_of_the_public_dashboards_exists_from_the_start() {
        let node = TestNode::empty(|_| ()).await;
        let page = node.metrics(View::Aggregated).await;
        let has = |series: &str| {
            let there = page.lines().any(|line| line.starts_with(&format!("{series} ")));
            assert!(there, "{series} in\n{page}");
        };
        for name in "queue_messages_ready queue_messages_unacked queues connections channels consumers \
            process_open_fds process_max_fds process_resident_memory_bytes resident_memory_limit_bytes \
            disk_space_available_bytes disk_space_available_limit_bytes erlang_uptime_seconds \
            connections_opened_total connections_closed_total channels_opened_total channels_closed_total \
            queues_declared_total queues_created_total queues_deleted_total raft_term_total \
            raft_log_snapshot_index raft_log_last_applied_index raft_log_commit_index \
            raft_log_last_written_index raft_entry_commit_latency_seconds raft_term raft_snapshot_index \
            raft_last_applied raft_commit_index raft_last_written_index raft_commit_latency_seconds \
            raft_max_commit_latency_seconds raft_num_segments raft_max_num_segments partitions process_open_tcp_sockets process_max_tcp_sockets"
            .split_whitespace()
        {
            has(&format!("rabbitmq_{name}"));
        }
        let protocol = "protocol=\"amqp091\"";
        for name in "publishers consumers messages_received_total messages_received_confirm_total \
            messages_routed_total messages_unroutable_dropped_total messages_unroutable_returned_total \
            messages_confirmed_total"
            .split_whitespace()
        {
            has(&format!("rabbitmq_global_{name}{{{protocol}}}"));
        }
        for name in "delivered delivered_consume_auto_ack delivered_consume_manual_ack \
            delivered_get_auto_ack delivered_get_manual_ack get_empty redelivered acknowledged"
            .split_whitespace()
        {
            for kind in ["classic", "quorum", "stream"] {
                has(&format!(
                    "rabbitmq_global_messages_{name}_total{{{protocol},queue_type=\"rabbit_{kind}_queue\"}}"
                ));
            }
        }
        let bounds = ["100.0", "1000.0", "10000.0", "100000.0", "1e+06", "1e+07", "5e+07", "1e+08", "+Inf"];
        node.wait_until_serving().await;
        node.client("guest").call("PUT", "/api/queues/%2F/q", serde_json::json!({})).await;
        for size in [10, 500] {
            node.client("guest").publish("q", &vec![0; size]).await;
        }
        for (bound, count) in bounds.into_iter().zip([1, 2, 2, 2, 2, 2, 2, 2, 2]) {
            let series = format!("rabbitmq_message_size_bytes_bucket{{{protocol},le=\"{bound}\"}}");
            has(&series);
            node.wait_for_metrics(|| View::Aggregated, &[&format!("{series} {count}")]).await;
        }
    }

    #[test]
    fn a_label_cannot_break_out_of_its_quotes() {
        assert_eq!(escape_label("a\"} 1\nb\\"), "a\\\"} 1\\nb\\\\");
    }
}
