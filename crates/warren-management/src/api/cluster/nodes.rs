//! Lists the cluster's nodes, including the process statistics of each node that responds.

use std::collections::HashMap;

use warren_api::{Application, Capability, HealthIssue, Node, Rate};
use warren_broker::RABBITMQ_VERSION;
use warren_broker::admin::{Flow, HealthReport, Mechanisms, NodeChange, NodeInfo, NodeStatus, ProcessStats};
use warren_types::NodeId;

use super::overview::exchange_types;
use crate::api::rates::churn;
use crate::api::{ApiRequest, find_node};
use crate::error::ApiError;
use crate::response::reply::Reply;
use crate::stats::per_second;

/// The plugins that are reported as enabled only while the node listens for one of their protocols.
const LISTENER_PLUGINS: [(&str, [&str; 2]); 8] = [
    ("rabbitmq_management", ["http", "https"]),
    ("rabbitmq_prometheus", ["http/prometheus", "https/prometheus"]),
    ("rabbitmq_mqtt", ["mqtt", "mqtt/ssl"]),
    ("rabbitmq_stomp", ["stomp", "stomp/ssl"]),
    ("rabbitmq_stream", ["stream", "stream/ssl"]),
    ("rabbitmq_stream_management", ["stream", "stream/ssl"]),
    ("rabbitmq_web_mqtt", ["http/web-mqtt", "https/web-mqtt"]),
    ("rabbitmq_web_stomp", ["http/web-stomp", "https/web-stomp"]),
];

impl ApiRequest<'_> {
    pub(crate) async fn nodes(&self) -> Result<Reply, ApiError> {
        let (process_stats, statuses) = tokio::join!(self.admin.process_stats(), self.admin.node_statuses());
        let process_stats: HashMap<NodeId, ProcessStats> = process_stats.into_iter().collect();
        let mut nodes = self.admin.nodes();
        nodes.sort_by(|one, other| one.name.cmp(&other.name));
        Ok(Reply::list(
            nodes
                .iter()
                .map(|node| self.describe_node(node, process_stats.get(&node.id), statuses.get(&node.id))),
        ))
    }

    pub(crate) async fn node(&self, name: &str) -> Result<Reply, ApiError> {
        let nodes = self.admin.nodes();
        let node = find_node(&nodes, name).ok_or(ApiError::ObjectNotFound)?;
        // A request about this node must not wait for a stalled peer.
        let (process_stats, status) = match node.this {
            true => (
                self.process_stats_of(node).await,
                Some(NodeStatus {
                    protocols: self.listeners.iter().map(|listener| listener.protocol.into()).collect(),
                    ..NodeStatus::default()
                }),
            ),
            false => {
                let (process_stats, mut statuses) =
                    tokio::join!(self.process_stats_of(node), self.admin.node_statuses());
                (process_stats, statuses.remove(&node.id))
            }
        };
        Ok(Reply::document(&self.describe_node(node, process_stats.as_ref(), status.as_ref())))
    }

    /// Drains, undrains, removes or replaces a node. Replicas and leaders move in the background, and the node's
    /// `duty`, `replicas` and `moving` show the progress.
    pub(crate) async fn change_node(&self, name: &str, change: NodeChange) -> Result<Reply, ApiError> {
        self.admin.change_node(name, change).await?;
        Ok(Reply::NoContent)
    }

    /// Returns a node's process statistics, or `None` if the node does not respond.
    pub(crate) async fn process_stats_of(&self, node: &NodeInfo) -> Option<ProcessStats> {
        if node.this {
            return Some(self.admin.local_process_stats());
        }
        self.admin
            .process_stats()
            .await
            .into_iter()
            .find(|(id, _)| *id == node.id)
            .map(|(_, process_stats)| process_stats)
    }

    /// Builds the API representation of a node. An unreachable node's statistics are reported as 0, because
    /// strict clients reject the whole list if a field is missing.
    fn describe_node(
        &self,
        node: &NodeInfo,
        process_stats: Option<&ProcessStats>,
        status: Option<&NodeStatus>,
    ) -> Node {
        let process_stats = process_stats.copied().unwrap_or_default();
        let application = Application {
            name: "rabbit".into(),
            description: "RabbitMQ".into(),
            version: RABBITMQ_VERSION.into(),
        };
        Node {
            name: node.name.clone(),
            node_id: format!("{:016x}", node.id.0),
            address: node.address.clone(),
            kind: "disc".into(),
            running: node.running,
            being_drained: node.duty != "full",
            duty: node.duty.into(),
            zone: node.zone.clone(),
            metadata_leader: node.metadata_leader,
            metadata_voter: node.metadata_voter,
            shards_led: node.shards_led as u64,
            replicas: node.replicas as u64,
            moving: node.moving as u64,
            has_saved_messages: node.has_saved_messages,
            troubles: node.troubles.iter().map(describe_issue).collect(),
            partitions: node.partitioned_from.clone(),
            os_pid: process_stats.process_id.to_string(),
            // Cap the uptime, because some clients parse it as a 32-bit number.
            uptime: process_stats.uptime_ms.min(u32::MAX.into()),
            processors: process_stats.processors.into(),
            fd_used: process_stats.open_files,
            fd_total: process_stats.open_files_max,
            sockets_used: process_stats.connections,
            sockets_total: process_stats.open_files_max,
            mem_used: process_stats.resident_bytes,
            mem_limit: process_stats.memory_limit,
            mem_alarm: node.alarms.memory,
            mem_calculation_strategy: "rss".into(),
            disk_free: process_stats.disk_free,
            disk_free_limit: process_stats.disk_limit,
            disk_free_alarm: node.alarms.disk,
            enabled_plugins: self.enabled_plugins(status.map_or(&[][..], |status| &status.protocols)),
            exchange_types: exchange_types(),
            auth_mechanisms: auth_mechanisms(self.admin.mechanisms()),
            contexts: if node.this { self.describe_contexts() } else { Vec::new() },
            rabbitmq_version: RABBITMQ_VERSION.into(),
            applications: vec![application],
            crypto_lib_version: "rustls".into(),
            erlang_version: "none".into(),
            erlang_full_version: "none".into(),
            rates_mode: "basic".into(),
            proc_total: 1_048_576,
            ..activity(&process_stats, &self.stats.history.earlier_process_stats(&node.name, process_stats))
        }
    }

    /// Returns the built-in plugins, except protocol plugins that have no open listener.
    fn enabled_plugins(&self, protocols: &[String]) -> Vec<String> {
        let is_open = |protocol: &&str| protocols.iter().any(|open| open == protocol);
        let is_enabled = |plugin: &&str| {
            LISTENER_PLUGINS.iter().all(|(name, protocols)| name != plugin || protocols.iter().any(is_open))
        };
        self.plugins.iter().copied().filter(is_enabled).map(str::to_owned).collect()
    }
}

/// Returns a node that has only counters and rates.
fn activity(now: &ProcessStats, earlier: &ProcessStats) -> Node {
    let recent_ms = now.uptime_ms.saturating_sub(earlier.uptime_ms);
    let rate = |of: fn(&ProcessStats) -> u64| {
        Rate::new(per_second(of(now), recent_ms) - per_second(of(earlier), recent_ms))
    };
    let recent = now.disk.since(earlier.disk);
    Node {
        mem_used_details: Some(rate(|stats| stats.resident_bytes)),
        fd_used_details: Some(rate(|stats| stats.open_files)),
        sockets_used_details: Some(rate(|stats| stats.connections)),
        disk_free_details: Some(rate(|stats| stats.disk_free)),
        io_read_count: now.disk.reads,
        io_read_count_details: rate(|stats| stats.disk.reads),
        io_read_bytes: now.disk.read_bytes,
        io_read_bytes_details: rate(|stats| stats.disk.read_bytes),
        io_write_count: now.disk.syncs,
        io_write_count_details: rate(|stats| stats.disk.syncs),
        io_write_bytes: now.disk.written_bytes,
        io_write_bytes_details: rate(|stats| stats.disk.written_bytes),
        io_sync_count: now.disk.syncs,
        io_sync_count_details: rate(|stats| stats.disk.syncs),
        // Clients such as Zocalo's reject a fraction.
        io_sync_avg_time: (recent.sync_us.checked_div(recent.syncs).unwrap_or_default() as f64 / 1000.0)
            .round(),
        churn: churn(&Flow {
            total: now.traffic,
            recent: now.traffic.since(earlier.traffic),
            recent_ms,
            ..Flow::default()
        }),
        ..Node::default()
    }
}

fn describe_issue(issue: &HealthReport) -> HealthIssue {
    HealthIssue {
        kind: issue.kind.into(),
        since: issue.since,
        stops_publishers: issue.stops_publishers,
        text: issue.text.clone(),
    }
}

fn auth_mechanisms(offered: Mechanisms) -> Vec<Capability> {
    let mechanism = |name: &str, description: &str, enabled| Capability {
        name: name.into(),
        description: description.into(),
        enabled,
    };
    vec![
        mechanism("PLAIN", "SASL PLAIN authentication mechanism", offered.plain),
        mechanism("AMQPLAIN", "QPid AMQPLAIN mechanism", offered.amqplain),
        mechanism("EXTERNAL", "TLS peer verification using X.509 client certificates", offered.external),
        mechanism("ANONYMOUS", "SASL ANONYMOUS authentication mechanism", offered.anonymous),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_rates_of_a_node_have_fractions() {
        let mut now = ProcessStats { uptime_ms: 7000, ..ProcessStats::default() };
        (now.disk.syncs, now.disk.sync_us) = (3, 5000);
        let node = serde_json::to_value(activity(&now, &ProcessStats::default())).unwrap();
        assert_eq!(node["io_sync_avg_time"], 2.0);
        for (name, value) in node.as_object().unwrap() {
            assert!(value.as_f64().is_none_or(|number| number.fract() == 0.0), "{name} is {value}");
        }
    }
}
