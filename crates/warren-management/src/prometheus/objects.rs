//! Per-object metrics: `/metrics/per-object` has all of them, and `/metrics/detailed` has selected families and
//! vhosts. A queue is reported by its leader, and a connection or channel by the node that serves it.

use std::collections::HashMap;
use std::sync::Arc;

use warren_broker::admin::{NodeMetrics, Operator, QueueInfo};
use warren_types::QueueHost;

use super::selection::Selection;
use super::{Page, clients, escape_label, node, queues, raft, streams};
use crate::offload::offload;
use crate::stats::{Directory, QueueResponses};

/// The supported metric families, by subject.
const QUEUE_FAMILIES: [&str; 5] = [
    "channel_queue_exchange_metrics",
    "queue_coarse_metrics",
    "queue_consumer_count",
    "queue_metrics",
    "queue_delivery_metrics",
];
const CLIENT_FAMILIES: [&str; 5] = [
    "connection_coarse_metrics",
    "connection_metrics",
    "channel_metrics",
    "channel_exchange_metrics",
    "channel_queue_metrics",
];
const CHANNEL_FAMILIES: [&str; 3] = ["channel_metrics", "channel_exchange_metrics", "channel_queue_metrics"];
const CLUSTER_FAMILIES: [&str; 3] = ["vhost_status", "exchange_names", "exchange_bindings"];

/// Writes all metrics of each queue, connection and channel.
pub(super) async fn per_object(
    page: &mut Page,
    admin: &Operator,
    directory: &Arc<Directory>,
    figures: &NodeMetrics,
) {
    let families = QUEUE_FAMILIES.iter().chain(&CLIENT_FAMILIES).map(|family| (*family).to_owned()).collect();
    objects(page, admin, directory, "rabbitmq", &Selection::of_families(families)).await;
    clients::write_per_exchange(page, "rabbitmq", admin, &Selection::default());
    raft::write_per_shard(page, "rabbitmq", admin, figures);
    streams::write_lag_per_stream(page, "rabbitmq", admin, |_| true);
}

/// Writes the selected families.
pub(super) async fn detailed(
    page: &mut Page,
    admin: &Operator,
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
            "node_persister_metrics" => node::disk(page, PREFIX, &admin.local_process_stats()),
            "node_metrics" => node::limits(page, PREFIX, &admin.local_process_stats()),
            "exchange_metrics" => clients::write_per_exchange(page, PREFIX, admin, selection),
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
    admin: &Operator,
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
            .chain(this.into_iter().flat_map(QueueHost::all_on))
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
            queues::write_per_queue(page, prefix, &selection, &queues);
        })
        .await;
    }
    if selection.has_any(&CLIENT_FAMILIES) {
        let mut connections = admin.local_connections(selection.has_any(&CHANNEL_FAMILIES)).await;
        let selection = selection.clone();
        page.write_offloaded(move |page| {
            clients::make_names_unique(&mut connections);
            connections.retain(|one| selection.includes(&one.vhost));
            clients::write_per_client(page, prefix, &selection, &connections);
        })
        .await;
    }
}

/// Writes the cluster-wide metrics, which are the same on every node and must not be summed across nodes.
async fn cluster(page: &mut Page, admin: &Operator, selection: &Selection) {
    if selection.has("vhost_status") {
        let vhosts = admin.vhosts().into_iter().filter(|vhost| selection.includes(vhost));
        let rows = vhosts.map(|vhost| (format!("vhost=\"{}\"", escape_label(&vhost)), 1));
        page.rows("rabbitmq_cluster_vhost_status", "1 for each virtual host.", rows);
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
        page.rows("rabbitmq_cluster_exchange_name", "1 for each exchange.", rows);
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
        page.rows("rabbitmq_cluster_exchange_bindings", "Bindings of the exchange.", rows);
    }
}

#[cfg(test)]
mod tests {
    use super::super::View;
    use super::*;
    use crate::testing::TestNode;

    /// Renders the detailed page until it has these lines.
    async fn detailed(node: &TestNode, pairs: &[(&str, &str)], lines: &[&str]) -> String {
        let pairs = Vec::from_iter(pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())));
        node.wait_for_metrics(|| View::Detailed(Selection::of(pairs.clone()).unwrap()), lines).await
    }

    const READY: &str = "rabbitmq_detailed_queue_messages_ready{vhost=\"/\",queue=\"hello\"} 3";

    #[tokio::test(flavor = "multi_thread")]
    async fn the_detailed_page_has_the_requested_families() {
        let node = TestNode::start().await;
        let connection = node.connect("guest").await;
        let name = &connection.name;
        let lines = [
            READY,
            "rabbitmq_detailed_queue_messages{vhost=\"/\",queue=\"hello\"} 3",
            &format!("rabbitmq_detailed_connection_channels{{connection=\"{name}\",channel=\"{name}\"}} 1"),
        ];
        let families = [("family", "queue_coarse_metrics"), ("family", "connection_metrics")];
        let coarse = detailed(&node, &families, &lines).await;
        assert!(!coarse.contains("queue_consumers"), "{coarse}");
        let bytes = "rabbitmq_detailed_queue_messages_bytes{vhost=\"/\",queue=\"hello\"} 13";
        detailed(&node, &[("family", "queue_metrics")], &[bytes]).await;
        let nothing = detailed(&node, &[("family", "no_such_metrics")], &[]).await;
        assert!(!nothing.contains("detailed_"), "{nothing}");
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn unselected_vhosts_are_omitted() {
        let node = TestNode::start().await;
        let theirs = "rabbitmq_detailed_queue_messages{vhost=\"other\",queue=\"theirs\"} 0";
        let page =
            detailed(&node, &[("family", "queue_coarse_metrics"), ("vhost", "other")], &[theirs]).await;
        assert!(!page.contains("hello"), "{page}");
        let status = "rabbitmq_cluster_vhost_status{vhost=\"/\"} 1";
        detailed(&node, &[("family", "vhost_status"), ("vhost", "/")], &[status]).await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn queues_are_chosen_by_name_and_by_pattern() {
        let node = TestNode::start().await;
        for (key, value, is_there) in [
            ("queue", "hello", true),
            ("queue", "hell", false),
            ("queue_filter", "^he", true),
            ("queue_filter", "x", false),
        ] {
            let pairs = [("family", "queue_coarse_metrics"), (key, value)];
            let page = detailed(&node, &pairs, is_there.then_some(READY).as_slice()).await;
            assert_eq!(page.contains("queue=\"hello\""), is_there, "{key}={value}\n{page}");
        }
        assert!(Selection::of(vec![("queue_filter".to_owned(), "(".to_owned())]).is_err());
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn the_detailed_page_has_node_and_shard_families() {
        let families = [
            "ra_metrics",
            "connection_churn_metrics",
            "node_coarse_metrics",
            "node_metrics",
            "auth_attempt_metrics",
            "auth_attempt_metrics",
        ];
        let node = TestNode::start().await;
        // The three messages were published over HTTP.
        let logins = "rabbitmq_detailed_auth_attempts_total{protocol=\"http\"} 3";
        let page = detailed(&node, &families.map(|family| ("family", family)), &[logins]).await;
        for series in [
            "raft_log_commit_index{shard=\"1\"}",
            "raft_commit_latency_seconds{shard=\"1\"}",
            "process_resident_memory_bytes",
        ] {
            assert!(page.contains(&format!("\nrabbitmq_detailed_{series} ")), "{series} in\n{page}");
        }
        assert_eq!(page.matches("# TYPE rabbitmq_detailed_auth_attempts_total ").count(), 1);

        let mut connection = node.connect("guest").await;
        connection.publish("logs", "a/b", "four").await;
        connection.consume("hello").await;
        connection.ack_first().await;
        let channel = format!("channel=\"{} (1)\",vhost=\"/\"", connection.name);
        let lines = [
            "rabbitmq_detailed_exchange_messages_published_total{vhost=\"/\",exchange=\"logs\"} 1",
            &format!("rabbitmq_detailed_channel_messages_published_total{{{channel},exchange=\"logs\"}} 1"),
            &format!("rabbitmq_detailed_channel_messages_acked_total{{{channel},queue=\"hello\"}} 1"),
        ];
        let families = ["channel_exchange_metrics", "channel_queue_metrics", "exchange_metrics"];
        detailed(&node, &families.map(|family| ("family", family)), &lines).await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn the_per_object_page_has_each_queue_instead_of_totals() {
        let node = TestNode::start().await;
        let mut consumer = node.connect("guest").await;
        consumer.consume("hello").await;
        let lines = [
            "rabbitmq_queue_messages_ready{vhost=\"/\",queue=\"hello\"} 2",
            // The node totals that are not sums over these objects are included.
            "rabbitmq_queues 3",
            "rabbitmq_consumers 1",
            "rabbitmq_connections 1",
        ];
        let page = node.wait_for_metrics(|| View::PerObject, &lines).await;
        assert!(!page.lines().any(|line| line.starts_with("rabbitmq_queue_messages_ready ")), "{page}");
        assert!(page.contains("rabbitmq_endpoint=\"per-object\""), "{page}");
        assert!(page.contains("\nrabbitmq_process_max_fds "), "{page}");
    }
}
