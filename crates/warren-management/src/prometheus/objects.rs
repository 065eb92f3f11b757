//! Per-object metrics: `/metrics/per-object` has all of them, and `/metrics/detailed` has selected families and
//! vhosts. A queue is reported by its leader, and a connection or channel by the node that serves it.

use std::collections::HashMap;
use std::sync::Arc;

use warren_broker::admin::{
    Admin, ChannelInfo, ConnectionInfo, ExchangeFlow, NodeMetrics, Pattern, QueueCounters, QueueInfo,
};
use warren_types::{QueueHost, QueueSpec};

use super::global::{
    DELIVERED_AUTO_ACK, DELIVERED_MANUAL_ACK, FETCHED_AUTO_ACK, FETCHED_MANUAL_ACK, GET_EMPTY,
};
use super::{Kind, Page, escape_label, message_age, node, raft, streams};
use crate::error::ApiError;
use crate::offload::offload;
use crate::queue_type::queue_type;
use crate::stats::{Directory, QueueResponses};

/// The supported metric families, by subject.
const QUEUE_FAMILIES: [&str; 4] =
    ["queue_coarse_metrics", "queue_consumer_count", "queue_metrics", "queue_delivery_metrics"];
const CLIENT_FAMILIES: [&str; 5] = [
    "connection_coarse_metrics",
    "connection_metrics",
    "channel_metrics",
    "channel_exchange_metrics",
    "channel_queue_metrics",
];
const CHANNEL_FAMILIES: [&str; 3] = ["channel_metrics", "channel_exchange_metrics", "channel_queue_metrics"];
const CLUSTER_FAMILIES: [&str; 3] = ["vhost_status", "exchange_names", "exchange_bindings"];

/// The query parameters of `/metrics/detailed`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Selection {
    families: Vec<String>,
    /// The virtual hosts to include. Empty means all.
    vhosts: Vec<String>,
    /// The names of the queues to include. If both this list and `queue_filters` are empty, all queues are
    /// included.
    queues: Vec<String>,
    queue_filters: Vec<String>,
}

impl Selection {
    /// Parses the `family`, `vhost`, `queue` and `queue_filter` query parameters, each of which may be
    /// repeated. Unknown families are ignored, as in RabbitMQ.
    ///
    /// # Errors
    /// Returns 400 if a `queue_filter` is not a valid regular expression.
    pub(crate) fn of(query: Vec<(String, String)>) -> Result<Self, ApiError> {
        let mut selection = Self::default();
        for (key, value) in query {
            match key.as_str() {
                // A duplicate family would produce duplicate series.
                "family" if selection.has(&value) => {}
                "family" => selection.families.push(value),
                "vhost" => selection.vhosts.push(value),
                "queue" => selection.queues.push(value),
                "queue_filter" => {
                    let invalid =
                        |_| ApiError::BadRequest(format!("'{value}' is not a valid regular expression"));
                    Pattern::compile(&value).map_err(invalid)?;
                    selection.queue_filters.push(value);
                }
                _ => {}
            }
        }
        Ok(selection)
    }

    /// Compiles the patterns into a filter on queues.
    fn queue(&self) -> impl Fn(&QueueSpec) -> bool {
        let includes_name = self.queue_names();
        move |queue| self.includes(&queue.vhost) && includes_name(&queue.name)
    }

    /// Compiles the patterns into a filter on queue names.
    fn queue_names(&self) -> impl Fn(&str) -> bool {
        let patterns: Vec<Pattern> =
            self.queue_filters.iter().filter_map(|pattern| Pattern::compile(pattern).ok()).collect();
        move |name| {
            let is_all = self.queues.is_empty() && self.queue_filters.is_empty();
            is_all
                || self.queues.iter().any(|one| one == name)
                || patterns.iter().any(|pattern| pattern.matches(name))
        }
    }

    fn has(&self, family: &str) -> bool {
        self.families.iter().any(|selection| selection == family)
    }

    fn has_any(&self, families: &[&str]) -> bool {
        families.iter().any(|family| self.has(family))
    }

    fn includes(&self, vhost: &str) -> bool {
        self.vhosts.is_empty() || self.vhosts.iter().any(|selection| selection == vhost)
    }
}

/// Writes all metrics of each queue, connection and channel.
pub(super) async fn per_object(
    page: &mut Page,
    admin: &dyn Admin,
    directory: &Arc<Directory>,
    figures: &NodeMetrics,
) {
    let families = QUEUE_FAMILIES.iter().chain(&CLIENT_FAMILIES).map(|family| (*family).to_owned()).collect();
    objects(page, admin, directory, "rabbitmq", &Selection { families, ..Selection::default() }).await;
    raft::write_per_shard(page, "rabbitmq", admin, figures);
    streams::write_lag_per_stream(page, "rabbitmq", admin, |_| true);
}

/// Writes the selected families.
pub(super) async fn detailed(
    page: &mut Page,
    admin: &dyn Admin,
    directory: &Arc<Directory>,
    selection: &Selection,
    figures: &NodeMetrics,
) {
    const PREFIX: &str = "rabbitmq_detailed";
    objects(page, admin, directory, PREFIX, selection).await;
    for family in &selection.families {
        match family.as_str() {
            "ra_metrics" => raft::write_per_shard(page, PREFIX, admin, figures),
            "connection_churn_metrics" => node::churn(page, PREFIX, &admin.local_traffic().total),
            "node_coarse_metrics" => node::coarse(page, PREFIX, &admin.local_process_stats()),
            "node_metrics" => node::limits(page, PREFIX, &admin.local_process_stats()),
            "exchange_metrics" => write_exchange_metrics(page, PREFIX, admin, selection),
            "stream_consumer_metrics" => {
                streams::write_lag_per_stream(page, PREFIX, admin, selection.queue())
            }
            "auth_attempt_metrics" => node::logins(page, PREFIX, admin, false),
            "auth_attempt_detailed_metrics" => node::logins(page, PREFIX, admin, true),
            // `objects` and `cluster` write the other families.
            _ => {}
        }
    }
    if selection.has_any(&CLUSTER_FAMILIES) {
        cluster(page, admin, selection).await;
    }
}

async fn objects(
    page: &mut Page,
    admin: &dyn Admin,
    directory: &Arc<Directory>,
    prefix: &'static str,
    selection: &Selection,
) {
    let this = admin.nodes().into_iter().find(|node| node.this).map(|node| node.id);
    if selection.has_any(&QUEUE_FAMILIES) {
        let led = admin.shards().into_iter().filter(|shard| shard.leader.is_some() && shard.leader == this);
        let led: Vec<QueueHost> = led
            .filter_map(|shard| shard.shard)
            .map(QueueHost::Shard)
            .chain(this.map(QueueHost::Node))
            .collect();
        let mut hosts = directory.hosts(None);
        hosts.retain(|host| led.contains(host));
        let responses = QueueResponses::request(admin, directory, &hosts, None).await;
        let (directory, selection) = (Arc::clone(directory), selection.clone());
        page.write_offloaded(move |page| {
            let (table, includes) = (responses.into_table(), selection.queue_names());
            let vhosts = directory.vhosts().filter(|(vhost, _)| selection.includes(vhost));
            let queues: Vec<QueueInfo> = vhosts
                .flat_map(|(vhost, _)| directory.queues(vhost))
                .filter(|entry| hosts.contains(&entry.class.host) && includes(entry.name))
                .filter_map(|entry| table.info(&entry))
                .collect();
            write_queue_metrics(page, prefix, &selection, &queues);
        })
        .await;
    }
    if selection.has_any(&CLIENT_FAMILIES) {
        let mut connections = admin.all_connections(selection.has_any(&CHANNEL_FAMILIES)).await;
        let selection = selection.clone();
        page.write_offloaded(move |page| {
            connections.retain(|one| Some(one.node) == this && selection.includes(&one.vhost));
            write_client_metrics(page, prefix, &selection, &connections);
        })
        .await;
    }
}

type QueueValue = fn(&QueueInfo) -> Option<u64>;

fn write_queue_metrics(page: &mut Page, prefix: &str, selection: &Selection, queues: &[QueueInfo]) {
    let label = |queue: &QueueInfo| {
        format!("vhost=\"{}\",queue=\"{}\"", escape_label(&queue.spec.vhost), escape_label(&queue.spec.name))
    };
    let mut write = |name: &str, help: &str, kind: Kind, of: QueueValue| {
        let rows = queues.iter().filter_map(|queue| Some((label(queue), of(queue)?)));
        page.rows(&format!("{prefix}_{name}"), help, kind, rows);
    };
    if selection.has("queue_coarse_metrics") {
        write("queue_messages_ready", "Messages ready for delivery.", Kind::Gauge, |queue| queue.ready);
        let unacked = "Messages delivered but not yet acknowledged.";
        write("queue_messages_unacked", unacked, Kind::Gauge, |queue| queue.unacked);
        write("queue_messages", "Ready and unacknowledged messages.", Kind::Gauge, |queue| {
            Some(queue.ready? + queue.unacked?)
        });
    }
    if selection.has_any(&["queue_consumer_count", "queue_metrics"]) {
        write("queue_consumers", "Consumers of the queue.", Kind::Gauge, |queue| {
            queue.consumers.map(u64::from)
        });
    }
    if selection.has("queue_metrics") {
        let ready = "Body bytes of ready messages.";
        write("queue_messages_ready_bytes", ready, Kind::Gauge, |queue| queue.ready_bytes);
        let unacked = "Body bytes of unacknowledged messages.";
        write("queue_messages_unacked_bytes", unacked, Kind::Gauge, |queue| queue.unacked_bytes);
        write(
            "queue_messages_bytes",
            "Body bytes of ready and unacknowledged messages.",
            Kind::Gauge,
            |queue| Some(queue.ready_bytes? + queue.unacked_bytes?),
        );
        let published = "Messages published to the queue.";
        write("queue_messages_published_total", published, Kind::Counter, |queue| {
            Some(counted_here(queue)?.publish)
        });
        let rows = queues.iter().map(|queue| {
            let kind = format!("rabbit_{}_queue", queue_type(&queue.spec));
            (format!("{},queue_type=\"{}\",membership=\"leader\"", label(queue), escape_label(&kind)), 1)
        });
        page.rows(&format!("{prefix}_queue_info"), "1 for each queue.", Kind::Gauge, rows);
        message_age::write_per_queue(page, &prefix.replace("rabbitmq", "warren"), queues, label);
    }
    if selection.has("queue_delivery_metrics") {
        let totals: [(&str, &str, QueueValue); 7] = [
            ("get_ack", FETCHED_MANUAL_ACK, |queue| Some(counted_here(queue)?.get)),
            ("get", FETCHED_AUTO_ACK, |queue| Some(counted_here(queue)?.get_no_ack)),
            ("messages_delivered_ack", DELIVERED_MANUAL_ACK, |queue| Some(counted_here(queue)?.deliver)),
            ("messages_delivered", DELIVERED_AUTO_ACK, |queue| Some(counted_here(queue)?.deliver_no_ack)),
            ("messages_redelivered", "Messages redelivered.", |queue| Some(counted_here(queue)?.redeliver)),
            ("messages_acked", "Messages acknowledged by consumers.", |queue| Some(counted_here(queue)?.ack)),
            ("get_empty", GET_EMPTY, |queue| Some(counted_here(queue)?.get_empty)),
        ];
        for (name, help, of) in totals {
            page.rows(
                &format!("{prefix}_queue_{name}_total"),
                help,
                Kind::Counter,
                queues.iter().filter_map(|queue| Some((label(queue), of(queue)?))),
            );
        }
    }
}

type ChannelMetric = (&'static str, &'static str, fn(&ChannelInfo) -> u64);
type ConnectionMetric = (&'static str, &'static str, Kind, fn(&ConnectionInfo) -> u64);

fn write_client_metrics(
    page: &mut Page,
    prefix: &str,
    selection: &Selection,
    connections: &[ConnectionInfo],
) {
    let coarse: [ConnectionMetric; 2] = [
        ("incoming_bytes_total", "Bytes received.", Kind::Counter, |one| one.socket_stats.received),
        ("outgoing_bytes_total", "Bytes sent.", Kind::Counter, |one| one.socket_stats.sent),
    ];
    let fine: [ConnectionMetric; 4] = [
        ("incoming_packets_total", "Reads from the socket.", Kind::Counter, |one| one.socket_stats.reads),
        ("outgoing_packets_total", "Writes to the socket.", Kind::Counter, |one| one.socket_stats.writes),
        ("pending_packets", "Bytes waiting to be sent.", Kind::Gauge, |one| one.socket_stats.waiting),
        ("channels", "Open channels.", Kind::Gauge, |one| one.channels.into()),
    ];
    let selected =
        |family: &str, of: &[ConnectionMetric]| if selection.has(family) { of.to_vec() } else { Vec::new() };
    for (name, help, kind, of) in
        [selected("connection_coarse_metrics", &coarse), selected("connection_metrics", &fine)].concat()
    {
        let rows =
            connections.iter().map(|one| (format!("connection=\"{}\"", escape_label(&one.name)), of(one)));
        page.rows(&format!("{prefix}_connection_{name}"), help, kind, rows);
    }
    if !selection.has_any(&CHANNEL_FAMILIES) {
        return;
    }
    let channels: Vec<(String, &ChannelInfo)> = connections
        .iter()
        .flat_map(|connection| connection.open.iter().map(move |channel| (connection, channel)))
        .map(|(one, channel)| {
            (format!("channel=\"{} ({})\"", escape_label(&one.name), channel.number), channel)
        })
        .collect();
    let figures: [ChannelMetric; 5] = [
        ("channel_consumers", "Consumers on the channel.", |channel| channel.consumers.len() as u64),
        ("channel_messages_unacked", "Messages delivered but not yet acknowledged.", |channel| {
            channel.unacknowledged
        }),
        ("channel_messages_unconfirmed", "Messages published but not yet confirmed.", |channel| {
            channel.unconfirmed.unwrap_or_default()
        }),
        ("consumer_prefetch", "Prefetch limit for each new consumer.", |channel| channel.prefetch.into()),
        ("channel_prefetch", "Prefetch limit for the whole channel.", |channel| {
            channel.global_prefetch.into()
        }),
    ];
    let published: [ChannelMetric; 4] = [
        ("published", "Messages published.", |channel| channel.total.publish),
        ("confirmed", "Messages confirmed to the publisher.", |channel| channel.total.confirm),
        ("unroutable_returned", "Unroutable messages returned.", |channel| channel.total.return_unroutable),
        ("unroutable_dropped", "Unroutable messages dropped.", |channel| channel.total.drop_unroutable),
    ];
    let delivered: [ChannelMetric; 4] = [
        ("delivered_ack", DELIVERED_MANUAL_ACK, |channel| channel.total.deliver),
        ("delivered", DELIVERED_AUTO_ACK, |channel| channel.total.deliver_no_ack),
        ("redelivered", "Messages redelivered.", |channel| channel.total.redeliver),
        ("acked", "Messages acknowledged.", |channel| channel.total.ack),
    ];
    let mut write = |name: &str, help: &str, kind: Kind, of: fn(&ChannelInfo) -> u64| {
        let rows = channels.iter().map(|(label, channel)| (label.clone(), of(channel)));
        page.rows(&format!("{prefix}_{name}"), help, kind, rows);
    };
    if selection.has("channel_metrics") {
        figures.into_iter().for_each(|(name, help, of)| write(name, help, Kind::Gauge, of));
    }
    for (family, counters) in [("channel_exchange_metrics", published), ("channel_queue_metrics", delivered)]
    {
        for (name, help, of) in counters.into_iter().filter(|_| selection.has(family)) {
            // `/metrics/per-object` already has node totals under these names, which dashboards use.
            if prefix != "rabbitmq" || !name.starts_with("unroutable") {
                write(&format!("channel_messages_{name}_total"), help, Kind::Counter, of);
            }
        }
    }
}

/// Writes the per-exchange counters of the messages that this node's clients have published.
fn write_exchange_metrics(page: &mut Page, prefix: &str, admin: &dyn Admin, selection: &Selection) {
    let mut flows = admin.local_exchange_traffic();
    flows.retain(|flow| selection.includes(&flow.vhost));
    let label = |flow: &ExchangeFlow| {
        format!("vhost=\"{}\",exchange=\"{}\"", escape_label(&flow.vhost), escape_label(&flow.name))
    };
    let published = flows.iter().map(|flow| (label(flow), flow.publish_in));
    let help = "Messages published to the exchange.";
    page.rows(&format!("{prefix}_exchange_messages_published_total"), help, Kind::Counter, published);
    let routed = flows.iter().map(|flow| (label(flow), flow.publish_out));
    let help = "Messages routed from the exchange to queues, counted once per queue.";
    page.rows(&format!("{prefix}_exchange_messages_routed_total"), help, Kind::Counter, routed);
}

/// Writes the cluster-wide metrics, which are the same on every node and must not be summed across nodes.
async fn cluster(page: &mut Page, admin: &dyn Admin, selection: &Selection) {
    if selection.has("vhost_status") {
        let vhosts = admin.vhosts().into_iter().filter(|vhost| selection.includes(vhost));
        let rows = vhosts.map(|vhost| (format!("vhost=\"{}\"", escape_label(&vhost)), 1));
        page.rows("rabbitmq_cluster_vhost_status", "1 for each virtual host.", Kind::Gauge, rows);
    }
    if !selection.has_any(&["exchange_names", "exchange_bindings"]) {
        return;
    }
    let mut exchanges = admin.exchanges(None);
    exchanges.retain(|exchange| selection.includes(&exchange.vhost));
    let label = |vhost: &str, name: &str, kind: &str| {
        format!(
            "vhost=\"{}\",exchange=\"{}\",type=\"{}\"",
            escape_label(vhost),
            escape_label(name),
            escape_label(kind)
        )
    };
    if selection.has("exchange_names") {
        let rows = exchanges.iter().map(|one| (label(&one.vhost, &one.name, &one.kind), 1));
        page.rows("rabbitmq_cluster_exchange_name", "1 for each exchange.", Kind::Gauge, rows);
    }
    if selection.has("exchange_bindings") {
        let reader = admin.reader();
        let count = move || {
            let mut counts: HashMap<(String, String), u64> = HashMap::new();
            for binding in reader.bindings(None) {
                *counts.entry((binding.vhost, binding.source)).or_default() += 1;
            }
            counts
        };
        // This fails only while the node is stopping.
        let Ok(counts) = offload(count).await else { return };
        let rows = exchanges.iter().map(|one| {
            let count = counts.get(&(one.vhost.clone(), one.name.clone())).copied().unwrap_or_default();
            (label(&one.vhost, &one.name, &one.kind), count)
        });
        page.rows("rabbitmq_cluster_exchange_bindings", "Bindings of the exchange.", Kind::Gauge, rows);
    }
}

/// Returns the current leader's part of a queue's counters. Series are per node, so a sum of rates would otherwise
/// count the rest twice when a shard returns to a node.
fn counted_here(queue: &QueueInfo) -> Option<QueueCounters> {
    Some(queue.total?.since(queue.inherited))
}

#[cfg(test)]
mod tests {
    use super::super::View;
    use super::*;
    use crate::testing::FakeBroker;

    fn selection(pairs: &[(&str, &str)]) -> Selection {
        let pairs = pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
        Selection::of(pairs.collect()).unwrap()
    }

    async fn detailed(pairs: &[(&str, &str)]) -> String {
        FakeBroker::default().metrics(&View::Detailed(selection(pairs))).await
    }

    fn has(page: &str, line: &str) {
        assert!(page.lines().any(|printed| printed == line), "{line} in\n{page}");
    }

    #[tokio::test]
    async fn the_detailed_page_has_the_requested_families() {
        let coarse = detailed(&[("family", "queue_coarse_metrics"), ("family", "connection_metrics")]).await;
        has(&coarse, "rabbitmq_detailed_queue_messages_ready{vhost=\"/\",queue=\"hello\"} 3");
        has(&coarse, "rabbitmq_detailed_queue_messages{vhost=\"/\",queue=\"hello\"} 4");
        has(
            &coarse,
            "rabbitmq_detailed_connection_channels{connection=\"127.0.0.1:4000 -> 127.0.0.1:5672\"} 2",
        );
        assert!(!coarse.contains("queue_consumers") && !coarse.contains("theirs"), "{coarse}");
        let bytes = detailed(&[("family", "queue_metrics")]).await;
        has(&bytes, "rabbitmq_detailed_queue_messages_bytes{vhost=\"/\",queue=\"hello\"} 40");
        let nothing = detailed(&[("family", "no_such_metrics")]).await;
        assert!(!nothing.contains("detailed_"), "{nothing}");
    }

    #[tokio::test]
    async fn unselected_vhosts_are_omitted() {
        let page = detailed(&[("family", "queue_coarse_metrics"), ("vhost", "other")]).await;
        assert!(!page.contains("hello"), "{page}");
        let page = detailed(&[("family", "vhost_status"), ("vhost", "/")]).await;
        has(&page, "rabbitmq_cluster_vhost_status{vhost=\"/\"} 1");
    }

    #[tokio::test]
    async fn queues_are_chosen_by_name_and_by_pattern() {
        for (key, value, is_there) in [
            ("queue", "hello", true),
            ("queue", "hell", false),
            ("queue_filter", "^he", true),
            ("queue_filter", "x", false),
        ] {
            let page = detailed(&[("family", "queue_coarse_metrics"), (key, value)]).await;
            assert_eq!(page.contains("queue=\"hello\""), is_there, "{key}={value}\n{page}");
        }
        assert!(Selection::of(vec![("queue_filter".to_owned(), "(".to_owned())]).is_err());
    }

    #[tokio::test]
    async fn the_detailed_page_has_node_and_shard_families() {
        let families = [
            "ra_metrics",
            "connection_churn_metrics",
            "node_coarse_metrics",
            "node_metrics",
            "auth_attempt_metrics",
            "auth_attempt_metrics",
        ];
        let page = detailed(&families.map(|family| ("family", family))).await;
        has(&page, "rabbitmq_detailed_raft_log_commit_index{shard=\"1\"} 9");
        has(&page, "rabbitmq_detailed_raft_commit_latency_seconds{shard=\"1\"} 0.002");
        has(&page, "rabbitmq_detailed_process_resident_memory_bytes 55");
        let families = ["channel_exchange_metrics", "channel_queue_metrics", "exchange_metrics"];
        let clients = detailed(&families.map(|family| ("family", family))).await;
        let channel = "channel=\"127.0.0.1:4000 -> 127.0.0.1:5672 (1)\"";
        has(&clients, &format!("rabbitmq_detailed_channel_messages_published_total{{{channel}}} 10"));
        has(&clients, &format!("rabbitmq_detailed_channel_messages_acked_total{{{channel}}} 3"));
        let exchange = "vhost=\"/\",exchange=\"logs\"";
        has(&clients, &format!("rabbitmq_detailed_exchange_messages_published_total{{{exchange}}} 7"));
        has(&page, "rabbitmq_detailed_auth_attempts_total{protocol=\"http\"} 0");
        assert_eq!(page.matches("# TYPE rabbitmq_detailed_auth_attempts_total ").count(), 1);
    }

    #[tokio::test]
    async fn the_per_object_page_has_each_queue_instead_of_totals() {
        let page = FakeBroker::default().metrics(&View::PerObject).await;
        has(&page, "rabbitmq_queue_messages_ready{vhost=\"/\",queue=\"hello\"} 3");
        assert!(!page.lines().any(|line| line.starts_with("rabbitmq_queue_messages_ready ")), "{page}");
        assert!(page.contains("rabbitmq_endpoint=\"per-object\""), "{page}");
        // The node totals that are not sums over these objects are included.
        for total in [
            "rabbitmq_queues 1",
            "rabbitmq_consumers 2",
            "rabbitmq_connections 1",
            "rabbitmq_process_max_fds 0",
        ] {
            has(&page, total);
        }
    }
}
